// Package cli groups the command-line tools: etcdctl, which talks to a running cluster, and etcdutl, which
// works on data directories and snapshots.
//
// The packages in this directory may import every subsystem except app.
package cli
