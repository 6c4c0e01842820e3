package diagnosis

import (
	"cmp"
	"net/url"
	"slices"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/safetext"
)

// Member is the state of one member. It never has figures from an earlier survey: if the member has not reported,
// only the other members' current knowledge of it is here.
type Member struct {
	// ID is in hexadecimal. It is empty for a machine in --peers that is not a member.
	ID string `json:"id,omitempty"`
	// Name is the ID, or else the address, if the member has no name yet.
	Name string `json:"name"`
	// Host is the machine's name or address, and URL is the member's first client URL, if it has one.
	Host  string `json:"host"`
	URL   string `json:"url,omitempty"`
	Role  Role   `json:"role,omitempty"`
	State State  `json:"state"`
	Etcd  bool   `json:"etcd,omitempty"`
	// SilentMs is for how long no other member has heard from this one. It is 0 if the member responds, or if nobody
	// knows.
	SilentMs int64 `json:"silent_ms,omitzero"`
	// Behind is the number of entries that the member lacks. It is nil for the leader, and if it is unknown.
	Behind *uint64 `json:"behind,omitempty"`
	// Report is nil if the member has not reported. Its texts are not escaped.
	Report *keelsonv1.MemberReport `json:"report,omitempty"`

	surveyed *keelsonv1.SurveyedMember
	quota    int64 // see quotaOf
}

// Role is a member's role in raft.
type Role string

// The roles.
const (
	Leader  Role = "leader"
	Voter   Role = "voter"
	Learner Role = "learner"
)

// State summarizes what a member is doing.
type State string

// The states of a member.
const (
	Serving     State = "serving"     // it follows the leader, or is the leader
	Impaired    State = "impaired"    // it runs, but cannot store or apply entries
	Starting    State = "starting"    // it runs, but has not served clients yet
	Joining     State = "joining"     // it is a learner that autopilot will promote
	Waiting     State = "waiting"     // it runs, but waits for a leader or for an operator
	CutOff      State = "cut off"     // it runs, but has no contact with the leader
	Down        State = "down"        // its machine responds, but its process does not run
	Unreachable State = "unreachable" // nothing is heard from it
	NotStarted  State = "not started" // it was added, and has never run
	Unchecked   State = "unchecked"   // the client cannot reach it, and no member can tell whether it runs
)

// settleTime is how long a member may take to connect after it has started. It also bounds the time between two
// signs of life on a healthy connection.
const settleTime = 5 * time.Second

func (m *Member) id() uint64 { return m.surveyed.GetId() }

func (m *Member) isVoter() bool { return !m.surveyed.GetLearner() }

// isMissing reports whether there is no sign that the member runs.
func (m *Member) isMissing() bool {
	return m.State == Down || m.State == Unreachable || m.State == NotStarted || m.State == Unchecked
}

// contact returns the member's view of another member, or nil if it has reported none.
func (m *Member) contact(other *Member) *keelsonv1.Contact {
	for _, contact := range m.Report.GetContacts() {
		if contact.GetMemberId() == other.id() {
			return contact
		}
	}
	return nil
}

// hears reports whether the member says that it is in contact with another member.
func (m *Member) hears(other *Member) bool {
	contact := m.contact(other)
	if replication := contact.GetReplication(); replication != nil && !replication.GetSnapshot() {
		// Raft also works if only one side can dial the other, and that does not count as connected.
		mayRun := contact.GetConnected() || other.surveyed.GetReach() != keelsonv1.SurveyedMember_REFUSED
		return mayRun && replication.GetActive()
	}
	return contact.GetConnected() && milliseconds(contact.GetSilentMs()) < settleTime
}

// misses reports whether the member says that it is not in contact with another member. It is not the opposite of
// hears, because etcd says neither.
func (m *Member) misses(other *Member) bool { return m.contact(other) != nil && !m.hears(other) }

// reports reports whether the member has a problem of one of the kinds.
func (m *Member) reports(kinds ...base.ProblemKind) bool {
	return slices.ContainsFunc(m.Report.GetProblems(), func(p *keelsonv1.ReportedProblem) bool {
		return slices.Contains(kinds, base.ProblemKind(p.GetKind()))
	})
}

func (m *Member) hasJustStarted() bool {
	return !m.Etcd && m.Report != nil && milliseconds(m.Report.GetUptimeMs()) < settleTime
}

// placeMembers finds the leader, and then the state of each member.
func (c *cluster) placeMembers() {
	for _, s := range c.survey.GetMembers() {
		m := &Member{
			ID: hexID(s.GetId()), Name: cmp.Or(safetext.Escape(s.GetName()), hexID(s.GetId())),
			Host: hostOf(slices.Concat(s.GetPeerUrls(), s.GetClientUrls())), Role: Voter, Etcd: s.GetEtcd(),
			Report: s.GetReport(), surveyed: s,
		}
		if urls := s.GetClientUrls(); len(urls) > 0 {
			m.URL = safetext.Escape(urls[0])
		}
		if s.GetLearner() {
			m.Role = Learner
		}
		c.members = append(c.members, m)
	}
	slices.SortFunc(c.members, func(a, b *Member) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	c.leader = c.findLeader()
	if c.leader != nil {
		c.leader.Role = Leader
	}
	for _, m := range c.members {
		m.State, m.Behind, m.quota = c.stateOf(m), c.lagOf(m), c.quotaOf(m)
		if m.isMissing() {
			m.SilentMs = c.silenceOf(m).Milliseconds()
		}
	}
}

func hostOf(urls []string) string {
	if len(urls) == 0 {
		return ""
	}
	u, err := url.Parse(urls[0])
	if err != nil {
		return safetext.Escape(urls[0])
	}
	return safetext.Escape(u.Hostname())
}

// findLeader returns the leader of the latest term that has one, unless the reports show that it has lost its quorum.
// Members go on naming a leader for an election timeout or two after that.
func (c *cluster) findLeader() *Member {
	var witness *Member
	for _, m := range c.members {
		if m.Report.GetLeader() != 0 && (witness == nil || m.Report.GetTerm() > witness.Report.GetTerm()) {
			witness = m
		}
	}
	if witness == nil {
		return nil
	}
	leader := c.member(witness.Report.GetLeader())
	switch {
	case leader == nil:
		return nil
	case leader.Report == nil && witness.misses(leader):
		return nil
	case leader.Report != nil && leader.Report.GetLeader() != leader.id():
		return nil
	}
	voters := c.voters()
	if len(voters)-len(filter(voters, leader.misses)) < quorum(len(voters)) {
		return nil
	}
	return leader
}

func (c *cluster) stateOf(m *Member) State {
	peer := c.peerOf(m)
	responds := m.Report != nil || m.surveyed.GetReach() == keelsonv1.SurveyedMember_RESPONDED
	heard := slices.ContainsFunc(c.members, func(other *Member) bool { return c.stillHears(other, m) })
	missed := slices.ContainsFunc(c.members, func(other *Member) bool { return other.misses(m) })
	switch {
	case m.Report == nil && isIdle(peer):
		return Waiting
	case responds || heard:
	case m == c.leader && !missed: // The others run etcd, and go on naming a dead leader for a while.
		return Unchecked
	case m == c.leader:
	case m.surveyed.GetName() == "" && len(m.surveyed.GetClientUrls()) == 0:
		return NotStarted
	case !missed:
		return Unchecked
	case m.surveyed.GetReach() == keelsonv1.SurveyedMember_REFUSED:
		return Down
	default:
		return Unreachable
	}

	lostLeader := c.leader != nil && m != c.leader && (c.leader.misses(m) || m.Report != nil && m.Report.GetLeader() == 0)
	switch {
	case m.reports(base.ProblemDiskFull, base.ProblemNotFollowing):
		return Impaired
	case c.leader == nil:
		return Waiting
	case lostLeader && !m.hasJustStarted():
		return CutOff
	case peer.GetState() == peerJoining:
		return Joining
	case lostLeader || m.Report.GetStarting():
		return Starting
	case m.Report.GetClosed() != "":
		return Waiting
	}
	return Serving
}

// stillHears is like witness.hears(m), but allows for the leader noticing a silence sooner than the others do. A frozen
// member would otherwise seem for a few seconds to be cut off from only the leader.
func (c *cluster) stillHears(witness, m *Member) bool {
	if c.leader == nil || !c.leader.misses(m) {
		return witness.hears(m)
	}
	return witness.hears(m) && witness.contact(m).GetSilentMs() < c.leader.contact(m).GetSilentMs()/2
}

// lagOf prefers the leader's knowledge, because that is current even if the member is down.
func (c *cluster) lagOf(m *Member) *uint64 {
	if c.leader == nil || m == c.leader {
		return nil
	}
	if replication := c.leader.contact(m).GetReplication(); replication != nil && replication.Behind != nil {
		return new(replication.GetBehind())
	}
	if m.Report == nil || c.leader.Report == nil {
		return nil
	}
	ahead := c.leader.Report.GetAppliedIndex()
	return new(ahead - min(m.Report.GetAppliedIndex(), ahead))
}

// silenceOf returns the time since any member has heard from m, or 0 if none has since it started.
func (c *cluster) silenceOf(m *Member) time.Duration {
	var silences []int64
	for _, other := range c.members {
		if contact := other.contact(m); contact != nil && !contact.GetNeverHeard() {
			silences = append(silences, contact.GetSilentMs())
		}
	}
	if len(silences) == 0 {
		return 0
	}
	return milliseconds(slices.Min(silences))
}

// member returns the member with the given ID, or nil if there is none.
func (c *cluster) member(id uint64) *Member {
	for _, m := range c.members {
		if m.id() == id {
			return m
		}
	}
	return nil
}

// reference returns how a command should name a member: by name, unless that could be misread.
func (c *cluster) reference(m *Member) string {
	namesakes := filter(c.members, func(other *Member) bool { return other.Name == m.Name || other.ID == m.Name })
	if len(namesakes) > 1 || !plainWord.MatchString(m.Name) {
		return m.ID
	}
	return m.Name
}

func (c *cluster) voters() []*Member { return filter(c.members, (*Member).isVoter) }

func quorum(voters int) int { return voters/2 + 1 }

// spareVoters returns by how many the voters that can store entries exceed a quorum. It is negative if they are none.
func (c *cluster) spareVoters() int {
	voters := c.voters()
	working := filter(voters, func(m *Member) bool {
		return m.State == Serving || m.State == Waiting && m.Report != nil
	})
	return len(working) - quorum(len(voters))
}

func (c *cluster) revision() (revision int64) {
	for _, m := range c.members {
		revision = max(revision, m.Report.GetRevision())
	}
	return revision
}

func filter(members []*Member, keep func(*Member) bool) []*Member {
	return slices.DeleteFunc(slices.Clone(members), func(m *Member) bool { return !keep(m) })
}

func inState(members []*Member, state State) []*Member {
	return filter(members, func(m *Member) bool { return m.State == state })
}
