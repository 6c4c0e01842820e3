package rafthttp

import (
	"net"
	"syscall"
	"testing"
)

// TestStreamsLimitRetransmission checks the defense against one-way partitions that works with etcd
// members. Dropping packets would require root, so the test reads the socket option instead.
func TestStreamsLimitRetransmission(t *testing.T) {
	n := newNode(t, 2, nil)
	n.AddPeer(1, []string{deadURL(t)})
	rawStream(t, n, messageStream)
	w := n.peer(1).streams[messageStream]
	eventually(t, "the writer", func() bool { return w.writing.Load() != nil })
	wrapped := w.writing.Load().Conn.(interface{ NetConn() net.Conn })
	raw, err := wrapped.NetConn().(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	err = raw.Control(func(fd uintptr) {
		got, err := syscall.GetsockoptInt(int(fd), syscall.IPPROTO_TCP, tcpUserTimeout)
		if want := int(n.cfg.WriteTimeout.Milliseconds()); err != nil || got != want {
			t.Errorf("TCP_USER_TIMEOUT = %d, %v; want %d", got, err, want)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
}
