package server

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/server/authsvc"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/watch"
	"keelson/internal/storage/checkpoint"
)

// lagging is a three-member cluster in which one follower is cut off while the other members write and compact
// their logs.
type lagging struct {
	*testCluster
	l, behind *node
	cutAt     int64 // the follower's revision when it was cut off
}

func forgetful(_ base.MemberID, cfg *Config) {
	cfg.Checkpointing.CatchUpEntries, cfg.Checkpointing.Entries = 2, 10
}

func newLagging(t *testing.T) *lagging {
	c := newCluster(t, 3, func(id base.MemberID, cfg *Config) {
		forgetful(id, cfg)
		withUsers(t, cfg)
	})
	g := &lagging{testCluster: c, l: c.leader()}
	g.behind = c.others(g.l)[0]
	g.put("before", 3)
	c.until("all to have it", func() bool { return g.behind.revision() == g.l.revision() })
	g.cutAt = g.behind.revision()
	return g
}

func (g *lagging) put(prefix string, n int) {
	g.t.Helper()
	for i := range n {
		must(g.t, g.run("a put", func() error {
			return g.l.put(&pb.PutRequest{Key: fmt.Appendf(nil, "%s-%03d", prefix, i), Value: []byte(prefix)})
		}))
	}
}

// forget makes the leader discard its log up to now.
func (g *lagging) forget() {
	g.t.Helper()
	for i := range 3 {
		g.put(fmt.Sprint("forgotten ", i), 5)
		must(g.t, g.run("a checkpoint", func() error { return g.l.checkpoints.Take(context.Background(), 1) }))
	}
}

func (g *lagging) catchUp() {
	g.t.Helper()
	g.cutOff(g.behind.id, false)
	g.until("it to catch up", func() bool { return g.behind.Applied() == g.leader().Applied() })
}

// sameAsLeader compares the replicated state with the leader's.
func (g *lagging) sameAsLeader() {
	g.t.Helper()
	g.until("both to stand still", func() bool { return g.behind.Applied() == g.l.Applied() })
	hash := func(nd *node) string {
		r, err := nd.Maintenance.HashKV(g.t.Context(), &pb.HashKVRequest{})
		must(g.t, err)
		var b strings.Builder
		fmt.Fprintf(&b, "%d %d %d\n", r.Hash, r.CompactRevision, r.HashRevision)
		for _, in := range nd.cfg.Machine.Leases.All() {
			keys, _ := nd.cfg.Machine.Leases.Keys(in.ID)
			fmt.Fprintf(&b, "%+v %q\n", in, keys)
		}
		fmt.Fprintln(
			&b,
			describe(nd.Local().Members()),
			nd.cfg.Machine.Members.Version(),
			nd.cfg.Machine.Members.Removed(),
			nd.Alarms(),
		)
		return b.String()
	}
	if a, b := hash(g.l), hash(g.behind); a != b {
		g.t.Errorf("the leader has\n%sthe member that caught up\n%s", a, b)
	}
}

// watcher collects the events of a watch from revision 1 on, until the watch is canceled because of
// a compaction.
type watcher struct {
	mu        sync.Mutex
	revs      []int64
	compacted bool
	err       error
}

func watchFrom(ctx context.Context, nd *node, start int64) (*watcher, *watch.Stream) {
	w, st := &watcher{}, nd.cfg.Hub.NewStream(nil)
	st.Create(watch.CreateRequest{KeyRange: base.KeyRange{Key: []byte{0}, End: []byte{0}}, StartRev: start})
	go func() {
		for {
			r, err := st.Next(ctx)
			w.mu.Lock()
			if err != nil {
				w.err = err
				w.mu.Unlock()
				return
			}
			w.compacted = w.compacted || r.Canceled && r.CompactRevision > 0
			for _, b := range r.Events {
				var ev mvccpb.Event
				if err := proto.Unmarshal(b, &ev); err != nil {
					w.err = err
				}
				w.revs = append(w.revs, ev.Kv.ModRevision)
			}
			w.mu.Unlock()
		}
	}()
	return w, st
}

// check verifies that the watcher received each revision in the given range exactly once and in order.
func (w *watcher) check(t *testing.T, start, end int64) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, rev := range w.revs {
		if rev != start+int64(i) {
			t.Fatalf("event %d is of revision %d, want %d", i, rev, start+int64(i))
		}
	}
	if n := int64(len(w.revs)); start+n-1 != end && !w.compacted {
		t.Fatalf("revision of the last event = %d, want %d", start+n-1, end)
	}
}

func (w *watcher) last() int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.revs) == 0 {
		return 0
	}
	return w.revs[len(w.revs)-1]
}

// TestInstall checks that a member that is too far behind installs the leader's snapshot during writes,
// without interrupting its own clients' reads and watches. The new state must be on disk, and the old log must
// be deleted after its last read.
func TestInstall(t *testing.T) {
	g := newLagging(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	live, liveStream := watchFrom(ctx, g.behind, 0) // from the current revision on
	defer liveStream.Close()
	history, historyStream := watchFrom(ctx, g.behind, 2)
	defer historyStream.Close()
	g.until("the watch to begin", func() bool { return history.last() == g.cutAt })

	g.cutOff(g.behind.id, true)
	g.grant(g.l, 7, 600)
	must(t, g.run("a put", func() error { return g.l.put(&pb.PutRequest{Key: []byte("leased"), Lease: 7}) }))
	g.put("missed", 20)
	g.forget()

	// Reads and writes run all the time, on all CPUs.
	runtime.SetDefaultGOMAXPROCS()
	held := g.behind.kv.View()
	var stop atomic.Bool
	var wg sync.WaitGroup
	for range 4 {
		wg.Go(func() {
			for last := int64(0); !stop.Load(); {
				all := &wire.RangeRequest{Key: []byte{0}, RangeEnd: []byte{0}, Serializable: true}
				f, err := caller.Whole(g.behind.Reads.Range(caller.Blocking(context.Background()), all))
				if err != nil {
					t.Errorf("a read failed: %v", err)
					return
				}
				f.Free()
				if rev := g.behind.revision(); rev < last {
					t.Errorf("the revision fell from %d to %d", last, rev)
				} else {
					last = rev
				}
			}
		})
	}
	wg.Go(func() {
		for i := 0; !stop.Load(); i++ {
			if err := g.l.put(&pb.PutRequest{Key: fmt.Appendf(nil, "meanwhile-%d", i)}); err != nil && !stop.Load() {
				t.Errorf("a write failed: %v", err)
				return
			}
		}
	})
	old := g.behind.Log()
	g.catchUp2(&stop, &wg)
	if g.behind.Log() == old || g.sent == 0 {
		t.Fatalf("no snapshot was installed (%d sent)", g.sent)
	}
	g.sameAsLeader()
	if keys, ok := g.behind.cfg.Machine.Leases.Keys(7); !ok || fmt.Sprint(keys) != "[leased]" {
		t.Errorf("keys of lease 7 = %q, want [leased]", keys)
	}
	end := g.l.revision()
	g.until("the watchers", func() bool { return live.last() == end && history.last() == end })
	live.check(t, g.cutAt+1, end)
	history.check(t, 2, end)

	// The old view has not changed.
	res, err := held.Range(
		t.Context(),
		mvcc.RangeOptions{KeyRange: base.KeyRange{Key: []byte("before"), End: []byte("c")}},
	)
	if err != nil || len(res.KVs) != 3 || held.Revision() != g.cutAt {
		t.Errorf("the held view returned %d keys at revision %d, %v; want 3 keys at %d",
			len(res.KVs), held.Revision(), err, g.cutAt)
	}
	if _, err := g.behind.disk.Stat("m/revlog"); err != nil {
		t.Errorf("the old log is gone, but it is being read: %v", err)
	}
	held.Release()
	await(t, old.Retire(), "the old log to go")

	// A restart finds the new state. Entries are applied and checkpoints are taken as usual.
	newest, older, err := checkpoint.Load(g.behind.disk.CrashClone(0, 0), "m/snap", zap.NewNop())
	if err != nil || newest.Applied <= base.Index(g.cutAt) || len(older) > 1 {
		t.Fatalf("checkpoints = %v, %v, %v; want one after the cut and at most one older", newest, older, err)
	}
	g.put("after", 10)
	g.sameAsLeader()
	must(t, g.run("a checkpoint", func() error { return g.behind.checkpoints.Take(context.Background(), 2) }))
	must(t, g.run("a read", func() error { return g.behind.Linearize(context.Background()) }))
}

// catchUp2 is like catchUp for use while a writer is running. It stops the writer once a snapshot is installed.
func (g *lagging) catchUp2(stop *atomic.Bool, wg *sync.WaitGroup) {
	g.t.Helper()
	old := g.behind.Log()
	g.cutOff(g.behind.id, false)
	g.until("a state to be installed", func() bool { return g.behind.Log() != old })
	stop.Store(true)
	ended := make(chan struct{})
	go func() { wg.Wait(); close(ended) }()
	g.until("the writer to end", func() bool { return closed(ended) })
	g.catchUp()
}

// TestInstallCompacted checks that a watcher is canceled if it needs history that the snapshot does not have, and
// that an up-to-date watcher continues.
func TestInstallCompacted(t *testing.T) {
	g := newLagging(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	live, stream := watchFrom(ctx, g.behind, 0)
	defer stream.Close()
	g.cutOff(g.behind.id, true)
	g.put("missed", 20)
	at := g.l.revision() - 5
	must(t, g.run("a compaction", func() error {
		body, err := proto.Marshal(&pb.CompactionRequest{Revision: at, Physical: true})
		if err != nil {
			return err
		}
		var r wire.CompactionRequest
		if err := r.UnmarshalWire(body); err != nil {
			return err
		}
		f, err := g.l.Compact(context.Background(), &r)
		if err == nil {
			f.Free()
		}
		return err
	}))
	g.forget()
	g.catchUp()
	g.sameAsLeader()
	g.until("the watcher to be told", func() bool { live.mu.Lock(); defer live.mu.Unlock(); return live.compacted })
	live.check(t, g.cutAt+1, g.l.revision())
	if v := g.behind.kv.View(); v.CompactRevision() != at {
		t.Errorf("compacted at %d, want %d", v.CompactRevision(), at)
	} else {
		v.Release()
	}
}

// TestInstallEndsWaits checks that a read that waits for an index continues if the snapshot has that entry.
// Old tokens become invalid, because passwords may have changed.
func TestInstallEndsWaits(t *testing.T) {
	g := newLagging(t)
	tokens, login := g.behind.cfg.Tokens, auth.Login{User: "ann", Word: "word", Index: 1}
	tokens.Note(login)
	token, err := tokens.Token(login)
	must(t, err)
	if _, ok := tokens.Identify(token, 1); !ok {
		t.Fatal("Identify rejected the new token, want it valid")
	}
	g.cutOff(g.behind.id, true)
	g.forget()
	old, index := g.behind.Log(), g.l.Applied()
	waits := g.behind.rounds.Until(index)
	g.cutOff(g.behind.id, false)
	g.until("a state to be installed", func() bool { return g.behind.Applied() >= index })
	must(t, g.behind.OnApply(t.Context(), func() {})) // until it is installed completely
	if g.behind.Log() == old || !closed(waits.Done()) {
		t.Error("no snapshot was installed, or the read is still waiting for another entry")
	}
	if _, ok := tokens.Identify(token, 1); ok {
		t.Error("a token is still valid")
	}
}

// authHook is called at each change of the permissions.
type authHook func()

func (h authHook) AuthRevision(uint64) { h() }

// TestInstallPermissionsFirst checks that the keys of a snapshot are not visible before its permissions.
func TestInstallPermissionsFirst(t *testing.T) {
	g := newLagging(t)
	g.cutOff(g.behind.id, true)
	g.put("secret", 1)
	g.forget()
	visible := make(chan int64, 10)
	users := g.behind.usersConfig()
	users.Metrics = authHook(func() { visible <- g.behind.revision() })
	must(t, g.behind.OnApply(t.Context(), func() { g.behind.Users = authsvc.New(users) }))
	<-visible // New reports the permissions that it starts with
	g.cutOff(g.behind.id, false)
	if rev := result(g.testCluster, "the permissions", visible); rev == g.l.revision() {
		t.Errorf("revision %d was visible before the permissions were installed", rev)
	}
}

// TestJoinBySnapshot checks that a new member gets a snapshot if the log no longer has the first entries, and that
// the member becomes ready without waiting for a timeout.
func TestJoinBySnapshot(t *testing.T) {
	c := newCluster(t, 1, forgetful)
	g := &lagging{testCluster: c, l: c.leader()}
	g.forget()
	g.behind = c.join(true)
	c.until("it to be ready", func() bool { return closed(g.behind.Ready()) })
	if g.sent == 0 {
		t.Fatal("no snapshot was sent to the new member")
	}
	g.sameAsLeader()
	c.mu.Lock()
	defer c.mu.Unlock()
	if fmt.Sprint(g.behind.known) != "map[1:[http://node-1:1]]" {
		t.Errorf("the new member's peers = %v, want only member 1 at http://node-1:1", g.behind.known)
	}
}

// TestSendFails checks that raft is told about a failed transfer and sends the snapshot again.
func TestSendFails(t *testing.T) {
	g := newLagging(t)
	g.cutOff(g.behind.id, true)
	g.forget()
	g.behind.disk.SetQuota(g.behind.disk.UsedBytes()) // no space for the snapshot
	g.cutOff(g.behind.id, false)
	g.until("two attempts", func() bool { g.mu.Lock(); defer g.mu.Unlock(); return g.sent >= 2 })
	g.behind.disk.SetQuota(-1)
	g.catchUp()
	g.sameAsLeader()
	names, err := g.behind.disk.List("m")
	must(t, err)
	logs := 0
	for _, n := range names {
		if strings.HasPrefix(n, "revlog") {
			logs++
		}
	}
	if logs > 2 { // the current log, and perhaps a log that is being deleted
		t.Errorf("attempts that failed were left behind: %v", names)
	}
}

func snapshotAt(index, term uint64) *raftpb.Snapshot {
	return &raftpb.Snapshot{
		Metadata: &raftpb.SnapshotMetadata{Index: &index, Term: &term, ConfState: &raftpb.ConfState{Voters: []uint64{1}}},
	}
}

// TestInstallRejected checks that a snapshot that was not received cannot be installed. The member stops
// before anything has changed.
func TestInstallRejected(t *testing.T) {
	f := newFixture(t, true, nil)
	var err error
	must(t, f.OnApply(t.Context(), func() { err = f.Applier.Install(snapshotAt(1000, 9)) }))
	if err == nil || !strings.Contains(err.Error(), "never received") {
		t.Fatalf("Install of an unknown snapshot: got error %v, want \"never received\"", err)
	}
	f.Applier.SnapshotIgnored(snapshotAt(1000, 9)) // no effect
	indexes, lerr := checkpoint.List(f.disk, "m/snap")
	if lerr != nil || len(indexes) != 0 {
		t.Fatalf("got checkpoints %v, %v; want none", indexes, lerr)
	}
}
