// Package decode reads the numbers and bytes of the project's own file formats. It has no
// goroutine and no files.
package decode
