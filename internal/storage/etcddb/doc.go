// Package etcddb writes and reads etcd's bbolt database: the file of `etcdctl snapshot save`,
// which every etcd tool reads, and the body of etcd's raft snapshots. See
// docs/reference/format/database.md.
//
// A file is written in two passes over the content. The first one plans the pages and computes
// the length, the second one writes the file from start to end to a stream. So there is no
// temporary file, and memory is bounded by a constant and the largest record.
//
// A file is read with all entries but the records in memory; the records are streamed. The
// reader checks everything, because the file may come over the network. The package has no
// goroutine.
package etcddb
