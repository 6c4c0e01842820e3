package readsvc

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/memory"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/readindex"
	"keelson/internal/server/caller"
)

// pendingRead is a range that has been admitted and waits for a read-index round without a goroutine.
type pendingRead struct {
	read
	id uint64
	// The read refers to these copies, because the caller reuses the originals.
	ownCall    caller.Call
	ownRequest wire.RangeRequest
	// cancel is set if the round has ended and the response turned out to be a source. The read then has a goroutine,
	// which is the one to respond.
	cancel context.CancelCauseFunc
}

// pendingReads is the table of pending reads. The goroutine that removes a read from it responds to the read.
type pendingReads struct {
	mu   sync.Mutex
	byID map[uint64]*pendingRead
}

func (t *pendingReads) put(p *pendingRead) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byID[p.id] = p
}

// take removes and returns a read, or returns nil if there is none with that ID.
func (t *pendingReads) take(id uint64) *pendingRead {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.byID[id]
	delete(t.byID, id)
	return p
}

// takeWaiting removes the reads that arrived before the given time and have no goroutine, and returns them in order.
func (t *pendingReads) takeWaiting(before time.Time) (late []*pendingRead) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, p := range t.byID {
		if p.cancel == nil && p.arrived.Before(before) {
			delete(t.byID, id)
			late = append(late, p)
		}
	}
	slices.SortFunc(late, func(a, b *pendingRead) int { return cmp.Compare(a.id, b.id) })
	return late
}

// park lets a small range wait for the next read-index round. It returns caller.ErrWouldBlock for a range that may be
// large, and for a client that is not allowed to read, because this member may not have applied a grant yet.
func (s *Service) park(rd *read) error {
	if rd.rng.Serializable || s.authorize(rd) != nil || !s.looksSmall(rd) {
		return caller.ErrWouldBlock
	}
	if err := s.count(rd); err != nil {
		return err
	}
	c := rd.call
	id := s.cfg.NextID()
	p := &pendingRead{read: *rd, id: id, ownCall: caller.Call{Completion: c.Completion, Memory: c.Memory}}
	p.call, p.rng = &p.ownCall, &p.ownRequest
	raw := bytes.Clone(rd.rng.Raw)
	if err := p.rng.UnmarshalWire(raw); err != nil {
		return err
	}
	c.Completion.Keep(raw)
	c.Pending = id
	s.pending.put(p)
	s.cfg.Rounds.JoinAsync(id)
	return nil
}

// looksSmall reports whether a range has few keys in the published view.
func (s *Service) looksSmall(rd *read) bool {
	if rd.rng.Range().IsSingle() {
		return true
	}
	v, err := s.cfg.Store.ViewFor(rd.who)
	if err != nil {
		return false
	}
	defer v.Release()
	return isSmallRange(rd.rng, v)
}

// Run serves the pending reads whose round has ended, until the member stops.
func (s *Service) Run() {
	var p pass
	for {
		select {
		case <-s.cfg.Rounds.Ended():
		case <-s.cfg.Life.Done():
			return
		}
		p.left = passBytes
		for _, round := range s.cfg.Rounds.TakeEnded() {
			s.resumeAll(round, &p)
		}
		p.batch.Flush()
	}
}

// maxServed is the largest round whose reads Serve handles itself. For more reads, waking Run costs little in
// comparison, and lets the caller get on with its own work.
const maxServed = 8

// Serve delivers the index of a read-index request. If that ends a round with a few pending reads, Serve responds to
// them before it returns, instead of waking Run. A read may wait for the disk, so only one caller at a time does this.
func (s *Service) Serve(id uint64, index base.Index) {
	p := &s.served
	if !p.TryLock() {
		s.cfg.Rounds.Deliver(id, index)
		return
	}
	defer p.Unlock()
	p.left = passBytes
	s.resumeAll(readindex.Ended{IDs: s.cfg.Rounds.DeliverAndTake(id, index, maxServed)}, &p.pass)
	p.batch.Flush()
}

// sharedPass is the pass of Serve.
type sharedPass struct {
	sync.Mutex
	pass
}

// resumeAll serves those reads of a round that are still pending.
func (s *Service) resumeAll(round readindex.Ended, in *pass) {
	for _, id := range round.IDs {
		if rd := s.pending.take(id); rd != nil {
			s.resume(rd, round.Err, in)
		}
	}
}

// passBytes is how many response bytes Run builds in one pass. After that, responses that are not small are sources.
const passBytes = 4 << 20

// pass is the state of one pass of Run.
type pass struct {
	batch   caller.Batch
	scratch []byte
	left    int // what is left of passBytes
}

// resume serves a read whose round has ended, or fails it with the round's error.
func (s *Service) resume(p *pendingRead, err error, in *pass) {
	p.agreed = s.cfg.Clock.Now()
	var resp caller.Response
	if err == nil {
		p.call.Scratch, p.maxBuilt = in.scratch, min(sourceBytes, in.left)
		resp, err = s.readRange(&p.read)
		in.scratch = p.call.Scratch
		in.left -= resp.Size()
	}
	if errors.Is(err, caller.ErrWouldBlock) {
		s.resumeOnGoroutine(p)
		return
	}
	s.respond(&in.batch, p, resp, err)
}

// resumeOnGoroutine serves a read whose response has to be a source.
func (s *Service) resumeOnGoroutine(p *pendingRead) {
	account := p.call.Memory
	ctx, cancel := context.WithCancelCause(memory.NewContext(s.cfg.Life.Context(), account))
	p.call.Context, p.call.Scratch, p.cancel = ctx, nil, cancel
	s.pending.put(p) // for Abandon
	account.Add(memory.Requests, caller.GoroutineBytes)
	finish := func(resp caller.Response, err error) {
		s.pending.take(p.id)
		cancel(nil)
		s.respondAlone(p, resp, err)
		account.Add(memory.Requests, -caller.GoroutineBytes)
	}
	if !s.cfg.Life.Go("large read", func() { finish(s.readRange(&p.read)) }) {
		finish(caller.Response{}, errs.ErrStopped)
	}
}

func (s *Service) respond(b *caller.Batch, p *pendingRead, resp caller.Response, err error) {
	s.rangeDone(&p.read, resp, err)
	b.Respond(p.call.Completion, p.agreed, resp, err)
}

func (s *Service) respondAlone(p *pendingRead, resp caller.Response, err error) {
	var b caller.Batch
	s.respond(&b, p, resp, err)
	b.Flush()
}

// Abandon fails a pending read because its client went away (cause is context.Canceled) or its deadline passed. It
// does nothing if no read with that ID is pending.
func (s *Service) Abandon(id uint64, cause error) {
	switch p := s.pending.take(id); {
	case p == nil:
	case p.cancel != nil:
		p.cancel(cause)
	default:
		p.agreed = s.cfg.Clock.Now()
		s.respondAlone(p, caller.Response{}, lifecycle.ContextError(cause))
	}
}

// FailExpired fails the pending reads that have waited for their round for longer than the request timeout.
func (s *Service) FailExpired(now time.Time) {
	var b caller.Batch
	for _, p := range s.pending.takeWaiting(now.Add(-s.cfg.RequestTimeout)) {
		s.timedOut()
		p.agreed = now
		s.respond(&b, p, caller.Response{}, errs.ErrTimeout)
	}
	b.Flush()
}

// FailAll fails all pending reads because the member is stopping.
func (s *Service) FailAll(now time.Time) {
	var b caller.Batch
	for _, p := range s.pending.takeWaiting(now.Add(time.Hour)) {
		b.Respond(p.call.Completion, now, caller.Response{}, errs.ErrStopped)
	}
	b.Flush()
}
