//go:build unix

package grpcserver

import (
	"net"
	"syscall"
)

// nonblockingWriter writes to a socket without blocking. It is not safe for concurrent use.
type nonblockingWriter struct {
	raw   syscall.RawConn
	b     []byte
	n     int
	write func(fd uintptr) bool // allocated once
}

// newNonblockingWriter returns nil if nc is not a socket.
func newNonblockingWriter(nc net.Conn) *nonblockingWriter {
	sc, ok := nc.(syscall.Conn)
	if !ok {
		return nil
	}
	raw, err := sc.SyscallConn()
	if err != nil {
		return nil
	}
	p := &nonblockingWriter{raw: raw}
	p.write = func(fd uintptr) bool {
		p.n, _ = syscall.Write(int(fd), p.b)
		return true // do not wait until the socket is writable
	}
	return p
}

// now writes as much of b as the socket accepts immediately, and returns the number of bytes written. On error
// it returns 0, and leaves the error for the next blocking write to report.
func (p *nonblockingWriter) now(b []byte) int {
	p.b, p.n = b, 0
	err := p.raw.Write(p.write)
	p.b = nil
	if err != nil || p.n < 0 {
		return 0
	}
	return p.n
}
