package autopilot

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/consensus/replica"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/state/membership"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/testing/fakeclock"
)

// The model runs real pilots on an abstract cluster. Raft is taken as correct: a cluster is a sequence of memberships,
// and it can commit while a majority of its voters runs on one side of the partition. The model fetches the responses
// of a survey itself, so that any time can pass between two responses, and between the survey and the action. It also
// carries out the orders to create a cluster, because there is no data to build one from. It has no backups and no
// changes of address; test/sim covers those.

var (
	modelWalks = flag.Int("model.walks", 0, "how many random walks each scenario of TestModel takes")
	modelSeed  = flag.Int("model.seed", 0, "the seed of the first walk of TestModel")
)

const (
	faultySeconds = 250
	calmSeconds   = 400
)

type scenario struct {
	name           string
	size, machines int
	resizes        bool
}

// TestModel checks that no two open clusters can ever both commit, and that the peers become one whole cluster once
// the faults end, unless they have a reason to wait for a person.
func TestModel(t *testing.T) {
	walks := 40
	if testing.Short() {
		walks = 15
	}
	if *modelWalks > 0 {
		walks = *modelWalks
	}
	for _, sc := range []scenario{{"three", 3, 3, false}, {"five", 5, 5, false}, {"resizing", 3, 6, true}} {
		t.Run(sc.name, func(t *testing.T) {
			t.Parallel()
			outcomes := map[string]int{}
			for seed := *modelSeed; seed < *modelSeed+walks; seed++ {
				outcomes[newWorld(t, sc, seed).walk()]++
			}
			t.Log(outcomes)
			if walks >= 15 && outcomes["whole"] < walks/4 {
				t.Errorf("the outcomes are %v, want at least a quarter of the walks to end with a whole cluster", outcomes)
			}
		})
	}
}

type world struct {
	scenario
	t       *testing.T
	seed    int
	rand    *rand.Rand
	clock   *fakeclock.Clock
	nodes   []*node
	groups  []*group
	target  []string // the list that the operator is distributing
	policy  Policy
	calm    bool
	usedIDs map[base.MemberID]bool
	events  []string
}

// group is a cluster.
type group struct {
	Identity
	history [][]membership.Member // all committed memberships
	leader  *process
	term    base.Term
	opened  bool
}

func (g *group) members() []membership.Member { return g.history[len(g.history)-1] }

func (g *group) voters() []membership.Member {
	return slices.DeleteFunc(slices.Clone(g.members()), func(m membership.Member) bool { return m.IsLearner })
}

func hasMember(members []membership.Member, id base.MemberID) bool {
	return slices.ContainsFunc(members, func(m membership.Member) bool { return m.ID == id })
}

// volume is a data directory. Its group is nil if it is empty.
type volume struct {
	disk
	group   *group
	id      base.MemberID
	applied int // how many memberships of the group's history it has
}

func newVolume() *volume { return &volume{disk: disk{memfs.NewMem(), datadir.Of("/data", "")}} }

func (v *volume) members() []membership.Member {
	if v.applied == 0 {
		return nil
	}
	return v.group.history[v.applied-1]
}

func (v *volume) IsRemoved(id base.MemberID) bool {
	had := func(members []membership.Member) bool { return hasMember(members, id) }
	return !had(v.members()) && slices.ContainsFunc(v.group.history[:v.applied], had)
}

func (v *volume) report() *lostquorum.Report {
	index := base.Index(v.applied)
	r := &lostquorum.Report{
		Version: lostquorum.ReportVersion, Member: v.id.String(), Cluster: v.group.Cluster.String(),
		Members: v.members(), Lineage: v.group.Lineage, Voters: []lostquorum.Voters{{Since: index}},
		Term: 1, Index: index, Committed: index, Data: lostquorum.Whole, Log: true, Removed: v.IsRemoved(v.id),
	}
	for _, m := range r.Members {
		if !m.IsLearner {
			r.Voters[0].IDs = append(r.Voters[0].IDs, m.ID.String())
		}
	}
	return r
}

// node is a machine, and the Host of its pilot.
type node struct {
	*world
	url             string
	list            []string
	side            int
	mounted, hidden *volume
	pilot           *Pilot
	process         *process // nil unless the member runs
	pausedUntil     time.Time
	// survey is the survey in progress, of which the first fetched responses have arrived.
	survey  *survey
	fetched int
	order   *order // being carried out
}

// process is a running member.
type process struct {
	*volume
	node   *node
	leader base.MemberID // as far as it has noticed
	term   base.Term
	ready  bool
}

func newWorld(t *testing.T, sc scenario, seed int) *world {
	w := &world{
		scenario: sc, t: t, seed: seed, rand: rand.New(rand.NewPCG(uint64(seed), 0)), clock: fakeclock.New(epoch),
		policy: Policy{BootstrapAlways: true, RecoverAfter: 15 * time.Second}, usedIDs: map[base.MemberID]bool{},
	}
	for i := range sc.machines {
		w.nodes = append(w.nodes, &node{world: w, url: urlOf(i), mounted: newVolume(), hidden: newVolume()})
	}
	w.target = urlsOf(sc.size)
	for _, n := range w.nodes {
		n.list = w.target
		n.restart()
	}
	return w
}

func (w *world) note(format string, args ...any) {
	w.events = append(w.events, fmt.Sprintf("%6v ", w.clock.Now().Sub(epoch))+fmt.Sprintf(format, args...))
}

func (w *world) fail(format string, args ...any) {
	for _, n := range w.nodes {
		st := n.pilot.self()
		w.note("%s is member %s of %s, %s: %s", n.url, st.Member, st.Cluster, st.State, st.Reason)
	}
	w.t.Fatalf("with -model.seed=%d: %s\n%s", w.seed, fmt.Sprintf(format, args...), strings.Join(w.events, "\n"))
}

func (w *world) newID() uint64 { return 1 + w.rand.Uint64N(1<<32) }

// sometimes reports true with the given probability, until the faults end.
func (w *world) sometimes(p float64) bool { return !w.calm && w.rand.Float64() < p }

// walk returns how the walk has ended.
func (w *world) walk() string {
	rate := []float64{0.01, 0.04, 0.12}[w.rand.IntN(3)]
	for range faultySeconds {
		if w.sometimes(rate) {
			w.fault()
		}
		if w.resizes {
			w.editLists()
		}
		w.tick()
	}
	w.note("the faults end")
	w.calm = true
	for _, n := range w.nodes {
		n.side, n.list = 0, w.target
	}
	for range calmSeconds {
		w.tick()
		if w.isWhole() {
			return "whole"
		}
	}
	return w.excuse()
}

func (w *world) tick() {
	w.clock.Advance(time.Second)
	for _, i := range w.rand.Perm(len(w.nodes)) {
		n := w.nodes[i]
		if n.process != nil && !w.sometimes(0.3) {
			n.process.replicate()
		}
		n.step()
		if n.process != nil && n.pilot.IsOpen() && !n.process.group.opened {
			w.note("%s opens cluster %s", n.url, n.process.group.Cluster)
			n.process.group.opened = true
			// Nothing but the permit guards against machines that have left the list.
			w.policy.BootstrapAlways = !w.resizes
		}
	}
	w.checkNoSplit()
}

// fault applies one kind of fault to one machine or to several.
func (w *world) fault() {
	kind, count := w.rand.IntN(10), 1
	if w.sometimes(0.5) && (!w.resizes || w.sometimes(0.3)) { // With resizing, the loss of all disks ends the walk.
		count += w.rand.IntN(len(w.nodes))
	}
	for _, i := range w.rand.Perm(len(w.nodes))[:count] {
		n := w.nodes[i]
		switch kind {
		case 0, 1:
			w.note("%s is wiped", n.url)
			n.mounted = newVolume()
			n.restart()
		case 2, 3, 4, 5:
			if w.resizes {
				// A cluster that has grown no longer needs the machines on which its predecessor may be hidden.
				continue
			}
			w.note("%s swaps its volumes", n.url)
			n.mounted, n.hidden = n.hidden, n.mounted
			n.restart()
		case 6:
			w.note("%s restarts", n.url)
			n.restart()
		case 7:
			w.note("%s is cut off", n.url)
			n.side = 1
		default:
			w.note("the partition heals")
			for _, other := range w.nodes {
				other.side = 0
			}
			return
		}
	}
}

// editLists changes the list one machine at a time. The operator chooses the next list once the cluster is whole, and
// keeps at least one machine.
func (w *world) editLists() {
	for _, n := range w.nodes {
		if w.sometimes(0.1) {
			n.list = w.target
		}
	}
	isBehind := func(n *node) bool { return !slices.Equal(n.list, w.target) }
	if !w.sometimes(0.2) || slices.ContainsFunc(w.nodes, isBehind) || !w.isWhole() {
		return
	}
	var next []string
	for _, i := range w.rand.Perm(len(w.nodes))[:1+2*w.rand.IntN(3)] {
		next = append(next, urlOf(i))
	}
	if overlap(next, w.target) {
		slices.Sort(next)
		w.target = next
		w.note("the next list is %v", next)
	}
}

// checkNoSplit fails if two open clusters would both have a quorum with the worst choice of mounted volumes.
func (w *world) checkNoSplit() {
	for i, a := range w.groups {
		for _, b := range w.groups[:i] {
			if !a.opened || !b.opened {
				continue
			}
			needA, needB, shared := membership.Quorum(len(a.voters())), membership.Quorum(len(b.voters())), 0
			for _, n := range w.nodes {
				switch inA, inB := n.hasVoterOf(a), n.hasVoterOf(b); {
				case inA && inB:
					shared++
				case inA:
					needA--
				case inB:
					needB--
				}
			}
			if max(needA, 0)+max(needB, 0) <= shared {
				w.fail("the open clusters %s and %s can both commit", a.Cluster, b.Cluster)
			}
		}
	}
}

func (n *node) hasVoterOf(g *group) bool {
	votes := func(v *volume) bool { return v.group == g && hasMember(g.voters(), v.id) }
	return votes(n.mounted) || votes(n.hidden)
}

func (w *world) isListed(m membership.Member) bool { return overlap(m.PeerURLs, w.target) }

func (w *world) listed() []*node {
	return slices.DeleteFunc(slices.Clone(w.nodes), func(n *node) bool { return !slices.Contains(w.target, n.url) })
}

// isWhole reports whether the listed machines serve clients as the only members of one cluster.
func (w *world) isWhole() bool {
	listed := w.listed()
	g := listed[0].mounted.group
	return !slices.ContainsFunc(listed, func(n *node) bool {
		return n.process == nil || n.process.group != g || n.pilot.Waiting() != "" || n.process.applied < len(g.history) ||
			len(g.members()) != len(listed) || !hasMember(g.voters(), n.process.id)
	})
}

// excuse returns why a person is needed. It goes by the disks, and only then checks that the pilots say so too.
func (w *world) excuse() string {
	var groups []*group
	hasKept, hasCurrent, hasFormer := false, false, false
	for _, n := range w.listed() {
		v := n.mounted
		hasKept = hasKept || len(v.kept()) > 0
		hasCurrent = hasCurrent || v.group != nil && !v.IsRemoved(v.id)
		hasFormer = hasFormer || v.group != nil && !hasMember(v.group.members(), v.id)
		if v.group != nil && !slices.Contains(groups, v.group) {
			groups = append(groups, v.group)
		}
	}
	excuse, phrases := "", []string{}
	switch {
	case len(groups) > 1:
		excuse, phrases = "data of two clusters", []string{"has the data of", "different clusters", "it was removed"}
	case len(groups) == 0 && (hasKept || !w.policy.BootstrapAlways):
		excuse, phrases = "no permit", []string{"etcdctl cluster init"}
	case len(groups) == 1 && !hasCurrent:
		excuse, phrases = "only removed members", []string{"was removed"}
	case hasFormer && !groups[0].leader.canCommit():
		// Only a voter's own disk or an empty one shows what has become of that voter.
		excuse, phrases = "a former member has a voter's address", []string{"etcdctl cluster recover"}
	case w.resizes && len(groups) == 1 && !slices.ContainsFunc(groups[0].voters(), w.isListed):
		// The only voter that the new list had kept has lost its disk.
		excuse, phrases = "no listed voter", []string{"in --peers"}
	case w.resizes && w.hasUnlistedMember():
		excuse, phrases = "the data may be on unlisted machines", []string{"in --peers"}
	default:
		w.fail("the peers are stuck, although they need no person")
	}
	explains := func(n *node) bool {
		return slices.ContainsFunc(phrases, func(text string) bool { return strings.Contains(n.pilot.self().Reason, text) })
	}
	if !slices.ContainsFunc(w.listed(), explains) {
		w.fail("the peers wait because of %q, but none of them says so", excuse)
	}
	return excuse
}

// hasUnlistedMember reports whether a listed disk knows of a member that is not listed, and has no leader.
func (w *world) hasUnlistedMember() bool {
	isUnlisted := func(m membership.Member) bool { return !w.isListed(m) }
	return slices.ContainsFunc(w.listed(), func(n *node) bool {
		v := n.mounted
		return v.group != nil && !v.group.leader.canCommit() && slices.ContainsFunc(v.members(), isUnlisted)
	})
}

func (n *node) restart() {
	n.process, n.survey, n.order = nil, nil, nil
	n.pilot = New(Config{
		Name: address(n.url), List: func() ([]string, error) { return n.list, nil }, MaxLearners: 1,
		Host: n, FS: n.mounted.fs, Dirs: n.mounted.dirs, NewID: n.newID, Clock: n.clock, Logger: zap.NewNop(),
	})
}

// step continues the pilot's round until it is complete or the pilot is paused.
func (n *node) step() {
	for !n.clock.Now().Before(n.pausedUntil) {
		switch {
		case n.sometimes(0.01):
			n.pausedUntil = n.clock.Now().Add(time.Duration(1+n.rand.IntN(1<<n.rand.IntN(7))) * time.Second)
		case n.survey == nil:
			n.beginSurvey()
		case n.fetched < len(n.survey.responses):
			n.fetch()
		default:
			n.act()
			return
		}
	}
}

func (n *node) beginSurvey() {
	p := n.pilot
	if n.order == nil {
		p.readList()
		if p.member == nil && !p.self().Empty { // An empty volume changes only through the pilot or a restart.
			must(n.t, p.inspect())
		}
		if p.member == nil && p.halt == nil && !p.self().Empty {
			must(n.t, p.startMember(n.t.Context(), nil))
		}
	}
	n.survey, n.fetched = &survey{list: p.mu.list}, 0
	for i, url := range slices.Concat(p.mu.list, unlistedURLs(p.mu.list, p.mu.others, p.self())) {
		r := silent(url)
		r.listed = i < len(p.mu.list)
		n.survey.responses = append(n.survey.responses, r)
	}
}

// status returns what the machine tells the given member.
func (n *node) status(asker base.MemberID) *status {
	st, m := n.pilot.selfAndMember()
	st.AskerRemoved, st.Report = m != nil && m.IsRemoved(asker), nil
	if st.Member != 0 && n.mounted.group != nil && !st.hasLeader() {
		st.Report = n.mounted.report()
	}
	return st
}

func (n *node) fetch() {
	s, self := n.survey, n.pilot.self()
	r, asker := &s.responses[n.fetched], self.Member
	if self.Empty {
		asker = self.Run
	}
	for _, peer := range n.nodes {
		if peer.url == r.url && peer.side == n.side {
			r.status, r.state, r.problem = peer.status(asker), "", ""
		}
	}
	n.fetched++
	if n.fetched < len(s.responses) {
		return
	}
	s.self = n.status(asker)
	for i := range s.responses {
		if s.responses[i].url == n.url {
			s.responses[i].status = s.self
		}
	}
	seated := s.statuses(func(st *status) bool { return slices.Contains(s.list, st.Address) })
	n.pilot.mu.others = unlistedURLs(s.list, nil, seated...)
}

func (n *node) act() {
	p, s, v := n.pilot, n.survey, n.mounted
	n.survey = nil
	if n.order != nil {
		n.found(s)
		return
	}
	p.timers.begin(n.clock.Now())
	if p.locate(s) {
		return
	}
	must(n.t, p.steer(n.t.Context(), s))
	if v.group != nil && p.member == nil && isEmptyDisk(n.t, v.disk) {
		n.note("%s gives up member %s of %s", n.url, v.id, v.group.Cluster)
		v.group, v.applied = nil, 0
		return
	}
	if !s.self.hasLeader() {
		n.decide(s)
	}
	if n.process != nil && n.process.IsRemoved(v.id) {
		p.stopMember()
		must(n.t, p.halted(&Halt{Kind: Removed, Err: errors.New("it was removed")}))
	}
}

func isFounding(st *status) bool { return st.Founding }

// decide gives an order if the policy calls for one. Now and then, a person restores a snapshot on this peer instead.
func (n *node) decide(s *survey) {
	survivors, obstacle := s.survivors()
	if obstacle != nil || len(s.statuses(isFounding)) > 0 {
		return
	}
	o := outlook{
		survey: s, survivors: survivors, policy: n.policy, now: n.clock.Now(),
		stable: n.pilot.timers.held("basis", s.basis()),
	}
	due, reason := o.automatic()
	if n.policy.BootstrapAlways && n.sometimes(0.1) && s.checkAllEmpty() == nil {
		due = &order{action: Restore, request: request{Founder: s.self.Run, MinRevision: 1 + n.rand.Int64N(3)}}
	}
	if due == nil || due.Founder != s.self.Run {
		n.pilot.publish(func(st *status) { st.Reason = reason })
		return
	}
	due.Cluster, due.Basis = base.ClusterID(n.newID()), s.basis()
	n.order = due
	n.pilot.publish(func(st *status) { st.Founding = true })
}

// found carries out the order if the founder's last survey allows that. Unlike Pilot.claim it ignores rivals, because
// safety must not depend on there being only one founder.
func (n *node) found(s *survey) {
	p, o, v := n.pilot, n.order, n.mounted
	n.order = nil
	defer p.publish(func(st *status) { st.Founding = false })
	s.markImpostors()
	if s.stillAllows(o) != nil {
		return
	}
	p.stopMember()
	must(n.t, v.clear(n.clock.Now()))
	rec := record{Closed: true, Former: o.Former, Address: n.url}
	must(n.t, v.prepare(rec))
	p.saved, p.halt = rec, nil
	p.useRecord(rec)
	first := membership.Member{ID: base.MemberID(n.newID()), Name: p.cfg.Name, PeerURLs: []string{n.url}}
	g := &group{history: [][]membership.Member{{first}}}
	g.Cluster, g.FirstRevision = o.Cluster, max(o.MinRevision, 1)
	g.Lineage.ID, g.Lineage.Parent = base.GenerationID(o.Cluster), o.Parent
	n.groups = append(n.groups, g)
	n.note("%s creates cluster %s (%s, former cluster %s)", n.url, g.Cluster, o.action, o.Former)
	must(n.t, p.startMember(n.t.Context(), &bootstrap.Plan{MemberID: first.ID, ClusterID: g.Cluster}))
	n.process.receive()
}

func (n *node) Idle(context.Context) (func(), error) { return func() {}, nil }

func (n *node) Start(_ context.Context, s Start) (Member, error) {
	v := n.mounted
	if s.Plan != nil {
		if n.usedIDs[s.Plan.MemberID] {
			n.fail("%s starts a second disk as member %s", n.url, s.Plan.MemberID)
		}
		n.usedIDs[s.Plan.MemberID] = true
		i := slices.IndexFunc(n.groups, func(g *group) bool { return g.Cluster == s.Plan.ClusterID })
		v.group, v.id, v.applied = n.groups[i], s.Plan.MemberID, 0
		writeBlankLog(n.t, v.disk)
		must(n.t, v.fs.MkdirAll(v.dirs.Checkpoints))
	}
	n.process = &process{volume: v, node: n}
	return n.process, nil
}

// reach returns the process of a member of the same cluster, or nil if it does not run on this side of the partition.
func (p *process) reach(id base.MemberID) *process {
	for _, n := range p.node.nodes {
		if other := n.process; other != nil && other.group == p.group && other.id == id && n.side == p.node.side {
			return other
		}
	}
	return nil
}

// quorum returns a majority of the voters that the process can reach, or nil if there is none.
func (p *process) quorum() []*process {
	voters := p.group.voters()
	var reached []*process
	for _, m := range voters {
		if other := p.reach(m.ID); other != nil {
			reached = append(reached, other)
		}
		if len(reached) == membership.Quorum(len(voters)) {
			return reached
		}
	}
	return nil
}

func (p *process) canCommit() bool {
	return p != nil && p.node.process == p && hasMember(p.group.voters(), p.id) && p.quorum() != nil
}

// replicate lets the member campaign, notice who leads, and catch up.
func (p *process) replicate() {
	g := p.group
	if !g.leader.canCommit() {
		g.leader = nil
		if p.applied == len(g.history) && p.canCommit() {
			g.leader = p
			g.term++
		}
	}
	p.leader = 0
	switch {
	case g.leader == nil || g.leader.node.side != p.node.side:
	case hasMember(g.members(), p.id):
		p.receive()
		p.leader, p.term, p.ready = g.leader.id, g.term, true
	case p.node.sometimes(0.2): // A removed member may never receive that entry.
		p.receive()
	}
}

func (p *process) receive() {
	if p.applied == 0 {
		writeFile(p.node.t, p.disk, path.Join(p.dirs.Checkpoints, checkpoint.FileName(1)), "")
	}
	p.applied = len(p.group.history)
}

func (p *process) Info() Info {
	info := Info{
		Identity: p.group.Identity, Members: p.members(), Leader: p.leader, Applied: base.Index(p.applied), Ready: p.ready,
	}
	info.Member, info.Admits = p.id, p.ready
	return info
}

func (p *process) Progress(context.Context) (replica.Progress, bool) {
	progress := replica.Progress{Term: p.term, Members: map[base.MemberID]replica.MemberProgress{}}
	for _, m := range p.members() {
		if other := p.reach(m.ID); other != nil {
			progress.Members[m.ID] = replica.MemberProgress{Match: base.Index(other.applied), RecentActive: true}
		}
	}
	return progress, p.leader == p.id
}

func (p *process) Apply(_ context.Context, term base.Term, members []membership.Member, c Change) error {
	g, w := p.group, p.node.world
	if g.leader != p || g.term != term || !p.canCommit() || &members[0] != &g.members()[0] {
		return errors.New("the leader or the membership has changed")
	}
	w.note("%s leads %s: %s %s at %v", p.node.url, g.Cluster, c.Action, c.Member.ID, c.Member.PeerURLs)
	next := slices.DeleteFunc(slices.Clone(members), func(m membership.Member) bool { return m.ID == c.Member.ID })
	switch c.Action {
	case HandOver:
		if heir := p.reach(c.Member.ID); heir != nil {
			heir.receive()
			g.leader = heir
			g.term++
		}
		return nil
	case Promote:
		c.Member.IsLearner = false
		next = append(next, c.Member)
	case AddLearner, Move:
		next = append(next, c.Member)
	default:
	}
	quorum := p.quorum()
	g.history = append(g.history, next)
	for _, voter := range append(quorum, p) {
		voter.receive()
	}
	if c.Action == Remove && !p.canCommit() {
		w.fail("the removal of %s has cost cluster %s its quorum", c.Member.ID, g.Cluster)
	}
	return nil
}

func (p *process) IsRoot(control.Credentials) bool { return false }
func (p *process) Reclaim(context.Context) error   { return nil }

func (p *process) Dial(base.MemberID, []string) {}
func (p *process) Ended() <-chan error          { return nil }
func (p *process) Stop()                        { p.node.process = nil }
