package rpc

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
)

// fakeAsync is the Async of a fakeMember. Submit runs each request on a goroutine.
type fakeAsync struct {
	*fakeMember
	mu      sync.Mutex
	started []func()
	last    uint64
	cancel  map[uint64]context.CancelCauseFunc
}

func (a *fakeAsync) PutReads(*wire.PutRequest) int { return 0 }
func (a *fakeAsync) TxnReads(*wire.TxnRequest) int { return 0 }

func (a *fakeAsync) begin(
	c caller.Completion,
	raw []byte,
	run func(ctx context.Context, raw []byte) (*wire.Frame, error),
) uint64 {
	own := append([]byte(nil), raw...)
	c.Keep(own)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.cancel == nil {
		a.cancel = map[uint64]context.CancelCauseFunc{}
	}
	a.last++
	ctx, cancel := context.WithCancelCause(context.Background())
	a.cancel[a.last] = cancel
	a.started = append(a.started, func() {
		f, err := run(ctx, own)
		if err != nil {
			f = nil
		}
		c.Respond(nil, f, err)
		c.Flusher().Flush()
		cancel(nil)
	})
	return a.last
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

func (a *fakeAsync) ReadNow(*wire.RangeRequest, caller.Client, []byte) ([]byte, *wire.Frame, bool, error) {
	return nil, nil, false, nil
}

func (a *fakeAsync) TxnNow(*wire.TxnRequest, caller.Client, []byte) ([]byte, bool, error) {
	return nil, false, nil
}

type frameSource struct {
	*bytes.Reader
	resp []byte
}

func (s *frameSource) Size() int    { return len(s.resp) }
func (s *frameSource) Count() int64 { return int64(wire.Number(s.resp, 4)) }
func (s *frameSource) Close()       {}

func (a *fakeAsync) RangeAsync(r *wire.RangeRequest, c caller.Completion) (uint64, bool, error) {
	if r.Serializable {
		return 0, false, nil
	}
	return a.begin(c, r.Raw, func(ctx context.Context, raw []byte) (*wire.Frame, error) {
		var r wire.RangeRequest
		_ = r.UnmarshalWire(raw) // these bytes were decoded successfully before
		return caller.Whole(a.Range(ctx, &r))
	}), true, nil
}

func (a *fakeAsync) PutAsync(r *wire.PutRequest, c caller.Completion) (uint64, error) {
	return a.begin(c, r.Raw, func(ctx context.Context, raw []byte) (*wire.Frame, error) {
		var r wire.PutRequest
		_ = r.UnmarshalWire(raw)
		return caller.Whole(a.Put(ctx, &r))
	}), nil
}

func (a *fakeAsync) DeleteRangeAsync(r *wire.DeleteRangeRequest, c caller.Completion) (uint64, error) {
	return a.begin(c, r.Raw, func(ctx context.Context, raw []byte) (*wire.Frame, error) {
		var r wire.DeleteRangeRequest
		_ = r.UnmarshalWire(raw)
		return caller.Whole(a.DeleteRange(ctx, &r))
	}), nil
}

func (a *fakeAsync) TxnAsync(r *wire.TxnRequest, c caller.Completion) (uint64, bool, error) {
	return a.begin(c, r.Raw, func(ctx context.Context, raw []byte) (*wire.Frame, error) {
		var r wire.TxnRequest
		_ = r.UnmarshalWire(raw)
		return caller.Whole(a.Txn(ctx, &r))
	}), true, nil
}

func (a *fakeAsync) LeaseGrantAsync(r *wire.LeaseGrantRequest, c caller.Completion) (uint64, error) {
	return a.begin(c, r.Raw, func(ctx context.Context, raw []byte) (*wire.Frame, error) {
		var r wire.LeaseGrantRequest
		_ = r.UnmarshalWire(raw)
		resp, err := a.LeaseGrant(ctx, &r)
		return wire.NewLeaseGrantResponse(
			wire.ResponseHeader{MemberID: resp.Header.MemberId},
			base.LeaseID(resp.ID),
			resp.TTL,
		), err
	}), nil
}

func (a *fakeAsync) LeaseRevokeAsync(r *wire.LeaseRevokeRequest, c caller.Completion) (uint64, error) {
	return a.begin(c, r.Raw, func(ctx context.Context, raw []byte) (*wire.Frame, error) {
		var r wire.LeaseRevokeRequest
		_ = r.UnmarshalWire(raw)
		_, err := a.LeaseRevoke(ctx, &r)
		return wire.NewPutResponse(wire.ResponseHeader{}, nil), err
	}), nil
}

// costlyMember holds writes until the test responds to them. Each write reads 8 MiB of stored values.
type costlyMember struct {
	*fakeAsync
	running atomic.Int64
	begun   chan caller.Completion
}

func (m *costlyMember) PutReads(*wire.PutRequest) int { return 8 << 20 }
func (m *costlyMember) TxnReads(*wire.TxnRequest) int { return 8 << 20 }

func (m *costlyMember) PutAsync(_ *wire.PutRequest, c caller.Completion) (uint64, error) {
	m.running.Add(1)
	m.begun <- c
	return 1, nil
}

func (m *costlyMember) TxnAsync(_ *wire.TxnRequest, c caller.Completion) (uint64, bool, error) {
	id, err := m.PutAsync(nil, c)
	return id, true, err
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
		c.Respond(nil, nil, nil)
		c.Flusher().Flush()
	}
	for range calls {
		if err := <-errs; err != nil {
			t.Fatal(err)
		}
	}
}
