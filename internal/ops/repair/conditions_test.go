package repair

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/ops/scrub"
	"keelson/internal/state/membership"
)

// TestConditions checks when member 1 of five may be repaired. Package sim tests complete repairs.
func TestConditions(t *testing.T) {
	now := time.Unix(1e9, 0)
	replaced := func(ago time.Duration) scrub.Repairs {
		return scrub.Repairs{{Time: now.Add(-ago), Kind: scrub.Identity}, {Time: now, Kind: scrub.Identity}}
	}
	const all = "state divergence identity"
	for _, c := range []struct {
		name, rejected string
		change         func(*view, *request)
	}{
		{"nothing", "", func(*view, *request) {}},
		{"removed", all, func(v *view, _ *request) { v.members = v.members[1:] }},
		{"files of another member", all, func(_ *view, r *request) { r.Member.Name = "m2" }},
		{"a name twice", all, func(v *view, _ *request) { v.members[2].Name = "m1" }},
		{"it runs", "state identity", func(v *view, _ *request) { v.members[0].runs = true }},
		{"another is down", "identity", func(v *view, _ *request) { v.members[1].healthy = false }},
		{"another is a learner", "identity", func(v *view, _ *request) { v.members[1].IsLearner = true }},
		{"the quorum needs it", all, func(v *view, _ *request) {
			v.members[0].healthy, v.members[1].healthy, v.members[2].healthy = true, false, false
		}},
		{"two members", all, func(v *view, _ *request) { v.members = v.members[:2] }},
		{"it has later commits", all, func(_ *view, r *request) { r.Committed++ }},
		{"it has a later term", all, func(_ *view, r *request) { r.LastTerm++ }},
		{"it has lost entries", "state", func(v *view, _ *request) { v.members[0].match++ }},
		{"it differs", "", func(v *view, _ *request) { v.suspects = []base.MemberID{1} }},
		{"another differs", all, func(v *view, _ *request) { v.suspects = []base.MemberID{1, 2} }},
		{"an unknown one differs", all, func(v *view, _ *request) { v.suspects = []base.MemberID{0} }},
		{"no learners", "identity", func(v *view, _ *request) { v.noLearners = true }},
		{"two today", "identity", func(v *view, _ *request) { v.replaced = replaced(23 * time.Hour) }},
		{"one today", "", func(v *view, _ *request) { v.replaced = replaced(25 * time.Hour) }},
	} {
		for kind := range strings.FieldsSeq(all) {
			v, r := fiveMembers(kind)
			v.now = now
			c.change(v, r)
			if err := v.checkFirst(r); (err != nil) != strings.Contains(c.rejected, kind) {
				t.Errorf("%s, %s: checkFirst() = %v, want an error only for %q", c.name, kind, err, c.rejected)
			}
		}
	}
}

// TestNewIDIsUsedOnce checks that a disk rolled back to the middle of a repair gets no second empty raft log.
func TestNewIDIsUsedOnce(t *testing.T) {
	v, r := fiveMembers(scrub.Identity)
	own := &v.members[0]
	own.ID = r.idAfter()
	for _, own.IsLearner = range []bool{true, false} {
		for _, own.match = range []base.Index{0, 50} {
			if err := v.checkState(r); (err == nil) != (own.IsLearner && own.match == 0) {
				t.Errorf("%+v: checkState() = %v, want nil only for a learner with match index 0", own, err)
			}
		}
	}
}

func fiveMembers(kind string) (*view, *request) {
	v := &view{term: 3, applied: 100}
	for id := range base.MemberID(5) {
		m := membership.Member{ID: id + 1, Name: fmt.Sprint("m", int(id)+1)}
		v.members = append(v.members, seen{Member: m, match: 100, runs: id > 0, healthy: id > 0})
	}
	return v, &request{Kind: kind, Member: v.members[0].Member, Committed: 100, Last: 100, LastTerm: 3}
}
