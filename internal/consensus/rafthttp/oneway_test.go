package rafthttp

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// firewall dials for one member. While it blocks, the member's connections fail, but their other
// ends stay open and accept writes.
type firewall struct {
	t *testing.T

	mu       sync.Mutex
	blocking bool
	conns    []net.Conn
}

// unclosable is a connection whose other end never learns that it was closed.
type unclosable struct{ net.Conn }

func (c unclosable) Close() error { return c.Conn.SetDeadline(deadline(0)) }

func (c unclosable) SetReadDeadline(time.Time) error { return nil }

func (f *firewall) dial(ctx context.Context, network, address string) (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.blocking {
		return nil, errors.New("blocked by the firewall")
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	f.conns = append(f.conns, conn)
	f.t.Cleanup(func() { conn.Close() })
	return unclosable{conn}, nil
}

func (f *firewall) block(on bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.blocking = on
	for _, conn := range f.conns {
		_ = unclosable{conn}.Close()
	}
	f.conns = nil
}

// TestOneWayCut cuts the connections that member 1 dials, without member 2's sockets noticing.
func TestOneWayCut(t *testing.T) {
	wall := &firewall{t: t}
	cut := newNode(t, 1, func(c *Config) { c.DialContext = wall.dial })
	other := newNode(t, 2, nil)
	meet(t, cut, other)
	p := other.peer(1)
	probe := newProber(p, probePipeline).probe
	bypassed := func(want bool) func() bool {
		return func() bool {
			probe()
			return p.unread[msgAppStream].Load() == want && p.unread[messageStream].Load() == want
		}
	}
	exchange := func(round uint64) {
		t.Helper()
		other.Send([]*pb.Message{heartbeat(2, 1, round), appendMessage(2, 1, 0, 0, 2, round, "x")})
		cut.Send([]*pb.Message{heartbeat(1, 2, round)})
		for n, want := range map[*node]int{cut: 2, other: 1} {
			n.raft.until(t, "the messages in both directions", func() bool {
				otherRound := func(m *pb.Message) bool { return m.GetCommit() != round }
				return len(slices.DeleteFunc(slices.Clone(n.raft.got), otherRound)) >= want
			})
		}
	}

	wall.block(true)
	eventually(t, "member 2 to bypass its streams", bypassed(true))
	if !other.connected(1) {
		t.Fatal("member 2's streams are closed; want them open, as after a silent cut")
	}
	if other.ReachedBy(1) || !cut.ReachedBy(2) {
		t.Errorf("member 1 reaches 2: %v, member 2 reaches 1: %v; want only the latter",
			other.ReachedBy(1), cut.ReachedBy(2))
	}
	exchange(1)
	other.raft.until(t, "raft to learn of lost messages", func() bool { return len(other.raft.unreachable) > 0 })

	wall.block(false)
	eventually(t, "member 2 to use its streams again", bypassed(false))

	// If the partition reverses direction, probes fail and only the streams still work.
	p.setUnread([]string{msgAppStream.path(), messageStream.path()})
	other.UpdatePeer(1, []string{deadURL(t)})
	eventually(t, "member 2 to use its streams after a failed probe", bypassed(false))
}
