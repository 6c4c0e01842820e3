package rpc

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
)

// fakeAsync serves the hot requests of a fakeMember. Submit runs each pending request on a goroutine.
type fakeAsync struct {
	*fakeMember
	mu      sync.Mutex
	started []func()
	last    uint64
	cancel  map[uint64]context.CancelCauseFunc
}

func (a *fakeAsync) PutReads(*wire.PutRequest) int { return 0 }
func (a *fakeAsync) TxnReads(*wire.TxnRequest) int { return 0 }

// serveFake runs a method of the fakeMember at once if the call may block, and otherwise leaves the call pending.
func serveFake[R any, P interface {
	*R
	wireRequest
}](
	a *fakeAsync,
	c *caller.Call,
	raw []byte,
	run func(context.Context, P) (caller.Response, error),
) (caller.Response, error) {
	own, r := bytes.Clone(raw), P(new(R))
	if err := r.UnmarshalWire(own); err != nil {
		return caller.Response{}, err
	}
	if c.MayBlock() {
		return run(c.Context, r)
	}
	to := c.Completion
	to.Keep(own)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.cancel == nil {
		a.cancel = map[uint64]context.CancelCauseFunc{}
	}
	a.last++
	ctx, cancel := context.WithCancelCause(context.Background())
	a.cancel[a.last] = cancel
	a.started = append(a.started, func() {
		f, err := caller.Whole(run(ctx, r))
		flusher := to.Flusher()
		to.Respond(caller.Response{Frame: f}, err)
		flusher.Flush()
		cancel(nil)
	})
	c.Pending = a.last
	return caller.Response{}, nil
}

func (a *fakeAsync) Submit() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, f := range a.started {
		go f()
	}
	a.started = nil
}

func (a *fakeAsync) Abandon(id uint64, cause error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cancel[id](cause)
}

type frameSource struct {
	*bytes.Reader
	resp []byte
}

func (s *frameSource) Size() int    { return len(s.resp) }
func (s *frameSource) Count() int64 { return int64(wire.Number(s.resp, 4)) }
func (s *frameSource) Close()       {}

func (a *fakeAsync) Range(c *caller.Call, r *wire.RangeRequest) (caller.Response, error) {
	if r.Serializable && !c.MayBlock() {
		return caller.Response{}, caller.ErrWouldBlock
	}
	return serveFake(a, c, r.Raw, a.fakeMember.Range)
}

func (a *fakeAsync) Put(c *caller.Call, r *wire.PutRequest) (caller.Response, error) {
	return serveFake(a, c, r.Raw, a.fakeMember.Put)
}

func (a *fakeAsync) DeleteRange(c *caller.Call, r *wire.DeleteRangeRequest) (caller.Response, error) {
	return serveFake(a, c, r.Raw, a.fakeMember.DeleteRange)
}

func (a *fakeAsync) Txn(c *caller.Call, r *wire.TxnRequest) (caller.Response, error) {
	return serveFake(a, c, r.Raw, a.fakeMember.Txn)
}

func (a *fakeAsync) LeaseGrant(c *caller.Call, r *wire.LeaseGrantRequest) (caller.Response, error) {
	return serveFake(a, c, r.Raw, a.fakeMember.LeaseGrant)
}

func (a *fakeAsync) LeaseRevoke(c *caller.Call, r *wire.LeaseRevokeRequest) (caller.Response, error) {
	return serveFake(a, c, r.Raw, a.fakeMember.LeaseRevoke)
}

// costlyMember holds writes until the test responds to them. Each write reads 8 MiB of stored values.
type costlyMember struct {
	*fakeAsync
	running atomic.Int64
	begun   chan caller.Completion
}

func (m *costlyMember) PutReads(*wire.PutRequest) int { return 8 << 20 }
func (m *costlyMember) TxnReads(*wire.TxnRequest) int { return 8 << 20 }

func (m *costlyMember) Put(c *caller.Call, _ *wire.PutRequest) (caller.Response, error) {
	m.running.Add(1)
	m.begun <- c.Completion
	c.Pending = 1
	return caller.Response{}, nil
}

func (m *costlyMember) Txn(c *caller.Call, _ *wire.TxnRequest) (caller.Response, error) {
	return m.Put(c, nil)
}

// TestCostlyWritesWait checks that a client can have only a few writes in flight if they make the member
// read and write a lot, however short the requests are.
func TestCostlyWritesWait(t *testing.T) {
	const calls, atOnce = 40, 2 // 16 MiB, see grpcserver.Limits
	m := &costlyMember{fakeAsync: &fakeAsync{}, begun: make(chan caller.Completion, calls)}
	r := serve(t, &fakeMember{async: m})
	kv, errs := pb.NewKVClient(r.conn), make(chan error, calls)
	put := &pb.PutRequest{Key: []byte("k"), IgnoreValue: true}
	for i := range calls {
		go func() {
			var err error
			if i%2 == 0 {
				_, err = kv.Put(t.Context(), put)
			} else {
				_, err = kv.Txn(
					t.Context(),
					&pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}},
				)
			}
			errs <- err
		}()
	}
	for range calls {
		c := <-m.begun
		if n := m.running.Load(); n > atOnce {
			t.Errorf("%d writes ran at once, want at most %d", n, atOnce)
		}
		m.running.Add(-1)
		flusher := c.Flusher()
		c.Respond(caller.Response{}, nil)
		flusher.Flush()
	}
	for range calls {
		if err := <-errs; err != nil {
			t.Fatal(err)
		}
	}
}
