package sim

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/backup"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

const (
	// writePause is the time between two writes at each machine.
	writePause = 700 * time.Millisecond
	// observePause is shorter than the time between two changes of the membership.
	observePause = 200 * time.Millisecond
	// noticeTime is how long a peer may act on what was true before an event, because it has yet to ask again.
	noticeTime = 8 * time.Second
)

// ledger records what has happened in a fleet, as far as the checks need it. It does not rely on what the peers
// publish.
type ledger struct {
	acks      []ack
	clusters  map[base.ClusterID]*clusterFacts
	lineage   map[base.GenerationID]base.Generation
	owners    map[base.MemberID]memberOwner
	commanded map[string]bool // the IDs of the clusters that the operator has asked for
	// committers lists the clusters that have acknowledged writes since a volume last returned, in that order.
	committers []base.ClusterID
	remounted  time.Duration
	changed    time.Duration // when the last fault was injected or ended
	backedUp   time.Duration // when the bucket was last written to, or 0
	actions    int           // how many steps autopilot has logged
	// relisted is set from a change of the list until the cluster is whole, and minSize is the size of the shortest
	// list in that time. If a cluster is created meanwhile, autopilot does not promise that it is the only one, and
	// unproven is set.
	relisted, unproven bool
	minSize            int
}

func newLedger(size int) ledger {
	return ledger{
		clusters: map[base.ClusterID]*clusterFacts{}, lineage: map[base.GenerationID]base.Generation{},
		owners: map[base.MemberID]memberOwner{}, commanded: map[string]bool{}, minSize: size,
	}
}

// ack is an acknowledged write. Each has its own key.
type ack struct {
	key        string
	cluster    base.ClusterID
	generation base.GenerationID
	revision   int64
}

type clusterFacts struct {
	*birth
	maxVoters int
	opened    bool
}

// birth describes the moment at which a peer announced that it creates a cluster.
type birth struct {
	empty bool
	// objections are the reasons why the cluster may be created only at the operator's command.
	objections []string
	// former is a cluster of which a mounted disk has all writes up to the given revision.
	former   base.ClusterID
	revision int64
}

// memberOwner identifies a disk across power cuts and copies. It is the disk as it was when it was new.
type memberOwner = *memfs.Mem

// dataVolume is a disk with what is known about its content. Its fields are guarded by fleet.mu.
type dataVolume struct {
	mem      *memfs.Mem
	owner    memberOwner
	founding *birth // the last cluster that was announced on this disk
	member   base.MemberID
	cluster  base.ClusterID
	served   []base.ClusterID // the clusters whose clients a member on this disk has served
	// acked and durable are the revisions of the member's last two acknowledged writes. The earlier one, durable, has
	// had the time to reach the disk.
	acked, durable int64
}

func newDataVolume(mem *memfs.Mem) *dataVolume { return &dataVolume{mem: mem, owner: mem} }

// event logs something that the simulator does to the fleet.
func (f *fleet) event(format string, args ...any) {
	f.c.journal.note(format, args...)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.changed = f.now()
}

// problem records a broken invariant, unless it is recorded already.
func (f *fleet) problem(format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	f.c.mu.Lock()
	known := slices.Contains(f.c.problems, text)
	f.c.mu.Unlock()
	if !known {
		f.c.problem("%s", text)
	}
}

func (f *fleet) hasProblems() bool {
	f.c.mu.Lock()
	defer f.c.mu.Unlock()
	return len(f.c.problems) > 0
}

// keepWriting writes to the machine's member whenever it admits clients, until the fleet ends.
func (m *machine) keepWriting() {
	for n := 0; passTime(m.f.life, writePause) && m.pause.pass(m.f.life); n++ {
		if !m.f.paused.Load() {
			m.write(fmt.Sprint(m.name, "/", n))
		}
	}
}

// write reports whether the machine has acknowledged a write.
func (m *machine) write(key string) bool {
	f, d, l := m.f, m.running(), m.admitting()
	if d == nil || l == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(f.life, callTimeout)
	defer cancel()
	began := f.now()
	var r pb.PutResponse
	if l.carry(ctx, identity{}, &pb.PutRequest{Key: []byte(key)}, &r) != nil || d.dead.Load() {
		return false
	}
	id, generation := l.cluster, l.Server.Generation.Current()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.acks = append(f.acks, ack{key, id, generation.ID, r.Header.Revision})
	f.lineage[generation.ID] = generation
	if v := d.mounted; v.member == l.ID() {
		v.acked, v.durable = r.Header.Revision, v.acked
		if !slices.Contains(v.served, id) {
			v.served = append(v.served, id)
		}
	}
	// One cluster may take over from another, but the other gets its quorum back only if volumes return.
	switch i := slices.Index(f.committers, id); {
	case began <= f.remounted || f.unproven:
	case i < 0:
		f.committers = append(f.committers, id)
	case i < len(f.committers)-1:
		f.problem("clusters %s and %s both acknowledge writes", id, f.committers[i+1])
	}
	return true
}

// observe checks the number of voters of each cluster, until the fleet ends.
func (f *fleet) observe() {
	for passTime(f.life, observePause) {
		f.mu.Lock()
		f.countVotersLocked()
		for _, m := range f.machines {
			l := m.admitting()
			if l == nil {
				continue
			}
			facts := f.clusters[l.cluster]
			if !facts.opened && facts.maxVoters < f.minSize {
				f.problem("cluster %s has opened with %d voters, want %d", l.cluster, facts.maxVoters, f.minSize)
			}
			facts.opened = true
			if voters := len(l.Server.Machine().Members.Voters()); voters < f.minSize-1 {
				f.problem("cluster %s is open with %d voters, want at least %d", l.cluster, voters, f.minSize-1)
			}
		}
		f.mu.Unlock()
	}
}

func (f *fleet) countVotersLocked() {
	for _, m := range f.machines {
		if l := m.member(); l != nil {
			facts := f.clusters[l.cluster]
			facts.maxVoters = max(facts.maxVoters, len(l.Server.Machine().Members.Voters()))
		}
	}
}

// checkBackedUp is called after the daemon has written to the bucket.
func (d *daemon) checkBackedUp(name string) {
	f, l := d.f, d.member.Load()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.backedUp = f.now()
	f.countVotersLocked()
	if l == nil {
		return
	}
	if facts := f.clusters[l.cluster]; !facts.opened && facts.maxVoters < f.minSize {
		f.problem("%s writes %s to the bucket, but its cluster has not opened", d.name, path.Dir(name))
	}
}

// autopilotSteps holds parts of the messages that autopilot logs when it changes something.
var autopilotSteps = []string{
	"creating a new", "as a learner", "promoted ", "removed member", "changed the peer URL", "joins again", "is open",
}

// checkLogged is called for each message that the daemon logs.
func (d *daemon) checkLogged(message string) {
	message, ok := strings.CutPrefix(message, "autopilot: ")
	isStep := slices.ContainsFunc(autopilotSteps, func(step string) bool { return strings.Contains(message, step) })
	if !ok || !isStep || d.dead.Load() {
		return
	}
	f := d.f
	f.mu.Lock()
	defer f.mu.Unlock()
	f.actions++
	f.countVotersLocked()
	switch {
	case strings.HasPrefix(message, "creating a new, empty cluster"):
		d.mounted.founding = d.judgeBirthLocked(true)
	case strings.HasPrefix(message, "creating a new cluster from") && strings.HasSuffix(message, " are lost"):
		d.mounted.founding = d.judgeBirthLocked(false)
	}
}

// judgeBirthLocked compares the daemon's decision to create a cluster with the true state of the fleet.
func (d *daemon) judgeBirthLocked(empty bool) *birth {
	f, b := d.f, &birth{empty: empty}
	object := func(format string, args ...any) { b.objections = append(b.objections, fmt.Sprintf(format, args...)) }
	f.unproven = f.unproven || f.relisted
	switch quiet := f.now() - f.backedUp; {
	case empty && !f.permit:
		object("there is no permit")
	case !empty && f.recoverAfter == 0:
		object("--recover-after is off")
	case !empty && f.backedUp > 0 && quiet < f.recoverAfter:
		object("the bucket was written to %v earlier", quiet)
	}
	if !empty && f.now()-d.began < f.recoverAfter {
		object("the peer has run for less than --recover-after")
	}
	if f.now()-f.changed < noticeTime {
		return b
	}
	if empty && f.bucket != nil && (f.bucket.err() != nil || f.hasBase()) {
		f.problem("%s creates an empty cluster, but the bucket holds backups or cannot be read", d.name)
	}
	for _, url := range d.peers {
		i := slices.IndexFunc(f.machines, func(m *machine) bool { return m.url() == url })
		if i < 0 || !d.reachesLocked(f.machines[i]) {
			f.problem("%s creates a cluster, but cannot reach %s", d.name, url)
			continue
		}
		m := f.machines[i]
		if v := m.volume; v.durable > 0 && clusterOfLog(v.mem, m.dirs().WAL) == v.cluster {
			if empty {
				f.problem("%s creates an empty cluster, but %s has data", d.name, m.name)
			}
			if v.durable > b.revision { // A successor's revisions are higher than those of the cluster that it replaced.
				b.former, b.revision = v.cluster, v.durable
			}
		}
	}
	return b
}

func (f *fleet) hasBase() bool {
	holdsData := func(g *backup.Generation) bool { return len(g.Bases)+len(g.Problems) > 0 }
	return slices.ContainsFunc(f.catalog().Generations, holdsData)
}

// catalog reads the bucket, bypassing its faults.
func (f *fleet) catalog() *backup.Catalog {
	var key *backup.Key
	if f.backupKey {
		key, _ = backup.ParseRestoreKey(f.restoreKey) // The key was just generated.
	}
	c, err := backup.NewRepository(f.bucket.Store, key).Catalog(context.Background())
	if err != nil {
		f.problem("the bucket cannot be read: %v", err)
		return &backup.Catalog{}
	}
	return c
}

func (d *daemon) reachesLocked(m *machine) bool {
	there, back := d.c.net.on(link{d.at, m.place}), d.c.net.on(link{m.place, d.at})
	return m.running() != nil && !d.c.net.isFrozen(m.place) &&
		!there.shut && !there.swallowed && !there.filtered && !back.swallowed
}

// clusterOfLog returns the cluster of the raft log in a directory, or 0 if there is none.
func clusterOfLog(disk *memfs.Mem, dir string) base.ClusterID {
	log, _ := wal.Verify(disk, dir, nil) // The metadata comes before any damage.
	_, cluster, _ := wal.ParseMetadata(log.Metadata)
	return cluster
}

// checkStarted is called when the daemon has started a member.
func (d *daemon) checkStarted(l *process) {
	f, v, id := d.f, d.mounted, l.cluster
	f.mu.Lock()
	defer f.mu.Unlock()
	if owner := f.owners[l.ID()]; owner != nil && owner != v.owner {
		f.problem("%s runs as member %s, whose ID belongs to another disk", d.name, l.ID())
	}
	f.owners[l.ID()] = v.owner
	if f.clusters[id] == nil {
		f.clusters[id] = &clusterFacts{birth: v.founding}
		switch b := v.founding; {
		case b == nil:
			f.problem("%s has created cluster %s without saying so", d.name, id)
		case len(b.objections) > 0 && !f.commanded[id.String()]:
			f.problem("%s has created cluster %s by itself, but %s", d.name, id, strings.Join(b.objections, ", and "))
		}
	}
	if d.dead.Load() || v.member == l.ID() {
		return
	}
	v.member, v.cluster, v.acked, v.durable = l.ID(), id, 0, 0
	kept := d.keptClusters(v.mem)
	for _, earlier := range v.served {
		if !slices.Contains(kept, earlier) && !d.dead.Load() {
			f.problem("%s has deleted its files of cluster %s", d.name, earlier)
		}
	}
}

// keptClusters returns the clusters whose files are set aside on a disk of the machine.
func (m *machine) keptClusters(disk *memfs.Mem) (kept []base.ClusterID) {
	names, _ := disk.List(dataDir) // An empty disk has no such directory.
	for _, name := range names {
		logDir := path.Join(dataDir, name, "wal")
		if strings.HasPrefix(name, datadir.AsidePrefix) || strings.HasPrefix(name, datadir.ReplacedPrefix) {
			kept = append(kept, clusterOfLog(disk, logDir))
		}
	}
	return kept
}

// lostWrites returns the acknowledged writes of all clusters that a member does not have.
func (f *fleet) lostWrites(l *process) []ack {
	f.mu.Lock()
	acks := slices.Clone(f.acks)
	f.mu.Unlock()
	f.c.must("a linearizable read", func() bool {
		ctx, cancel := context.WithTimeout(f.life, callTimeout)
		defer cancel()
		return l.Server.Linearize(ctx) == nil
	})
	has := l.keys(f.t)
	return slices.DeleteFunc(acks, func(a ack) bool { return has[a.key] })
}

// checkWrites checks that a member has the writes of its own cluster, the writes that its generation claims to have
// inherited, and the writes of the best disk that was available to its recovery.
func (f *fleet) checkWrites(l *process) {
	lost, g := f.lostWrites(l), l.Server.Generation.Current()
	f.mu.Lock()
	defer f.mu.Unlock()
	inherited := map[base.GenerationID]int64{}
	for ; g.Parent != 0; g = f.lineage[g.Parent] {
		inherited[g.Parent] = g.BranchRevision
	}
	born := f.clusters[l.cluster].birth
	for _, a := range lost {
		survived := born != nil && a.cluster == born.former && a.revision <= born.revision
		if a.cluster == l.cluster || a.revision <= inherited[a.generation] || survived {
			f.problem("%s in cluster %s lacks the acknowledged write %+v", l.node.name, l.cluster, a)
			return
		}
	}
}
