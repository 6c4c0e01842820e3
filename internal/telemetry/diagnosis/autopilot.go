package diagnosis

import (
	"cmp"
	"slices"
	"strings"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
)

// The values of AutopilotPeer.State that the rules distinguish.
const (
	peerServing = "serving"
	peerJoining = "joining"
	peerSilent  = "silent"
)

// peerOf returns the machine in --peers that has a member's data or, failing that, its address. The result may be nil.
func (c *cluster) peerOf(m *Member) (found *keelsonv1.AutopilotPeer) {
	for _, peer := range c.survey.GetAutopilot().GetPeers() {
		isAtAddress := slices.Contains(m.surveyed.GetPeerUrls(), peer.GetUrl())
		switch hasData := peer.GetMemberId() == m.id(); {
		case hasData && isAtAddress:
			return peer
		case hasData, isAtAddress && found == nil:
			found = peer
		}
	}
	return found
}

// isIdle reports whether a peer's process runs, but waits or is creating a cluster.
func isIdle(peer *keelsonv1.AutopilotPeer) bool {
	return peer.GetState() == "waiting" || peer.GetState() == "creating"
}

// memberAt returns the member that a peer stands for, or nil if there is none.
func (c *cluster) memberAt(peer *keelsonv1.AutopilotPeer) *Member {
	for _, m := range c.members {
		if c.peerOf(m) == peer {
			return m
		}
	}
	return nil
}

// nonMembers returns the machines in --peers that stand for no member.
func (c *cluster) nonMembers() (others []*Member) {
	for _, peer := range c.survey.GetAutopilot().GetPeers() {
		if c.memberAt(peer) == nil {
			others = append(others, describePeer(peer))
		}
	}
	return others
}

func describePeer(peer *keelsonv1.AutopilotPeer) *Member {
	url := safetext.Escape(peer.GetUrl())
	_, address, _ := strings.Cut(url, "://")
	m := &Member{Name: cmp.Or(safetext.Escape(peer.GetName()), address, url), Host: hostOf([]string{url}), State: Waiting}
	switch peer.GetState() {
	case peerSilent:
		m.State = Unreachable
	case peerJoining:
		m.State = Joining
	case peerServing:
		m.State = Serving
	}
	return m
}

// checkOpen lets autopilot explain an outage that the members' reports cannot: one in which machines run without a
// member, or in which a new cluster does not admit clients yet.
func (c *cluster) checkOpen() {
	pilot := c.survey.GetAutopilot()
	if pilot == nil || pilot.GetOpen() && len(c.members) > 0 {
		return
	}
	hasNoMember := func(peer *keelsonv1.AutopilotPeer) bool {
		m := c.memberAt(peer)
		return peer.GetState() != peerSilent && (m == nil || m.Report == nil)
	}
	if c.leader == nil && len(c.members) > 0 && !slices.ContainsFunc(pilot.GetPeers(), hasNoMember) {
		return
	}
	p := Problem{
		Kind: Autopilot, Level: Critical, Short: "Not serving", Sentence: safetext.Escape(pilot.GetSummary()),
		Steps: []Step{},
	}
	if pilot.GetOpen() {
		c.add(Problem{
			Kind: Autopilot, Level: Warning, Short: "No member here", Context: "It sees this: " + p.Sentence,
			Steps: []Step{{Title: "For the details, ask a machine that is a member."}},
		}, "the machine that you asked runs no member")
		return
	}
	c.problems = append(c.problems, p)
}

// checkPeers reports what autopilot is doing or waiting for, unless an earlier rule has said why.
func (c *cluster) checkPeers() {
	pilot := c.survey.GetAutopilot()
	if pilot == nil || pilot.GetHealthy() {
		return
	}
	var reasons []string
	peers := map[string][]*Member{}
	for _, peer := range pilot.GetPeers() {
		m := c.memberAt(peer)
		reason := safetext.Escape(peer.GetReason())
		switch {
		case reason == "" || m != nil && m.Report != nil && (c.leader == nil || c.hasProblem(m)):
			continue
		case m != nil && peer.GetState() == peerSilent:
			continue
		case peer.GetState() == peerServing && len(c.alarms("")) > 0: // The reason is the alarm.
			continue
		case m == nil:
			m = describePeer(peer)
		}
		if peers[reason] == nil {
			reasons = append(reasons, reason)
		}
		peers[reason] = append(peers[reason], m)
	}
	for _, reason := range reasons {
		if len(c.problems) > 0 && strings.Contains(c.problems[0].Sentence, reason) {
			continue
		}
		members := peers[reason]
		p := Problem{Kind: Autopilot, Level: Warning, Short: "Autopilot", Context: c.sentence(reason), Steps: []Step{}}
		clause := list(members) + verb(members, " is ", " are ") + string(members[0].State)
		switch members[0].State {
		case Serving:
			clause = "autopilot on " + list(members) + " has work left"
		case Unreachable:
			clause = list(members) + verb(members, " is in --peers but has", " are in --peers but have") + " not joined"
			p.Steps = []Step{{Title: "Start " + verb(members, "it", "them") + ", or correct --peers."}}
		default:
		}
		c.add(p, clause, members...)
	}
	if !slices.ContainsFunc(c.problems, func(p Problem) bool { return p.Level != Info }) {
		c.problems = append(c.problems, Problem{
			Kind: Autopilot, Level: Warning, Short: "Autopilot", Sentence: safetext.Escape(pilot.GetSummary()),
			Steps: []Step{
				{Title: "Check again in a few seconds."},
				{Title: "If it lasts, make sure that all machines have the same --peers."},
			},
		})
	}
}
