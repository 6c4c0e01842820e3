package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/wal"
)

// These tests damage the files of a stopped or killed member. The member must then either have every write
// that it acknowledged, or refuse to start with an error that says what to do. In a cluster of three it may
// also catch up from the others or repair itself, as long as it keeps its ID and no write is lost.

// nextSteps lists the instructions that a member may give in its error when it refuses to start.
var nextSteps = []string{
	"remove this member from the cluster",
	"restore a snapshot",
	"bring back",
	"bring the file back",
	"put the missing file back",
	"start without --force-new-cluster",
	"move the keyring away",
}

// outcome is the expected result of starting a member with damaged files.
type outcome int

const (
	whole    outcome = iota // the member starts and has every acknowledged write
	rejected                // the member refuses to start, and its error says what to do
	either                  // either of the two outcomes above
	// A single-member cluster cannot detect that all of its files were replaced with older copies.
	earlier           // the member has the writes that were acknowledged before the copy was made
	earlierOrRejected // the member starts from the older copy or refuses to start
)

const (
	dataDir   = "d.etcd"
	memberDir = dataDir + "/member"
	snapDir   = memberDir + "/snap"
	revlogDir = memberDir + "/revlog"
	wholeDir  = dataDir

	keyringFile = memberDir + "/keyring"

	mountedWAL = "fast"
)

// damage describes one way to damage a member's files, and the expected outcomes.
type damage struct {
	// checkpoints is the number of checkpoints to take before the member stops. Each checkpoint holds a copy of
	// the newest data key.
	checkpoints int

	name           string
	ownDisk        bool     // the raft log is at --wal-dir
	keyring        bool     // the damage affects the keyring, so the members use encryption
	copied         []string // these directories are copied while the member runs
	do             func(s *scenario)
	alone, ofThree outcome
}

// In the table below, s.disk is the member's disk after it has stopped, and s.old is the same disk after half of
// the writes. s.copied holds the directories that were copied while the member was running, and s.other is another
// member's disk.
var damages = []damage{
	{name: "nothing", do: func(*scenario) {}},
	{name: "raft log missing", alone: rejected, ofThree: rejected, do: func(s *scenario) { s.remove(s.walDir()) }},
	{name: "raft log empty", alone: rejected, ofThree: rejected, do: func(s *scenario) { s.empty(s.walDir()) }},
	{name: "raft log older", alone: rejected, ofThree: rejected, do: func(s *scenario) { s.take(s.old, s.walDir()) }},
	{
		name:    "raft log of another member",
		alone:   rejected,
		ofThree: rejected,
		do:      func(s *scenario) { s.take(s.other, s.walDir()) },
	},
	{
		name:    "raft log without its last file",
		alone:   rejected,
		ofThree: rejected,
		do:      func(s *scenario) { s.remove(s.newest(s.walDir(), ".wal")) },
	},
	{
		name: "raft log moved",
		do:   func(s *scenario) { s.b.walDir = "elsewhere"; must(s.t, s.disk.Rename(memberDir+"/wal", "elsewhere")) },
	},
	{
		name:    "raft log not mounted",
		ownDisk: true,
		alone:   rejected,
		ofThree: rejected,
		do:      func(s *scenario) { s.empty(s.walDir()) },
	},
	{name: "raft log mounted late", ownDisk: true, do: func(s *scenario) {
		mounted := s.disk.CrashClone(memfs.CrashKeep, 1)
		s.empty(s.walDir())
		s.isRejected(s.b.start(context.Background()))
		s.take(mounted, s.walDir())
	}},
	{name: "revision log missing", alone: rejected, ofThree: whole, do: func(s *scenario) { s.remove(revlogDir) }},
	{name: "revision log older", alone: rejected, ofThree: whole, do: func(s *scenario) { s.take(s.old, revlogDir) }},
	{
		name:    "revision log of another member",
		alone:   rejected,
		ofThree: whole,
		do:      func(s *scenario) { s.take(s.other, revlogDir) },
	},
	{name: "newest checkpoint missing", do: func(s *scenario) { s.remove(s.newest(snapDir, ".ckpt")) }},
	{name: "checkpoints missing", alone: rejected, ofThree: rejected, do: func(s *scenario) { s.remove(snapDir) }},
	{name: "checkpoints older", alone: either, ofThree: either, do: func(s *scenario) { s.take(s.old, snapDir) }},
	{
		name:    "checkpoints of another member",
		alone:   rejected,
		ofThree: rejected,
		do:      func(s *scenario) { s.take(s.other, snapDir) },
	},
	{name: "no mark of the raft log", do: func(s *scenario) { s.remove(snapDir + "/" + wal.MarkName) }},
	{
		name:    "all but the raft log missing",
		ownDisk: true,
		alone:   rejected,
		ofThree: rejected,
		do:      func(s *scenario) { s.remove(wholeDir) },
	},
	{
		name:    "all but the raft log older",
		ownDisk: true,
		alone:   either,
		ofThree: either,
		do:      func(s *scenario) { s.take(s.old, wholeDir) },
	},
	{name: "everything older", alone: earlier, ofThree: either, do: func(s *scenario) { s.take(s.old, wholeDir) }},
	{name: "keyring missing", keyring: true, do: func(s *scenario) { s.remove(keyringFile) }},
	{name: "keyring missing, newest checkpoint damaged", keyring: true, checkpoints: 2, do: func(s *scenario) {
		s.remove(keyringFile)
		must(s.t, s.disk.Corrupt(s.newest(snapDir, ".ckpt"), 20, 1))
	}},
	{
		name:    "keyring older",
		keyring: true,
		alone:   rejected,
		ofThree: rejected,
		do:      func(s *scenario) { s.takeFile(s.old, keyringFile) },
	},
	{
		name:    "keyring of another member",
		keyring: true,
		alone:   rejected,
		ofThree: rejected,
		do:      func(s *scenario) { s.takeFile(s.other, keyringFile) },
	},
	{
		name:    "keyring damaged",
		keyring: true,
		alone:   rejected,
		ofThree: rejected,
		do:      func(s *scenario) { must(s.t, s.disk.Corrupt(keyringFile, 100, 1)) },
	},
	{name: "keyring and checkpoints missing", keyring: true, alone: rejected, ofThree: rejected, do: func(s *scenario) {
		s.remove(keyringFile)
		s.remove(snapDir)
	}},
	copyOf("revlog", "snap", "wal"),
	copyOf("revlog", "wal", "snap"),
	copyOf("snap", "revlog", "wal"),
	copyOf("snap", "wal", "revlog"),
	copyOf("wal", "revlog", "snap"),
	copyOf("wal", "snap", "revlog"),
}

// copyOf returns a test case that copies the given directories one at a time while the member is running, and
// later restores the member from that copy.
func copyOf(order ...string) damage {
	return damage{
		name:    fmt.Sprint("a copy of a running member, ", order),
		copied:  order,
		alone:   earlierOrRejected,
		ofThree: either,
		do:      func(s *scenario) { s.take(s.copied, wholeDir) },
	}
}

// endings lists the ways in which a test can stop a member.
var endings = []struct {
	name string
	end  func(*node)
}{
	{"graceful shutdown", (*node).stop},
	{"kill", func(b *node) { b.powerCut(memfs.CrashKill) }},
	{"power cut", func(b *node) { b.powerCut(memfs.CrashLose) }},
}

// TestDamage tests every kind of damage, in a single-member cluster and on one member of a three-member cluster.
// Half of the cases use encryption.
func TestDamage(t *testing.T) {
	skipIfShort(t)
	for _, members := range []int{1, 3} {
		for _, d := range damages {
			for i, e := range endings {
				seed := plainSeed
				if d.keyring || (i+members/2)%2 == 0 {
					seed = encryptedSeed
				}
				t.Run(fmt.Sprintf("%d members, %s, %s", members, d.name, e.name), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) { d.execute(t, seed, members, e.end) })
				})
			}
		}
	}
}

// execute writes to the cluster, with one member down during the second half of the writes. It then damages the
// target member's files and restarts the stopped members.
func (d *damage) execute(t *testing.T, seed uint64, members int, end func(*node)) {
	s := newScenario(t, seed, members, d.ownDisk)
	defer s.end()
	s.write(70)
	s.c.must("a follower", func() bool { s.b = s.follower(); return s.b != nil })
	s.stop(s.b)
	s.old, s.had = s.b.disk.CrashClone(memfs.CrashKeep, 1), s.acked
	if d.keyring {
		s.b.keyAge = time.Millisecond // forces a new data key at the next startup
	}
	s.revive(s.b)
	var behind *node
	for _, b := range s.c.present() {
		if b != s.b && b != s.c.leader().node {
			behind = b
			s.stop(b)
			s.other = b.disk.CrashClone(memfs.CrashKeep, 1)
		}
	}
	s.write(35)
	for range d.checkpoints {
		s.write(1)
		l := s.b.process.Load()
		s.c.must("the write", func() bool { return l.writes() >= int64(s.acked) })
		must(t, l.Server.TakeCheckpoint(context.Background(), 2))
	}
	if d.copied != nil {
		s.copied, s.had = memfs.NewMem(), s.acked
	}
	for _, dir := range d.copied {
		copyTree(t, s.b.disk, s.copied, memberDir+"/"+dir)
		s.write(20)
	}
	// The member stores its progress on every tick. Once the member is idle, that progress is durable.
	passTime(context.Background(), 2*time.Second)
	end(s.b)
	s.c.must("its end", s.b.hasEnded)
	s.disk = s.b.disk
	d.do(s)
	s.b.damaged = true
	if behind != nil {
		s.revive(behind)
	}
	want := d.alone
	if members > 1 {
		want = d.ofThree
	}
	err := s.b.start(context.Background())
	if err == nil {
		err = s.settles(want)
	}
	if err != nil {
		s.isRejected(err)
		if want == whole || want == earlier {
			t.Errorf("the member refused to start: %v; want it to start", err)
		}
	} else if want == rejected {
		t.Error("the member started, want it to refuse to start")
	}
	if members > 1 {
		s.write(5) // the other members must keep accepting writes
	}
	if s.c.journal.count("removed member") > 0 {
		t.Error("it has lost its ID")
	}
}

// TestForceNewCluster checks that any member of a lost cluster can use --force-new-cluster to bootstrap a new
// cluster that has all acknowledged writes and accepts new members. The other old members must then be unable to
// do the same. The flag is rejected while a majority is available, and may stay set on later restarts.
func TestForceNewCluster(t *testing.T) {
	skipIfShort(t)
	for _, e := range endings {
		t.Run("alone, "+e.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { forceAll(t, 1, 0, e.end) })
		})
		for first := range 3 {
			t.Run(fmt.Sprintf("member %d of 3, %s", first, e.name), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) { forceAll(t, 3, first, e.end) })
			})
		}
	}
}

func forceAll(t *testing.T, members, first int, end func(*node)) {
	s := newScenario(t, []uint64{plainSeed, encryptedSeed}[first%2], members, false)
	defer s.end()
	all := s.c.present()
	b := all[first]
	force := func(b *node, on bool) error {
		b.force = on
		return b.start(context.Background())
	}
	s.write(70)
	if members > 1 {
		s.stop(b)
		s.isRejected(force(b, true))
		must(t, force(b, false))
	}
	must(t, s.settles(whole))
	for _, b := range all {
		end(b)
		s.c.must("its end", b.hasEnded)
	}
	s.c.journal.anotherCluster()
	for _, flag := range []bool{true, true, false} {
		must(t, force(b, flag))
		s.only(b)
		s.write(5)
		if flag {
			end(b)
			s.c.must("its end", b.hasEnded)
		}
	}
	for _, other := range all {
		if other != b {
			s.isRejected(force(other, true))
		}
	}
	s.grow()
}

// grow adds a voting member and waits for it to catch up.
func (s *scenario) grow() {
	s.t.Helper()
	b := s.c.expect()
	b.joined()
	s.revive(b)
	s.c.promote(b)
	s.write(5)
	s.c.must("the new member to have every write", func() bool { return b.process.Load().writes() >= int64(s.acked) })
}

// TestOldDiskElects restores one member from an old copy of its disk and lets it elect a leader together with a
// member that had been down. Neither can detect that writes were lost. The third member, which has those writes
// and was down during the election, must refuse to follow the new leader and tell the operator to keep its files.
func TestOldDiskElects(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s := newScenario(t, encryptedSeed, 3, false)
		defer s.end()
		// Killing a member skips its final checkpoint, so the others catch up from log entries.
		kill := func(b *node) { b.powerCut(memfs.CrashKill) }
		s.write(5)
		s.c.must("a leader", func() bool { s.b = s.follower(); return s.b != nil })
		kill(s.b)
		old := s.b.disk.CrashClone(memfs.CrashKeep, 1)
		s.revive(s.b)
		last := s.c.leader().node
		all := s.c.present()
		away := all[3-last.place-s.b.place]
		kill(away)
		s.write(5)
		passTime(context.Background(), 2*time.Second)
		kill(s.b)
		kill(last)
		s.b.disk = old
		s.revive(s.b)
		s.revive(away)
		s.write(5)
		last.damaged = true
		s.revive(last)
		s.c.must("the third to stop", func() bool {
			s.c.mu.Lock()
			defer s.c.mu.Unlock()
			return last.failure != nil
		})
		if err := last.failure; err == nil || !strings.Contains(err.Error(), "keep a copy of this data directory") {
			t.Error(err)
		}
	})
}

// only waits until the given member is serving as the sole member of its cluster, with all acknowledged
// writes.
func (s *scenario) only(b *node) {
	s.t.Helper()
	s.c.must("a cluster of one", func() bool {
		l := b.process.Load()
		return l != nil && l.serves() && len(l.Server.Machine().Members.All()) == 1 && l.writes() >= int64(s.acked)
	})
}

// writes returns how many of the scenario's writes the member has.
func (l *process) writes() int64 {
	var r pb.RangeResponse
	all := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), CountOnly: true, Serializable: true}
	if !l.serves() || l.carry(context.Background(), identity{}, all, &r) != nil {
		return -1
	}
	return r.Count
}

// scenario is a cluster with one member whose files are damaged.
type scenario struct {
	t     *testing.T
	c     *cluster
	b     *node
	acked int // number of acknowledged writes, whose keys are k0, k1 and so on
	had   int // number of writes acknowledged before the disk was copied

	disk, old, copied, other *memfs.Mem
}

// These seeds disable and enable encryption in clusters of up to three members. Adding one to either seed keeps
// its encryption setting.
const (
	plainSeed     uint64 = 2
	encryptedSeed uint64 = 4
)

func newScenario(t *testing.T, seed uint64, members int, ownDisk bool) *scenario {
	s := &scenario{t: t, c: newCluster(seed, members, nothing)}
	for _, b := range s.c.present() {
		if ownDisk {
			b.walDir = mountedWAL
		}
		s.revive(b)
	}
	s.c.allServe()
	if members == 1 {
		// There is no other member, so take the foreign files from a second cluster with a longer log.
		o := &scenario{t: t, c: newCluster(seed+1, 1, nothing)}
		o.c.nodes[0].walDir = s.c.nodes[0].walDir
		o.revive(o.c.nodes[0])
		o.write(250)
		o.stop(o.c.nodes[0])
		s.other = o.c.nodes[0].disk.CrashClone(memfs.CrashKeep, 1)
		o.end()
	}
	return s
}

func (s *scenario) end() {
	s.c.end()
	for _, p := range slices.Concat(s.c.problems, s.c.journal.wrong) {
		s.t.Error(p)
	}
	if s.t.Failed() {
		s.t.Log(s.c.journal.newest(60))
	}
}

func (s *scenario) revive(b *node) { must(s.t, b.start(context.Background())) }

func (s *scenario) stop(b *node) {
	b.stop()
	s.c.must("a graceful shutdown", b.hasEnded)
}

// follower returns a follower, or the leader if it is the only member. It returns nil if there is no leader.
func (s *scenario) follower() *node {
	l := s.c.leader()
	if l == nil {
		return nil
	}
	all := s.c.present()
	return all[(l.node.place+1)%len(all)]
}

// write puts n more keys, retrying each put until it is acknowledged.
func (s *scenario) write(n int) {
	s.t.Helper()
	for range n {
		s.put(fmt.Sprint("k", s.acked))
		s.acked++
	}
}

func (s *scenario) put(key string) (revision int64) {
	s.t.Helper()
	put := &pb.PutRequest{Key: []byte(key), Value: make([]byte, 99+s.c.seed)}
	var r pb.PutResponse
	if !s.c.must("a write", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		l := s.c.leader()
		return l != nil && l.carry(ctx, identity{}, put, &r) == nil
	}) {
		s.t.FailNow()
	}
	return r.Header.Revision
}

// settles waits until every member has all acknowledged writes. If a member exits instead, its error is returned.
func (s *scenario) settles(want outcome) (stopped error) {
	least := int64(s.acked)
	if want == earlier || want == earlierOrRejected {
		least = int64(s.had)
	}
	var seen []int64
	if !s.c.until(patience, func() bool {
		seen = seen[:0]
		for _, b := range s.c.present() {
			s.c.mu.Lock()
			stopped = b.failure
			s.c.mu.Unlock()
			if stopped != nil {
				return true
			}
			if l := b.process.Load(); l != nil {
				seen = append(seen, l.writes())
			}
		}
		return len(seen) == len(s.c.present()) && slices.Min(seen) >= least
	}) {
		s.t.Errorf("the members have %d writes, %d were acknowledged", seen, least)
	}
	return stopped
}

// isRejected checks that err is not nil and tells the operator what to do.
func (s *scenario) isRejected(err error) {
	s.t.Helper()
	if err == nil ||
		!slices.ContainsFunc(nextSteps, func(step string) bool { return strings.Contains(err.Error(), step) }) {
		s.t.Errorf("the error does not say what to do: %v", err)
	}
}

func (s *scenario) walDir() string {
	if s.b.walDir != "" {
		return s.b.walDir
	}
	return memberDir + "/wal"
}

func (s *scenario) remove(name string) { must(s.t, s.disk.RemoveAll(name)) }

func (s *scenario) empty(dir string) {
	s.remove(dir)
	must(s.t, s.disk.MkdirAll(dir))
}

// take replaces a directory with another disk's copy.
func (s *scenario) take(from *memfs.Mem, dir string) {
	s.remove(dir)
	copyTree(s.t, from, s.disk, dir)
}

// takeFile replaces a file with another disk's copy.
func (s *scenario) takeFile(from *memfs.Mem, name string) {
	b, err := vfs.ReadFile(from, name, 1<<20)
	must(s.t, err)
	must(s.t, vfs.WriteFile(s.disk, name, b))
}

func (s *scenario) newest(dir, suffix string) string {
	names, err := s.disk.List(dir)
	must(s.t, err)
	return path.Join(
		dir,
		slices.Max(slices.DeleteFunc(names, func(n string) bool { return !strings.HasSuffix(n, suffix) })),
	)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// copyTree copies a directory tree, skipping files that are removed during the copy.
func copyTree(t *testing.T, from, to *memfs.Mem, dir string) {
	t.Helper()
	names, err := from.List(dir)
	must(t, err)
	must(t, to.MkdirAll(dir))
	for _, n := range names {
		name := path.Join(dir, n)
		info, err := from.Stat(name)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			continue
		case err == nil && info.IsDir:
			copyTree(t, from, to, name)
			continue
		}
		must(t, err)
		f, err := from.Open(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		must(t, err)
		b := make([]byte, info.Size)
		n, err := f.ReadAt(b, 0) // the file may have been truncated since Stat
		if !errors.Is(err, io.EOF) {
			must(t, err)
		}
		must(t, f.Close())
		must(t, vfs.WriteFile(to, name, b[:n]))
	}
	must(t, to.SyncDir(dir))
}
