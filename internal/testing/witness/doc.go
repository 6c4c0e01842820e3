// Package witness checks what the clients of a cluster have seen. A Record has their requests and
// watches, the final history, and the state of the members at the end. Check returns everything
// that a correct cluster cannot do:
//
//	checkledger.go     each operation is compared with the final history: writes have made
//	                   exactly their changes, and there are no other changes
//	checktime.go       no stale results: a response is not older than one that was received
//	                   before the request
//	checkregisters.go  each key is a linearizable register (porcupine)
//	checkwatch.go      watches have received the final history without gaps, duplicates and
//	                   divided revisions
//	checklease.go      no lease has expired before its TTL
//	check.go           all members have the same state at the end; failed reads can be retried
//
// Two kinds of tests use the package: test/sim, with whole members in one process, and
// test/cluster, with processes. It writes no file except a picture of a history that is not
// linearizable. It has no clock.
package witness
