package rafthttp

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
)

// TestStreamsAreRenewed checks that a change of the TLS files replaces a stream without losing a message, and that
// the stream stays in use if no new connection can be made.
func TestStreamsAreRenewed(t *testing.T) {
	for name, works := range map[string]bool{"right files": true, "wrong files": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var loads atomic.Uint64
			var refused atomic.Bool
			// The writer's link heartbeats are frequent, and the reader never gives up on a busy machine.
			a := newNode(t, 1, func(c *Config) { c.ReadTimeout, c.WriteTimeout = patience/1000, patience })
			b := newNode(t, 2, func(c *Config) {
				c.TLSLoads, c.ReadTimeout = loads.Load, patience
				c.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
					if !works && loads.Load() > 0 {
						refused.Store(true)
						return nil, errors.New("bad certificate")
					}
					return new(net.Dialer).DialContext(ctx, network, address)
				}
			})
			a.AddPeer(2, []string{b.server.URL})
			b.AddPeer(1, []string{a.server.URL})
			eventually(t, "streams", func() bool { return a.connected(2) })
			writing := &a.peer(2).streams[messageStream].writing
			old := writing.Load()

			var sent []*pb.Message
			send := func() {
				b.raft.until(t, "the messages so far", func() bool { return len(b.raft.got) >= len(sent) })
				for range 10 {
					sent = append(sent, heartbeat(1, 2, uint64(len(sent))))
					a.Send(sent[len(sent)-1:])
				}
			}
			loads.Add(1)
			eventually(t, "an attempt to replace the stream", func() bool {
				send()
				return refused.Load() || writing.Load() != old
			})
			send()
			b.raft.until(t, "all messages", func() bool { return len(b.raft.got) >= len(sent) })
			wantMessages(t, b.raft.got, sent)
			if closed := old.done.Load(); closed != works {
				t.Errorf("the old connection is closed: got %t, want %t", closed, works)
			}
			if b.logged("lost TCP streaming connection with remote peer") {
				t.Error("the reader has lost a stream, want no interruption")
			}
		})
	}
}
