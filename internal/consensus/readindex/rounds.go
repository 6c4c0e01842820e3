package readindex

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/lockorder"
)

// Config holds the callbacks that Rounds uses. Ask, Applied and Leads are called with the raft lock
// held and must not block.
type Config struct {
	Ask func(id uint64) // starts raft's ReadIndex; the result must be passed to Deliver
	// Queue is like Ask, but raft may not see the request until Submit is called. Submit is called without any lock,
	// so raft can run on the caller's goroutine.
	Queue   func(id uint64)
	Submit  func()
	NextID  func() uint64 // ascending, and unique in the cluster
	Applied func() base.Index
	Leads   func() base.Term // the term in which this member leads, or 0
	Now     func() time.Time
	// Slow is called when the active round has waited a long time for its index. The argument is the ID of the
	// round's first ReadIndex request.
	Slow func(first uint64)
}

// Rounds are the read-index rounds of a member. All methods may be called from any goroutine. They
// do not block.
type Rounds struct {
	cfg Config

	// The last round that confirmed the leadership of this member.
	proof atomic.Pointer[proof]

	mu      lockorder.Mutex[lockorder.ReadRounds] // taken with the raft lock held; see docs/internals/locks.md
	round   *Round                                // the active round
	waiting *Round                                // the next round, which new reads join
	// lagging rounds have their index and wait until it is applied. They are sorted by index.
	lagging []*Round
	ended   []Ended
	proved  chan struct{} // closed with the next proof; nil while nobody waits for one
	wake    chan struct{} // holds a token while the ended field is not empty
}

// New returns Rounds without an active round.
func New(cfg Config) *Rounds { return &Rounds{cfg: cfg, wake: make(chan struct{}, 1)} }

// proof records that, at the given time, a quorum followed this member as the leader of the given term.
type proof struct {
	term base.Term
	at   time.Time
}

// Round is one read index and the reads that wait for it.
type Round struct {
	first uint64    // ID of the first ReadIndex request
	term  base.Term // the term in which this member led when the round started, or 0
	began time.Time
	index base.Index
	asked int
	err   error
	done  chan struct{}
	ids   []uint64 // IDs of the asynchronous reads
}

func newRound() *Round { return &Round{done: make(chan struct{})} }

// Done returns a channel that is closed when the round has ended. At that point, either everything that
// was committed when the read joined has been applied, or Err returns an error.
func (r *Round) Done() <-chan struct{} { return r.done }

// Err returns the round's error. It is valid only after the Done channel is closed.
func (r *Round) Err() error { return r.err }

// Term returns the term in which this member led from the start of the round to its end, or 0. It
// is valid only after the Done channel is closed.
func (r *Round) Term() base.Term { return r.term }

// Ended holds the asynchronous reads of a round that has ended.
type Ended struct {
	IDs []uint64
	Err error
}

// Ended returns a channel that receives when TakeEnded has something to return.
func (q *Rounds) Ended() <-chan struct{} { return q.wake }

// TakeEnded returns the rounds with asynchronous reads that have ended since the last call.
func (q *Rounds) TakeEnded() []Ended {
	q.mu.Lock()
	defer q.mu.Unlock()
	ended := q.ended
	q.ended = nil
	return ended
}

func (q *Rounds) finishLocked(r *Round, err error) {
	r.err = err
	close(r.done)
	if len(r.ids) > 0 {
		q.ended = append(q.ended, Ended{r.ids, err})
		lifecycle.Signal(q.wake)
	}
}

// Join adds a read to the next round. The round starts at once if none is active.
func (q *Rounds) Join() *Round {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.joinLocked(q.cfg.Ask)
}

// JoinAsync is like Join, but for an asynchronous read. TakeEnded returns the read's ID once the round has ended.
// JoinAsync may call Config.Submit, so the caller must not hold any lock.
func (q *Rounds) JoinAsync(id uint64) {
	q.mu.Lock()
	starts := q.round == nil
	if q.waiting == nil {
		q.waiting = newRound()
	}
	q.waiting.ids = append(q.waiting.ids, id)
	q.joinLocked(q.cfg.Queue)
	q.mu.Unlock()
	if starts {
		q.cfg.Submit()
	}
}

func (q *Rounds) joinLocked(ask func(id uint64)) *Round {
	if q.waiting == nil {
		q.waiting = newRound()
	}
	r := q.waiting
	if q.round == nil {
		q.startLocked(ask)
	}
	return r
}

func (q *Rounds) startLocked(ask func(id uint64)) {
	r := q.waiting
	q.round, q.waiting = r, nil
	r.term, r.began = q.cfg.Leads(), q.cfg.Now()
	r.first = q.askLocked(ask)
}

func (q *Rounds) askLocked(ask func(id uint64)) uint64 {
	id := q.cfg.NextID()
	q.round.asked++
	ask(id)
	return id
}

// Deliver receives the index for a ReadIndex request. The response to any of the active round's requests
// will do, because all of its reads joined before the first request. Responses for earlier rounds are
// ignored.
func (q *Rounds) Deliver(id uint64, index base.Index) { q.DeliverAndTake(id, index, 0) }

// DeliverAndTake is like Deliver. If the round ends at once and has at most limit asynchronous reads, DeliverAndTake
// returns their IDs, and the caller must serve them. TakeEnded does not return those reads.
func (q *Rounds) DeliverAndTake(id uint64, index base.Index, limit int) (reads []uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	r := q.round
	if r == nil || id < r.first {
		return nil
	}
	q.round = nil
	// A quorum responded after the round started. If this member was the leader throughout, no
	// other member led at the start.
	if r.term != 0 && q.cfg.Leads() == r.term {
		q.proof.Store(&proof{r.term, r.began})
		if q.proved != nil {
			close(q.proved)
			q.proved = nil
		}
	} else {
		r.term = 0
	}
	if q.waiting != nil {
		q.startLocked(q.cfg.Ask)
	}
	if len(r.ids) <= limit && q.cfg.Applied() >= index {
		reads, r.ids = r.ids, nil
	}
	q.awaitLocked(r, index)
	return reads
}

// awaitLocked ends round r once the given index is applied.
func (q *Rounds) awaitLocked(r *Round, index base.Index) {
	r.index = index
	if q.cfg.Applied() >= index {
		q.finishLocked(r, nil)
		return
	}
	at, _ := slices.BinarySearchFunc(
		q.lagging,
		index+1,
		func(r *Round, i base.Index) int { return cmp.Compare(r.index, i) },
	)
	q.lagging = slices.Insert(q.lagging, at, r)
}

// Until returns a round that ends once the given index is applied. It does not ask raft.
func (q *Rounds) Until(index base.Index) *Round {
	r := newRound()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.awaitLocked(r, index)
	return r
}

// Confirmed reports whether a quorum followed this member as the leader of the given term at or after
// the given time.
func (q *Rounds) Confirmed(term base.Term, oldest time.Time) bool {
	p := q.proof.Load()
	return p != nil && p.term == term && !p.at.Before(oldest)
}

// Proved returns a channel that is closed when a quorum next confirms that this member leads. Unlike
// the end of a round, that does not wait for entries to be applied.
func (q *Rounds) Proved() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.proved == nil {
		q.proved = make(chan struct{})
	}
	return q.proved
}

// AppliedTo ends the rounds that are waiting for the given index or an earlier index.
func (q *Rounds) AppliedTo(index base.Index) {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := 0
	for n < len(q.lagging) && q.lagging[n].index <= index {
		q.finishLocked(q.lagging[n], nil)
		n++
	}
	if n > 0 {
		q.lagging = append(q.lagging[:0], q.lagging[n:]...)
	}
}

// Fail ends the active round, because its leader has changed.
func (q *Rounds) Fail(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if r := q.round; r != nil {
		q.round = nil
		if q.waiting != nil {
			q.startLocked(q.cfg.Ask)
		}
		q.finishLocked(r, err)
	}
}

// Repeat sends the ReadIndex request of the active round again. It is called regularly.
func (q *Rounds) Repeat() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.round == nil {
		return
	}
	if q.round.asked > 1 {
		q.cfg.Slow(q.round.first)
	}
	q.askLocked(q.cfg.Ask)
}

// AskAgain sends the ReadIndex request again, because there is a new leader.
func (q *Rounds) AskAgain() {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.round != nil {
		q.askLocked(q.cfg.Ask)
	}
}
