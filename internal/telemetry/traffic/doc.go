// Package traffic counts requests by client and by key. It provides the data for
// keelson.v1.Operations.Top and Slow, which package report prints.
//
//	counts.go   what is counted
//	conn.go     the exact counts of one connection, without a lock
//	sketch.go   the busiest groups and keys, estimated from one request in 16 and from all large requests
//	meter.go    keeps these counts in two windows, and drops the older window every 30 s
//	top.go      the sum of the windows: the last 30 to 60 seconds
//	slow.go     the last slow requests, and how long each waited for the disk
//
// Memory use is bounded: about 200 bytes per connection, and 1000 clients, 512 groups and 512 keys per
// window. Counting a request never blocks, and allocates only until the sketches are full. A sample is
// dropped if the windows are locked.
//
// CPU time is measured for reads that are served immediately, and estimated from the kind and size for
// all other requests (see Cost). It is suitable only for comparisons.
package traffic
