// Package usage counts how much space keys take, by group: the answer of
// keelson.v1.Operations.Usage without the part that only a running member knows.
//
// A Tally gets each key once, in ascending order, with the sizes of its versions. The server reads
// them from the index and the position tables (mvcc.View.Sizes), etcdutl from files. So a group of
// keys with a common start is complete when the next one begins, and small ones can be added up as
// "(others)" early: the memory has a bound, whatever the keys are.
//
// The package has no goroutine and reads no file. Package usage/report prints the answers.
package usage
