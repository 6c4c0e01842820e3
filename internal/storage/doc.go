// Package storage groups the packages that own a member's files: the raft log (wal), the values by
// revision (revlog), checkpoints, etcd's database format (etcddb), the directory layout (datadir), and
// encryption at rest.
//
// The packages in this directory may import base.
package storage
