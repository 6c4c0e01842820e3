//go:build !unix

package grpcserver

import "net"

// nonblockingWriter is not available here. Go offers no write without blocking on this system.
type nonblockingWriter struct{}

func newNonblockingWriter(net.Conn) *nonblockingWriter { return nil }

func (*nonblockingWriter) now([]byte) int { return 0 }
