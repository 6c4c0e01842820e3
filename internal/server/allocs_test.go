package server

import (
	"fmt"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
)

// quietCompletion is a Completion that does not allocate. It is also the Flusher of all calls.
type quietCompletion struct {
	caller.Client
	all  sync.WaitGroup
	err  error
	from *peer.Peer
}

func (c *quietCompletion) Respond(r caller.Response, err error) {
	if err != nil {
		c.err = err
	}
	r.Release()
	c.all.Done()
}
func (c *quietCompletion) Keep([]byte)             {}
func (c *quietCompletion) Flusher() caller.Flusher { return c }
func (c *quietCompletion) Flush()                  {}
func (c *quietCompletion) Peer() *peer.Peer        { return c.from }

// TestPutAllocations limits the allocations of a put along its whole path: Put, raft, a log on a simulated
// disk, the state machine and the response.
func TestPutAllocations(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.Checkpointing.Entries = 1 << 40 })
	const keys = 1024
	var reqs []*wire.PutRequest
	for i := range keys {
		reqs = append(
			reqs,
			putRequest(t, &pb.PutRequest{Key: fmt.Appendf(nil, "/registry/pods/%08d", i), Value: make([]byte, 256)}),
		)
	}
	next := 0
	c := quietCompletion{from: peerAt(1)}
	call := &caller.Call{Client: &c, Completion: &c}
	puts := func(n int) func() {
		return func() {
			c.all.Add(n)
			for range n {
				if _, err := f.Put(call, reqs[next%keys]); err != nil {
					t.Fatal(err)
				}
				next++
			}
			f.Submit()
			c.all.Wait()
		}
	}
	puts(keys)()
	for _, b := range []struct {
		puts int
		most float64
	}{{1, 80}, {64, 9}} {
		per := testing.AllocsPerRun(100, puts(b.puts)) / float64(b.puts)
		t.Logf("%d at once: %.1f allocations for a put", b.puts, per)
		if per > b.most {
			t.Errorf("%d at once: %.1f allocations for a put, want at most %.0f", b.puts, per, b.most)
		}
	}
	if c.err != nil {
		t.Fatal(c.err)
	}
}
