// Package lockorder declares the order of the locks that are held across packages, and checks it in test
// builds. docs/internals/locks.md explains the order.
//
// Normally a Mutex is a sync.Mutex. With the build tag lockcheck, Lock panics if the goroutine already
// holds a lock of the same or a later rank, whether or not that would deadlock this time.
package lockorder
