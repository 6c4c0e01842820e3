package app

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

// found holds the disk image left by a power cut, and what the client knew at the time of the cut.
type found struct {
	disk   *memfs.Mem
	step   int    // the disk's step counter
	call   string // the disk call that the power cut prevented
	acked  int    // number of requests that got a response
	issued int    // number of requests sent, at most acked+1
	adjust func(*config.Config)
}

// cutter copies the disk at regular intervals. The stride field is the number of disk steps between copies.
type cutter struct {
	disk          *memfs.Mem
	stride        int
	seed          uint64
	adjust        func(*config.Config) // adjusts the configuration of members started on the copies; may be nil
	acked, issued atomic.Int64

	mu    sync.Mutex
	found []found
}

func (c *cutter) cut(n int, op memfs.Op, name string) {
	if n%c.stride != 0 {
		return
	}
	mode := [...]memfs.CrashMode{memfs.CrashLose, memfs.CrashRandom, memfs.CrashKeep, memfs.CrashRandom}[n/c.stride%4]
	// Requests that have been acknowledged by now must be in the copy. Requests that are sent later must not be.
	f := found{step: n, call: fmt.Sprintf("%v %s, %v", op, name, mode), acked: int(c.acked.Load()), adjust: c.adjust}
	f.disk = c.disk.CrashClone(mode, c.seed*1_000_003+uint64(n))
	f.issued = int(c.issued.Load())
	c.mu.Lock()
	c.found = append(c.found, f)
	c.mu.Unlock()
}

// TestPowerCuts runs random requests. Every few disk steps it copies the disk as a power cut would leave it, and
// later starts a member on each copy. That member must have all acknowledged requests and no others, and the same
// history hash. Half of the members use encryption.
func TestPowerCuts(t *testing.T) {
	seeds := uint64(6)
	if testing.Short() {
		seeds = 1
	}
	for seed := uint64(1); seed <= seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			cutPower(t, seed)
		})
	}
}

func cutPower(t *testing.T, seed uint64) {
	ref := newReference(t)
	disk := memfs.NewMem()
	c := &cutter{disk: disk, stride: 5 + int(seed), seed: seed, adjust: withKey([]string{"", "env:A"}[seed%2])}
	disk.OnOp(c.cut)
	states := []string{everything(t, ref.machine)} // after each request
	p := play{rand.New(rand.NewPCG(seed, 17)), ref.machine.KV.Revision}

	for life := range 3 {
		m := startSized(t, disk, smallSizes, c.adjust)
		for i := range 150 {
			q := p.next()
			want := ref.apply(q)
			states = append(states, everything(t, ref.machine))
			c.issued.Add(1)
			_, err := q.send(t.Context(), t, m)
			c.acked.Add(1)
			if !errors.Is(err, want) {
				t.Fatalf("seed %d life %d request %d, %v: got %v, want %v", seed, life, i, q, err, want)
			}
			if i%90 == 89 {
				_, err := m.Server.Maintenance.Defragment(t.Context(), &pb.DefragmentRequest{})
				must(t, err)
			}
		}
		if got := everything(t, m.Server.Machine()); got != states[len(states)-1] {
			t.Fatalf("seed %d: the state of the running member is wrong:\n%s", seed, diff(got, states[len(states)-1]))
		}
		if life == 0 {
			stopMember(t, m)
			continue
		}
		// The next member starts after a power cut, so that some cuts happen during a recovery.
		disk.OnOp(nil)
		disk = disk.Crash(memfs.CrashRandom, seed)
		_ = m.Stop() // its disk has no power
		c.disk = disk
		disk.OnOp(c.cut)
	}
	for _, f := range c.found {
		checkFound(t, seed, f, states)
	}
	t.Logf("seed %d: %d requests, %d power cuts", seed, len(states)-1, len(c.found))
}

// checkFound starts a member on a disk after a power cut.
func checkFound(t *testing.T, seed uint64, f found, states []string) {
	t.Helper()
	at := fmt.Sprintf(
		"seed %d, power cut at step %d (%s) after %d responses of %d requests",
		seed,
		f.step,
		f.call,
		f.acked,
		f.issued,
	)
	m, err := openMember(f.disk, smallSizes, f.adjust)
	if err != nil {
		t.Fatalf("%s: opening the member: %v", at, err)
	}
	if err := awaitReady(m); err != nil {
		t.Fatalf("%s: waiting for the member to be ready: %v", at, err)
	}
	got := everything(t, m.Server.Machine())
	ok := false
	for k := f.acked; k <= f.issued; k++ {
		ok = ok || got == states[k]
	}
	if !ok {
		t.Fatalf("%s: the state is of no moment between:\n%s", at, diff(got, states[f.acked]))
	}
	// The member accepts a write, and a second startup finds the same state.
	if m.Server.Space.CheckQuota(t.Context(), 1) == nil && len(m.Server.Alarms()) == 0 {
		put(t, m, "after the cut", "x")
	}
	got = everything(t, m.Server.Machine())
	if err := m.Stop(); err != nil {
		t.Fatalf("%s: stopping the member: %v", at, err)
	}
	if f.step%5 != 0 {
		return
	}
	m, err = openMember(f.disk, smallSizes, f.adjust)
	if err != nil {
		t.Fatalf("%s, second start: %v", at, err)
	}
	if err := awaitReady(m); err != nil {
		t.Fatalf("%s, second start: %v", at, err)
	}
	if again := everything(t, m.Server.Machine()); again != got {
		t.Fatalf("%s: the state changed after the second start:\n%s", at, diff(again, got))
	}
	stopMember(t, m)
}

// diff returns the lines in which two texts differ.
func diff(got, want string) string {
	g, w := strings.Split(got, "\n"), strings.Split(want, "\n")
	inG, inW := map[string]bool{}, map[string]bool{}
	for _, l := range g {
		inG[l] = true
	}
	for _, l := range w {
		inW[l] = true
	}
	var b strings.Builder
	for _, l := range g {
		if !inW[l] {
			fmt.Fprintln(&b, "+", l)
		}
	}
	for _, l := range w {
		if !inG[l] {
			fmt.Fprintln(&b, "-", l)
		}
	}
	return b.String()
}

// TestPowerCutsWhileFounding cuts the power at each step of the first startup of a new member. The
// next startup must create the same member, or finish creating it.
func TestPowerCutsWhileFounding(t *testing.T) {
	disk := memfs.NewMem()
	c := &cutter{disk: disk, stride: 1, seed: 5}
	disk.OnOp(c.cut)
	m := startSized(t, disk, smallSizes, nil)
	id := m.ID()
	disk.OnOp(nil)
	stopMember(t, m)
	for _, f := range c.found {
		m, err := openMember(f.disk, smallSizes, nil)
		if err != nil {
			t.Fatalf("power cut at step %d (%s): %v", f.step, f.call, err)
		}
		if err := awaitReady(m); err != nil {
			t.Fatalf("power cut at step %d (%s): %v", f.step, f.call, err)
		}
		if m.ID() != id {
			t.Fatalf("power cut at step %d: another member, %s", f.step, m.ID())
		}
		if rev := put(t, m, "k", "v"); rev != 2 {
			t.Fatalf("power cut at step %d: first revision %d", f.step, rev)
		}
		stopMember(t, m)
	}
	t.Logf("%d power cuts", len(c.found))
}

// killBeforeFirstEntry returns the disk of a new member that was killed when it had a checkpoint but no raft entry.
// An encrypted member takes a checkpoint as soon as it starts, in order to store a copy of its keyring.
func killBeforeFirstEntry(t *testing.T) *memfs.Mem {
	t.Helper()
	disk := memfs.NewMem()
	dirs := datadir.Of(dataDir, "")
	var image *memfs.Mem
	killed := make(chan struct{})
	kill := sync.OnceFunc(func() {
		image = disk.CrashClone(memfs.CrashKill, 0)
		close(killed)
	})
	disk.OnOp(func(_ int, op memfs.Op, name string) {
		switch {
		case op == memfs.OpWrite && strings.HasSuffix(name, ".wal"):
			<-killed
		case op == memfs.OpSyncDir && name == dirs.Checkpoints && dirs.HasCheckpoint(disk):
			kill()
		}
	})
	stopMember(t, startSized(t, disk, smallSizes, withKey("env:A")))
	indexes, err := checkpoint.List(image, dirs.Checkpoints)
	must(t, err)
	if !slices.Equal(indexes, []base.Index{0}) {
		t.Fatalf("indexes of the checkpoints after the kill = %v, want [0]", indexes)
	}
	return image
}

// TestCheckpointBeforeFirstEntry checks that a checkpoint of the empty state does not keep a member from repeating
// an interrupted bootstrap or join.
func TestCheckpointBeforeFirstEntry(t *testing.T) {
	t.Run("bootstrap", func(t *testing.T) {
		disk := killBeforeFirstEntry(t)
		m := startSized(t, disk, smallSizes, withKey("env:A"))
		rev := put(t, m, "k", "v")
		cut := disk.CrashClone(memfs.CrashLose, 0)
		stopMember(t, m)
		m = startSized(t, cut, smallSizes, withKey("env:A"))
		defer stopMember(t, m)
		if res := get(t, m, "k"); len(res.Kvs) != 1 || res.Kvs[0].ModRevision != rev {
			t.Errorf("key after a power cut = %v, want the write acknowledged at revision %d", res, rev)
		}
	})
	t.Run("join", func(t *testing.T) {
		core, logs := observer.New(zap.WarnLevel)
		m, err := openLogged(killBeforeFirstEntry(t), smallSizes, zap.New(core), func(c *config.Config) {
			withKey("env:A")(c)
			c.Cluster.State = config.StateExisting
		})
		must(t, err)
		defer stopMember(t, m)
		// There are no other members, so the attempt to join again ends with a warning.
		const want = "the member list is unavailable"
		if logs.FilterMessageSnippet(want).Len() != 1 {
			t.Errorf("warnings at startup = %v, want one that contains %q", logs.All(), want)
		}
	})
}

// TestKillThenPowerCut kills the member before each directory sync. The next process sees directory entries that
// are not durable yet, and acknowledges a write. Then the power is cut.
func TestKillThenPowerCut(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	ownDisk := func(c *config.Config) { c.WALDir = "fast/wal" }
	for _, c := range []struct {
		name   string
		disk   *memfs.Mem
		adjust func(*config.Config)
		puts   int
	}{
		{"encrypted", memfs.NewMem(), withKey("env:A"), 40},
		{"raft log apart", memfs.NewMem(), func(c *config.Config) { c.WALDir = "wal" }, 40},
		{"in new directories", memfs.NewMem(), func(c *config.Config) { c.DataDir, c.WALDir = "a/b/data", "c/d/wal" }, 0},
		{"from etcd", stoppedEtcd(t, ""), nil, 0},
		{"from etcd, raft log apart", stoppedEtcd(t, "fast/wal"), ownDisk, 0},
	} {
		var mu sync.Mutex
		var kills []found
		c.disk.OnOp(func(n int, op memfs.Op, name string) {
			if op == memfs.OpSyncDir {
				mu.Lock()
				defer mu.Unlock()
				kills = append(kills, found{disk: c.disk.CrashClone(memfs.CrashKill, 0), step: n, call: name})
			}
		})
		m := startSized(t, c.disk, smallSizes, c.adjust)
		for i := range c.puts {
			rev := put(t, m, "k", strings.Repeat("v", 1000))
			if i%20 == 19 {
				_, err := request{wire.KindCompaction, &pb.CompactionRequest{Revision: rev}}.send(t.Context(), t, m)
				must(t, err)
				_, err = m.Server.Maintenance.Defragment(t.Context(), &pb.DefragmentRequest{})
				must(t, err)
			}
		}
		stopMember(t, m)
		for _, f := range kills {
			t.Run(fmt.Sprint(c.name, ", step ", f.step, ", ", f.call), func(t *testing.T) {
				m := startSized(t, f.disk, smallSizes, c.adjust)
				for _, a := range m.Server.Alarms() { // etcd's files have an active alarm
					_, err := m.Server.Maintenance.Alarm(
						t.Context(),
						&pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: uint64(a.Member), Alarm: pb.AlarmType_NOSPACE},
					)
					must(t, err)
				}
				rev := put(t, m, "after the kill", "x")
				cuts := []*memfs.Mem{f.disk.CrashClone(memfs.CrashLose, 0), f.disk.CrashClone(memfs.CrashRandom, uint64(f.step))}
				stopMember(t, m)
				for _, disk := range cuts {
					m := startSized(t, disk, smallSizes, c.adjust)
					if res := get(t, m, "after the kill"); len(res.Kvs) != 1 || res.Kvs[0].ModRevision != rev {
						t.Errorf("want the write acknowledged at revision %d, got %v", rev, res)
					}
					stopMember(t, m)
				}
			})
		}
	}
}

// TestManyWritersPowerCut checks that all acknowledged writes survive a power cut when many clients write
// at once, so that entries share a sync.
func TestManyWritersPowerCut(t *testing.T) {
	disk := memfs.NewMem()
	m := startSized(t, disk, smallSizes, func(c *config.Config) { c.Raft.SnapshotCount = 40 })
	const writers, writes = 8, 40
	type ack struct {
		key string
		rev int64
	}
	var mu sync.Mutex
	var acks []ack
	type moment struct {
		disk *memfs.Mem
		acks []ack
	}
	var moments []moment
	disk.OnOp(func(n int, _ memfs.Op, _ string) {
		if n%29 == 0 {
			mu.Lock()
			known := acks[:len(acks):len(acks)]
			mu.Unlock()
			clone := disk.CrashClone(memfs.CrashRandom, uint64(n))
			mu.Lock()
			moments = append(moments, moment{clone, known})
			mu.Unlock()
		}
	})
	var wg sync.WaitGroup
	for w := range writers {
		wg.Go(func() {
			for i := range writes {
				key := fmt.Sprintf("w%d-%d", w, i)
				rev := put(t, m, key, strings.Repeat("v", 100))
				mu.Lock()
				acks = append(acks, ack{key, rev})
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	disk.OnOp(nil)
	stopMember(t, m)
	for i, mo := range moments {
		m := startSized(t, mo.disk, smallSizes, nil)
		for _, a := range mo.acks {
			if res := get(t, m, a.key); len(res.Kvs) != 1 || res.Kvs[0].ModRevision != a.rev {
				t.Fatalf("power cut %d: %s was acknowledged at revision %d, now %v", i, a.key, a.rev, res)
			}
		}
		stopMember(t, m)
	}
	t.Logf("%d power cuts", len(moments))
}

// TestRejectedIsKnown checks that the errors that the tests above compare are the real ones.
func TestRejectedIsKnown(t *testing.T) {
	ref := newReference(t)
	err := ref.apply(request{8, &pb.LeaseGrantRequest{ID: 1, TTL: 10}})
	must(t, err)
	if err := ref.apply(request{8, &pb.LeaseGrantRequest{ID: 1, TTL: 10}}); !errors.Is(err, errs.ErrLeaseExist) {
		t.Fatal(err)
	}
}

// TestFoundingWithAnotherConfiguration checks that an interrupted bootstrap cannot be completed with a
// configuration for another member.
func TestFoundingWithAnotherConfiguration(t *testing.T) {
	disk := memfs.NewMem()
	c := &cutter{disk: disk, stride: 1}
	disk.OnOp(c.cut)
	stopMember(t, startSized(t, disk, smallSizes, nil))
	for _, f := range c.found {
		if !wal.Exist(f.disk, dataDir+"/member/wal") {
			continue // there are no files yet: any configuration is accepted
		}
		_, err := openMember(f.disk, smallSizes, func(c *config.Config) { c.Cluster.Token = "another" })
		if err == nil || !strings.Contains(err.Error(), "belongs to member") {
			t.Fatalf("power cut at step %d (%s): %v", f.step, f.call, err)
		}
		return
	}
	t.Fatal("no moment with an empty raft log")
}
