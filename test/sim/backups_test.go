package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/backup"
	"keelson/internal/testing/consistency"
)

// bucket is the backup store. It is external to the cluster, so it survives the members' crashes.
type bucket struct {
	backup.Store
	disk     *memfs.Mem
	mu       sync.Mutex
	away     bool
	delay    time.Duration // how long each request takes
	rng      *rand.Rand    // if not nil, makes one request in five fail
	puts     int           // number of Put calls so far
	stopAt   int           // which Put call hangs, counted from 1; 0 means none
	finished bool          // whether the hanging Put stores its object first
	reached  chan struct{} // closed by the hanging Put
}

var errAway = errors.New("the bucket is not reachable")

func (b *bucket) set(away bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.away = away
}

func (b *bucket) slow(delay time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.delay = delay
}

// begin delays a request, and returns its injected error.
func (b *bucket) begin(ctx context.Context) error {
	b.mu.Lock()
	delay := b.delay
	b.mu.Unlock()
	if delay > 0 {
		passTime(ctx, delay)
	}
	return cmp.Or(ctx.Err(), b.err())
}

func (b *bucket) err() error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.away || b.rng != nil && b.rng.IntN(5) == 0 {
		return errAway
	}
	return nil
}

func (b *bucket) Put(ctx context.Context, name string, r io.Reader) (n int64, err error) {
	if err := b.begin(ctx); err != nil {
		return 0, err
	}
	b.mu.Lock()
	b.puts++
	stop, finish := b.puts == b.stopAt, b.finished
	b.mu.Unlock()
	if !stop || finish {
		n, err = b.Store.Put(ctx, name, r)
	}
	if stop {
		close(b.reached)
		<-ctx.Done()
		return 0, ctx.Err()
	}
	return n, err
}

func (b *bucket) Get(ctx context.Context, name string) (io.ReadCloser, error) {
	b.mu.Lock()
	delay := b.delay
	b.mu.Unlock()
	if delay > 0 {
		passTime(ctx, delay)
	}
	return b.Store.Get(ctx, name)
}

func (b *bucket) List(ctx context.Context, prefix string) ([]backup.Object, error) {
	if err := b.begin(ctx); err != nil {
		return nil, err
	}
	return b.Store.List(ctx, prefix)
}

func newBucket(t *testing.T) *bucket {
	disk := memfs.NewMem()
	must(t, disk.MkdirAll("/backups"))
	store, err := backup.OpenStore("file:///backups", backup.Outside{FS: disk, Clock: clock.Real{}})
	must(t, err)
	return &bucket{Store: store, disk: disk, reached: make(chan struct{})}
}

// newBackedUp returns a cluster with backups enabled, and the bucket that receives them.
func newBackedUp(t *testing.T, members int) (*scenario, *bucket) {
	b := newBucket(t)
	s := &scenario{t: t, c: newCluster(1, members, nothing)}
	s.c.backups = b
	for _, b := range s.c.present() {
		s.revive(b)
	}
	s.c.allServe()
	return s, b
}

// catalog reads the bucket, bypassing its faults.
func (b *bucket) catalog() (*backup.Catalog, error) {
	return backup.NewRepository(b.Store, nil).Catalog(context.Background())
}

// restore restores the point that a selector stands for. The caller closes the result.
func (b *bucket) restore(selector backup.Selector) (*backup.State, error) {
	ctx, r := context.Background(), backup.NewRepository(b.Store, nil)
	c, err := r.Catalog(ctx)
	if err != nil {
		return nil, err
	}
	found, err := r.Resolve(ctx, c, selector, time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC))
	if err != nil {
		return nil, err
	}
	return r.Open(ctx, found.Point, memfs.NewMem(), "restored")
}

// canRestore restores a revision and checks that it contains every write that was acknowledged up to that
// revision and was not compacted by then.
func (s *scenario) canRestore(b *bucket, revision int64, acked []int64) {
	s.t.Helper()
	state, err := b.restore(backup.Selector{Revision: revision})
	must(s.t, err)
	first := max(state.Base.Position.Revision, state.Content.CompactRev, state.Content.ScheduledRev)
	has, last := map[int64]bool{}, int64(0)
	must(s.t, state.Content.Records(func(rev base.Revision, _ bool, _ []byte) bool {
		if rev.Main != last+1 && last > first {
			s.t.Errorf("restoring revision %d: record %d follows %d, want consecutive revisions",
				revision, rev.Main, last)
		}
		has[rev.Main], last = true, rev.Main
		return true
	}))
	must(s.t, state.Close())
	for _, rev := range acked {
		if rev > first && rev <= revision && !has[rev] {
			s.t.Errorf("the restore of revision %d lacks the acknowledged revision %d", revision, rev)
		}
	}
	if last != revision {
		s.t.Errorf("revision %d is restored up to %d", revision, last)
	}
}

// compact compacts the history up to the given revision.
func (s *scenario) compact(revision int64) {
	s.t.Helper()
	s.c.must("a compaction", func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
		defer cancel()
		l := s.c.leader()
		return l != nil &&
			l.carry(ctx, identity{}, &pb.CompactionRequest{Revision: revision, Physical: true}, &pb.CompactionResponse{}) == nil
	})
}

// saved waits until the given revision of the leader's generation can be restored, and returns that generation.
func (s *scenario) saved(b *bucket, revision int64) *backup.Generation {
	s.t.Helper()
	var g *backup.Generation
	if !s.c.must("the backup of all revisions", func() bool {
		passTime(context.Background(), 10*glance) // Reading the catalog costs much more than other checks.
		l := s.c.leader()
		if l == nil {
			return false
		}
		var err error
		g, err = backup.NewRepository(b.Store, nil).Generation(context.Background(), l.Server.Generation.Current().ID)
		must(s.t, err)
		last, ok := g.LastChain()
		return ok && last.End.Revision >= revision
	}) {
		s.t.FailNow()
	}
	return g
}

func (s *scenario) backupStatus() *keelsonv1.BackupStatusResponse {
	s.t.Helper()
	var status *keelsonv1.BackupStatusResponse
	s.c.must("a member that makes the backups", func() (ok bool) {
		for _, b := range s.c.present() {
			if l := b.process.Load(); l != nil && l.serves() {
				var err error
				status, err = l.Backups.BackupStatus(operator.context(context.Background()), &keelsonv1.BackupStatusRequest{})
				must(s.t, err)
				if status.OnDuty {
					return true
				}
			}
		}
		return false
	})
	return status
}

// TestBackupsGoOn checks that every revision can be restored even though history is compacted immediately, leaders
// lose power, and the bucket is temporarily unavailable. The reported time of the last log backup must advance
// even when there are no writes.
func TestBackupsGoOn(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s, b := newBackedUp(t, 3)
		defer s.end()
		var acked []int64
		write := func(n int) (revision int64) {
			for range n {
				revision = s.put("k")
				acked = append(acked, revision)
			}
			return revision
		}
		revision := write(1)
		s.saved(b, revision)
		for range 5 {
			revision = write(40)
			s.compact(revision)
			last := s.c.leader().node
			last.powerCut(memfs.CrashLose)
			revision = write(40)
			s.compact(revision)
			s.revive(last)
			s.c.allServe()
			s.saved(b, revision)
		}
		b.set(true)
		revision = write(100)
		s.compact(revision)
		passTime(context.Background(), 5*time.Minute)
		if st := s.backupStatus(); st.Error == "" {
			t.Error("the status does not say that the bucket is away")
		}
		b.set(false)
		passTime(context.Background(), time.Minute) // the longest backoff after an error
		if c := s.saved(b, revision); len(c.Gaps) > 0 || len(c.Bases) != 1 {
			t.Errorf("backup has gaps %v and bases %v, want no gaps and one base", c.Gaps, c.Bases)
		}
		for i := 7; i < len(acked); i += 31 {
			s.canRestore(b, acked[i], acked)
		}
		passTime(context.Background(), 5*time.Minute)
		st, now := s.backupStatus(), clock.Real{}.Now()
		if age := now.Sub(
			time.UnixMilli(st.LogUnixMs),
		); age > 12*time.Second || st.LogRevision != revision || st.Error != "" ||
			st.EqualMembers+int32(len(st.Verified)) == 0 {
			t.Errorf("five minutes without writes, the last look was %v ago: %v", age, st)
		}
	})
}

// TestPowerCutsDuringBackups cuts the leader's power during and right after the upload of each object in
// turn. The next leader must continue without a gap.
func TestPowerCutsDuringBackups(t *testing.T) {
	skipIfShort(t)
	for step := 1; step <= 14; step++ {
		synctest.Test(t, func(t *testing.T) {
			store, finished := 1+(step-1)/2, step%2 == 0
			s, b := newBackedUp(t, 3)
			defer s.end()
			b.mu.Lock()
			b.stopAt, b.finished = b.puts+store, finished
			b.mu.Unlock()
			s.put("k")
			for reached := false; !reached; s.put("k") {
				passTime(context.Background(), time.Second)
				select {
				case <-b.reached:
					reached = true
				default:
				}
			}
			last := s.c.leader().node
			last.powerCut(memfs.CrashLose)
			s.compact(s.put("k"))
			s.revive(last)
			if c := s.saved(b, s.put("k")); len(c.Gaps) > 0 {
				t.Errorf("object %d, stored = %v: backup has gaps %v, want none", store, finished, c.Gaps)
			}
		})
	}
}

// TestBackupGap checks that compacted history that is not yet backed up occupies at most a tenth of the free disk
// space. Past that limit, the member drops the history, which leaves a gap in the backups, and takes a new base
// backup.
func TestBackupGap(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s, b := newBackedUp(t, 1)
		defer s.end()
		s.saved(b, s.put("k"))
		s.saved(b, s.put("k")) // this revision goes into a log backup
		b.set(true)
		disk := s.c.present()[0].disk
		disk.SetQuota(disk.UsedBytes() + 300_000)
		var revision int64
		for range 10 {
			for range 100 {
				revision = s.put("k")
			}
			s.compact(revision)
			passTime(context.Background(), 10*time.Second)
		}
		if pinned := s.backupStatus().PinnedBytes; pinned > 30_000 {
			t.Errorf("PinnedBytes = %d, want at most 30000", pinned)
		}
		b.set(false)
		passTime(context.Background(), time.Minute)
		if c := s.saved(b, revision); len(c.Gaps) != 1 || len(c.Bases) != 2 {
			t.Errorf("backup has gaps %v and bases %v, want one gap and two bases", c.Gaps, c.Bases)
		}
		if st := s.backupStatus(); len(st.Gaps) != 1 || st.Error != "" {
			t.Errorf("backup status = %v, want one gap and no error", st)
		}
	})
}

// TestFullBackupDisk checks that nothing is missing after the backup disk was temporarily full.
func TestFullBackupDisk(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s, b := newBackedUp(t, 1)
		defer s.end()
		s.saved(b, s.put("k"))
		b.disk.SetQuota(b.disk.UsedBytes())
		s.compact(s.put("k"))
		s.c.must("the error in the status", func() bool { return strings.Contains(s.backupStatus().Error, "no space left") })
		b.disk.SetQuota(0)
		revision := s.put("k")
		if c := s.saved(b, revision); len(c.Gaps) > 0 || len(c.Bases) != 1 {
			t.Errorf("backup has gaps %v and bases %v, want no gaps and one base", c.Gaps, c.Bases)
		}
	})
}

// TestOtherDisk temporarily replaces the repository with an empty directory, as happens when its disk is not
// mounted, and later deletes the log backups. After each change, the latest revision must become restorable again.
func TestOtherDisk(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s, b := newBackedUp(t, 1)
		defer s.end()
		s.saved(b, s.put("k"))
		s.saved(b, s.put("k")) // this revision goes into a log backup
		must(t, b.disk.Rename("/backups", "/away"))
		s.put("k")
		s.c.must("the missing directory in the status", func() bool {
			return strings.Contains(s.backupStatus().Error, "does not exist")
		})
		must(t, b.disk.MkdirAll("/backups"))
		s.acceptLoss()
		s.saved(b, s.put("k"))
		must(t, b.disk.RemoveAll("/backups"))
		must(t, b.disk.Rename("/away", "/backups"))
		if c := s.saved(b, s.put("k")); len(c.Gaps) > 0 {
			t.Errorf("backup has gaps %v, want none", c.Gaps)
		}
		revision := s.put("k")
		for _, l := range s.saved(b, revision).Logs {
			must(t, b.Delete(context.Background(), l.Name))
		}
		if st := s.backupStatus(); len(st.Problems) == 0 {
			t.Errorf("status after deleting the log files = %v, want a problem", st)
		}
		s.saved(b, revision)
	})
}

// TestBackupClock checks that a base backup taken while the clock was a year ahead does not delay the next one.
func TestBackupClock(t *testing.T) {
	skipIfShort(t)
	synctest.Test(t, func(t *testing.T) {
		s, b := newBackedUp(t, 1)
		defer s.end()
		s.saved(b, s.put("k"))
		machine := s.c.present()[0]
		for i, jump := range []time.Duration{365 * 24 * time.Hour, -365 * 24 * time.Hour} {
			machine.powerCut(memfs.CrashKill)
			machine.clock.jump(jump)
			s.revive(machine)
			s.c.must("another base", func() bool { return len(s.saved(b, s.put("k")).Bases) >= i+2 })
		}
		if c := s.saved(b, s.put("k")); len(c.Gaps) > 0 {
			t.Errorf("backup has gaps %v, want none", c.Gaps)
		}
	})
}

// compare restores a sample of revisions and compares each with the recorded history.
func (b *bucket) compare(c *cluster, rec *consistency.Record, mayHaveGaps bool) {
	if b == nil {
		return
	}
	var g *backup.Generation
	b.mu.Lock()
	b.rng = nil // stop injecting failures
	b.mu.Unlock()
	// The timeout exceeds the longest backoff after an error.
	if !c.until(10*time.Minute, func() bool {
		c, err := b.catalog()
		if err != nil || len(c.Generations) != 1 {
			return false
		}
		g = c.Generations[0]
		last, _ := g.LastChain()
		return last.End.Revision == rec.FinalRev
	}) {
		c.problem("revision %d is not backed up in a single generation", rec.FinalRev)
		return
	}
	// Damage or a lack of disk space can make members drop history that has not been saved.
	if slices.ContainsFunc(g.Gaps, isAvoidable) && !mayHaveGaps {
		c.problem("the backups have the gaps %v, want none", g.Gaps)
	}
	_, err := backup.NewRepository(b.Store, nil).Verify(context.Background(), g.ID, memfs.NewMem(), "verifying")
	if err != nil && len(g.Gaps) == 0 {
		c.problem("verifying the backups: %v", err)
	}
	for i := range int64(40) {
		// Sample evenly from the final revision back to the first base backup.
		revision := rec.FinalRev - i*(rec.FinalRev-g.Bases[0].Position.Revision)/39
		if slices.ContainsFunc(g.Gaps, func(gap backup.Gap) bool {
			return gap.After.Revision < revision && revision < gap.Before.Revision
		}) {
			continue
		}
		state, err := b.restore(backup.Selector{Revision: revision})
		if err != nil {
			c.problem("revision %d: %v", revision, err)
			return
		}
		got, want := map[string]string{}, map[string]string{}
		err = state.Content.Records(func(_ base.Revision, tombstone bool, payload []byte) bool {
			var kv mvccpb.KeyValue
			if err := proto.Unmarshal(payload, &kv); err != nil {
				c.problem("revision %d: %v", revision, err)
			}
			delete(got, string(kv.Key))
			if !tombstone {
				got[string(kv.Key)] = fmt.Sprint(kv.ModRevision, string(kv.Value))
			}
			return true
		})
		for _, e := range rec.Final {
			if e.Pair.Mod > revision {
				break
			}
			delete(want, e.Key)
			if !e.Delete {
				want[e.Key] = fmt.Sprint(e.Pair.Mod, e.Pair.Value)
			}
		}
		if err := errors.Join(err, state.Close()); err != nil || !maps.Equal(got, want) {
			c.problem("revision %d is restored as %v, it was %v; %v", revision, got, want, err)
			return
		}
	}
}
