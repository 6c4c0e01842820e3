// Package consistency checks what the clients of a cluster observed. A Record holds their requests and
// watches, the final history, and the final state of the members. Check reports everything that a
// correct cluster could not have done:
//
//	checkledger.go     each operation is compared with the final history: writes have made
//	                   exactly their changes, and there are no other changes
//	checktime.go       no stale results: a response is never older than a response that was
//	                   received before the request was sent
//	checkregisters.go  each key is a linearizable register (porcupine)
//	checkwatch.go      watches received the final history without gaps, duplicates or
//	                   revisions split across responses
//	checklease.go      no lease has expired before its TTL
//	check.go           all members have the same state at the end; failed reads can be retried
//
// The package is used by test/sim, which runs whole members in one process, and by test/cluster, which
// runs separate processes. It does not read the clock, and the only file that it writes is the
// visualization of a history that is not linearizable.
package consistency
