// Package bufpool provides the buffer pool for messages sent to and received from clients. It starts no
// goroutines.
package bufpool
