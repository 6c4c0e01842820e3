package autopilot

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

const (
	// silentTime is how long the leader must not have heard from a member before another peer may take its address.
	silentTime = 5 * time.Second
	// stuckLearnerTime is how long a silent learner may keep a joining peer out.
	stuckLearnerTime = 5 * time.Minute
)

// Action names something that autopilot does. The values are metric labels.
type Action string

// The actions. The first five are the leader's.
const (
	AddLearner Action = "add_learner"
	Promote    Action = "promote"
	Remove     Action = "remove"
	Move       Action = "move" // a member's peer URLs change
	HandOver   Action = "hand_over"
	Join       Action = "join"
	SetAside   Action = "set_aside"
	Bootstrap  Action = "bootstrap"
	Restore    Action = "restore"
	Recover    Action = "recover"
)

// Actions lists all actions.
var Actions = []Action{AddLearner, Promote, Remove, Move, HandOver, Join, SetAside, Bootstrap, Restore, Recover}

// Change is one step of the leader.
type Change struct {
	Action Action
	// Member is the member that is changed, with its new peer URLs if it is added or moved. For HandOver it is the
	// next leader.
	Member membership.Member
	why    string // for the log
}

// roster is the leader's view of the members.
type roster struct {
	*survey
	timers      *timers
	maxLearners int
	members     []rosterEntry
}

type rosterEntry struct {
	membership.Member
	placement
	healthy bool          // it replicates the log
	silent  time.Duration // for how long raft has not heard from it
	ready   bool          // it is a learner that may be promoted
}

// filter returns the members that match.
func (r *roster) filter(match func(*rosterEntry) bool) []*rosterEntry {
	var found []*rosterEntry
	for i := range r.members {
		if match(&r.members[i]) {
			found = append(found, &r.members[i])
		}
	}
	return found
}

func (r *roster) count(match func(*rosterEntry) bool) int { return len(r.filter(match)) }

func isVoter(m *rosterEntry) bool         { return !m.IsLearner }
func isLearner(m *rosterEntry) bool       { return m.IsLearner }
func isHealthyVoter(m *rosterEntry) bool  { return !m.IsLearner && m.healthy }
func isListedVoter(m *rosterEntry) bool   { return !m.IsLearner && m.seat != "" }
func isUnlistedVoter(m *rosterEntry) bool { return !m.IsLearner && m.seat == "" }

// tolerance returns how many more voters the cluster can lose.
func (r *roster) tolerance() int {
	return max(0, r.count(isHealthyVoter)-membership.Quorum(r.count(isVoter)))
}

// nextChange returns the leader's next step. If there is none although the members differ from the list, it returns
// the reason instead. All steps are evaluated in every round, so that their timers keep running.
func (r *roster) nextChange() (change *Change, obstacle string) {
	if twins := r.filter(func(m *rosterEntry) bool { return m.twice }); len(twins) > 0 {
		return nil, fmt.Sprintf("two machines have the data of member %s, because a data directory was copied; "+
			"the one that is no longer needed stops its member, and says what to do", titleOf(twins[0].Member))
	}
	if r.count(func(m *rosterEntry) bool { return m.seat != "" }) == 0 {
		return nil, "no voter is in --peers; replace the machines in several steps, so that each list keeps a voter"
	}
	steps := []func() (*Change, string){r.removeDisplaced, r.move, r.removeUnlisted, r.promote, r.addLearner}
	for _, step := range steps {
		c, why := step()
		change, obstacle = cmp.Or(change, c), cmp.Or(obstacle, why)
	}
	if change != nil {
		return change, ""
	}
	return nil, obstacle
}

// removeDisplaced removes a silent member whose address belongs to another peer now, usually because the machine has
// lost its disk. The dead voter goes before its replacement votes, because it would otherwise raise the quorum.
func (r *roster) removeDisplaced() (*Change, string) {
	obstacle := ""
	for _, m := range r.filter(func(m *rosterEntry) bool { return m.status == nil && !m.healthy }) {
		heir := r.heirOf(m)
		if heir == nil {
			continue
		}
		if m.silent < silentTime {
			obstacle = fmt.Sprintf("checking that the former member at %s is gone", address(heir.Address))
			continue
		}
		change, why := r.remove(m, "it is silent, and its address now belongs to another member or an empty disk")
		if change != nil {
			return change, ""
		}
		obstacle = why
	}
	return nil, obstacle
}

// heirOf returns the peer that has the address of a member, and is or wants to be a member itself.
func (r *roster) heirOf(m *rosterEntry) *status {
	for _, seat := range r.listed() {
		if !seat.seated() || !slices.Contains(m.PeerURLs, seat.url) && !overlap(m.PeerURLs, seat.status.URLs) {
			continue
		}
		isMember := r.count(func(other *rosterEntry) bool { return other.status == seat.status }) > 0
		if isMember || r.isCandidate(seat.status) {
			return seat.status
		}
	}
	return nil
}

// isCandidate reports whether a peer asks to join this cluster and has not been added yet.
func (r *roster) isCandidate(st *status) bool {
	_, added := r.self.member(st.Run)
	return st.Empty && st.Wants == r.self.Cluster && len(st.URLs) > 0 && !added && !st.Founding
}

// remove returns the step that removes a member, unless that is unsafe.
//
// An open cluster never has fewer than one voter less than there are peers. With an odd number of peers, its quorum
// then always is a majority of the peers. Each peer runs one member, so two clusters can never both have a quorum.
func (r *roster) remove(m *rosterEntry, why string) (*Change, string) {
	if m.IsLearner {
		return &Change{Action: Remove, Member: m.Member, why: why}, ""
	}
	remaining := r.count(isVoter) - 1
	healthy := r.filter(func(other *rosterEntry) bool { return other != m && isHealthyVoter(other) })
	switch {
	case remaining < len(r.list)-1:
		return nil, fmt.Sprintf("%s cannot be replaced until another peer has become a voter, "+
			"because only %d voters would remain for %d peers", titleOf(m.Member), remaining, len(r.list))
	case len(healthy) < membership.Quorum(remaining):
		return nil, fmt.Sprintf("%s cannot be removed, because only %d of the other %d voters are healthy",
			titleOf(m.Member), len(healthy), remaining)
	case m.ID != r.self.Member:
		return &Change{Action: Remove, Member: m.Member, why: why}, ""
	}
	i := slices.IndexFunc(healthy, isListedVoter)
	if i < 0 {
		return nil, "the leader is no longer listed, but no listed voter is healthy enough to take over"
	}
	return &Change{Action: HandOver, Member: healthy[i].Member, why: "the leader is no longer listed"}, ""
}

// move registers the new address of a member.
func (r *roster) move() (*Change, string) {
	var change, swap *Change
	for _, m := range r.filter(func(m *rosterEntry) bool { return m.moved }) {
		if r.timers.held("moved", m.ID, m.seat) < settleTime {
			continue
		}
		holder := r.holderOf(m.seat)
		switch {
		case holder == nil:
			change = &Change{Action: Move, Member: withURLs(m.Member, m.seat), why: "it responds at a new address"}
		case holder.moved:
			// No two members may have the same URL, so members that have swapped addresses need a free one.
			parked := fmt.Sprintf("http://moving-%s.invalid:2380", holder.ID)
			swap = &Change{Action: Move, Member: withURLs(holder.Member, parked), why: "another member has its address"}
		}
	}
	return cmp.Or(change, swap), ""
}

// holderOf returns the member that is registered with one of the URLs, or nil if there is none.
func (r *roster) holderOf(urls ...string) *rosterEntry {
	holders := r.filter(func(m *rosterEntry) bool { return overlap(m.PeerURLs, urls) })
	if len(holders) == 0 {
		return nil
	}
	return holders[0]
}

// removeUnlisted removes a voter that is no longer listed, if there are too many voters or a learner is ready to take
// its place. It leaves unlisted learners alone unless they run autopilot, because an operator may have added them.
func (r *roster) removeUnlisted() (*Change, string) {
	due := r.filter(func(m *rosterEntry) bool { return m.seat == "" && (!m.IsLearner || m.status != nil) })
	if len(due) == 0 {
		return nil, ""
	}
	if obstacle := r.checkList(); obstacle != "" {
		return nil, fmt.Sprintf("%s is not listed, but stays a member because %s", titleOf(due[0].Member), obstacle)
	}
	if r.timers.held("agreed", r.list) < settleTime {
		return nil, titleOf(due[0].Member) + " is no longer listed, and will be removed"
	}
	voters := r.count(isVoter)
	surplus := voters > len(r.list) || voters == len(r.list) && len(r.promotable()) > 0
	// Members that are down go first, because that costs no failure tolerance, and the leader goes last.
	rank := func(m *rosterEntry) int {
		switch {
		case m.ID == r.self.Member:
			return 2
		case m.healthy:
			return 1
		}
		return 0
	}
	slices.SortStableFunc(due, func(a, b *rosterEntry) int { return cmp.Compare(rank(a), rank(b)) })
	for _, m := range due {
		if m.IsLearner || surplus {
			return r.remove(m, "it is no longer listed")
		}
	}
	return nil, ""
}

// checkList returns why the list cannot be trusted to name all members that should stay, or "" if it can. A list is
// edited on one machine at a time, and a mistake on one of them must not shrink the cluster.
func (r *roster) checkList() string {
	agrees := func(m *rosterEntry) bool { return m.status != nil && slices.Equal(m.status.List, r.list) }
	for _, m := range r.filter(isListedVoter) {
		if m.healthy && !agrees(m) {
			return titleOf(m.Member) + " does not have the same --peers as the leader"
		}
	}
	agreeing := r.count(func(m *rosterEntry) bool { return !m.IsLearner && agrees(m) })
	if voters := r.count(isVoter); agreeing < membership.Quorum(voters) {
		return fmt.Sprintf("only %d of the %d voters have the same --peers as the leader", agreeing, voters)
	}
	for _, seat := range r.listed() {
		if !seat.seated() && r.count(func(m *rosterEntry) bool { return m.seat == seat.url }) == 0 {
			return address(seat.url) + " does not respond, and may be another name for it"
		}
	}
	return ""
}

// promotable returns the learners that have caught up and whose seat has no voter.
func (r *roster) promotable() []*rosterEntry {
	return r.filter(func(m *rosterEntry) bool {
		sameSeat := func(other *rosterEntry) bool { return !other.IsLearner && other.seat == m.seat }
		return m.ready && m.seat != "" && r.count(sameSeat) == 0
	})
}

func (r *roster) promote() (*Change, string) {
	ready := r.promotable()
	if len(ready) == 0 || r.count(isVoter) >= len(r.list) {
		return nil, ""
	}
	return &Change{Action: Promote, Member: ready[0].Member, why: "it has caught up"}, ""
}

// addLearner adds an empty peer that asks to join.
func (r *roster) addLearner() (*Change, string) {
	obstacle := ""
	for _, seat := range r.listed() {
		if !seat.seated() || !r.isCandidate(seat.status) {
			continue
		}
		joiner := seat.status
		occupants := r.filter(func(m *rosterEntry) bool { return m.seat == seat.url || overlap(m.PeerURLs, joiner.URLs) })
		switch {
		case len(occupants) > 0:
			obstacle = fmt.Sprintf("%s cannot join while member %s has its address", joiner.title(), occupants[0].ID)
		case r.count(isVoter) >= len(r.list) && r.count(isUnlistedVoter) == 0:
			obstacle = fmt.Sprintf("%s cannot join, because the cluster has a listed voter for every peer", joiner.title())
		case r.count(isLearner) >= r.maxLearners:
			return r.freeLearnerSlot(joiner)
		default:
			added := membership.Member{ID: joiner.Run, Name: joiner.Name, PeerURLs: joiner.URLs, IsLearner: true}
			return &Change{Action: AddLearner, Member: added, why: "it is listed and empty"}, ""
		}
	}
	return nil, obstacle
}

// freeLearnerSlot removes a learner that has been silent for a long time, in favor of a peer that wants to join.
func (r *roster) freeLearnerSlot(joiner *status) (*Change, string) {
	learners := r.filter(isLearner)
	for _, m := range learners {
		if m.silent >= stuckLearnerTime {
			return r.remove(m, fmt.Sprintf("it is silent, and %s wants to join", joiner.title()))
		}
	}
	return nil, fmt.Sprintf("%s joins once %s is no longer a learner, because --max-learners is %d; "+
		"if that learner is not needed, remove it with etcdctl member remove",
		joiner.title(), titleOf(learners[0].Member), r.maxLearners)
}

func overlap(a, b []string) bool {
	return slices.ContainsFunc(a, func(url string) bool { return slices.Contains(b, url) })
}

func withURLs(m membership.Member, urls ...string) membership.Member {
	m.PeerURLs = urls
	return m
}

// lagLimit is how far a learner may be behind the leader and still count as caught up.
const lagLimit = time.Second

// horizon remembers the end of the leader's log as it was between one and two times lagLimit ago.
type horizon struct {
	term        base.Term
	index, next base.Index
	nextAt      time.Time
}

// advance notes the current end of the log, and returns the index that a learner must have reached.
func (h *horizon) advance(now time.Time, term base.Term, last base.Index) base.Index {
	switch {
	case term != h.term:
		*h = horizon{term: term, index: last, next: last, nextAt: now}
	case now.Sub(h.nextAt) >= lagLimit:
		h.index, h.next, h.nextAt = h.next, last, now
	}
	return h.index
}
