// Package floor measures what a minimal Go program needs for a replicated put or a linearizable get.
//
// Three processes exchange fixed-size messages over mutual TLS, write them to a file and sync it. They have no HTTP/2,
// protobuf, raft or store, and no goroutine hands work to another. For a put, the leader sends the message to both
// followers, and all three write and sync it. For a get, the leader makes a round trip to one follower, which
// completes a quorum. A follower forwards both kinds of request to the leader.
//
// The processes are copies of the running program, whose main function must call ServeIfMember. They serve one request
// at a time, and the first of them is always the leader.
package floor

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"time"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

// Kind is the kind of a message, and its first byte.
type Kind byte

// Put and Get are the requests of clients. The others are messages between members.
const (
	Put Kind = iota + 1
	Get
	appendEntry
	heartbeat
	readIndex
)

// A large message has the size of a key and a value of 256 bytes. All other messages are small.
const largeBytes, smallBytes = 300, 16

func (k Kind) requestBytes() int {
	if k == Put || k == appendEntry {
		return largeBytes
	}
	return smallBytes
}

func (k Kind) responseBytes() int {
	if k == Get {
		return largeBytes
	}
	return smallBytes
}

// Start starts the three processes with their files under dir. Unless disk is nil, it delays their syncs.
func Start(dir string, disk *proc.SlowDisk) (*proc.Cluster, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	c, err := proc.NewTLSCluster(self, dir, 3, nil)
	if err != nil {
		return nil, err
	}
	for _, m := range c.Members {
		m.Args = []string{memberArg}
		m.Disk = disk
		if err := m.Launch(); err != nil {
			c.Close()
			return nil, err
		}
	}
	return c, nil
}

// Conn is a connection to one of the processes.
type Conn struct {
	net.Conn
	buf [largeBytes]byte
}

// Dial connects to a process that Start has started, and waits for it to listen if necessary.
func Dial(ctx context.Context, m *proc.Member) (*Conn, error) { return dial(ctx, m.PeerURL, m.TLS()) }

func dial(ctx context.Context, url string, config *tls.Config) (*Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	dialer := &tls.Dialer{Config: config}
	for {
		conn, err := dialer.DialContext(ctx, "tcp", address(url))
		if err == nil {
			return &Conn{Conn: conn}, nil
		}
		if waitErr := load.Sleep(ctx, 10*time.Millisecond); waitErr != nil {
			return nil, errors.Join(err, waitErr)
		}
	}
}

// Call sends a request and waits for its response.
func (c *Conn) Call(k Kind) error {
	if err := c.send(k); err != nil {
		return err
	}
	return c.receive(k)
}

func (c *Conn) send(k Kind) error {
	c.buf[0] = byte(k)
	_, err := c.Write(c.buf[:k.requestBytes()])
	return err
}

func (c *Conn) receive(k Kind) error {
	_, err := io.ReadFull(c, c.buf[:k.responseBytes()])
	return err
}
