package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"keelson/internal/app"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/frontend/httpserver"
	"keelson/internal/telemetry/observability"
)

// smallSizes holds sizes so small that a few hundred writes require new segments and checkpoints.
var smallSizes = app.Sizes{
	BatchBytes:         512,
	WALSegmentBytes:    16 << 10,
	RevlogSegmentBytes: 8 << 10,
	RevlogTailBytes:    1 << 10,
	CheckpointBytes:    12 << 10,
	IndexRecords:       20,
	IndexBytes:         2 << 10,
}

// catchUpEntries is how many entries a member keeps when it truncates its raft log.
const catchUpEntries = 15

// peerPatience is how long a connection to the peer port may be idle.
const peerPatience = 5 * time.Second

// node is the machine that a member runs on, with its address, disk and clock. It persists across restarts of the
// member.
type node struct {
	c       *cluster
	place   int
	name    string
	initial string // --initial-cluster
	state   string
	walDir  string        // --wal-dir
	force   bool          // --force-new-cluster
	keys    string        // --encryption-key
	keyAge  time.Duration // --encryption-rotation

	rejectPath string // the peer port fails requests for this path

	noRepair bool // --self-repair=false
	restarts bool // the test restarts the member after repair.ErrRestart

	clock *machineClock
	pause gate // shut while the machine is frozen

	// Guarded by cluster.mu.
	disk   *memfs.Mem
	drive  *drive
	broken bool // the disk has lost power or returned errors
	left   bool // the node has not joined yet or was removed
	id     uint64
	// This channel is closed when the latest graceful shutdown or background startup finishes. It is nil if there
	// has been neither.
	ended  chan struct{}
	booted time.Time // wall time of the last startup
	again  bool      // whether the next startup resets the wall clock to that time

	abort    context.CancelFunc // cancels the background start; nil if none is running
	capacity int64              // size of the disk in bytes; 0 is unlimited
	starved  bool               // another program has kept the disk full, so the member may exit for lack of space

	damaged bool  // the member's files were damaged, so it may exit
	failure error // why the member last exited or refused to start
	exits   int   // how many times the member has exited or refused to start

	process atomic.Pointer[process] // nil while the member is down
}

// process is one run of a member, from startup to exit.
type process struct {
	*app.Member
	node   *node
	disk   *memfs.Mem    // the disk at startup; a power cut gives the node a new one
	number int64         // unique across the cluster, starting at 1
	gone   chan struct{} // closed when the member has left the network
	host   *host
	server *portServer

	metrics *observability.Metrics
	cluster base.ClusterID // set only in a fleet
}

func (l *process) isGone() bool {
	select {
	case <-l.gone:
		return true
	default:
		return false
	}
}

// serves reports whether the member serves clients.
func (l *process) serves() bool {
	select {
	case <-l.Server.Ready():
		return !l.isGone()
	default:
		return false
	}
}

func (b *node) url() string { return "http://" + address(b.place) }

func (b *node) config() (*config.Config, error) {
	cfg := config.Default()
	cfg.Name, cfg.DataDir, cfg.WALDir, cfg.ForceNewCluster = b.name, dataDir, b.walDir, b.force
	cfg.Raft.SnapshotCount, cfg.Raft.SnapshotCatchUpEntries = 60, catchUpEntries
	cfg.Cluster.Initial, cfg.Cluster.State, cfg.Cluster.Token = b.initial, b.state, fmt.Sprint("seed-", b.c.seed)
	cfg.Cluster.StrictReconfig = false
	cfg.Encryption.Key, cfg.Encryption.Refresh, cfg.Encryption.Rotation = b.keys, 5*time.Second, b.keyAge
	cfg.Scrub.SelfRepair = !b.noRepair
	cfg.Scrub.Interval = cmp.Or(b.c.scrubInterval, cfg.Scrub.Interval)
	cfg.Backup.LogInterval = time.Second
	cfg.Auth.BcryptCost, cfg.ClientTLS.ClientCertAuth = 4, true
	if b.c.configure != nil {
		b.c.configure(&cfg)
	}
	urls, err := config.ParseURLs([]string{b.url()})
	cfg.Advertise.Peer = urls
	return &cfg, err
}

// start starts the member on its disk. A new member first contacts the other members, and gives up when ctx is
// done.
func (b *node) start(ctx context.Context) error {
	b.c.mu.Lock()
	cfg, err := b.config()
	if err != nil || ctx.Err() != nil {
		b.c.mu.Unlock()
		return cmp.Or(err, ctx.Err())
	}
	l := &process{node: b, disk: b.disk, number: b.c.startups.Add(1), gone: make(chan struct{})}
	d := newDrive(b.disk, rand.New(rand.NewPCG(b.c.seed, uint64(l.number))), b.c.planted)
	b.drive, b.broken = d, false
	if b.again {
		b.clock.jump(b.booted.Sub(b.clock.Now().Round(0)))
	}
	b.booted, b.again = b.clock.Now().Round(0), false
	b.searchLocked()
	b.c.mu.Unlock()
	b.c.journal.note("%s starts", b.name)
	sizes := smallSizes
	if b.c.backups != nil {
		// After a compaction, a takeover needs the raft entry at which the backups end.
		sizes.WALSegmentBytes = 256 << 10
	}
	if b.c.crowded {
		sizes.WindowWrites, cfg.Admission.MaxQueueTime = 1, time.Millisecond
	}
	stopRepairing, waiting := func() {}, false
	l.metrics = observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{})
	l.Member, err = app.StartMember(ctx, cfg, app.Outside{
		FS: d, Clock: b.clock, Sizes: sizes,
		DialPeer: func(ctx context.Context, _, to string) (net.Conn, error) {
			return b.c.net.dial(ctx, b.place, to, l.isGone)
		},
		WrapTransport: b.c.chaos.wrap,
		BackupStore:   b.c.backups,
		Logger:        zap.New(journalCore{j: b.c.journal, name: b.name}),
		Metrics:       l.metrics,
		Rand:          rand.New(rand.NewPCG(b.c.seed, uint64(b.place))),
		Getenv:        keyIn,
		Restarts:      b.restarts,
		Waiting:       func(reason string) { waiting = reason != "" },
		Repairing: func(peers http.Handler) {
			b.c.mu.Lock()
			if b.disk != l.disk {
				// The power was cut, so the address now belongs to the node's next process.
				b.c.mu.Unlock()
				return
			}
			host := b.c.net.listen(b.place)
			b.c.mu.Unlock()
			server := newPortServer(peers)
			b.c.ending.Go(func() { _ = server.Serve(host) })
			stopRepairing = func() { _, _ = host.Close(), server.Close() }
			if !waiting && !b.isDamaged() {
				// No damage was injected, so the repair would hide a bug.
				b.c.problem("%s finds damage in its files", b.name)
			}
		},
	})
	stopRepairing()
	if err != nil {
		return err
	}
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	if b.disk != l.disk {
		// The power was cut while the member was starting in the background.
		close(l.gone)
		l.abandon()
		return memfs.ErrPowerLost
	}
	l.host = b.c.net.listen(b.place)
	peers := rejecting(b.rejectPath, l.PeerHandler())
	l.server = newPortServer(httpserver.LimitStalls(peers, clock.Real{}, peerPatience))
	b.process.Store(l)
	b.c.ending.Go(func() { _ = l.server.Serve(l.host) })
	b.c.ending.Go(func() { b.watch(l) })
	return nil
}

// rejecting returns a handler that fails requests for one path, and passes on all others.
func rejecting(path string, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == path {
			http.Error(w, "injected failure", http.StatusInternalServerError)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// startInBackgroundLocked starts the member in a new goroutine, for cases where startup may fail or may include a
// lengthy repair. Other faults, including power cuts, continue in the meantime.
func (b *node) startInBackgroundLocked() {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	b.ended = ended
	b.abort = cancel
	b.c.ending.Go(func() {
		defer close(ended)
		defer cancel()
		err := b.start(ctx)
		b.c.mu.Lock()
		if ctx.Err() != nil {
			b.c.mu.Unlock()
			return
		}
		b.abort = nil
		expected := b.mayFailLocked(err)
		if err != nil {
			b.failedLocked(err)
		}
		b.c.mu.Unlock()
		if err != nil && expected {
			b.c.journal.note("%s refuses to start: %v", b.name, err)
		} else if err != nil {
			b.c.problem("%s does not start: %v", b.name, err)
		}
	})
}

// mayFailLocked reports whether an injected disk fault explains why the member exited with err.
func (b *node) mayFailLocked(err error) bool {
	return b.broken || b.damaged || b.starved && errors.Is(err, vfs.ErrNoSpace)
}

func (b *node) failedLocked(err error) {
	b.failure = err
	b.exits++
}

func (b *node) isDamaged() bool {
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	return b.damaged
}

// watch stops the member if it reports an unrecoverable error, just as a real process would exit.
func (b *node) watch(l *process) {
	select {
	case <-l.gone:
	case err := <-l.Server.Failure():
		if l.isGone() {
			return
		}
		b.c.mu.Lock()
		expected := b.disk != l.disk || b.mayFailLocked(err)
		if b.disk == l.disk { // otherwise a power cut caused the error
			b.failedLocked(err)
		}
		b.c.mu.Unlock()
		if !expected {
			b.c.problem("%s stopped by itself: %v", b.name, err)
		}
		if b.process.CompareAndSwap(l, nil) {
			b.c.journal.note("%s fails: %v", b.name, err)
			l.die()
		}
	case <-l.Server.Cluster.Removed():
		if b.process.CompareAndSwap(l, nil) {
			b.c.journal.note("%s ends: it was removed", b.name)
			l.die()
		}
	}
}

// die removes the member from the network and stops it. Its last writes go to a disk that is no
// longer used.
func (l *process) die() {
	close(l.gone)
	_ = l.host.Close()
	l.node.c.net.cutOff(l.node.place)
	_ = l.server.Close()
	l.abandon()
}

// abandon stops the member's goroutines without a graceful shutdown.
func (l *process) abandon() {
	// Mark the server as failed, so that Stop does not wait for the other members.
	l.Server.Failed(memfs.ErrPowerLost)
	l.node.c.ending.Go(func() { _ = l.Stop() })
}

// powerCut cuts the machine's power immediately.
func (b *node) powerCut(mode memfs.CrashMode) {
	b.c.mu.Lock()
	b.broken = true
	b.disk.PowerOff()
	b.c.journal.note("power cut at %s, %v", b.name, mode)
	l := b.process.Swap(nil)
	b.crashLocked(mode)
	b.c.mu.Unlock()
	if l != nil {
		l.die()
	}
	b.goOn()
}

// crashLocked replaces the disk with the state that it would have after a power cut.
func (b *node) crashLocked(mode memfs.CrashMode) {
	b.drive.letGo()
	b.c.cuts++
	b.ended = nil // a process that is still shutting down uses the old disk
	if b.abort != nil {
		b.abort()
		b.abort = nil
	}
	b.disk = b.disk.CrashClone(mode, b.c.seed*1_000_003+b.c.cuts)
	b.disk.SetQuota(b.capacity)
}

// stop starts a graceful shutdown. A faulty disk may delay it.
func (b *node) stop() {
	b.c.mu.Lock()
	starting := b.abort != nil
	b.c.mu.Unlock()
	if starting {
		// A signal kills a process immediately if it is still starting.
		b.powerCut(memfs.CrashKill)
		return
	}
	l := b.process.Swap(nil)
	if l == nil {
		return
	}
	b.c.journal.note("%s stops", b.name)
	ended := make(chan struct{})
	b.c.mu.Lock()
	b.ended = ended
	b.c.mu.Unlock()
	b.c.ending.Go(func() {
		defer close(ended)
		err := l.Stop()
		b.c.mu.Lock()
		expected := b.disk != l.disk || b.broken || b.starved && errors.Is(err, vfs.ErrNoSpace)
		b.c.mu.Unlock()
		if err != nil && !expected {
			b.c.problem("%s stops: %v", b.name, err)
		}
		close(l.gone)
		_ = l.host.Close()
		b.c.net.cutOff(b.place)
		_ = l.server.Close()
	})
}

// hasEnded reports whether any graceful shutdown or background startup has finished.
func (b *node) hasEnded() bool {
	b.c.mu.Lock()
	ended := b.ended
	b.c.mu.Unlock()
	if ended == nil {
		return true
	}
	select {
	case <-ended:
		return true
	default:
		return false
	}
}

// halt freezes the machine, which suspends its timers, network traffic and syncs.
func (b *node) halt() {
	b.c.journal.note("%s stands still", b.name)
	b.pause.shut()
	b.clock.freeze()
	b.c.net.freeze(b.place, true)
	b.c.mu.Lock()
	b.drive.hold()
	b.c.mu.Unlock()
}

// goOn resumes a frozen machine.
func (b *node) goOn() {
	b.c.mu.Lock()
	b.drive.goOn()
	b.c.mu.Unlock()
	b.c.net.freeze(b.place, false)
	b.clock.thaw()
	b.pause.open()
}
