package autopilot

import (
	"fmt"
	"slices"
	"time"

	"keelson/internal/state/membership"
)

// chooseCluster returns a member of the cluster that an empty peer should join. If several clusters have a leader but
// none is to be preferred, it returns nil and the reason.
func (s *survey) chooseCluster() (*status, string) {
	var best *status
	for _, st := range s.liveClusters() {
		switch {
		case best == nil || s.prevails(st, best):
			best = st
		case !s.prevails(best, st):
			return nil, fmt.Sprintf("%s and %s belong to different clusters, and both have a leader; "+
				"stop the members of one of them", best.title(), st.title())
		}
	}
	return best, ""
}

// prevails reports whether the cluster of one peer takes precedence over the cluster of another. A cluster that has
// never opened has served no client, so it gives way. Of two such clusters, the one that began at the higher revision
// prevails, because it was restored later or the other one is empty.
func (s *survey) prevails(a, b *status) bool {
	switch {
	case s.isOpen(b):
		return false
	case s.isOpen(a):
		return true
	case a.FirstRevision != b.FirstRevision:
		return a.FirstRevision > b.FirstRevision
	}
	return a.Cluster < b.Cluster
}

// invitation returns a member of the cluster that has added this empty peer, or nil if there is none.
func (s *survey) invitation() *status {
	inviting := s.statuses(func(st *status) bool {
		_, added := st.member(s.self.Run)
		return added && st.hasLeader()
	})
	if len(inviting) == 0 {
		return nil
	}
	return inviting[0]
}

// mayOpen reports whether this peer's cluster may serve clients. It may once every peer has been a voter, because
// from then on its quorum is a majority of the peers. A second cluster, whose disks may be hidden behind an unmounted
// volume or a partition, needs such a majority too.
func (s *survey) mayOpen() bool {
	// Another member's word counts only for the same voters. This disk may be a copy from when it was the only one.
	vouches := func(st *status) bool { return !st.Closed && slices.Equal(st.voters(), s.self.voters()) }
	if len(s.fellows(vouches)) > 0 {
		return true
	}
	return len(s.list) > 0 && len(s.seatsWithoutVoter()) == 0
}

// seatsWithoutVoter returns the listed URLs that no voter of this peer's cluster occupies.
func (s *survey) seatsWithoutVoter() []string {
	seats := slices.Clone(s.list)
	for _, m := range s.self.Members {
		if !m.IsLearner {
			seat := s.place(m).seat
			seats = slices.DeleteFunc(seats, func(url string) bool { return url == seat })
		}
	}
	return seats
}

// departure is a reason for a peer to give up its files and join as a new member.
type departure struct {
	why string
	// damaged means that the files cannot be read, so nobody knows what they hold.
	damaged bool
}

// reasonToLeave returns why this peer should give up its files, or nil if it should keep them. The halt is nil while
// the member runs. A peer leaves only for a cluster that has a leader, because otherwise its files may be the best
// that are left.
func (s *survey) reasonToLeave(halt *Halt) *departure {
	self := s.self
	if self.Address == "" {
		return nil // It could not join again.
	}
	ownLive := s.fellows((*status).hasLeader)
	switch {
	case slices.ContainsFunc(ownLive, func(st *status) bool { return st.AskerRemoved }):
		return &departure{why: "this member was removed from its cluster"}
	case len(ownLive) > 0 && halt.is(LostLog):
		return &departure{why: "this member's raft log lacks entries that it had acknowledged"}
	case len(ownLive) > 0 && halt.is(DamagedLog):
		return &departure{why: "this member's raft log is damaged", damaged: true}
	}
	for _, other := range s.liveClusters() {
		// The leader itself may be on its way out of the list.
		isListed := func(st *status) bool { return st.sameCluster(&other.Identity) && st.hasLeader() && st.Address != "" }
		switch {
		case other.sameCluster(&self.Identity) || len(s.statuses(isListed)) == 0:
		case len(ownLive) == 0 && other.succeeds(&self.Identity) && s.mustYieldTo(other):
			return &departure{why: fmt.Sprintf("cluster %s has replaced this member's cluster", other.Cluster)}
		case self.Cluster != 0 && s.prevails(other, self):
			return &departure{why: fmt.Sprintf("this member's cluster never opened, and cluster %s has a leader", other.Cluster)}
		}
	}
	return nil
}

// mustYieldTo reports whether a successor takes precedence over this peer's data. Descent alone does not show that,
// because a restore drill descends from production too. A successor that is open must have run on this machine. One
// that is not has served no client, so it must have all of this peer's writes: the earlier cluster's volumes may have
// returned in the middle of the recovery, and served clients since.
func (s *survey) mustYieldTo(successor *status) bool {
	if s.isOpen(successor) {
		own, _ := s.self.member(s.self.Member)
		return s.self.Replaced || successor.hasReplaced(s.self, own)
	}
	branch := successor.Lineage.BranchRevision
	return branch == 0 || s.self.Revision <= branch
}

// reasonToStop returns why this peer's member must not run although it could, or nil if there is no such reason.
// Stopping changes no files, so it needs less proof than leaving does.
func (s *survey) reasonToStop() *Halt {
	own, _ := s.self.member(s.self.Member)
	for _, r := range s.responses {
		other := r.status
		switch {
		case other == nil || other.Run == s.self.Run:
		case r.seated() && other.hasReplaced(s.self, own):
			return &Halt{Kind: replaced, Err: fmt.Errorf("%s has shown that %s replaced this member's cluster",
				other.title(), other.history())}
		case s.isTwin(other) && s.outranks(other, s.self):
			return &Halt{Kind: yielding, witness: r.url, Err: fmt.Errorf("a data directory was copied, so %s runs as the "+
				"same member, with data that is no older", other.title())}
		case r.seated() && s.isOutnumberedBy(other, 0):
			err := fmt.Errorf("it has the data of %s, but %s and most other peers have the data of %s. "+
				"Check --peers first. To use this data instead, empty the other peers",
				s.self.history(), other.title(), other.history())
			return &Halt{Kind: yielding, witness: r.url, outnumbered: true, Err: err}
		}
	}
	return nil
}

// mayResume reports whether a member has stopped in favor of a peer that now shows that there is no need. A peer that
// does not respond may well be running.
func (s *survey) mayResume(halt *Halt) bool {
	if halt.is(yielding) && halt.outnumbered && !slices.Contains(s.list, halt.witness) {
		return true // The list has changed, and the first survey of the member checks the new one.
	}
	silent := 0
	for _, r := range s.listed() {
		if r.status == nil {
			silent++
		}
	}
	return halt.is(yielding) && slices.ContainsFunc(s.responses, func(r response) bool {
		other := r.status
		if r.url != halt.witness || other == nil || !other.Empty && other.Member == 0 { // It may be starting.
			return false
		}
		prevails := sameMember(other, s.self) && (other.Running || s.outranks(other, s.self))
		return !prevails && !s.isOutnumberedBy(other, silent)
	})
}

// sameMember reports whether two processes have the data of one member, because a data directory was copied.
func sameMember(a, b *status) bool {
	return a.Run != b.Run && a.Member == b.Member && a.sameCluster(&b.Identity)
}

// isTwin reports whether another process runs as this peer's member.
func (s *survey) isTwin(other *status) bool { return other.Running && sameMember(other, s.self) }

// outranks reports whether the first of two processes with the same member should go on. At most one of them does.
//
// The newer data must go on, because the older one lacks entries that the member has acknowledged. Unlike in an
// election, a later term does not show which one that is: abandoned originals can elect a leader among themselves.
func (s *survey) outranks(a, b *status) bool {
	listed := func(st *status) bool { return slices.Contains(s.list, st.Address) }
	established := func(st *status) bool { return listed(st) && st.Ready && st.hasLeader() }
	registered := func(st *status) bool {
		m, _ := st.member(st.Member)
		return s.respondsAt(st, m.PeerURLs)
	}
	switch {
	case listed(a) != listed(b) && (established(a) || established(b)):
		return listed(a) // A quorum has accepted it as current.
	case a.LastTerm == b.LastTerm && a.LastIndex != b.LastIndex:
		return a.LastIndex > b.LastIndex // The shorter log is a prefix of the longer one.
	case a.LastTerm != b.LastTerm && (a.Replaying || b.Replaying):
		return false // The revisions cannot be compared yet.
	case a.LastTerm != b.LastTerm && a.Revision != b.Revision:
		return a.Revision > b.Revision
	case listed(a) != listed(b):
		return listed(a)
	case a.LastTerm != b.LastTerm:
		return a.LastTerm > b.LastTerm
	case registered(a) != registered(b):
		return registered(a)
	}
	return a.Run > b.Run
}

// isOutnumberedBy reports whether a majority of the peers belongs to another open cluster, the given peer's. This
// peer's cluster can then commit only if it was open under another list, and clients would see two histories. The given
// number of further peers is assumed to belong to the other cluster.
func (s *survey) isOutnumberedBy(other *status, assumed int) bool {
	own, _ := other.member(other.Member)
	if s.self.Closed || other.Cluster == 0 || other.sameCluster(&s.self.Identity) || s.self.hasReplaced(other, own) {
		return false
	}
	seats := assumed
	for _, r := range s.listed() {
		if r.seated() && r.status.sameCluster(&other.Identity) && !r.status.Closed && !r.status.Replaced {
			seats++
		}
	}
	return seats >= membership.Quorum(len(s.list))
}

// hasReplaced reports whether this peer's cluster has taken over from the given member's, on that member's own machine.
// That is the case if it is a successor that has opened, and in which that machine has run as a voter. If enough disks
// of the earlier cluster return, they could elect a leader and serve data that is out of date.
func (st *status) hasReplaced(earlier *status, m membership.Member) bool {
	urls := slices.Concat(m.PeerURLs, earlier.URLs, []string{earlier.Address})
	ranThere := func(v membership.Member) bool {
		return !v.IsLearner && len(v.ClientURLs) > 0 && overlap(v.PeerURLs, urls)
	}
	return !st.Closed && st.succeeds(&earlier.Identity) && slices.ContainsFunc(st.Members, ranThere)
}

// respondsAt reports whether a peer has responded at one of the URLs.
func (s *survey) respondsAt(st *status, urls []string) bool {
	return slices.ContainsFunc(s.responses, func(r response) bool {
		return r.status != nil && r.status.Run == st.Run && slices.Contains(urls, r.url)
	})
}

// stranger describes a listed peer that has the data of another cluster than this peer's. It returns "" if there is
// no such peer.
func (s *survey) stranger() string {
	for _, r := range s.listed() {
		st := r.status
		if st == nil || st.Cluster == 0 || st.sameCluster(&s.self.Identity) || st.Replaced ||
			s.self.Closed && s.self.succeeds(&st.Identity) {
			continue
		}
		return fmt.Sprintf("%s has the data of %s, but %s has the data of %s. Nothing was changed; "+
			"where the data is not wanted, stop the member, move its data directory away and start it again",
			s.self.title(), s.self.history(), st.title(), st.history())
	}
	return ""
}

// forgotten explains why this member hears from no leader, if a leader of its cluster has never heard of it. It returns
// "" otherwise.
func (s *survey) forgotten() string {
	for _, st := range s.fellows(func(st *status) bool { return st.hasLeader() && st.Leader == st.Member && st.Ready }) {
		if _, known := st.member(s.self.Member); !known && !st.AskerRemoved {
			return fmt.Sprintf("the leader, %s, has never heard of this member, so the other disks were probably rolled "+
				"back, and this one may have the only current data. To keep that data, empty the other members and run "+
				"etcdctl cluster recover; to give it up, move this member's data directory away", st.title())
		}
	}
	return ""
}

// history names the cluster and the generation in messages.
func (id *Identity) history() string {
	if id.Lineage.ID == 0 {
		return "cluster " + id.Cluster.String()
	}
	text := fmt.Sprintf("cluster %s, generation %s", id.Cluster, id.Lineage.ID)
	if id.Lineage.Reason != "" {
		text += fmt.Sprintf(" (%s at %s)", id.Lineage.Reason, id.Lineage.Began.UTC().Format(time.RFC3339))
	}
	return text
}
