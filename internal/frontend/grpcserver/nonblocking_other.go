//go:build !unix

package grpcserver

import "net"

// nonblockingWriter is a stub, because Go has no nonblocking write on this system.
type nonblockingWriter struct{}

func newNonblockingWriter(net.Conn) *nonblockingWriter { return nil }

func (*nonblockingWriter) now([]byte) int { return 0 }
