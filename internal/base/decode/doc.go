// Package decode reads the integers and byte strings in Keelson's own file formats. It starts no
// goroutines and uses no files.
package decode
