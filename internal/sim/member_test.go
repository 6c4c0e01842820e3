package sim

import (
	"context"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"keelson/internal/app"
	"keelson/internal/clock"
	"keelson/internal/config"
	"keelson/internal/obs"
	"keelson/internal/testing/fakedisk"
	"keelson/internal/web"
)

// smallSizes are so small that a few hundred writes need new segments and checkpoints.
var smallSizes = app.Sizes{WALSegmentBytes: 16 << 10, RevlogSegmentBytes: 8 << 10, RevlogTailBytes: 1 << 10, CheckpointBytes: 12 << 10,
	IndexRecords: 20, IndexBytes: 2 << 10}

// peerPatience is how long a connection to the peer port may be idle.
const peerPatience = 5 * time.Second

// box is the machine of a member, with its address, disk and clock. It remains when the member
// restarts.
type box struct {
	c       *cluster
	place   int
	name    string
	initial string // cluster
	state   string
	walDir  string        // --wal-dir
	force   bool          // --force-new-cluster
	keys    string        // --encryption-key
	keyAge  time.Duration // --encryption-rotation

	noRepair bool // --self-repair=false
	restarts bool // the test starts the member again after repair.ErrRestart

	clock *machineClock
	pause gate // shut while the machine is frozen

	// Guarded by cluster.mu.
	disk   *fakedisk.Mem
	drive  *drive
	broken bool // the disk has lost power or returned errors
	left   bool // not a member, or removed
	id     uint64
	ended  chan struct{} // closed at the end of a graceful stop; nil: there was none
	booted time.Time     // wall time of the last start
	again  bool          // the next start has the same wall time

	damaged bool  // by damage_test.go: the member may stop by itself
	failure error // why it stopped

	life atomic.Pointer[life] // nil while the member is down
}

// life is one run of a member's process.
type life struct {
	*app.Member
	box    *box
	disk   *fakedisk.Mem // after a power cut the box has another one
	number int64         // counted from 1, for all members together
	gone   chan struct{} // closed when the member has left the network
	host   *host
	server *http.Server
}

func (l *life) isGone() bool {
	select {
	case <-l.gone:
		return true
	default:
		return false
	}
}

// serves reports whether the member answers clients.
func (l *life) serves() bool {
	select {
	case <-l.Server.Ready():
		return !l.isGone()
	default:
		return false
	}
}

func (b *box) url() string { return "http://" + address(b.place) }

func (b *box) config() (*config.Config, error) {
	cfg := config.Default()
	cfg.Name, cfg.DataDir, cfg.WALDir, cfg.ForceNewCluster = b.name, dataDir, b.walDir, b.force
	cfg.Raft.SnapshotCount, cfg.Raft.SnapshotCatchUpEntries = 60, 15
	cfg.Cluster.Initial, cfg.Cluster.State, cfg.Cluster.Token = b.initial, b.state, fmt.Sprint("seed-", b.c.seed)
	cfg.Cluster.StrictReconfig = false
	cfg.Encryption.Key, cfg.Encryption.Refresh, cfg.Encryption.Rotation = b.keys, 5*time.Second, b.keyAge
	cfg.Scrub.SelfRepair = !b.noRepair
	cfg.Backup.LogInterval = time.Second
	cfg.Auth.BcryptCost, cfg.ClientTLS.ClientCertAuth = 4, true
	urls, err := config.ParseURLs([]string{b.url()})
	cfg.Advertise.Peer = urls
	return &cfg, err
}

// start starts the member with its disk. A new member asks the others first, until ctx ends.
func (b *box) start(ctx context.Context) error {
	cfg, err := b.config()
	if err != nil {
		return err
	}
	b.c.mu.Lock()
	l := &life{box: b, disk: b.disk, number: b.c.lives.Add(1), gone: make(chan struct{})}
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
	if b.c.crowded {
		sizes.WindowWrites, cfg.Admission.MaxQueueTime = 1, time.Millisecond
	}
	stopRepairing := func() {}
	l.Member, err = app.StartMember(ctx, cfg, app.Outside{
		FS: d, Clock: b.clock, Sizes: sizes,
		DialPeer: func(ctx context.Context, _, to string) (net.Conn, error) {
			return b.c.net.dial(ctx, b.place, to, l.isGone)
		},
		WrapTransport: b.c.chaos.wrap,
		BackupStore:   b.c.backups,
		Logger:        zap.New(journalCore{j: b.c.journal, name: b.name}),
		Metrics:       obs.NewMetrics(prometheus.NewRegistry(), obs.MetricsOptions{}),
		Rand:          rand.New(rand.NewPCG(b.c.seed, uint64(b.place))),
		Getenv:        keyIn,
		Restarts:      b.restarts,
		Repairing: func(peers http.Handler) {
			host := b.c.net.listen(b.place)
			server := &http.Server{Handler: peers, ErrorLog: log.New(io.Discard, "", 0)}
			b.c.ending.Go(func() { _ = server.Serve(host) })
			stopRepairing = func() { _, _ = host.Close(), server.Close() }
			if !b.damaged { // the repair would hide a bug
				b.c.problem("%s finds damage in its files", b.name)
			}
		},
	})
	stopRepairing()
	if err != nil {
		return err
	}
	l.host = b.c.net.listen(b.place)
	l.server = &http.Server{Handler: web.LimitStalls(l.PeerHandler(), clock.Real{}, peerPatience), ErrorLog: log.New(io.Discard, "", 0)}
	b.c.ending.Go(func() { _ = l.server.Serve(l.host) })
	b.c.ending.Go(func() { b.watch(l) })
	b.life.Store(l)
	return nil
}

// watch stops a member that reports an error that it cannot recover from, as its process would.
func (b *box) watch(l *life) {
	select {
	case <-l.gone:
	case err := <-l.Server.Failure():
		if l.isGone() {
			return
		}
		b.c.mu.Lock()
		expected := b.broken || b.disk != l.disk || b.damaged
		if b.disk == l.disk { // otherwise the error is that of a power cut
			b.failure = err
		}
		b.c.mu.Unlock()
		if !expected {
			b.c.problem("%s stopped by itself: %v", b.name, err)
		}
		if b.life.CompareAndSwap(l, nil) {
			b.c.journal.note("%s fails: %v", b.name, err)
			l.die()
		}
	case <-l.Server.Cluster.Removed():
		if b.life.CompareAndSwap(l, nil) {
			b.c.journal.note("%s ends: it was removed", b.name)
			l.die()
		}
	}
}

// die removes the member from the network and stops it. Its last writes go to a disk that is no
// longer used.
func (l *life) die() {
	close(l.gone)
	_ = l.host.Close()
	l.box.c.net.cutOff(l.box.place)
	_ = l.server.Close()
	l.Server.Failed(fakedisk.ErrPowerLost) // otherwise it would wait for the others when it stops
	l.box.c.ending.Go(func() { _ = l.Stop() })
}

// powerCut stops the power now.
func (b *box) powerCut(mode fakedisk.CrashMode) {
	b.c.mu.Lock()
	b.broken = true
	b.disk.PowerOff()
	b.c.journal.note("power cut at %s, %v", b.name, mode)
	l := b.life.Swap(nil)
	b.crashLocked(mode)
	b.c.mu.Unlock()
	if l != nil {
		l.die()
	}
	b.goOn()
}

// crashLocked replaces the disk by the one after a power cut.
func (b *box) crashLocked(mode fakedisk.CrashMode) {
	b.drive.letGo()
	b.c.cuts++
	b.ended = nil // a life that is still stopping has the old disk
	b.disk = b.disk.CrashClone(mode, b.c.seed*1_000_003+b.c.cuts)
	b.disk.SetQuota(0)
}

// stop starts a graceful stop. A faulty disk may delay it.
func (b *box) stop() {
	l := b.life.Swap(nil)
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
		expected := b.broken || b.disk != l.disk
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

// hasEnded reports whether no life uses the disk any more.
func (b *box) hasEnded() bool {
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

// halt freezes the machine: no timers, no network, no syncs.
func (b *box) halt() {
	b.c.journal.note("%s stands still", b.name)
	b.pause.shut()
	b.clock.freeze()
	b.c.net.freeze(b.place, true)
	b.c.mu.Lock()
	b.drive.hold()
	b.c.mu.Unlock()
}

// goOn ends halt.
func (b *box) goOn() {
	b.c.mu.Lock()
	b.drive.goOn()
	b.c.mu.Unlock()
	b.c.net.freeze(b.place, false)
	b.clock.thaw()
	b.pause.open()
}
