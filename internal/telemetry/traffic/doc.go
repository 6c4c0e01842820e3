// Package traffic counts which clients make requests, and for which keys. It has the answers of
// keelson.v1.Operations.Top and Slow; package report prints them.
//
//	counts.go   what is counted
//	conn.go     the exact counts of one connection, without a lock
//	sketch.go   the busiest groups and keys, from one request in 16 and from all large ones
//	meter.go    both in two windows, of which the older one is dropped every 30 s
//	top.go      the sum of the windows: the last 30 to 60 seconds
//	slow.go     the last slow requests, and how long each waited for the disk
//
// Memory is bounded: some 200 bytes a connection; 1000 clients, 512 groups and 512 keys a window.
// Counting a request never waits, and allocates only until the sketches are full. A sample is dropped
// while the windows are locked.
//
// Processor time is measured for reads that are answered at once. Otherwise it is estimated from
// kind and size (Cost). It is good for comparisons only.
package traffic
