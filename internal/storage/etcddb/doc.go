// Package etcddb writes and reads etcd's bbolt database: the file of `etcdctl snapshot save`,
// which every etcd tool reads, and the body of etcd's raft snapshots. See
// docs/reference/format/database.md.
//
// Writing takes two passes over the content. The first plans the pages and computes the length,
// and the second streams the file from start to end. No temporary file is needed, and memory use
// is bounded by a constant plus the largest record.
//
// Reading streams the records and loads all other entries into memory. The reader validates
// everything, because the file may have arrived over the network. The package starts no goroutines.
package etcddb
