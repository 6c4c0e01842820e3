package sim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/cli/etcdutl"
	"keelson/internal/config"
	"keelson/internal/ops/backup"
	"keelson/internal/state/auth"
)

// TestBackupModel drives a cluster and a faulty store through random writes, faults and disasters, and restores
// random points after each step. Every restore must either fail or give a state that really existed in that
// generation, at that revision and no later than the requested time. Once the faults have ended, restores must also
// succeed, unless the repository was tampered with.
//
// The flags -sim.seed, -sim.runs, -sim.first, -sim.steps and -sim.keep apply to this test too.
func TestBackupModel(t *testing.T) {
	first, runs, steps := *simFirst, 4, 40
	switch {
	case *simSeed > 0:
		first, runs = *simSeed, 1
	case *simRuns > 0:
		runs = *simRuns
	case testing.Short():
		runs = 1
	}
	for seed := first; seed < first+uint64(runs); seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			if canReplay() {
				defer seedScheduler(t, seed)()
			}
			synctest.Test(t, func(t *testing.T) { newBackupModel(t, seed).run(cmp.Or(*simSteps, steps)) })
		})
	}
}

// TestExpiredGenerationIsNotContinued starts a cluster from old disks after its successor has deleted its log files.
// The cluster must start a new generation, or else it would give new data to the old generation's restore points.
func TestExpiredGenerationIsNotContinued(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newBackupModel(t, 10) // one member, with a base every hour
		defer m.end()
		m.bootstrap()
		m.sendMany()
		m.heal()
		old := m.generation
		m.killAll()
		if !m.restoreCluster() {
			t.Fatal("found no point to restore")
		}
		m.c.must("the first generation to expire", func() bool {
			m.skip(m.interval)
			m.wait(3 * time.Second)
			return m.view(m.repository).catalog.Find(old).Expired()
		})
		m.killAll()
		m.rollBackTo(m.copies[0])
		m.startAll()
		m.c.must("a new generation", func() bool { return m.leader().Server.Generation.Current().ID != old })
		m.audit()
	})
}

// backupModel is one run of TestBackupModel. Only the main goroutine uses it. That goroutine sends one request at a
// time and injects faults in between, so the outcome of every request is known.
type backupModel struct {
	t   *testing.T
	c   *cluster
	rng *rand.Rand

	// The seed determines these settings.
	mayTamper, mayJump bool
	interval           time.Duration // between bases
	sample             int           // how many of a verified generation's points are restored
	// The keys are nil if the backups are in plaintext.
	memberKeyText, restoreKeyText []byte
	restoreKey                    *backup.Key

	repository *memfs.Mem
	store      *faultyStore
	clock      *machineClock // the operator's, which is always right
	absent     *node         // the member that is down, frozen or isolated, if any

	line        *line // the history of the running cluster
	generation  base.GenerationID
	lastSaved   int64 // the last revision of the running generation that was seen to be saved, or 0
	saved       []savedState
	unsaved     []savedState // these move to saved when the backups are next seen to be complete
	lines       map[base.GenerationID][]*line
	generations []base.GenerationID // the keys of lines, oldest first
	served      int64               // the highest revision that any cluster has served
	requests    int64
	// meaning holds the data of each point that has been restored, and points lists its keys.
	meaning map[backup.Point]modelData
	points  []backup.Point

	snapshots []savedSnapshot
	copies    []savedDisks

	// These events each waive some of the checks that a restore succeeds.
	tampered       bool
	clockErrors    int  // at least the number of times that the clock of the member on duty has jumped
	ambiguous      bool // there may be several latest generations
	rolledBack     bool // the running cluster started from copies of its data directories
	everRolledBack map[base.GenerationID]bool

	counts map[string]int
}

type savedSnapshot struct {
	file []byte
	data modelData
}

type savedDisks struct {
	disks      []*memfs.Mem
	line       *line
	generation base.GenerationID
}

const memberKeyFile, restoreKeyFile = "member.key", "restore.key"

func newBackupModel(t *testing.T, seed uint64) *backupModel {
	members := 3
	if seed%5 == 0 {
		members = 1
	}
	c := newCluster(seed, members, nothing)
	m := &backupModel{
		t: t, c: c, rng: c.rng, mayTamper: seed%3 == 0, mayJump: seed%7 >= 3, interval: time.Hour, sample: 6,
		repository: memfs.NewMem(), clock: newMachineClock(),
		lines: map[base.GenerationID][]*line{}, meaning: map[backup.Point]modelData{},
		everRolledBack: map[base.GenerationID]bool{}, counts: map[string]int{},
	}
	if seed%8 >= 4 {
		m.interval = time.Minute // Bases and retention then coincide with the other faults.
	}
	if seed%2 == 1 {
		var err error
		m.memberKeyText, m.restoreKeyText, err = backup.GenerateKeys(nil)
		must(t, err)
		m.restoreKey, err = backup.ReadRestoreKey(m.withKeys(memfs.NewMem()), restoreKeyFile)
		must(t, err)
	}
	m.store = &faultyStore{Store: m.storeOn(m.repository), rng: rand.New(rand.NewPCG(seed, 6)), fault: storeWorks}
	c.backups = m.store
	c.configure = func(cfg *config.Config) {
		cfg.Backup.Interval, cfg.Backup.Retention, cfg.Backup.Keep = m.interval, m.retention(), 1
		if m.restoreKey != nil {
			cfg.Backup.Key = memberKeyFile
		} else {
			cfg.Backup.Plaintext = true
		}
	}
	for _, b := range c.nodes {
		m.withKeys(b.disk)
	}
	return m
}

func (m *backupModel) retention() time.Duration { return 4 * m.interval }

// withKeys adds the key files to a disk and returns the disk.
func (m *backupModel) withKeys(disk *memfs.Mem) *memfs.Mem {
	if m.memberKeyText != nil {
		must(m.t, vfs.WriteFile(disk, memberKeyFile, m.memberKeyText))
		must(m.t, vfs.WriteFile(disk, restoreKeyFile, m.restoreKeyText))
		must(m.t, disk.SyncDir("."))
	}
	return disk
}

// modelStep is a kind of step, with its relative frequency.
type modelStep struct {
	weight int
	do     func(*backupModel)
}

var everydaySteps = []modelStep{
	{12, (*backupModel).sendSeveral},
	{2, (*backupModel).sendMany},
	{5, (*backupModel).compact},
	{2, (*backupModel).moveLeader},
	{6, (*backupModel).loseMember},
	{2, (*backupModel).bringBack},
	{1, (*backupModel).restartAll},
	{6, (*backupModel).changeStore},
	{2, (*backupModel).jumpClock},
	{3, (*backupModel).passHours},
	{5, (*backupModel).tamper},
	{2, (*backupModel).saveCopies},
	{2, (*backupModel).audit},
	{1, (*backupModel).savePromptly},
}

var disasterSteps = []modelStep{
	{2, (*backupModel).restoreSnapshot},
	{3, (*backupModel).rollBackDisks},
	{3, (*backupModel).restoreBackup},
	{2, (*backupModel).wipeDisks},
}

// chooseSteps returns the steps of this run, each repeated according to its frequency. Every run emphasizes some
// steps and leaves out some disasters, because a generation must last a while to be merged and to expire.
func (m *backupModel) chooseSteps() (choices []modelStep) {
	for _, s := range everydaySteps {
		choices = append(choices, slices.Repeat([]modelStep{s}, s.weight*pick(m.rng, []int{1, 1, 3}))...)
	}
	for _, s := range disasterSteps {
		choices = append(choices, slices.Repeat([]modelStep{s}, s.weight*pick(m.rng, []int{0, 0, 1, 2}))...)
	}
	return choices
}

func (m *backupModel) run(steps int) {
	defer m.end()
	m.skip(time.Duration(m.rng.IntN(2)) * 300 * 24 * time.Hour) // Start revisions depend on the date.
	m.bootstrap()
	choices := m.chooseSteps()
	for range steps {
		pick(m.rng, choices).do(m)
		if m.clocksDiffer() {
			m.clockErrors += 2 // Another member may have taken over, or even two in a row.
		}
		if m.rng.IntN(2) == 0 {
			m.send()
		}
		m.restoreRandomly(m.view(m.repository), 3)
		if len(m.c.problems) > 0 {
			return
		}
	}
	m.sample = 25
	m.audit()
}

// bootstrap starts the first cluster, and saves a backup and copies of it.
func (m *backupModel) bootstrap() {
	m.startAll()
	m.beginLine(modelData{map[string]modelKey{}, map[string]bool{}})
	m.sendSeveral()
	m.heal()
	m.saveCopies()
}

func (m *backupModel) end() {
	m.store.set(storeAway)
	m.c.end()
	for _, p := range slices.Concat(m.c.problems, m.c.journal.wrong) {
		m.t.Error(p)
	}
	m.counts["expirations"] = m.c.journal.count("removed old backups")
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(m.counts)) {
		counts = append(counts, fmt.Sprint(name, ": ", m.counts[name]))
	}
	m.t.Logf("requests: %d, generations: %d, %s", m.requests, len(m.generations), strings.Join(counts, ", "))
	switch {
	case !m.t.Failed():
	case *simKeep != "":
		keep(m.t, fmt.Sprintf("backup-model-%d.log", m.c.seed), []byte(m.c.journal.newest(journalLines)))
	default:
		m.t.Logf("the steps were:\n%s\nto run similar steps: go test ./test/sim -run TestBackupModel -sim.seed %d",
			strings.Join(m.c.journal.plan, "\n"), m.c.seed)
	}
}

func (m *backupModel) note(format string, args ...any) { m.c.journal.note(format, args...) }

// now returns the true time.
func (m *backupModel) now() time.Time { return m.clock.Now().Round(0) }

func (m *backupModel) wait(d time.Duration) { passTime(context.Background(), d) }

// skip lets time pass without simulating it, as if all machines had been suspended.
func (m *backupModel) skip(d time.Duration) {
	m.clock.skip(d)
	for _, b := range m.c.nodes {
		b.clock.skip(d)
	}
}

// lowestClock returns the lowest time that any member's clock shows.
func (m *backupModel) lowestClock() time.Time {
	var times []time.Time
	for _, b := range m.c.nodes {
		times = append(times, b.clock.Now().Round(0))
	}
	return slices.MinFunc(times, time.Time.Compare)
}

func (m *backupModel) clocksDiffer() bool {
	lowest := m.lowestClock()
	return slices.ContainsFunc(m.c.nodes, func(b *node) bool { return b.clock.Now().Round(0).After(lowest) })
}

// leader waits for a leader that can commit entries.
func (m *backupModel) leader() *process {
	var l *process
	if !m.c.must("a leader", func() bool {
		l = m.c.leader()
		if l == nil || l.node == m.absent || !l.serves() {
			return false
		}
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		return l.carry(ctx, operator, &pb.RangeRequest{Key: []byte("k")}, &pb.RangeResponse{}) == nil
	}) {
		m.t.FailNow()
	}
	return l
}

// Requests

func (m *backupModel) sendSeveral() {
	for range 1 + m.rng.IntN(8) {
		m.send()
		m.wait(time.Duration(m.rng.IntN(3)*m.rng.IntN(400)) * time.Millisecond)
	}
}

// sendMany sends so many requests that the raft log is truncated, so an absent member will need a snapshot.
func (m *backupModel) sendMany() {
	for range 80 {
		m.send()
	}
	if m.rng.IntN(2) == 0 {
		m.compact()
	}
}

// send sends a random request and records the state that it leads to.
func (m *backupModel) send() {
	l := m.leader()
	ctx, cancel := context.WithTimeout(operator.context(context.Background()), patience)
	defer cancel()
	m.requests++
	last := m.line.last()
	next := modelState{
		modelData: last.clone(), revision: last.revision,
		firstIndex: l.Server.Applied() + 1, sent: m.now(), earliest: m.lowestClock(),
	}
	if m.lastSaved != 0 {
		point := backup.Point{Generation: m.generation, Revision: last.revision}
		m.unsaved = append(m.unsaved, savedState{point, m.now(), m.clockErrors})
	}
	var request proto.Message
	var err error
	if m.rng.IntN(5) == 0 {
		r := m.randomAuthRequest(&next)
		request = r.m
		_, _, err = l.Server.Users.AuthRequest(ctx, r.kind, proto.Clone(r.m))
	} else {
		request = m.randomRequest(&next)
		// Every response starts with a header, and the other fields are not needed.
		var response pb.CompactionResponse
		err = l.carry(ctx, operator, request, &response)
		if got := response.Header.GetRevision(); err == nil && got != next.revision {
			err = fmt.Errorf("the response has revision %d, want %d", got, next.revision)
		}
	}
	if err != nil {
		m.t.Fatalf("%T %v: %v", request, request, err)
	}
	synctest.Wait()
	next.lastIndex = l.Server.Applied()
	m.line.states = append(m.line.states, next)
	m.served = max(m.served, next.revision)
	m.note("revision %d, index %d: %T %v", next.revision, next.lastIndex, request, request)
}

// randomRequest returns a request for keys or leases, and applies it to the state. There are few keys, so different
// generations have the same keys at the same revisions, but every value is unique.
func (m *backupModel) randomRequest(s *modelState) proto.Message {
	n := m.rng.IntN(5)
	key, neighbor := fmt.Sprint("k", n), fmt.Sprint("k", n+1)
	value := fmt.Sprint("v", m.requests)
	lease := int64(1 + m.rng.IntN(2))
	switch m.rng.IntN(8) {
	case 0:
		if s.toggle(leaseItem(lease)) {
			return &pb.LeaseGrantRequest{ID: lease, TTL: 1e9}
		}
		s.deleteKeys(func(_ string, k modelKey) bool { return k.lease == lease })
		return &pb.LeaseRevokeRequest{ID: lease}
	case 1, 2:
		s.deleteKeys(func(name string, _ modelKey) bool { return name == key || name == neighbor })
		return &pb.DeleteRangeRequest{Key: []byte(key), RangeEnd: []byte(neighbor + "\x00")}
	case 3:
		s.revision++
		delete(s.keys, neighbor)
		s.put(key, value, 0)
		remove := &pb.DeleteRangeRequest{Key: []byte(neighbor)}
		return &pb.TxnRequest{Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: remove}},
			{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key), Value: []byte(value)}}},
		}}
	}
	if !s.stores[leaseItem(lease)] {
		lease = 0
	}
	s.revision++
	s.put(key, value, lease)
	return &pb.PutRequest{Key: []byte(key), Value: []byte(value), Lease: lease}
}

// randomAuthRequest returns a request for the auth store, and applies it to the state.
func (m *backupModel) randomAuthRequest(s *modelState) authRequest {
	name := fmt.Sprint("n", m.rng.IntN(3))
	noPassword := &authpb.UserAddOptions{NoPassword: true}
	switch kind := m.rng.IntN(4); {
	case !s.stores["user "+auth.Root]:
		s.toggle("user " + auth.Root)
		return authRequest{wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: auth.Root, Options: noPassword}}
	case kind == 0 && s.stores["auth"]:
		s.toggle("auth")
		return authRequest{wire.KindAuthDisable, &pb.AuthDisableRequest{}}
	case kind == 0:
		// The model does not track grants, so this one is repeated before authentication is enabled.
		grant := &pb.AuthUserGrantRoleRequest{User: auth.Root, Role: auth.Root}
		_, _, err := m.leader().Server.Users.AuthRequest(context.Background(), wire.KindAuthUserGrantRole, grant)
		must(m.t, err)
		s.toggle("auth")
		return authRequest{wire.KindAuthEnable, &pb.AuthEnableRequest{}}
	case kind == 1:
		if s.toggle("role " + name) {
			return authRequest{wire.KindAuthRoleAdd, &pb.AuthRoleAddRequest{Name: name}}
		}
		return authRequest{wire.KindAuthRoleDelete, &pb.AuthRoleDeleteRequest{Role: name}}
	}
	if s.toggle("user " + name) {
		return authRequest{wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: name, Options: noPassword}}
	}
	return authRequest{wire.KindAuthUserDelete, &pb.AuthUserDeleteRequest{Name: name}}
}

// compact compacts at or shortly before the current revision.
func (m *backupModel) compact() {
	r := &pb.CompactionRequest{Revision: m.line.last().revision, Physical: m.rng.IntN(2) == 0}
	r.Revision = max(1, r.Revision-int64(m.rng.IntN(2)*m.rng.IntN(5)))
	m.note("compaction at revision %d", r.Revision)
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := m.leader().carry(ctx, operator, r, &pb.CompactionResponse{}); !errors.Is(err, errs.ErrCompacted) {
		must(m.t, err)
	}
}

// Faults

func (m *backupModel) moveLeader() {
	from, to := m.leader(), pick(m.rng, m.c.nodes)
	if to == m.absent || to == from.node {
		return
	}
	m.note("the leadership moves to %s", to.name)
	ctx, cancel := context.WithTimeout(operator.context(context.Background()), callTimeout)
	defer cancel()
	// The transfer may time out if the target is still catching up.
	_, _ = from.Server.Maintenance.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: uint64(to.process.Load().ID())})
}

// loseMember takes a member away, usually the leader. A frozen or isolated leader can still reach the store.
func (m *backupModel) loseMember() {
	m.bringBack()
	b := m.leader().node
	if m.rng.IntN(4) == 0 {
		b = pick(m.rng, m.c.nodes)
	}
	m.absent = b
	switch m.rng.IntN(6) {
	case 0:
		b.halt()
	case 1:
		m.note("%s is isolated", b.name)
		for _, other := range m.c.nodes {
			m.c.net.change(linkFault{swallowed: true}, link{b.place, other.place}, link{other.place, b.place})
		}
	case 2, 3:
		b.stop()
		m.c.must("a graceful shutdown", b.hasEnded)
	default:
		b.powerCut(crashMode(m.rng))
	}
	if len(m.c.nodes) == 1 {
		m.bringBack()
	}
}

// bringBack ends the absence of a member.
func (m *backupModel) bringBack() {
	if m.absent != nil {
		m.note("%s comes back", m.absent.name)
		m.absent = nil
		m.c.calm()
		m.c.allServe()
	}
}

func (m *backupModel) restartAll() {
	m.killAll()
	m.startAll()
}

func (m *backupModel) killAll() {
	m.view(m.repository) // This credits the current line with any generation that it has just started.
	for _, b := range m.c.nodes {
		b.powerCut(crashMode(m.rng))
	}
	m.absent = nil
	m.c.net.heal()
	m.wait(time.Second)
}

func (m *backupModel) startAll() {
	for _, b := range m.c.nodes {
		must(m.t, b.start(context.Background()))
	}
	if !m.c.allServe() {
		m.t.FailNow()
	}
}

func (m *backupModel) changeStore() {
	f := pick(m.rng, []storeFault{storeWorks, storeWorks, storeAway, storeFlaky, storeSlow, storeSlow, storeLies})
	m.note("the store %s", f)
	m.store.set(f)
}

// jumpClock sets the wall clock of the leader, or of all members, to a wrong time or back to the right one.
func (m *backupModel) jumpClock() {
	if !m.mayJump {
		return
	}
	m.clockErrors++
	offset := pick(m.rng, []time.Duration{0, 0, 3 * time.Second, 10 * time.Minute, 365 * 24 * time.Hour})
	offset *= time.Duration(1 - 2*m.rng.IntN(2))
	nodes := m.c.nodes
	if m.rng.IntN(2) == 0 {
		nodes = []*node{m.leader().node}
	}
	for _, b := range nodes {
		m.note("the clock of %s is off by %v", b.name, offset)
		b.clock.jump(m.now().Add(offset).Sub(b.clock.Now().Round(0)))
	}
	m.allowForClocks()
}

// allowForClocks records that the members may now date any earlier request by their current clocks.
func (m *backupModel) allowForClocks() {
	lowest := m.lowestClock()
	for i, s := range m.line.states {
		if lowest.Before(s.earliest) {
			m.line.states[i].earliest = lowest
		}
	}
}

// passHours lets hours or days pass with a few writes, so that log files are merged and old backups expire.
func (m *backupModel) passHours() {
	for range 1 + m.rng.IntN(6) {
		d := pick(m.rng, []time.Duration{m.interval / 3, m.interval, m.interval, 2 * time.Hour, 25 * time.Hour})
		m.note("%v pass", d)
		m.skip(d)
		for range 2 {
			m.wait(1200 * time.Millisecond)
			m.send()
		}
	}
	if !m.tampered {
		m.checkRetained(m.view(m.repository))
	}
}

// savePromptly checks that a healthy cluster saves any request within a few log intervals, or when it is stopped.
func (m *backupModel) savePromptly() {
	if !m.heal() || m.tampered {
		return
	}
	m.send()
	stopping := m.rng.IntN(2) == 0
	if stopping {
		for _, b := range m.c.nodes {
			b.stop()
		}
		for _, b := range m.c.nodes {
			m.c.must("a graceful shutdown", b.hasEnded)
		}
	} else {
		m.wait(3 * time.Second)
	}
	if err := m.restoresFinal(m.view(m.repository), m.running()); err != nil {
		m.t.Fatalf("restoring the last request (after a graceful shutdown: %v): %v", stopping, err)
	}
	if stopping {
		m.startAll()
		return
	}
	// A restore by time must not be needlessly early either.
	s, want := m.running(), m.line.last()
	s.Time = m.now().Add(-time.Millisecond)
	m.send()
	m.wait(3 * time.Second)
	got, err := m.restore(m.view(m.repository), s)
	if m.clockErrors == 0 && (err != nil || !got.equal(want.modelData)) {
		m.t.Fatalf("restoring %+v gave %s with %v and the error %v, want %v", s, got.Point, got.modelData, err, want)
	}
}

// Disasters

// saveCopies saves a snapshot and copies of all disks, for later rollbacks.
func (m *backupModel) saveCopies() {
	var file []byte
	ctx := operator.context(context.Background())
	must(m.t, m.leader().Server.Maintenance.Snapshot(ctx, &pb.SnapshotRequest{}, func(r *pb.SnapshotResponse) error {
		file = append(file, r.Blob...)
		return nil
	}))
	m.snapshots = append(m.snapshots, savedSnapshot{file, m.line.last().modelData})
	m.view(m.repository)
	saved := savedDisks{line: m.line.clone(), generation: m.generation}
	for _, b := range m.c.nodes {
		saved.disks = append(saved.disks, b.disk.CrashClone(memfs.CrashKeep, 1))
	}
	m.copies = append(m.copies, saved)
	m.note("copy %d is saved", len(m.copies)-1)
}

// replaceDisks gives new disks to the members, which must be down.
func (m *backupModel) replaceDisks(disks []*memfs.Mem) {
	m.c.journal.anotherCluster()
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	for i, b := range m.c.nodes {
		b.disk = disks[i]
	}
}

// beginLine records that the running cluster is a new one, and checks that it has the wanted keys.
func (m *backupModel) beginLine(want modelData) {
	var r pb.RangeResponse
	all := &pb.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}}
	must(m.t, m.leader().carry(context.Background(), operator, all, &r))
	got := map[string]modelKey{}
	for _, kv := range r.Kvs {
		got[string(kv.Key)] = keyOf(kv)
	}
	if !maps.Equal(got, want.keys) {
		m.t.Fatalf("the new cluster has the keys %v, want %v", got, want.keys)
	}
	if id := m.leader().Server.Generation.Current().ID; id == 0 || m.lines[id] != nil {
		m.t.Fatalf("the new cluster has generation %s, want a new one", id)
	}
	m.line = &line{[]modelState{{modelData: want, revision: r.Header.Revision, sent: m.now()}}}
	m.generation, m.rolledBack = 0, false
	m.served = max(m.served, r.Header.Revision)
	m.observeGenerations()
	m.note("generation %s begins at revision %d", m.generation, r.Header.Revision)
}

// etcdutl runs etcdutl on a member's machine, but with the operator's clock.
func (m *backupModel) etcdutl(b *node, disk *memfs.Mem, args ...string) (stdout []byte, err error) {
	var out, errOut bytes.Buffer
	if b.keys != "" {
		args = append(args, "--encryption-key", b.keys)
	}
	getenv := func(name string) string {
		if strings.HasPrefix(name, "ETCD_") {
			return ""
		}
		return keyIn(name)
	}
	code := etcdutl.Run(etcdutl.Outside{FS: disk, Clock: m.clock, Stdout: &out, Stderr: &errOut, Getenv: getenv}, args)
	m.note("etcdutl %s: exit code %d", strings.Join(args, " "), code)
	if code != 0 {
		return nil, fmt.Errorf("etcdutl %q exited with code %d: %s", args, code, &errOut)
	}
	return out.Bytes(), nil
}

// restoreSnapshot rolls the cluster back with `snapshot restore`, which keeps the cluster ID and reuses revisions.
func (m *backupModel) restoreSnapshot() {
	m.killAll()
	snapshot := pick(m.rng, m.snapshots)
	var disks []*memfs.Mem
	for _, b := range m.c.nodes {
		disk := m.withKeys(memfs.NewMem())
		must(m.t, vfs.WriteFile(disk, "snapshot.db", snapshot.file))
		_, err := m.etcdutl(b, disk, "snapshot", "restore", "snapshot.db", "--data-dir", dataDir, "--name", b.name,
			"--initial-cluster", b.initial, "--initial-advertise-peer-urls", b.url(),
			"--initial-cluster-token", fmt.Sprint("seed-", m.c.seed))
		must(m.t, err)
		disks = append(disks, disk)
	}
	m.replaceDisks(disks)
	m.startAll()
	m.beginLine(snapshot.data)
	m.ambiguous = true
	m.counts["snapshot restores"]++
}

// rollBackTo gives the members, which must be down, the saved disks. Those have the same generation ID as before.
func (m *backupModel) rollBackTo(saved savedDisks) {
	var disks []*memfs.Mem
	for _, disk := range saved.disks {
		disks = append(disks, disk.CrashClone(memfs.CrashKeep, 1))
	}
	m.replaceDisks(disks)
	m.line, m.generation, m.lastSaved, m.unsaved = saved.line.clone(), saved.generation, 0, nil
	m.lines[m.generation] = append(m.lines[m.generation], m.line)
	m.allowForClocks()
	m.rolledBack, m.ambiguous, m.everRolledBack[m.generation] = true, true, true
	m.counts["disk rollbacks"]++
}

// rollBackDisks starts the members from earlier copies of their disks.
func (m *backupModel) rollBackDisks() {
	m.killAll()
	n := m.rng.IntN(len(m.copies))
	m.note("the disks are rolled back to copy %d", n)
	saved := m.copies[n]
	m.rollBackTo(saved)
	if m.rng.IntN(2) == 0 {
		m.startAll()
		return
	}
	// The rollback is hardest to notice if the cluster overtakes its backups before it can read them.
	m.store.set(storeAway)
	m.startAll()
	g := m.view(m.repository).catalog.Find(saved.generation)
	for i := 0; i < 150 && g != nil; i++ {
		m.send()
		if last := m.line.last(); last.revision > g.Newest.Revision && last.lastIndex > g.Newest.Index {
			break
		}
	}
	m.audit()
}

// restoreBackup replaces the cluster with one from a random point, and sometimes does so twice in a row.
func (m *backupModel) restoreBackup() {
	for range 1 + m.rng.IntN(2) {
		m.killAll()
		if !m.restoreCluster() {
			m.startAll()
		}
		m.sendSeveral()
	}
}

// restoreCluster starts a cluster from `backup restore`. It returns false and changes nothing if it finds no point
// that can be restored. The members must be down.
func (m *backupModel) restoreCluster() bool {
	v := m.view(m.repository)
	for range 10 {
		s := m.randomSelector()
		want, err := m.restore(v, s)
		if err != nil {
			continue
		}
		m.replaceDisks(m.restoreDisks(s, want.Point))
		served := m.served
		m.startAll()
		m.beginLine(want.modelData)
		if start := m.line.last().revision; start <= served && !m.tampered {
			m.t.Fatalf("the restored cluster starts at revision %d, but revision %d has been served", start, served)
		}
		m.counts["backup restores"]++
		return true
	}
	return false
}

// restoreDisks runs `backup restore` for the first member, and then the commands that it prints for the others.
func (m *backupModel) restoreDisks(s backup.Selector, want backup.Point) (disks []*memfs.Mem) {
	args := []string{"backup", "restore", repositoryURL}
	if s.Generation != "" {
		args = append(args, s.Generation)
	}
	switch {
	case s.Index != 0:
		args[3] = want.String()
	case s.Revision != 0:
		args = append(args, "--rev", fmt.Sprint(s.Revision))
	case !s.Time.IsZero():
		args = append(args, "--at", backup.FormatTime(s.Time))
	}
	if m.restoreKey != nil {
		args = append(args, "--identity", restoreKeyFile)
	}
	commands := map[string][]string{m.c.nodes[0].name: append(args, "--name", m.c.nodes[0].name, "--data-dir", dataDir)}
	for _, b := range m.c.nodes {
		disk := m.withKeys(m.repository.CrashClone(memfs.CrashKeep, 1))
		out, err := m.etcdutl(b, disk, append(commands[b.name], "-w", "json")...)
		must(m.t, errors.Join(err, disk.RemoveAll(repositoryDir)))
		var result struct {
			Point  string
			Others []struct {
				Name    string
				Command []string
			}
		}
		must(m.t, json.Unmarshal(out, &result))
		if result.Point != want.String() {
			m.t.Fatalf("etcdutl %q restored %s, want %s", commands[b.name], result.Point, want)
		}
		for _, other := range result.Others {
			command := other.Command[1:]
			// Each machine has its own encryption key, or none.
			if i := slices.Index(command, "--encryption-key"); i >= 0 {
				command = slices.Delete(command, i, i+2)
			}
			commands[other.Name] = command
		}
		disks = append(disks, disk)
	}
	return disks
}

// wipeDisks starts all members, or a majority, with empty disks. They must not form an empty cluster. The operator
// then restores a backup or, if that is not possible, finds the old disks again.
func (m *backupModel) wipeDisks() {
	m.killAll()
	var old, disks []*memfs.Mem
	for _, b := range m.c.nodes {
		old = append(old, b.disk)
		disks = append(disks, m.withKeys(memfs.NewMem()))
	}
	wiped := m.c.nodes
	if len(wiped) > 1 && m.rng.IntN(2) == 0 {
		wiped, disks[0] = wiped[1:], old[0]
	}
	m.note("%d disks are wiped", len(wiped))
	m.replaceDisks(disks)
	m.setStartMayFail(true)
	for _, i := range m.rng.Perm(len(m.c.nodes)) {
		m.c.nodes[i].revive()
		m.wait(time.Duration(m.rng.IntN(2)) * time.Second)
	}
	m.wait(12 * time.Second)
	for _, b := range wiped {
		if l := b.process.Load(); l != nil && l.serves() {
			m.t.Fatalf("%s serves clients after its disk was wiped, want it to wait for a restore", b.name)
		}
	}
	m.killAll()
	m.setStartMayFail(false)
	m.counts["wipes"]++
	if !m.restoreCluster() {
		if len(wiped) < len(old) {
			old[0] = m.c.nodes[0].disk
		}
		m.replaceDisks(old)
		m.startAll()
	}
}

// setStartMayFail makes the members start in the background, where they may wait or refuse to start.
func (m *backupModel) setStartMayFail(may bool) {
	m.c.mu.Lock()
	defer m.c.mu.Unlock()
	for _, b := range m.c.nodes {
		b.damaged = may
	}
}
