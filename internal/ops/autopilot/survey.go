package autopilot

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	"keelson/internal/base"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/state/membership"
)

// Identity says which member a data directory belongs to, and which history it holds. A zero field is unknown.
type Identity struct {
	Member        base.MemberID  `json:"member,omitzero"`
	Cluster       base.ClusterID `json:"cluster,omitzero"`
	Lineage       base.Lineage   `json:"lineage,omitzero"`
	FirstRevision int64          `json:"first_revision,omitzero"`
	Origin        string         `json:"origin,omitempty"` // base.Origin.Digest
	// Former is the cluster from which this one was recovered.
	Former base.ClusterID `json:"former,omitzero"`
	// Ancestors are the generations that this one descends from, youngest first, as far as autopilot knows them.
	Ancestors []base.GenerationID `json:"ancestors,omitempty"`
}

// maxAncestors limits Identity.Ancestors. The disks of older generations count as unrelated.
const maxAncestors = 16

// sameCluster reports whether raft would let the two members talk to each other.
func (id *Identity) sameCluster(other *Identity) bool {
	return id.Cluster != 0 && id.Cluster == other.Cluster && !id.Lineage.Conflicts(other.Lineage) &&
		!differ(id.FirstRevision, other.FirstRevision) && !differ(id.Origin, other.Origin)
}

// succeeds reports whether id's cluster was created to replace the earlier one. Generations decide that if both are
// known, because unrelated clusters can have the same cluster ID.
func (id *Identity) succeeds(earlier *Identity) bool {
	if id.sameCluster(earlier) {
		return false
	}
	if earlier.Lineage.ID != 0 && slices.Contains(id.Ancestors, earlier.Lineage.ID) {
		return true
	}
	if id.Lineage.Parent != 0 && earlier.Lineage.ID != 0 {
		return id.Lineage.Parent == earlier.Lineage.ID
	}
	return id.Former != 0 && id.Former == earlier.Cluster
}

// differ reports whether two values are both known and unequal.
func differ[T comparable](a, b T) bool {
	var unknown T
	return a != unknown && b != unknown && a != b
}

// Info describes a member. After the member has stopped, it describes the member's last known state.
type Info struct {
	Identity
	Members []membership.Member `json:"members,omitempty"` // as far as the member has applied the log
	Leader  base.MemberID       `json:"leader,omitzero"`
	Applied base.Index          `json:"applied,omitzero"`
	// LastTerm and LastIndex identify the last entry of the member's raft log.
	LastTerm  base.Term  `json:"last_term,omitzero"`
	LastIndex base.Index `json:"last_index,omitzero"`
	// Replaying means that the member has yet to apply entries that it knows to be committed, and is not Ready.
	Replaying bool `json:"replaying,omitempty"`
	// Revision is the revision of the keys as far as the member has applied the log, or 0 if it has stopped.
	Revision int64 `json:"revision,omitzero"`
	// Ready means that the member has applied an entry of its own since it started, and so has caught up once.
	Ready bool `json:"ready,omitempty"`
	// Admits means that the member lets clients in. Problem says why it does not, or else what keeps it from doing all
	// of its job.
	Admits  bool   `json:"admits,omitempty"`
	Problem string `json:"problem,omitempty"`
	// BackedUp means that the member has seen its generation in the backup repository.
	BackedUp bool `json:"backed_up,omitempty"`
	// Auth means that authentication is enabled.
	Auth bool `json:"auth,omitempty"`
}

// status is what a peer publishes about itself. A peer that is neither Empty nor has a Member cannot read its disk, or
// is about to start.
type status struct {
	// Run is random, and changes when the process restarts or its disk becomes empty. An empty peer joins a cluster
	// with its Run as the member ID, so no two disks ever have the same ID.
	Run   base.MemberID `json:"run"`
	Token string        `json:"token"` // a digest of --initial-cluster-token
	// List is the peer's list of peers, or nil if it cannot read the list.
	List []string `json:"list"`
	// Address is the listed URL at which the peer has found itself, or "" if there is none.
	Address string `json:"address,omitempty"`
	// URLs are the peer URLs under which the peer would be added to a cluster.
	URLs   []string      `json:"urls,omitempty"`
	Name   string        `json:"name"`
	State  control.State `json:"state"`
	Reason string        `json:"reason,omitempty"`
	Kept   []string      `json:"kept,omitempty"` // directories that were set aside

	// Empty means that the peer has read its directories and found no data. Wants is the cluster that it asks to join.
	Empty bool           `json:"empty,omitempty"`
	Wants base.ClusterID `json:"wants,omitzero"`

	Info
	Running bool `json:"running,omitempty"`
	// Closed means that the peer has not seen its cluster open yet.
	Closed bool `json:"closed,omitempty"`
	// Replaced means that the peer has seen a cluster that replaced its own, so its data is out of date.
	Replaced bool `json:"replaced,omitempty"`
	// Misconfigured says why the peer could not serve a new cluster, if there is a reason.
	Misconfigured string `json:"misconfigured,omitempty"`
	// AskerRemoved means that the member that asked for this status was removed from the peer's cluster.
	AskerRemoved bool `json:"asker_removed,omitempty"`
	// Seeker is the URL of an unlisted member with data that has recently asked for this status. That member
	// takes the peer for one of its cluster's machines.
	Seeker string `json:"seeker,omitempty"`
	// Tolerance is how many more voters the cluster can lose. Only a leader sets it.
	Tolerance int `json:"tolerance,omitzero"`
	// Report describes the peer's data. It is present while the cluster needs a recovery.
	Report *lostquorum.Report `json:"report,omitempty"`
	// Backups is the summary of the peer's latest view of the repository.
	Backups string `json:"backups,omitempty"`
	// BackupRevision is the revision of the latest backup in that view, if the summary names a generation.
	BackupRevision int64 `json:"backup_revision,omitzero"`
	// Unreadable says why the last attempt to make a report has failed, if it has.
	Unreadable string `json:"unreadable,omitempty"`

	// Order is an order that the peer holds, and Founding means that the peer is carrying it out.
	Order    *request `json:"order,omitempty"`
	Founding bool     `json:"founding,omitempty"`
	Failure  failure  `json:"failure,omitzero"`
}

// hasLeader reports whether the peer is a member of a cluster that can commit.
func (st *status) hasLeader() bool { return st.Running && st.Leader != 0 }

// member returns the member with the given ID, as the peer knows it.
func (info *Info) member(id base.MemberID) (membership.Member, bool) {
	i := slices.IndexFunc(info.Members, func(m membership.Member) bool { return m.ID == id })
	if i < 0 {
		return membership.Member{}, false
	}
	return info.Members[i], true
}

// isVoter reports whether the peer knows the member with the given ID as a voter.
func (info *Info) isVoter(id base.MemberID) bool {
	m, ok := info.member(id)
	return ok && !m.IsLearner
}

// voters returns the IDs of the voters in ascending order.
func (info *Info) voters() (ids []base.MemberID) {
	for _, m := range info.Members {
		if !m.IsLearner {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// response is the result of asking one URL.
type response struct {
	url    string
	listed bool // otherwise the URL is a member's
	// status is nil unless the peer cooperates. In that case state is Silent, Unmanaged or Foreign, and problem
	// completes a sentence that begins with the peer's address.
	status  *status
	state   control.State
	problem string
}

// seated reports whether the peer agrees that the listed URL is its own. A URL can lead to the wrong peer while DNS
// lags behind.
func (r *response) seated() bool { return r.listed && r.status != nil && r.status.Address == r.url }

// survey holds the responses of one round.
type survey struct {
	self *status
	list []string
	// responses begins with the listed URLs, in the order of the list. This process is among them if it is listed.
	responses []response
}

func (s *survey) listed() []response { return s.responses[:len(s.list)] }

// statuses returns the statuses that match, one for each process, including this process.
func (s *survey) statuses(match func(*status) bool) []*status {
	var all []*status
	add := func(st *status) {
		known := func(other *status) bool { return other.Run == st.Run }
		if st != nil && match(st) && !slices.ContainsFunc(all, known) {
			all = append(all, st)
		}
	}
	for _, r := range s.responses {
		add(r.status)
	}
	add(s.self)
	return all
}

// fellows returns the statuses that match among the members of this peer's cluster.
func (s *survey) fellows(match func(*status) bool) []*status {
	return s.statuses(func(st *status) bool { return st.sameCluster(&s.self.Identity) && match(st) })
}

// liveClusters returns one status for each cluster that has a leader. It is the leader's if the leader has responded.
func (s *survey) liveClusters() []*status {
	var live []*status
	for _, st := range s.statuses((*status).hasLeader) {
		i := slices.IndexFunc(live, func(other *status) bool { return other.sameCluster(&st.Identity) })
		switch {
		case i < 0:
			live = append(live, st)
		case st.Leader == st.Member:
			live[i] = st
		}
	}
	return live
}

// isOpen reports whether any peer has seen the given peer's cluster open.
func (s *survey) isOpen(of *status) bool {
	return len(s.statuses(func(st *status) bool { return st.sameCluster(&of.Identity) && !st.Closed })) > 0
}

// basis identifies the processes and disks of all listed peers. A decision about a new cluster holds only as long as
// its basis stays the same.
func (s *survey) basis() string {
	h := sha256.New()
	for _, r := range s.listed() {
		fmt.Fprintln(h, r.url)
		if r.status != nil {
			fmt.Fprintln(h, r.status.Run, r.status.Member, r.status.Empty)
		}
	}
	return fmt.Sprintf("%x", h.Sum(nil)[:16])
}

// placement says where a member of this peer's cluster runs.
type placement struct {
	// status is nil if the member does not respond anywhere, or responds twice.
	status *status
	// seat is the listed URL that the member occupies, or "" if it is not listed. A member that does not respond
	// occupies the listed URL that it is registered with.
	seat string
	// moved means that the member responds at its seat, but at none of its registered URLs.
	moved bool
	// detour is a URL at which the member responds, if it responds at none of its registered URLs. That is its seat
	// if it has moved, but a member that is no longer listed must stay reachable too, until it is removed.
	detour string
	// twice means that a second process has the member's ID, because a disk was copied. The other fields describe the one
	// that goes on. A second one that has stopped and is not listed does not count.
	twice bool
}

// place finds a member. It goes by the member's ID where it can, so it works after all addresses have changed.
func (s *survey) place(m membership.Member) placement {
	var p placement
	for _, url := range m.PeerURLs {
		if p.seat == "" && slices.Contains(s.list, url) {
			p.seat = url
		}
	}
	found := s.fellows(func(st *status) bool { return st.Member == m.ID })
	if len(found) == 0 {
		return p
	}
	p.status = found[0]
	for _, st := range found[1:] {
		if st.Running && !p.status.Running || st.Running == p.status.Running && s.outranks(st, p.status) {
			p.status = st
		}
	}
	p.twice = slices.ContainsFunc(found, func(st *status) bool {
		return st != p.status && (st.Running || slices.Contains(s.list, st.Address))
	})
	seated, atRegistered := false, false
	for _, r := range s.responses {
		if r.status == nil || r.status.Run != p.status.Run {
			continue
		}
		switch {
		case r.seated():
			p.seat, p.detour, seated = r.url, r.url, true
		case !r.listed && p.detour == "":
			p.detour = r.url
		}
		atRegistered = atRegistered || slices.Contains(m.PeerURLs, r.url)
	}
	p.moved = seated && !atRegistered
	if atRegistered {
		p.detour = ""
	}
	isTaken := func(r response) bool { return r.url == p.seat && r.seated() && r.status.Run != p.status.Run }
	if p.detour != "" && slices.ContainsFunc(s.listed(), isTaken) {
		p.seat = "" // It has moved to an unlisted address, and another peer has its former one.
	}
	return p
}

// timers measures how long facts have been true. A fact is named by a string, and counts as true as long as it is
// passed to the held method in every round.
type timers struct {
	now        time.Time
	last, this map[string]time.Time
}

// begin starts a round.
func (t *timers) begin(now time.Time) {
	t.now, t.last, t.this = now, t.this, map[string]time.Time{}
}

// held notes that a fact is true in this round, and returns for how long it has been true.
func (t *timers) held(fact ...any) time.Duration {
	key := fmt.Sprintln(fact...)
	since, ok := t.last[key]
	if !ok {
		since = t.now
	}
	t.this[key] = since
	return t.now.Sub(since)
}

// settleTime is how long a fact must hold before a peer does something that it cannot undo. It spans several
// elections, so that a cluster that is merely starting or changing its leader is not mistaken for a broken one.
const settleTime = 10 * time.Second

// address returns a URL without its scheme, for messages.
func address(url string) string {
	_, rest, ok := strings.Cut(url, "://")
	if !ok {
		return url
	}
	return rest
}

// title names a peer in messages.
func (st *status) title() string {
	if st.Address == "" {
		return st.Name
	}
	return fmt.Sprintf("%s (%s)", st.Name, address(st.Address))
}

// endpoint names a peer in messages that tell the operator where to send a command.
func (st *status) endpoint() string {
	if own, _ := st.member(st.Member); len(own.ClientURLs) > 0 {
		return fmt.Sprintf("%s (--endpoints %s)", st.Name, own.ClientURLs[0])
	}
	return st.Name
}

// titleOf names a member in messages.
func titleOf(m membership.Member) string {
	if m.Name != "" || len(m.PeerURLs) == 0 {
		return m.Name
	}
	return address(m.PeerURLs[0])
}
