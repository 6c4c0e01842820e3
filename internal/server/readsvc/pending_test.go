package readsvc

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/readindex"
	"keelson/internal/server/caller"
	"keelson/internal/server/slowlog"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// parkedReads is a Service with pending reads. It also plays the Service's store, metrics and clients.
type parkedReads struct {
	*Service
	Store
	Metrics
	stall chan struct{} // if it holds a token, the next read takes it and waits until the test ends
	ended <-chan struct{}

	mu                 sync.Mutex
	responded, flushed []uint64
}

// newParkedReads returns a Service whose Run method has not been started. Its rounds have the IDs 1, 2 and so on.
func newParkedReads(t *testing.T) *parkedReads {
	p := &parkedReads{stall: make(chan struct{}, 1), ended: t.Context().Done()}
	var round uint64
	rounds := readindex.New(readindex.Config{
		Ask: func(uint64) {}, Queue: func(uint64) {}, Submit: func() {}, Now: time.Now,
		NextID: func() uint64 {
			round++
			return round
		},
		Applied: func() base.Index { return 0 },
		Leads:   func() base.Term { return 0 },
	})
	life := lifecycle.New(clock.Real{})
	t.Cleanup(life.Stop)
	p.Service = New(Config{
		Store: p, Metrics: p, Rounds: rounds, Clock: clock.Real{}, Life: life,
		Slow: slowlog.New(slowlog.Config{Limit: time.Hour}),
	})
	return p
}

// ViewFor implements Store. An error is the shortest way to a response.
func (p *parkedReads) ViewFor(auth.Caller) (*mvcc.View, error) {
	select {
	case <-p.stall:
		<-p.ended
	default:
	}
	return nil, errors.New("there is no store")
}

// Request implements Metrics.
func (*parkedReads) Request(string, time.Duration, bool) {}

// Flush implements caller.Flusher.
func (p *parkedReads) Flush() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.flushed, p.responded = append(p.flushed, p.responded...), nil
}

// parkedCall is the Completion of one read.
type parkedCall struct {
	p  *parkedReads
	id uint64
}

func (parkedCall) Keep([]byte)               {}
func (c parkedCall) Flusher() caller.Flusher { return c.p }

func (c parkedCall) Respond(caller.Response, error) {
	c.p.mu.Lock()
	defer c.p.mu.Unlock()
	c.p.responded = append(c.p.responded, c.id)
}

// add makes a read pending.
func (p *parkedReads) add(id uint64) {
	rd := p.newRead(&caller.Call{Completion: parkedCall{p, id}})
	rd.rng = &wire.RangeRequest{}
	p.pending.put(&pendingRead{read: rd, id: id})
	p.cfg.Rounds.JoinAsync(id)
}

func (p *parkedReads) wantFlushed(t *testing.T, when string, want ...uint64) {
	t.Helper()
	synctest.Wait()
	p.mu.Lock()
	defer p.mu.Unlock()
	if !slices.Equal(p.flushed, want) {
		t.Fatalf("%s: the responses to the reads %v were flushed, want %v", when, p.flushed, want)
	}
}

func TestServeRespondsToSmallRoundsOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newParkedReads(t)
		all := []uint64{100}
		for i := range uint64(maxServed + 1) {
			all = append(all, 200+i)
		}
		for _, id := range all {
			p.add(id)
		}
		p.Serve(1, 0)
		p.wantFlushed(t, "after a round with one read", 100)
		p.Serve(2, 0)
		p.wantFlushed(t, "after a round with many reads", 100)
		p.cfg.Life.Go("reads", p.Run)
		p.wantFlushed(t, "after the start of Run", all...)
	})
}

// TestStuckServeHoldsUpNoLaterRound checks that later rounds go to Run while a read waits for the disk in Serve.
func TestStuckServeHoldsUpNoLaterRound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newParkedReads(t)
		p.cfg.Life.Go("reads", p.Run)
		p.add(100)
		p.add(200)
		p.stall <- struct{}{}
		go p.Serve(1, 0)
		p.wantFlushed(t, "while the first read is stuck")
		p.Serve(2, 0)
		p.wantFlushed(t, "after the second round", 200)
	})
}
