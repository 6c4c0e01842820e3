// Package proc starts members as processes, alone or as a cluster on loopback, and measures their CPU
// time and memory. It can measure only on Linux.
//
// Each member has a configuration file, which etcd and Keelson read in the same way. Data and logs go in a
// directory that the caller provides and later removes. Close stops the members. On Linux they also exit if
// this program is killed.
//
// A Member or Cluster must be used from only one goroutine. Each running process has a goroutine that waits
// for it to exit.
package proc
