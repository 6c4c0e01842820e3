// Package usage counts how much space keys take, by group. It computes the response of
// keelson.v1.Operations.Usage, except for the fields that only a running member knows.
//
// A Tally receives each key once, in ascending order, with the sizes of its versions. The server reads
// the sizes from the index and the position tables (mvcc.View.Sizes), and etcdutl reads them from files.
// Because of the order, a group of keys with a common prefix is complete when the next group begins.
// Small groups can therefore be merged into "(others)" early, which bounds memory use for any set of keys.
//
// The package starts no goroutines and reads no files. Package usage/report prints the results.
package usage
