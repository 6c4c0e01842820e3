package autopilot

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize/english"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/state/membership"
)

// Describe asks all peers, and returns their state for a survey of the members. It checks no credentials.
func (p *Pilot) Describe(ctx context.Context) *keelsonv1.AutopilotStatus {
	return asMessage(p.survey(ctx).describe())
}

func asMessage(st *control.Status) *keelsonv1.AutopilotStatus {
	// Invalid UTF-8, as in the name of a directory, would make the whole survey impossible to encode.
	valid := func(text string) string { return strings.ToValidUTF8(text, "\uFFFD") }
	out := &keelsonv1.AutopilotStatus{Healthy: st.Healthy, Open: st.Open, Summary: valid(st.Summary)}
	for _, peer := range st.Peers {
		entry := &keelsonv1.AutopilotPeer{
			Url: valid(peer.URL), Listed: peer.Listed, Name: valid(peer.Name),
			State: string(peer.State), Reason: valid(peer.Reason),
		}
		if st.Cluster == "" || peer.Cluster == st.Cluster {
			entry.MemberId, _ = strconv.ParseUint(peer.Member, 16, 64) // The ID is 0 if the peer has no data.
		}
		for _, dir := range peer.Kept {
			entry.Kept = append(entry.Kept, valid(dir))
		}
		out.Peers = append(out.Peers, entry)
	}
	return out
}

// describe returns the result of `etcdctl cluster status`.
func (s *survey) describe() *control.Status {
	out := &control.Status{}
	live, conflict := s.chooseCluster()
	for _, r := range s.listed() {
		out.Peers = append(out.Peers, describePeer(r, live))
	}
	if live == nil {
		out.Summary = s.summarizeOutage(conflict)
		return out
	}
	if s.hasLostQuorum(live) {
		out.Summary = "The cluster is not serving: most voters have lost their disks."
		return out
	}
	// The members are placed as the cluster sees them, because this peer may be empty.
	view := &survey{self: live, list: s.list, responses: s.responses}
	voters, moving := 0, ""
	for _, m := range live.Members {
		at := view.place(m)
		if at.moved {
			moving = "the new address of " + titleOf(m) + " is not registered yet"
		}
		if at.seat == "" {
			out.Peers = append(out.Peers, s.describeUnlisted(m, live))
		}
		if !m.IsLearner {
			voters++
		}
	}
	out.Cluster, out.Generation = live.Cluster.String(), live.Lineage.Generation
	admitting := s.statuses(func(st *status) bool { return st.Admits && st.sameCluster(&live.Identity) })
	out.Open, out.FailureTolerance = s.isOpen(live) && len(admitting) > 0, live.Tolerance
	problem := cmp.Or(s.firstProblem(out.Peers, live, voters), moving)
	switch {
	case !out.Open:
		out.Summary = "The cluster is not open yet: " + cmp.Or(live.Reason, problem) + "."
	case problem != "":
		out.Summary = fmt.Sprintf("The cluster is serving and %s, but %s.", canLose(live.Tolerance), problem)
	default:
		out.Healthy = true
		out.Summary = fmt.Sprintf("The cluster is healthy: it has %s and %s.",
			english.Plural(voters, "voter", ""), canLose(live.Tolerance))
	}
	if name := sharedName(live.Members); name != "" {
		out.Summary += fmt.Sprintf(" Several members are named %s, which prevents self-repair; set --name.", name)
	}
	return out
}

// summarizeOutage returns the summary for peers that have no leader.
func (s *survey) summarizeOutage(conflict string) string {
	if conflict != "" {
		return "There is more than one cluster: " + conflict + "."
	}
	if busy := s.statuses(func(st *status) bool { return st.Order != nil }); len(busy) > 0 {
		return "The cluster is not open yet: " + busy[0].Reason + "."
	}
	return "No cluster is serving: " + cmp.Or(s.self.Reason, "there is no leader") + "."
}

// sharedName returns a name that two members have, or "" if there is none.
func sharedName(members []membership.Member) string {
	for i, m := range members {
		if slices.ContainsFunc(members[:i], func(other membership.Member) bool { return other.Name == m.Name }) {
			return m.Name
		}
	}
	return ""
}

func canLose(tolerance int) string {
	if tolerance == 0 {
		return "cannot lose another member"
	}
	return "can lose " + english.Plural(tolerance, "member", "")
}

// firstProblem returns what keeps a cluster with a leader from being healthy, or "" if nothing does.
func (s *survey) firstProblem(peers []control.Peer, live *status, voters int) string {
	for i, peer := range peers {
		name := cmp.Or(peer.Name, address(peer.URL))
		switch {
		case !peer.Listed:
			return name + " is a member that is not in --peers"
		case peer.State == control.Silent:
			return name + " does not respond"
		case peer.State == control.Unmanaged || peer.State == control.Foreign:
			return name + " " + s.responses[i].problem
		case peer.State != control.Serving:
			return fmt.Sprintf("%s is %s", name, peer.State)
		case peer.Cluster != live.Cluster.String():
			return name + " belongs to another cluster"
		case peer.Role == "":
			return name + " is no longer a member"
		}
	}
	for _, r := range s.listed() {
		if !slices.Equal(r.status.List, s.list) {
			return fmt.Sprintf("%s and %s do not have the same --peers", s.self.Name, r.status.Name)
		}
		if r.status.Reason != "" {
			return r.status.Reason
		}
	}
	if live.Tolerance < voters-membership.Quorum(voters) {
		return "the leader cannot replicate to every voter"
	}
	return ""
}

// describePeer describes a response. The live argument is a member of the cluster that has a leader, or nil.
func describePeer(r response, live *status) control.Peer {
	peer := control.Peer{URL: r.url, Listed: r.listed, State: r.state}
	st := r.status
	if st == nil {
		peer.Reason = "it " + r.problem
		if live == nil {
			return peer
		}
		for _, m := range live.Members {
			if slices.Contains(m.PeerURLs, r.url) {
				peer.Name, peer.Role = m.Name, live.roleOf(m)
			}
		}
		return peer
	}
	peer.State, peer.Reason, peer.Name, peer.Kept = st.State, st.Reason, st.Name, st.Kept
	if st.Member != 0 {
		peer.Member, peer.Cluster = st.Member.String(), st.Cluster.String()
	}
	witness := st
	if live != nil && live.sameCluster(&st.Identity) {
		witness = live
	}
	if m, ok := witness.member(st.Member); ok {
		peer.Role = witness.roleOf(m)
		if !st.Running && !m.IsLearner {
			peer.Role = "voter" // The leader may be a copy of this member.
		}
	}
	if st.Order != nil {
		peer.Order = st.Order.Cluster.String()
	}
	if st.Failure.Order != 0 {
		peer.FailedOrder, peer.Failure = st.Failure.Order.String(), st.Failure.Text
	}
	return peer
}

func (s *survey) describeUnlisted(m membership.Member, live *status) control.Peer {
	peer := control.Peer{State: control.Silent, Name: m.Name, Role: live.roleOf(m)}
	for _, r := range s.responses {
		if slices.Contains(m.PeerURLs, r.url) && (peer.URL == "" || r.status != nil) {
			peer = describePeer(r, live)
		}
	}
	if peer.URL == "" && len(m.PeerURLs) > 0 {
		peer.URL = m.PeerURLs[0]
	}
	return peer
}

func (info *Info) roleOf(m membership.Member) string {
	switch {
	case m.ID == info.Leader:
		return "leader"
	case m.IsLearner:
		return "learner"
	}
	return "voter"
}
