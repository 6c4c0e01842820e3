package consistency

import (
	"fmt"
	"slices"
	"strings"
)

// checkLedger compares each operation with the final history. Revisions order all writes, so no
// search is necessary, and operations on several keys are checked as a whole:
//   - A write made exactly its changes at exactly its revision, and its compares and reads were
//     correct at that revision.
//   - A read returned the state at its revision.
//   - Each change was made by an operation, by the end of a lease, or by a delete that got no response.
//   - No response has a revision that was already outdated when the request was made.
func checkLedger(r *Record) []string {
	l := &ledger{replay: newReplay(r.Final, r.FinalRev), claimed: map[int64]*Operation{}, deletes: map[string]int{}}
	for i := range r.Operations {
		l.Operation(&r.Operations[i])
	}
	l.unclaimed(r)
	l.realTime(r.Operations)
	return l.problems
}

type ledger struct {
	*replay
	claimed  map[int64]*Operation
	deletes  map[string]int // number of deletes with an unknown outcome, by key
	problems []string
}

func (l *ledger) problem(op *Operation, format string, args ...any) {
	l.problems = append(
		l.problems,
		fmt.Sprintf("client %d, call at %d: %s: ", op.Client, op.Call, op.Kind)+fmt.Sprintf(format, args...),
	)
}

func (l *ledger) Operation(op *Operation) {
	switch {
	case op.Kind == Grant || op.Kind == KeepAlive || op.Kind == Revoke || op.Kind == TimeToLive:
	case op.Outcome == OK:
		l.checkResponse(op)
	default:
		l.open(op)
	}
}

// wrote reports whether the response shows that the operation changed the store.
func wrote(op *Operation) bool {
	for i, s := range op.Taken() {
		if s.Kind == Put || s.Kind == Delete && op.Results[i].Deleted > 0 {
			return true
		}
	}
	return false
}

// checkResponse checks an operation with a response.
func (l *ledger) checkResponse(op *Operation) {
	if op.Revision > l.last {
		l.problem(op, "revision %d is beyond the last one, %d", op.Revision, l.last)
		return
	}
	if len(op.Results) != len(op.Taken()) {
		l.problem(op, "%d results of %d steps", len(op.Results), len(op.Taken()))
		return
	}
	before := op.Revision // a request without changes has this revision
	if wrote(op) {
		before--
		l.claim(op, op.Revision)
	}
	held := true
	for _, c := range op.If {
		held = held && modOf(l.at(c.Key, before)) == c.Mod
	}
	if len(op.If) > 0 && held != op.Succeeded {
		l.problem(op, "conditions %+v at revision %d: returned %v", op.If, before, op.Succeeded)
	}
	l.effects(op, op.Revision, before, op.Taken(), op.Results)
}

// effects compares the steps with the events of the revision. The results slice is nil if there was no
// response.
func (l *ledger) effects(op *Operation, rev, before int64, steps []Step, results []Result) {
	var want []Event
	for i, s := range steps {
		old := l.at(s.Key, before)
		if results != nil && !equalPair(results[i].KV, old) {
			l.problem(
				op,
				"step %d on %s returned %s, at revision %d it was %s",
				i,
				s.Key,
				show(results[i].KV),
				before,
				show(old),
			)
		}
		switch s.Kind {
		case Put:
			p := Pair{Value: s.Value, Create: rev, Mod: rev, Version: 1, Lease: s.Lease}
			if old != nil {
				p.Create, p.Version = old.Create, old.Version+1
			}
			want = append(want, Event{Key: s.Key, Pair: p})
		case Delete:
			if old != nil {
				want = append(want, Event{Key: s.Key, Delete: true, Pair: Pair{Mod: rev}})
			}
			if results != nil && (results[i].Deleted == 1) != (old != nil) {
				l.problem(op, "deleted %d of %s, at revision %d it was %s", results[i].Deleted, s.Key, before, show(old))
			}
		}
	}
	if got := l.revisions[rev]; len(want) > 0 && !slices.EqualFunc(got, want, sameChange) {
		l.problem(op, "revision %d should be %+v, but is %+v", rev, want, got)
	}
}

// sameChange reports whether two events describe the same change. It ignores previous values, which
// checkWatches checks.
func sameChange(a, b Event) bool {
	return a.Key == b.Key && a.Delete == b.Delete && a.Pair == b.Pair
}

func modOf(p *Pair) int64 {
	if p == nil {
		return 0
	}
	return p.Mod
}

func show(p *Pair) string {
	if p == nil {
		return "nothing"
	}
	return fmt.Sprintf("%+v", *p)
}

func (l *ledger) claim(op *Operation, rev int64) {
	if other := l.claimed[rev]; other != nil {
		l.problem(op, "revision %d belongs to the call of client %d at %d, too", rev, other.Client, other.Call)
	}
	l.claimed[rev] = op
}

// open checks an operation that got no response. The values that it puts show whether it took effect.
func (l *ledger) open(op *Operation) {
	found, steps := l.find(op)
	if found == 0 {
		if op.Outcome == Unknown && op.Kind == Delete {
			l.deletes[op.Then[0].Key]++
		}
		return
	}
	if op.Outcome == Rejected {
		l.problem(op, "refused (%s), but done in revision %d", op.Error, found)
	}
	l.claim(op, found)
	op.Revision = found // for realTime and checkRegisters
	held := true
	for _, c := range op.If {
		held = held && modOf(l.at(c.Key, found-1)) == c.Mod
	}
	if !held {
		l.problem(op, "done in revision %d, although %+v did not hold", found, op.If)
	}
	op.Succeeded = true // only the Then branch puts values
	l.effects(op, found, found-1, steps, nil)
}

// find returns the revision of an operation, which it finds by the values that the operation puts.
func (l *ledger) find(op *Operation) (int64, []Step) {
	for _, steps := range [][]Step{op.Then, op.Else} {
		for _, s := range steps {
			if s.Kind != Put {
				continue
			}
			for _, e := range l.keys[s.Key] {
				if !e.Delete && e.Pair.Value == s.Value {
					return e.Pair.Mod, steps
				}
			}
		}
	}
	return 0, nil
}

// unclaimed looks for an explanation for each revision that belongs to no operation, and reports a problem if
// there is none.
func (l *ledger) unclaimed(r *Record) {
	leases := map[int64]bool{}
	for _, op := range r.Operations {
		leases[op.Lease] = op.Kind == Grant || leases[op.Lease]
	}
	for rev := int64(2); rev <= l.last; rev++ {
		events := l.revisions[rev]
		switch {
		case len(events) == 0:
			l.problems = append(l.problems, fmt.Sprintf("revision %d has no events: a gap in the final history", rev))
		case l.claimed[rev] != nil || !ours(events[0].Key):
		case l.endOfLease(rev, events, leases):
		case len(events) == 1 && events[0].Delete && l.deletes[events[0].Key] > 0:
			l.deletes[events[0].Key]--
		default:
			l.problems = append(l.problems, fmt.Sprintf("revision %d: no operation did %+v", rev, events))
		}
	}
}

// endOfLease reports whether a revision deletes all keys of one lease.
func (l *ledger) endOfLease(rev int64, events []Event, leases map[int64]bool) bool {
	old := l.at(events[0].Key, rev-1)
	if old == nil || old.Lease == 0 || !leases[old.Lease] {
		return false
	}
	var gone []string
	for _, e := range events {
		if !e.Delete {
			return false
		}
		gone = append(gone, e.Key)
	}
	all := l.attached(old.Lease, rev-1)
	slices.Sort(gone)
	slices.Sort(all)
	if !slices.Equal(gone, all) {
		l.problems = append(l.problems, fmt.Sprintf("revision %d: lease %x took %s with it, but has %s",
			rev, old.Lease, strings.Join(gone, " "), strings.Join(all, " ")))
	}
	return true
}
