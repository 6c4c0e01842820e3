package repair

import (
	"errors"
	"fmt"
	"time"

	"keelson/internal/base"
	"keelson/internal/ops/scrub"
	"keelson/internal/state/membership"
)

// view is what the leader knows of its cluster.
type view struct {
	now        time.Time
	term       base.Term
	applied    base.Index
	members    []seen
	suspects   []base.MemberID // members with a different digest or a CORRUPT alarm; 0 is an unknown member
	replaced   scrub.Repairs
	noLearners bool // --max-learners is 0
}

// seen is a member as the leader sees it.
type seen struct {
	membership.Member
	match   base.Index // the last entry that the member has acknowledged
	runs    bool       // the member responds to raft messages
	healthy bool       // the member is running and is not waiting for a snapshot
}

// checkFirst returns an error unless a repair may begin.
func (v *view) checkFirst(req *request) error {
	if err := v.check(req, req.Member.ID, req.Kind == scrub.Divergence); err != nil || req.Kind != scrub.Identity {
		return err
	}
	for _, m := range v.members {
		if m.ID != req.Member.ID && (m.IsLearner || !m.healthy) {
			return fmt.Errorf("member %s is not a healthy voter", m.ID)
		}
	}
	if v.noLearners {
		return errors.New("--max-learners allows no learner")
	}
	return checkReplacements(v.replaced, v.now)
}

// checkState returns an error unless the snapshot may be sent.
func (v *view) checkState(req *request) error { return v.check(req, req.idAfter(), false) }

// check verifies the conditions common to all steps. id is the member's current ID, and running is
// set if the member has not stopped yet.
func (v *view) check(req *request, id base.MemberID, running bool) error {
	var own *seen
	voters, healthy := 0, 0
	for _, m := range v.members {
		if (m.ID == id) != (m.Name == req.Member.Name) {
			return fmt.Errorf("the raft log is of member %s, and member %s has the name %q", id, m.ID, m.Name)
		}
		if m.ID == id {
			own = &m
		}
		if !m.IsLearner {
			voters++
			if m.ID != id && m.healthy {
				healthy++
			}
		}
	}
	switch {
	case own == nil:
		return fmt.Errorf("%s is not a member", id)
	case own.runs && !running:
		return fmt.Errorf("member %s is running", id)
	case healthy < membership.Quorum(voters):
		return fmt.Errorf("only %d of %d voters are healthy without this one", healthy, voters)
	case req.Committed > v.applied || req.LastTerm > v.term:
		return errors.New("the damaged files are newer than the leader's, so keep a copy of them")
	case id != req.Member.ID && (!own.IsLearner || own.match > 0):
		return fmt.Errorf("member %s has run before, with other files", id)
	case req.Kind != scrub.Identity && !running && own.match > req.Last:
		return fmt.Errorf(
			"the raft log ends at entry %d, and the member had acknowledged entries up to %d",
			req.Last,
			own.match,
		)
	}
	for _, s := range v.suspects {
		if s != req.Member.ID {
			return errors.New("the data of the other members may differ, too")
		}
	}
	return nil
}
