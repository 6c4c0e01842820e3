package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"keelson/internal/app"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/frontend/httpserver"
	"keelson/internal/ops/backup"
	"keelson/internal/telemetry/observability"
)

// The files in settingsDir are not on the data disk, so they survive its loss.
const (
	settingsDir = "/etc/"
	peersFile   = settingsDir + "peers"
)

// fleetFlags holds the flags that all machines of a fleet share.
type fleetFlags struct {
	size         int
	permit       bool          // --bootstrap-until=always
	recoverAfter time.Duration // --recover-after
	backups      bool          // --backup-url
	backupKey    bool          // --backup-key
	identity     bool          // --backup-identity
	encrypted    bool          // --encryption-key
	fixedURLs    bool          // the advertised URLs are given instead of derived
}

// fleet is a set of machines that run under autopilot. Unlike a cluster, it outlives its raft clusters: they are
// created, lost and recovered. Only the goroutine of the test may inject faults.
type fleet struct {
	fleetFlags
	t      *testing.T
	c      *cluster // provides the network, the journal and the nodes
	rng    *rand.Rand
	bucket *bucket // nil without backups
	// memberKey and restoreKey are the contents of the key files for the backups.
	memberKey, restoreKey []byte

	listed []*machine // the machines that the operator wants in the cluster
	places int        // how many addresses have been handed out
	life   context.Context
	stop   context.CancelFunc
	paused atomic.Bool // the writers send nothing

	mu       sync.Mutex
	machines []*machine
	ledger
}

// machine is a node that runs under autopilot.
type machine struct {
	*node
	f        *fleet
	settings *memfs.Mem
	hidden   []*dataVolume // its volumes that are not mounted, oldest first
	daemon   atomic.Pointer[daemon]

	// Guarded by fleet.mu, as are the node's disk and place.
	volume *dataVolume
	peers  []string // the content of peersFile
}

// daemon is one run of the program on a machine. It is the app.Machine of its autopilot.
type daemon struct {
	*machine
	pilot   *app.Autopilot
	at      int // the machine's place
	files   vfs.FS
	mounted *dataVolume
	began   time.Duration
	cancel  context.CancelFunc
	ended   chan struct{} // closed when the autopilot has returned
	dead    atomic.Bool
	port    atomic.Pointer[host]
	member  atomic.Pointer[process] // nil unless a member runs
}

// newFleet returns machines that have empty disks and are switched off.
func newFleet(t *testing.T, seed uint64, flags fleetFlags) *fleet {
	f := &fleet{fleetFlags: flags, t: t, c: newCluster(seed, 0, nothing), ledger: newLedger(flags.size)}
	f.rng = f.c.rng
	f.life, f.stop = context.WithCancel(context.Background())
	if flags.backups {
		f.bucket = newBucket(t)
	}
	if flags.backupKey {
		var err error
		f.memberKey, f.restoreKey, err = backup.GenerateKeys(nil)
		must(t, err)
	}
	for range flags.size {
		f.listed = append(f.listed, f.addMachine())
	}
	f.tell(f.listed...)
	f.c.ending.Go(f.observe)
	return f
}

func (f *fleet) addMachine() *machine {
	m := &machine{node: f.c.addNode(config.StateNew), f: f, settings: memfs.NewMem()}
	m.place, m.keys, m.volume = f.places, "", newDataVolume(m.disk)
	f.places++
	m.drive = newDrive(m.disk, nil, nothing)
	m.clock.skip(f.now()) // All wall clocks agree.
	if f.encrypted {
		m.addKey()
	}
	must(f.t, m.settings.MkdirAll(settingsDir))
	must(f.t, vfs.WriteFile(m.settings, settingsDir+memberKeyFile, f.memberKey))
	must(f.t, vfs.WriteFile(m.settings, settingsDir+restoreKeyFile, f.restoreKey))
	f.mu.Lock()
	f.machines = append(f.machines, m)
	f.mu.Unlock()
	f.c.ending.Go(m.keepWriting)
	return m
}

func (f *fleet) all() []*machine {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.machines)
}

func (f *fleet) now() time.Duration   { return time.Duration(f.c.now()) }
func (f *fleet) wait(d time.Duration) { passTime(f.life, d) }

// end switches all machines off, and reports the problems.
func (f *fleet) end() {
	f.stop()
	f.c.net.heal()
	f.powerOff(f.all()...)
	f.c.ending.Wait()
	if len(f.c.problems) > 0 {
		f.t.Errorf("%s\nflags: %+v", strings.Join(f.c.problems, "\n"), f.fleetFlags)
	}
	switch {
	case !f.t.Failed():
	case *simKeep != "":
		keep(f.t, fmt.Sprintf("%s-%d.log", strings.ReplaceAll(f.t.Name(), "/", "-"), f.c.seed),
			[]byte(f.c.journal.newest(journalLines)))
	default:
		f.t.Log(f.story(150))
	}
}

// story returns the last lines of the journal that come from the simulator or from autopilot.
func (f *fleet) story(n int) string {
	lines := slices.DeleteFunc(strings.Split(f.c.journal.newest(journalLines), "\n"), func(line string) bool {
		return !strings.Contains(line, " ------ ") && !strings.Contains(line, "autopilot: ")
	})
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

func (m *machine) config() config.Config {
	f, cfg := m.f, config.Default()
	cfg.Name, cfg.DataDir = m.name, dataDir
	cfg.Raft.SnapshotCount, cfg.Raft.SnapshotCatchUpEntries = 60, catchUpEntries
	cfg.Raft.HeartbeatMs = 200 // Heartbeats take most of the CPU time of a history.
	cfg.Encryption.Key = m.keys
	cfg.Autopilot.Peers = "file:" + peersFile
	cfg.Autopilot.BootstrapAlways, cfg.Autopilot.RecoverAfter = f.permit, f.recoverAfter
	cfg.Autopilot.DerivePeerURL, cfg.Autopilot.DeriveClientURLs = true, !f.fixedURLs
	if f.fixedURLs {
		cfg = cfg.At(m.url())
		cfg.Autopilot.DerivePeerURL = false
	}
	cfg.Backup.LogInterval, cfg.Backup.Plaintext = 5*time.Second, !f.backupKey
	if f.backupKey {
		cfg.Backup.Key = settingsDir + memberKeyFile
	}
	if f.identity {
		cfg.Backup.Identity = settingsDir + restoreKeyFile
	}
	return cfg
}

// running returns the machine's daemon, or nil if there is none.
func (m *machine) running() *daemon {
	if d := m.daemon.Load(); d != nil && !d.dead.Load() {
		return d
	}
	return nil
}

// member returns the machine's member, or nil if none is running.
func (m *machine) member() *process {
	if d := m.running(); d != nil {
		return d.member.Load()
	}
	return nil
}

// admitting returns the machine's member if it admits clients, and otherwise nil.
func (m *machine) admitting() *process {
	if l := m.member(); l != nil && l.Closed.Check(nil) == nil {
		return l
	}
	return nil
}

// powerOn starts the program on each machine, unless it runs there already.
func (f *fleet) powerOn(machines ...*machine) {
	for _, m := range machines {
		if m.running() != nil {
			continue
		}
		f.powerOff(m) // The daemon may have died at a disk operation.
		f.event("%s starts at %s", m.name, address(m.place))
		m.drive = newDrive(m.disk, rand.New(rand.NewPCG(f.c.seed, uint64(f.c.startups.Add(1)))), nothing)
		d := &daemon{machine: m, at: m.place, mounted: m.volume, began: f.now(), ended: make(chan struct{})}
		d.files = withSettings{m.drive, m.settings}
		var ctx context.Context
		ctx, d.cancel = context.WithCancel(context.Background())
		var err error
		d.pilot, err = app.NewAutopilot(m.config(), d)
		must(f.t, err)
		m.daemon.Store(d)
		f.c.ending.Go(func() { d.run(ctx) })
	}
}

func (d *daemon) run(ctx context.Context) {
	defer close(d.ended)
	err := d.pilot.Run(ctx)
	switch {
	case err == nil || d.dead.Load():
	case errors.Is(err, vfs.ErrNoSpace): // A real process would wait for space.
		d.f.event("%s exits: %v", d.name, err)
	default:
		d.c.problem("%s exits, but should wait: %v", d.name, err)
	}
	d.kill()
}

// kill takes the daemon off the network and ends it. It may be called from any goroutine.
func (d *daemon) kill() {
	if d.dead.Swap(true) {
		return
	}
	d.cancel()
	if port := d.port.Load(); port != nil {
		_ = port.Close()
	}
	d.c.net.cutOff(d.at)
}

// powerOff cuts the power of the machines at the same instant.
func (f *fleet) powerOff(machines ...*machine) {
	for _, m := range machines {
		d := m.daemon.Swap(nil)
		if d == nil {
			continue
		}
		mode := crashMode(f.rng)
		f.event("power cut at %s, %v", m.name, mode)
		left := m.disk.CrashClone(mode, f.rng.Uint64())
		d.kill()
		m.disk.PowerOff()
		m.goOn()
		f.mu.Lock()
		m.disk, m.volume.mem = left, left
		f.mu.Unlock()
	}
}

// shutDown stops the machines gracefully, all at once.
func (f *fleet) shutDown(machines ...*machine) {
	var stopping []*daemon
	for _, m := range machines {
		if d := m.running(); d != nil {
			f.event("%s stops", m.name)
			m.goOn()
			d.cancel()
			stopping = append(stopping, d)
		}
	}
	for _, d := range stopping {
		f.c.must("the shutdown of "+d.name, func() bool { return d.dead.Load() })
	}
	f.powerOff(machines...)
}

// cutBefore makes the machine lose power before the first change of its disk that the function selects. The function
// is called for one change at a time. The machine must be running, or be started next.
func (m *machine) cutBefore(selects func(op memfs.Op, name string) bool) {
	disk := m.disk
	var mu sync.Mutex
	disk.OnOp(func(_ int, op memfs.Op, name string) {
		if _, err := disk.Stat(name); op == memfs.OpRemove && err != nil {
			return // An idle peer looks for leftovers in every round.
		}
		mu.Lock()
		defer mu.Unlock()
		if d := m.running(); d != nil && selects(op, name) {
			m.f.event("%s loses power before %v of %s", m.name, op, name)
			d.kill()
			disk.PowerOff()
		}
	})
}

// Outside implements app.Machine.
func (d *daemon) Outside() app.Outside {
	sizes := smallSizes
	sizes.WALSegmentBytes = 64 << 10
	out := app.Outside{
		FS: d.files, Clock: d.clock, Sizes: sizes, Getenv: keyIn, Restarts: true,
		DialPeer: func(ctx context.Context, _, to string) (net.Conn, error) {
			return d.c.net.dial(ctx, d.at, to, d.dead.Load)
		},
		Logger: zap.New(journalCore{j: d.c.journal, name: d.name}, zap.Hooks(func(e zapcore.Entry) error {
			d.checkLogged(e.Message)
			return nil
		})),
		Metrics: observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{}),
		Rand:    rand.New(rand.NewPCG(d.c.seed, uint64(d.at))),
	}
	if d.f.bucket != nil {
		out.BackupStore = daemonStore{d.f.bucket, d}
	}
	return out
}

// Start implements app.Machine.
func (d *daemon) Start(
	ctx context.Context,
	cfg *config.Config,
	out app.Outside,
) (*app.Member, <-chan error, func(), error) {
	closePort := func() {}
	out.Repairing = func(peers http.Handler) { closePort = d.serve(peers) }
	member, err := app.StartMember(ctx, cfg, out)
	closePort()
	if err != nil {
		return nil, nil, nil, err
	}
	l := &process{Member: member, node: d.node, cluster: base.ClusterID(member.Server.Header().ClusterID)}
	d.checkStarted(l)
	closePort = d.serve(member.PeerHandler())
	d.member.Store(l)
	ctx, cancel := context.WithCancel(context.Background())
	failed := make(chan error, 1)
	d.c.ending.Go(func() {
		if err := member.Failure(ctx); err != nil {
			failed <- err
		}
	})
	return member, failed, func() {
		cancel()
		d.member.Store(nil)
		if d.dead.Load() {
			member.Server.Failed(memfs.ErrPowerLost) // Stop must not wait for the other members.
		}
		_ = member.Stop() // The next startup shows whether the files are intact.
		closePort()
	}, nil
}

// Idle implements app.Machine.
func (d *daemon) Idle(_ context.Context, _ *config.Config, _ app.Outside, h app.IdleHandlers) (func(), error) {
	return d.serve(h.Peers), nil
}

// serve serves the peer port until the returned function is called.
func (d *daemon) serve(handler http.Handler) (stop func()) {
	if d.dead.Load() {
		return func() {} // The address may belong to the next daemon.
	}
	port := d.c.net.listen(d.at)
	d.port.Store(port)
	if d.dead.Load() {
		_ = port.Close()
	}
	server := newPortServer(httpserver.LimitStalls(handler, clock.Real{}, peerPatience))
	d.c.ending.Go(func() { _ = server.Serve(port) })
	return func() { _, _ = port.Close(), server.Close() }
}

// withSettings is a data disk on which settingsDir is mounted.
type withSettings struct {
	vfs.FS
	settings vfs.FS
}

func (w withSettings) holding(name string) vfs.FS {
	if strings.HasPrefix(name, settingsDir) {
		return w.settings
	}
	return w.FS
}

func (w withSettings) Open(name string) (vfs.File, error) { return w.holding(name).Open(name) }
func (w withSettings) Stat(name string) (vfs.Info, error) { return w.holding(name).Stat(name) }

// daemonStore is the bucket as a daemon sees it. A daemon that has lost power cannot write to it.
type daemonStore struct {
	backup.Store
	d *daemon
}

func (s daemonStore) Put(ctx context.Context, name string, r io.Reader) (int64, error) {
	if !s.d.pause.pass(ctx) || s.d.dead.Load() {
		return 0, errAway
	}
	n, err := s.Store.Put(ctx, name, r)
	if err == nil {
		s.d.checkBackedUp(name)
	}
	return n, err
}

func (s daemonStore) Delete(ctx context.Context, name string) error {
	if !s.d.pause.pass(ctx) || s.d.dead.Load() {
		return errAway
	}
	return s.Store.Delete(ctx, name)
}
