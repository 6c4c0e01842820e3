// Package bufpool has the pool that messages on their way to and from clients take their
// memory from. It owns no goroutine.
package bufpool
