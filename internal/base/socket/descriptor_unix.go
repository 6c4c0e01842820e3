//go:build unix

package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
)

// descriptor is a socket whose system calls are made by this package. It still waits in Go's network poller, so
// deadlines and Close work as usual, and it returns the same errors as package net.
type descriptor struct {
	net.Conn
	network     string // for errors; LocalAddr is nil if the system could not report the address
	raw         syscall.RawConn
	read, write transfer
	attempt     transfer // for TryWrite

	// The callbacks for raw are allocated once.
	readFunc, writeFunc func(fd uintptr) (done bool)
	attemptFunc         func(fd uintptr)
}

// transfer holds the arguments and results of one Read, Write or TryWrite.
type transfer struct {
	sync.Mutex
	b   []byte
	n   int
	err error
}

func (t *transfer) begin(b []byte) {
	t.Lock()
	t.b, t.n, t.err = b, 0, nil
}

func (t *transfer) end() {
	t.b = nil
	t.Unlock()
}

// readOnce reads from the socket. It returns false if there is nothing to read yet.
func (t *transfer) readOnce(fd uintptr) (done bool) {
	for {
		t.n, t.err = read(fd, t.b)
		if t.err != syscall.EINTR {
			return t.err != syscall.EAGAIN
		}
	}
}

// writeRest writes what has not been written yet. It returns false if the socket is full.
func (t *transfer) writeRest(fd uintptr) (done bool) {
	for t.n < len(t.b) {
		n, err := write(fd, t.b[t.n:])
		switch err {
		case nil:
			t.n += n
		case syscall.EINTR:
		case syscall.EAGAIN:
			return false
		default:
			t.err = err
			return true
		}
	}
	return true
}

// fromDescriptor returns nil unless c is a TCP or Unix socket.
func fromDescriptor(c net.Conn) Nonblocking {
	var socket syscall.Conn
	var network string
	switch c := c.(type) {
	case *net.TCPConn:
		socket, network = c, "tcp"
	case *net.UnixConn:
		socket, network = c, "unix"
	default:
		return nil
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return nil
	}
	d := &descriptor{Conn: c, network: network, raw: raw}
	d.readFunc, d.writeFunc = d.read.readOnce, d.write.writeRest
	d.attemptFunc = func(fd uintptr) { d.attempt.writeRest(fd) }
	return d
}

// Read implements net.Conn.
func (d *descriptor) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return d.Conn.Read(b)
	}
	t := &d.read
	t.begin(b)
	defer t.end()
	err := d.raw.Read(d.readFunc)
	switch {
	case err != nil || t.err != nil:
		return 0, d.opError("read", err, t.err)
	case t.n == 0:
		return 0, io.EOF
	}
	return t.n, nil
}

// Write implements net.Conn.
func (d *descriptor) Write(b []byte) (int, error) {
	t := &d.write
	t.begin(b)
	defer t.end()
	err := d.raw.Write(d.writeFunc)
	if err != nil || t.err != nil {
		return t.n, d.opError("write", err, t.err)
	}
	return t.n, nil
}

// TryWrite implements Nonblocking.
func (d *descriptor) TryWrite(b []byte) int {
	t := &d.attempt
	t.begin(b)
	defer t.end()
	_ = d.raw.Control(d.attemptFunc) // fails only if the socket is closed, which the next Write reports
	return t.n
}

// opError returns the error that package net would return. The poller's error takes precedence over the system call's.
func (d *descriptor) opError(op string, poller, call error) error {
	cause := os.NewSyscallError(op, call)
	if poller != nil {
		cause = poller
	}
	if wrapped, ok := errors.AsType[*net.OpError](poller); ok {
		cause = wrapped.Err
	}
	return &net.OpError{Op: op, Net: d.network, Source: d.LocalAddr(), Addr: d.RemoteAddr(), Err: cause}
}
