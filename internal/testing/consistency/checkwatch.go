package consistency

import (
	"fmt"
	"sort"
)

// checkWatches compares every watch with the final history. A watch must receive all events from its
// start revision to the end, in order and exactly once, with the correct previous values. The events of one
// revision must arrive in a single response. A progress notification may only report a revision whose events
// have already been sent.
func checkWatches(r *Record) []string {
	var problems []string
	re := newReplay(r.Final, r.FinalRev)
	for i := range r.Watches {
		problems = append(problems, checkSession(re, r, &r.Watches[i])...)
	}
	return problems
}

// compactedBy returns the newest revision that may have been compacted by the given time.
func (r *Record) compactedBy(at int64) (revision int64) {
	for _, c := range r.Compacted {
		if c.At <= at {
			revision = max(revision, c.Revision)
		}
	}
	return revision
}

func checkSession(re *replay, r *Record, s *WatchSession) (problems []string) {
	final := r.Final
	bad := func(format string, args ...any) {
		problems = append(
			problems,
			fmt.Sprintf("watch of member %d from revision %d: ", s.Member, s.Start)+fmt.Sprintf(format, args...),
		)
	}
	next := sort.Search(len(final), func(i int) bool { return final[i].Pair.Mod >= s.Start })
	progress := int64(0) // newest progress notification
	for _, a := range s.Responses {
		if a.Progress {
			// Revisions after FinalRev and before the start cannot be checked.
			if next < len(final) && final[next].Pair.Mod <= a.Revision {
				bad("progress says %d, but revision %d was not sent", a.Revision, final[next].Pair.Mod)
			}
			progress = max(progress, a.Revision)
			continue
		}
		for _, e := range a.Events {
			if e.Pair.Mod > re.last {
				continue // arrived after the final history was read
			}
			if e.Pair.Mod <= progress {
				bad("revision %d comes after progress %d", e.Pair.Mod, progress)
			}
			if next == len(final) {
				bad("%+v is more than the final history has", e)
				return problems
			}
			if want := final[next]; !sameChange(e, want) {
				bad("got %+v instead of %+v (event %d): a gap, a repetition, a wrong order or a wrong change", e, want, next)
				return problems
			}
			// The value before the first kept revision may be compacted.
			gone := e.Prev == nil && e.Pair.Mod <= r.compactedBy(a.At)
			if s.Prev && !gone && !equalPair(e.Prev, re.at(e.Key, e.Pair.Mod-1)) {
				bad("state before %s at %d: got %s, was %s", e.Key, e.Pair.Mod, show(e.Prev), show(re.at(e.Key, e.Pair.Mod-1)))
			}
			next++
		}
		last := a.Events[len(a.Events)-1].Pair.Mod
		if last <= re.last && next < len(final) && final[next].Pair.Mod == last {
			bad("revision %d is in two responses", last)
		}
		if a.Revision < last {
			bad("the header has revision %d, but the events have revision %d", a.Revision, last)
		}
	}
	return problems
}
