package server

import (
	"math/rand/v2"
	"path"
	"runtime"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/server/checkpointer"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/watch"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/fakeclock"
)

// patience is the timeout for operations that normally complete immediately.
const patience = time.Minute

// quiet is a no-op Metrics for tests that do not check metrics.
type quiet struct{}

func (quiet) ProposalPending(int)                 {}
func (quiet) ProposalFailed()                     {}
func (quiet) ReadIndexSlow()                      {}
func (quiet) ReadIndexFailed()                    {}
func (quiet) Request(string, time.Duration, bool) {}
func (quiet) Applied(string, time.Duration, bool) {}
func (quiet) SlowApply()                          {}
func (quiet) RangeServed(time.Duration, bool)     {}
func (quiet) Operation(_, _, _, _ int, _ int64)   {}
func (quiet) LeaseGranted(int64)                  {}
func (quiet) LeaseRevoked()                       {}
func (quiet) LeaseRenewed()                       {}
func (quiet) LeaseExpired()                       {}
func (quiet) LeaderChanged()                      {}
func (quiet) CompactionDone(int64, time.Duration, time.Time) {
}
func (quiet) Defragmenting(bool)                 {}
func (quiet) HashTook(time.Duration)             {}
func (quiet) HashKVTook(time.Duration)           {}
func (quiet) SnapshotTook(time.Duration)         {}
func (quiet) CompactionSliceTook(time.Duration)  {}
func (quiet) CompactionIndexTook(time.Duration)  {}
func (quiet) CheckpointEncodeTook(time.Duration) {}
func (quiet) CheckpointSyncTook(time.Duration)   {}
func (quiet) InstallSyncTook(time.Duration)      {}
func (quiet) CheckpointTaken(time.Duration)      {}
func (quiet) DefragDone(time.Duration)           {}
func (quiet) Alarm(base.MemberID, string, bool)  {}
func (quiet) QuotaWarning(int)                   {}
func (quiet) AuthRevision(uint64)                {}
func (quiet) Problem(string, bool)               {}
func (quiet) Syncs() (uint64, time.Duration)     { return 0, 0 }

// noTransport drops messages to other members.
type noTransport struct{}

func (noTransport) Send([]*raftpb.Message) {}
func (noTransport) Flush()                 {}
func (noTransport) RelieveReaders()        {}

const ownID = 0x1234

// fixture is a server with real components, a simulated disk, and a clock that moves only when the test
// advances it.
type fixture struct {
	*Server
	t     *testing.T
	clock *fakeclock.Clock
	disk  *memfs.Mem
	rep   *replica.Replica
	stop  func()
}

// plan has the parameters of a fixture.
type plan struct {
	id        base.MemberID
	bootstrap []replica.Peer // nil means that the member joins a cluster
	transport replica.Transport
	adjust    func(*Config)
}

// newFixture starts a server. If the alone argument is true, the server is the only member and becomes the leader.
// Otherwise it waits for another member that never starts.
func newFixture(t *testing.T, alone bool, adjust func(*Config)) *fixture {
	t.Helper()
	peers := []replica.Peer{{ID: ownID, Context: []byte(`{"id":4660,"peerURLs":["http://a"],"name":"m"}`)}}
	if !alone {
		peers = append(peers, replica.Peer{ID: ownID + 1, Context: []byte(`{"id":4661,"peerURLs":["http://b"],"name":"n"}`)})
	}
	f := buildFixture(t, plan{id: ownID, bootstrap: peers, transport: noTransport{}, adjust: adjust})
	f.start()
	if alone {
		await(t, f.Ready(), "the server to be ready")
		f.awaitVersion()
	}
	return f
}

// awaitVersion waits for the last entry that a new single-member cluster proposes on its own.
func (f *fixture) awaitVersion() {
	limit := time.After(patience)
	for f.cfg.Machine.Members.Version() == "" {
		select {
		case <-limit:
			f.t.Fatal("no cluster version was decided")
		default:
			runtime.Gosched()
		}
	}
	must(f.t, f.OnApply(f.t.Context(), func() {})) // until the batch has ended
}

// buildFixture creates a fixture without starting it.
func buildFixture(t *testing.T, p plan) *fixture {
	t.Helper()
	disk, clk := memfs.NewMem(), fakeclock.New(time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC))
	for _, d := range []string{"m", "m/snap", "m/revlog"} {
		must(t, disk.MkdirAll(d))
		must(t, disk.SyncDir(path.Dir(d)))
	}
	log, err := revlog.Create(
		revlog.Options{FS: disk, Dir: "m/revlog", Clock: clk, SegmentBytes: 32 << 10, TailBytes: 4 << 10},
	)
	must(t, err)
	kv, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(t, err)
	w, err := wal.Create(wal.Options{FS: disk, Dir: "m/wal", Clock: clk, SegmentBytes: 64 << 10}, []byte("meta"))
	must(t, err)
	m := &state.Machine{
		KV:      kv,
		Leases:  lease.NewStore(2),
		Members: membership.NewStore(1),
		Alarms:  alarm.NewStore(),
		Auth:    auth.NewStore(),
	}
	hub := watch.NewHub(watch.Config{
		Source:           func() watch.SourceView { return kv.View() },
		Clock:            clk,
		Logger:           zap.NewNop(),
		Rand:             rand.New(rand.NewPCG(1, 1)),
		MaxFragmentBytes: 1 << 20,
		ProgressInterval: time.Minute,
	})
	cfg := Config{
		MemberID: p.id, ClusterID: 5, Name: "m", ClientURLs: []string{"http://localhost:2379"},
		Origin:          base.Origin{Reason: base.ReasonBootstrap},
		NewGenerationID: func() base.GenerationID { return base.GenerationID(p.id) },
		Machine:         m, Log: log, WAL: w, Hub: hub, FS: disk, SnapDir: "m/snap",
		Clock: clk, Logger: zap.NewNop(), Metrics: quiet{}, Version: "3.7.1", StorageVersion: "3.7.0",
		ElectionTimeout: time.Second, QuotaBytes: -1, MaxRequestBytes: 1 << 20,
		Checkpointing: checkpointer.Policy{Entries: 1000, Bytes: 1 << 30, CatchUpEntries: 10}, SlowApply: time.Second,
		Admission: admission.Config{Fair: true, MaxQueueTime: 5 * time.Second},
	}
	if p.adjust != nil {
		p.adjust(&cfg)
	}
	f := &fixture{Server: New(cfg), t: t, clock: clk, disk: disk}
	f.rep, err = replica.New(replica.Config{
		ID: p.id, Log: w, Machine: f.Applier, Snapshots: f.Applier, Transport: p.transport, Clock: clk, Logger: cfg.Logger,
		Tick: 100 * time.Millisecond, ElectionTicks: 10, HeartbeatTicks: 1, PreVote: true, Bootstrap: p.bootstrap,
	})
	must(t, err)
	f.Bind(f.rep)
	stopped := false
	f.stop = func() {
		if stopped {
			return
		}
		stopped = true
		hub.Close()
		f.Server.Stop()
		kv.Close()
		must(t, f.Log().Close())
		if f.Log() != log {
			must(t, log.Close()) // the log may have been replaced while it is still being read
		}
		must(t, w.Close())
	}
	return f
}

func (f *fixture) start() {
	f.cfg.Hub.Start()
	f.rep.Start()
	f.Server.Start()
	f.t.Cleanup(f.stop)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func await[T any](t testing.TB, c <-chan T, what string) (v T) {
	t.Helper()
	select {
	case v = <-c:
	case <-time.After(patience):
		t.Fatalf("timed out waiting for %s", what)
	}
	return v
}

// later runs f on a goroutine and returns a channel for its error.
func later(f func() error) <-chan error {
	c := make(chan error, 1)
	go func() { c <- f() }()
	return c
}

func putRequest(t testing.TB, p *pb.PutRequest) *wire.PutRequest {
	t.Helper()
	b, err := proto.Marshal(p)
	must(t, err)
	var r wire.PutRequest
	must(t, r.UnmarshalWire(b))
	return &r
}

func (f *fixture) put(p *pb.PutRequest) error {
	fr, err := caller.Whole(f.Put(caller.Blocking(f.t.Context()), putRequest(f.t, p)))
	if err == nil {
		fr.Free()
	}
	return err
}

// compact requests a compaction, as package autocompact does.
func (f *fixture) compact(to int64) error {
	_, err := f.ProposeAsLeader(f.t.Context(), f.leader.Term(), wire.KindCompaction, &pb.CompactionRequest{Revision: to})
	return err
}

// advanceUntil moves the clock in steps until c has a value. Between the steps, other goroutines
// can start their timers.
func advanceUntil[T any](f *fixture, step time.Duration, c <-chan T, what string) (v T) {
	f.t.Helper()
	limit := time.After(patience)
	for {
		select {
		case v = <-c:
			return v
		case <-limit:
			f.t.Fatalf("timed out waiting for %s", what)
		default:
			f.clock.Advance(step)
			runtime.Gosched()
		}
	}
}
