package consistency

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// checkLeases checks that no lease expired before its TTL. A renewal guarantees the TTL counted from the
// time of the request, and a key was deleted no later than when a client first saw the deletion.
func checkLeases(r *Record) []string {
	byLease := map[int64][]*Operation{}
	for i := range r.Operations {
		switch op := &r.Operations[i]; op.Kind {
		case Grant, KeepAlive, Revoke, TimeToLive:
			byLease[op.Lease] = append(byLease[op.Lease], op)
		}
	}
	var problems []string
	bad := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	for lease, gone := range endsOfLeases(r) {
		if by, until := promisedUntil(byLease[lease], gone.seen); until > gone.seen {
			bad("lease %x: %s is gone in revision %d, seen at %s, but the %s acknowledged at %s keeps it until %s", lease,
				gone.key, gone.revision, at(gone.seen), by.Kind, at(by.Return), at(until))
		}
	}
	for lease, ops := range byLease {
		for _, op := range ops {
			by, until := promisedUntil(ops, op.Call)
			secondsLeft := (until - op.Return) / int64(time.Second)
			switch {
			case until <= op.Return:
			case op.Kind == KeepAlive && op.Outcome == Rejected:
				bad("lease %x: keepalive refused at %s, but the %s acknowledged at %s keeps it until %s", lease,
					at(op.Return), by.Kind, at(by.Return), at(until))
			case op.Kind == TimeToLive && op.Outcome == OK && op.TTL < secondsLeft:
				bad("lease %x: %d s are left at %s, but the %s that returned at %s keeps it until %s", lease,
					op.TTL, at(op.Return), by.Kind, at(by.Return), at(until))
			}
		}
	}
	return problems
}

func at(t int64) string { return time.Duration(t).Round(time.Millisecond).String() }

// endOfLease describes the deletion of a lease's keys.
type endOfLease struct {
	key      string
	revision int64
	seen     int64 // when a client first saw the revision
}

// endsOfLeases finds the deletions of keys that had a lease. In the tests, such keys are deleted only when
// their lease ends.
func endsOfLeases(r *Record) map[int64]endOfLease {
	re := newReplay(r.Final, r.FinalRev)
	known := newSightings(r)
	ends := map[int64]endOfLease{}
	for _, e := range r.Final {
		if !e.Delete {
			continue
		}
		if old := re.at(e.Key, e.Pair.Mod-1); old != nil && old.Lease != 0 {
			if seen, ok := known.of(e.Pair.Mod); ok {
				ends[old.Lease] = endOfLease{e.Key, e.Pair.Mod, seen}
			}
		}
	}
	return ends
}

// promisedUntil returns the time until which a lease is guaranteed to live, based on the responses received
// before the given time. The result is 0 if the lease was, or may have been, revoked by then.
func promisedUntil(ops []*Operation, by int64) (*Operation, int64) {
	var best *Operation
	until := int64(0)
	for _, op := range ops {
		switch {
		case op.Kind == Revoke && op.Call < by:
			return nil, 0
		case op.Kind == Revoke || op.Kind == TimeToLive || op.Outcome != OK || op.Return > by:
		case op.Call+op.TTL*int64(time.Second) > until:
			best, until = op, op.Call+op.TTL*int64(time.Second)
		}
	}
	return best, until
}

// sightings records when a client first saw each revision.
type sightings struct{ seen []sighting } // ascending by both revision and time

type sighting struct{ revision, at int64 }

func newSightings(r *Record) sightings {
	var all []sighting
	for _, op := range r.Operations {
		if op.Outcome == OK && op.Revision > 0 {
			all = append(all, sighting{op.Revision, op.Return})
		}
	}
	for _, s := range r.Watches {
		for _, a := range s.Responses {
			for _, e := range a.Events {
				all = append(all, sighting{e.Pair.Mod, a.At})
			}
		}
	}
	slices.SortFunc(all, func(a, b sighting) int { return cmp.Compare(a.at, b.at) })
	var kept []sighting
	for _, s := range all {
		if len(kept) == 0 || s.revision > kept[len(kept)-1].revision {
			kept = append(kept, s)
		}
	}
	return sightings{kept}
}

// of returns the time at which a client first saw the given revision or a newer revision.
func (k sightings) of(revision int64) (int64, bool) {
	i, _ := slices.BinarySearchFunc(
		k.seen,
		revision,
		func(s sighting, rev int64) int { return cmp.Compare(s.revision, rev) },
	)
	if i == len(k.seen) {
		return 0, false
	}
	return k.seen[i].at, true
}
