package readindex

import (
	"errors"
	"slices"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

// asker records ReadIndex requests and holds the applied index.
type asker struct {
	asked   []uint64 // the requests that raft has seen
	queued  []uint64 // the requests that wait for Submit
	submits int
	applied base.Index
	slow    int
	term    base.Term // the term in which this member is the leader
	now     time.Time
}

func (a *asker) submit() {
	a.asked, a.queued = append(a.asked, a.queued...), nil
	a.submits++
}

func newRounds(a *asker) *Rounds {
	id := uint64(0)
	return New(Config{
		Ask:     func(id uint64) { a.asked = append(a.asked, id) },
		Queue:   func(id uint64) { a.queued = append(a.queued, id) },
		Submit:  a.submit,
		NextID:  func() uint64 { id++; return id },
		Leads:   func() base.Term { return a.term },
		Now:     func() time.Time { return a.now },
		Applied: func() base.Index { return a.applied },
		Slow:    func(uint64) { a.slow++ },
	})
}

func finished(r *Round) bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// TestReadRounds checks that a read that arrives during a round does not use that round's index, and that
// reads that arrive together share one request.
func TestReadRounds(t *testing.T) {
	a := &asker{applied: 10}
	q := newRounds(a)
	first := q.Join()
	if !slices.Equal(a.asked, []uint64{1}) {
		t.Fatalf("requested rounds = %v, want [1]", a.asked)
	}
	late, later := q.Join(), q.Join()
	if late == first || late != later {
		t.Fatal("late reads must share a round of their own")
	}
	if len(a.asked) != 1 {
		t.Fatalf("requested rounds = %v, want only one", a.asked)
	}
	q.Deliver(1, 10)
	if !finished(first) || first.err != nil {
		t.Fatal("the first round did not end")
	}
	if finished(late) {
		t.Fatal("a late read was served with an older index")
	}
	if !slices.Equal(a.asked, []uint64{1, 2}) {
		t.Fatalf("requested rounds = %v, want [1 2]", a.asked)
	}
	q.Deliver(1, 10) // a duplicate of an old response
	if finished(late) {
		t.Fatal("a duplicate of an earlier response ended a later round")
	}
	q.Deliver(2, 12)
	if finished(late) {
		t.Fatal("the round ended before its index was applied")
	}
	q.AppliedTo(11)
	if finished(late) {
		t.Fatal("the late read finished before its index was applied")
	}
	q.AppliedTo(12)
	if !finished(late) || late.err != nil {
		t.Fatal("the round did not succeed when its index was applied")
	}
	q.Join()
	if len(a.asked) != 3 {
		t.Fatal("without an active round a read does not start one")
	}
}

// TestAsyncReadsWaitForTheirRound is TestReadRounds for asynchronous reads.
func TestAsyncReadsWaitForTheirRound(t *testing.T) {
	a := &asker{applied: 10}
	q := newRounds(a)
	q.Join()
	q.JoinAsync(7)
	q.JoinAsync(8)
	q.Deliver(1, 10)
	if q.TakeEnded() != nil {
		t.Fatal("a late read was served with an older index")
	}
	q.Deliver(2, 10)
	if got := q.TakeEnded(); len(got) != 1 || !slices.Equal(got[0].IDs, []uint64{7, 8}) {
		t.Fatalf("TakeEnded = %v, want one round with reads 7 and 8", got)
	}
}

func TestReadRoundsLag(t *testing.T) {
	a := &asker{}
	q := newRounds(a)
	var rounds []*Round
	for i := range 5 {
		r := q.Join()
		q.Deliver(uint64(i+1), base.Index(10*(i+1)))
		rounds = append(rounds, r)
	}
	q.AppliedTo(30)
	for i, r := range rounds {
		if finished(r) != (i < 3) {
			t.Fatalf("round %d: finished = %v, want %v", i, finished(r), i < 3)
		}
	}
	q.AppliedTo(1000)
	if !finished(rounds[3]) || !finished(rounds[4]) || len(q.lagging) != 0 {
		t.Fatal("the rest did not end")
	}
}

// TestReadRepeat checks that a request without a response is sent again. A late response to the first
// request still ends the round, because all of its reads joined before that request.
func TestReadRepeat(t *testing.T) {
	a := &asker{applied: 10}
	q := newRounds(a)
	q.Repeat()
	if a.asked != nil {
		t.Fatal("asked although no read waits")
	}
	r := q.Join()
	q.Repeat()
	q.Repeat()
	if !slices.Equal(a.asked, []uint64{1, 2, 3}) || a.slow != 1 {
		t.Fatalf("requested rounds = %v with %d slow, want [1 2 3] with 1 slow", a.asked, a.slow)
	}
	next := q.Join()
	q.Deliver(2, 5)
	if !finished(r) {
		t.Fatal("the response to an earlier request was discarded, so no read would finish on a slow network")
	}
	q.Deliver(3, 5) // belongs to the round that ended
	if finished(next) {
		t.Fatal("the response to an earlier round's repeated request ended a later round")
	}
	q.Deliver(4, 5)
	if !finished(next) {
		t.Fatal("the next round did not end after its response")
	}
}

func TestReadFail(t *testing.T) {
	a := &asker{}
	q := newRounds(a)
	q.Fail(errs.ErrLeaderChanged) // no read waits
	lagging := q.Join()
	q.Deliver(1, 7)
	under, gathering := q.Join(), q.Join()
	q.Fail(errs.ErrLeaderChanged)
	if !finished(under) || !errors.Is(under.err, errs.ErrLeaderChanged) {
		t.Fatal("the active round continues although its leader has changed")
	}
	if finished(gathering) || finished(lagging) {
		t.Fatal("Fail ended a round that can still succeed")
	}
	if !slices.Equal(a.asked, []uint64{1, 2, 3}) {
		t.Fatalf("the gathered round was not started: %v", a.asked)
	}
	q.Deliver(2, 7) // belongs to the failed round
	if finished(gathering) {
		t.Fatal("the old leader's response was used")
	}
	q.AppliedTo(7)
	if !finished(lagging) || lagging.err != nil {
		t.Fatal("an index that is committed stays committed")
	}
}

// TestProof checks which rounds prove that this member was the leader.
func TestProof(t *testing.T) {
	begin := time.Unix(1000, 0)
	a := &asker{applied: 10, now: begin, term: 3}
	q := newRounds(a)
	if q.Confirmed(3, begin) {
		t.Fatal("Confirmed = true before any round, want false")
	}
	r := q.Join()
	a.now = begin.Add(time.Second)
	q.Deliver(1, 5)
	if !q.Confirmed(3, begin) || q.Confirmed(3, begin.Add(1)) || q.Confirmed(4, begin) || r.term != 3 {
		t.Fatal("a round proves the moment it began")
	}
	// The member was elected while the old leader was responding, which proves nothing.
	a.term = 0
	r = q.Join()
	a.term = 5
	q.Deliver(2, 5)
	if q.Confirmed(5, time.Time{}) || r.term != 0 {
		t.Fatal("another leader's response counted as proof")
	}
	// It lost the leadership during the round.
	r = q.Join()
	a.term = 0
	q.Deliver(3, 5)
	if q.Confirmed(5, time.Time{}) || r.term != 0 {
		t.Fatal("a round counted as proof although the member was deposed before the response")
	}
}

// TestUntil checks that rounds, including those from Until, end in the order of their indexes.
func TestUntil(t *testing.T) {
	a := &asker{applied: 1}
	q := newRounds(a)
	if !finished(q.Until(1)) {
		t.Fatal("Until(1) is not finished although index 1 is applied")
	}
	five, r := q.Until(5), q.Join()
	q.Deliver(1, 3)
	four := q.Until(4)
	q.AppliedTo(3)
	if !finished(r) || finished(four) || finished(five) {
		t.Fatal("after AppliedTo(3), want the round finished and the waits for 4 and 5 pending")
	}
	q.AppliedTo(4)
	if !finished(four) || finished(five) {
		t.Fatal("after AppliedTo(4), want the wait for 4 finished and the wait for 5 pending")
	}
	q.AppliedTo(9)
	if !finished(five) {
		t.Fatal("the wait for index 5 is not finished after AppliedTo(9)")
	}
}

// TestAsyncReadsFail checks that an asynchronous read gets its round's error, and that the Ended channel is
// signaled.
func TestAsyncReadsFail(t *testing.T) {
	q := newRounds(&asker{})
	q.JoinAsync(7)
	q.Fail(errs.ErrLeaderChanged)
	select {
	case <-q.Ended():
	default:
		t.Error("the Ended channel was not signaled")
	}
	if got := q.TakeEnded(); len(got) != 1 || !slices.Equal(got[0].IDs, []uint64{7}) ||
		!errors.Is(got[0].Err, errs.ErrLeaderChanged) {
		t.Errorf("TakeEnded = %v, want one round with ErrLeaderChanged", got)
	}
}

// TestAskAgain checks that a new leader is asked at once if reads wait.
func TestAskAgain(t *testing.T) {
	a := &asker{applied: 10}
	q := newRounds(a)
	q.AskAgain()
	if a.asked != nil {
		t.Fatal("asked although no read waits")
	}
	r := q.Join()
	q.AskAgain()
	if !slices.Equal(a.asked, []uint64{1, 2}) {
		t.Fatalf("requested rounds = %v, want [1 2]", a.asked)
	}
	q.Deliver(2, 5)
	if !finished(r) {
		t.Fatal("the new leader's response did not end the round")
	}
}

// TestJoinAsyncSubmits checks that the read that starts a round has raft run on its own goroutine, without the lock.
func TestJoinAsyncSubmits(t *testing.T) {
	a := &asker{}
	q := newRounds(a)
	q.JoinAsync(101)
	q.JoinAsync(102)
	if !slices.Equal(a.asked, []uint64{1}) || a.submits != 1 {
		t.Fatalf("requested rounds = %v with %d calls of Submit, want [1] with 1 call", a.asked, a.submits)
	}
	q.Deliver(1, 0) // raft is running, and nobody will call Submit
	if !slices.Equal(a.asked, []uint64{1, 2}) || a.submits != 1 {
		t.Fatalf("requested rounds = %v with %d calls of Submit, want [1 2] with 1 call", a.asked, a.submits)
	}

	q = newRounds(a)
	q.cfg.Submit = func() {
		if !q.mu.TryLock() {
			t.Fatal("Submit was called with the lock held, want raft to be able to call Deliver")
		}
		q.mu.Unlock()
	}
	q.JoinAsync(103)
}

// TestDeliverAndTake checks that each read is returned exactly once, and never before its index is applied.
func TestDeliverAndTake(t *testing.T) {
	reads := []uint64{101, 102}
	for name, c := range map[string]struct {
		id           uint64
		index        base.Index
		limit        int
		taken, ended []uint64
	}{
		"few reads":        {2, 10, 2, reads, nil},
		"too many reads":   {2, 10, 1, nil, reads},
		"not applied":      {2, 11, 2, nil, reads},
		"an earlier round": {1, 10, 2, nil, nil},
	} {
		t.Run(name, func(t *testing.T) {
			q := newRounds(&asker{applied: 10})
			q.Join()
			waiter := q.Join()
			for _, id := range reads {
				q.JoinAsync(id)
			}
			q.Deliver(1, 10)
			q.JoinAsync(103) // too late for round 2

			if got := q.DeliverAndTake(c.id, c.index, c.limit); !slices.Equal(got, c.taken) {
				t.Errorf("DeliverAndTake = %v, want %v", got, c.taken)
			}
			q.AppliedTo(11)
			var ended []uint64
			for _, round := range q.TakeEnded() {
				ended = append(ended, round.IDs...)
			}
			if !slices.Equal(ended, c.ended) {
				t.Errorf("TakeEnded returned the reads %v, want %v", ended, c.ended)
			}
			if got, want := finished(waiter), c.id == 2; got != want {
				t.Errorf("the round has ended for a synchronous read: %v, want %v", got, want)
			}
		})
	}
}
