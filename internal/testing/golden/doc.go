// Package golden compares the output of tests with files in testdata. Run "go test -update" to rewrite
// the files.
package golden
