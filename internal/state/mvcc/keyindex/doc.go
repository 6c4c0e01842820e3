// Package keyindex maps each key to its revisions: the latest version's numbers and the older
// revisions that are still retained. It has no values and never reads the disk.
//
// It is a copy-on-write B+tree with counts of live keys in its inner nodes:
//
//	        Tree (one writer)          Root (any readers)
//	             |                          |
//	+------------v----------------+         v
//	| inner: separators, children |  nodes of older generations,
//	|        live keys per child  |  immutable
//	+---+-----------+-------------+
//	    v           v
//	+-------+   +-------+
//	| leaf  |   | leaf  |   dir : six bytes per key in key order, common prefix once
//	+-------+   +-------+   body: the rest of each key and its latest version, in order of
//	                              insertion, no pointers; copies of the leaf share it
//	                        side: leases, older versions and deltas, if any
//
// Guarantees:
//   - One goroutine at a time may call the methods of a Tree or a Loader. A Root is an
//     immutable value that any number of goroutines may read without locks.
//   - Freeze is O(1). The first change of a node after a Freeze copies the node, but not its
//     keys; further changes happen in place. A new key costs a copy of the directory, and
//     sometimes of the body.
//   - Get, At and Count cost O(log n). Put and Compact cost O(log n) and, after a Freeze, a
//     copy of the leaf's ancestors and of a small part of the leaf (delta.go). Finding an old
//     version costs O(log versions of the key).
//   - Keys are arbitrary bytes of any length, including the empty key. They are copied. Bytes
//     passed to a yield function are valid only until it returns.
//   - A 40-byte key with one version takes at most 75 bytes of heap. A test checks this.
//
// Package mvcc decides which revisions exist in the log, when to compact, and how readers get a Root.
//
// The package starts no goroutines and writes nothing to disk. It panics on revisions or keys that are
// out of order and on sub-revisions that exceed 32 bits, because these are bugs in the caller.
package keyindex
