package revlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

// checkpoint simulates a checkpoint file. It is kept in memory, so it is always written
// atomically.
type checkpoint struct {
	man   Manifest
	coded []byte          // the manifest, as in the file
	revs  []base.Revision // every record the log held at Capture
	live  []base.Revision // the subset of revs that was not marked dead
	stats Stats
}

// crashStory runs random operations on a log on a simulated disk. Before each call that
// changes the disk, it copies the disk, cuts the copy's power, and opens every checkpoint
// that must be usable.
type crashStory struct {
	*model
	opts      Options
	disk      *memfs.Mem
	seed      uint64
	onDisk    []checkpoint // oldest first, at most two
	dead      map[base.Revision]bool
	opens     int
	newestKey uint32
	// busy is set while a checkpoint or a rewrite is in progress.
	checkpointing, reclaiming bool
}

func (s *crashStory) run(epochs, steps int) {
	for epoch := range epochs {
		if epoch == 0 {
			s.log = mustCreate(s.t, s.opts)
		} else {
			s.reopen()
		}
		for range steps {
			s.step()
		}
	}
	if err := s.log.Close(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *crashStory) step() {
	switch n := s.rng.IntN(20); {
	case n < 13:
		if err := s.tx(250); err != nil {
			s.t.Fatal(err)
		}
	case n < 14:
		s.log.Publish().Release()
	case n < 15:
		s.kill()
	case n < 16:
		if err := s.log.Rotate(); err != nil {
			s.t.Fatal(err)
		}
	case n < 18:
		s.reclaim()
	default:
		s.checkpoint()
	}
	if s.opts.Keys != nil && s.rng.IntN(15) == 0 {
		s.rekey()
	}
}

// rekey switches encryption on or off, makes a new data key, or has everything written again. Old
// keys stay.
func (s *crashStory) rekey() {
	if s.rng.IntN(2) == 0 {
		s.newestKey++
	}
	numbers := make([]uint32, s.newestKey, s.newestKey+1)
	for i := range numbers {
		numbers[i] = uint32(i + 1)
	}
	if s.rng.IntN(3) == 0 {
		numbers = append(numbers, 0)
	}
	setKeys(s.opts.Keys, 1, 1+s.rng.Uint32N(s.newestKey), numbers...)
}

// meanwhile performs operations that may happen while another goroutine is working.
func (s *crashStory) meanwhile() {
	for range s.rng.IntN(3) {
		s.step()
	}
}

// kill marks superseded records as dead, all or some of them.
func (s *crashStory) kill() {
	for _, rev := range s.killOld(s.main - s.rng.Int64N(10)) {
		s.dead[rev] = true
	}
}

// reclaim rewrites segments, while the applier appends, marks and captures between any
// two transfers.
func (s *crashStory) reclaim() {
	if s.reclaiming {
		return
	}
	s.reclaiming = true
	defer func() { s.reclaiming = false }()
	if _, err := s.log.Reclaim(context.Background(), 0.3, func(int) { s.meanwhile() }); err != nil {
		s.t.Fatal(err)
	}
}

// checkpoint takes a checkpoint, performing the steps in the same order as the server. Neither the
// applier nor the reclaimer waits for the disk.
func (s *crashStory) checkpoint() {
	if s.checkpointing {
		return
	}
	s.checkpointing = true
	defer func() { s.checkpointing = false }()
	c := checkpoint{man: s.log.Capture(), stats: s.log.Stats()}
	c.revs, c.live = s.held()
	s.meanwhile()
	if err := s.log.SyncTo(c.man); err != nil {
		s.t.Fatal(err)
	}
	c.coded = c.man.AppendTo(nil)  // encoded later, but has the state of the capture
	s.onDisk = append(s.onDisk, c) // written, synced, renamed
	s.onDisk = s.onDisk[max(0, len(s.onDisk)-2):]
	s.meanwhile()
	var mans []Manifest
	for _, c := range s.onDisk {
		mans = append(mans, c.man)
	}
	s.log.Retain(mans...)
}

// held reads all records of the log and checks that they include every live one, and
// that Metas yields exactly the live ones.
func (s *crashStory) held() (revs, live []base.Revision) {
	v := s.log.Publish()
	defer v.Release()
	err := v.Scan(base.Revision{}, base.Revision{Main: s.main + 1}, func(r Record) bool {
		revs = append(revs, r.Rev)
		return true
	})
	if err != nil {
		s.t.Fatal(err)
	}
	i := 0
	for _, rev := range s.revs {
		switch {
		case i < len(revs) && revs[i] == rev:
			i++
		case !s.dead[rev]:
			s.t.Fatalf("live record %v is lost", rev)
		}
	}
	if i != len(revs) {
		s.t.Fatalf("the log holds %v, which was never appended or is out of order", revs[i])
	}
	for _, rev := range revs {
		if !s.dead[rev] {
			live = append(live, rev)
		}
	}
	s.checkMetas(live)
	return revs, live
}

// crash cuts the power of a copy of the disk and opens the checkpoints on it.
func (s *crashStory) crash(n int, op memfs.Op, name string) {
	for _, c := range s.onDisk {
		mode := memfs.CrashRandom
		if n%8 == 0 {
			mode = memfs.CrashLose
		}
		s.opens++
		s.verify(
			c,
			s.disk.CrashClone(mode, s.seed*1e6+uint64(n)),
			fmt.Sprintf("crash (%v) before %v of %s, call %d", mode, op, name, n),
		)
	}
}

func (s *crashStory) verify(c checkpoint, disk *memfs.Mem, when string) {
	s.t.Helper()
	opts := s.opts
	opts.FS = disk
	man, err := ParseManifest(c.coded)
	if err != nil {
		s.t.Fatalf("seed %d: %s: ParseManifest failed: %v", s.seed, when, err)
	}
	l, err := Open(opts, man)
	if err != nil {
		s.t.Fatalf("seed %d: %s: Open failed: %v", s.seed, when, err)
	}
	m := &model{t: s.t, log: l, all: s.all, main: s.main}
	v := l.Publish()
	m.check(v, c.revs)
	m.checkMetas(c.live)
	v.Release()
	if active := man.active().ID; l.app.file.id == active { // else its key is outdated
		if st := l.Stats(); st != c.stats {
			s.t.Fatalf("seed %d: %s: reopened as %+v instead of %+v", s.seed, when, st, c.stats)
		}
		again := l.Capture()
		again.NextID = man.NextID // it created a spare segment
		if !bytes.Equal(again.AppendTo(nil), c.coded) {
			s.t.Fatalf("seed %d: %s: reopened as %v instead of %v", s.seed, when, again, c.man)
		}
	} else if number, _, err := keyUse(l.opts.FS, segmentName(l.opts.Dir, active), active); err != nil ||
		!opts.Keys.Outdated(number) {
		s.t.Fatalf("seed %d: %s: the active segment under key %d was replaced: %v", s.seed, when, number, err)
	}
	s.verifyReclaim(m, c, when)
	if err := l.Close(); err != nil {
		s.t.Fatalf("seed %d: %s: Close failed: %v", s.seed, when, err)
	}
}

// verifyReclaim reclaims in the reopened log: exactly the dead records must be removed,
// also after another restart.
func (s *crashStory) verifyReclaim(m *model, c checkpoint, when string) {
	if s.opens%8 != 0 {
		return
	}
	l := m.log
	if err := l.Rotate(); err != nil {
		s.t.Fatalf("seed %d: %s: Rotate failed: %v", s.seed, when, err)
	}
	for more := true; more; {
		var err error
		if more, err = l.Reclaim(context.Background(), 0, nil); err != nil {
			s.t.Fatalf("seed %d: %s: Reclaim failed: %v", s.seed, when, err)
		}
	}
	m.checkMetas(c.live)
	man := l.Capture()
	if err := l.SyncTo(man); err != nil {
		s.t.Fatalf("seed %d: %s: SyncTo failed: %v", s.seed, when, err)
	}
	l.Retain(man)
	uses := keyUses(s.t, l)
	for number := range uses {
		if l.opts.Keys.Outdated(number) {
			s.t.Fatalf("seed %d: %s: after rewriting everything there are files under key %d: %v", s.seed, when, number, uses)
		}
	}
	opts := l.opts
	opts.FS = l.opts.FS.(*memfs.Mem).CrashClone(memfs.CrashRandom, s.seed)
	next, err := Open(opts, man)
	if err != nil {
		s.t.Fatalf("seed %d: %s: Open after the second crash failed: %v", s.seed, when, err)
	}
	after := &model{t: s.t, log: next, all: s.all, main: s.main}
	v := next.Publish()
	after.check(v, c.live)
	v.Release()
	if err := next.Close(); err != nil {
		s.t.Fatalf("seed %d: %s: Close failed: %v", s.seed, when, err)
	}
}

// reopen cuts the power and continues from a checkpoint, usually the newest.
func (s *crashStory) reopen() {
	if len(s.onDisk) == 0 {
		s.checkpoint()
	}
	i := len(s.onDisk) - 1
	if s.rng.IntN(4) == 0 {
		i = 0 // the newest checkpoint file is broken
	}
	c := s.onDisk[i]
	s.onDisk = s.onDisk[:i+1]
	old := s.log
	s.disk.OnOp(nil)
	s.disk = s.disk.Crash(memfs.CrashRandom, s.rng.Uint64())
	// The old log's files are on a disk without power.
	if err := old.Close(); err != nil && !errors.Is(err, memfs.ErrPowerLost) {
		s.t.Fatal(err)
	}
	s.opts.FS = s.disk
	s.disk.OnOp(s.crash)

	s.revs = c.revs
	s.main = 1
	s.dead = map[base.Revision]bool{}
	s.last = map[string]base.Revision{}
	for _, rev := range s.revs {
		s.main = max(s.main, rev.Main)
		s.last[string(s.all[rev].meta.Key)] = rev
		s.dead[rev] = !slices.Contains(c.live, rev)
	}
	// New records get unused revisions, because the model stores only one record per revision.
	s.main += 1000
	man, err := ParseManifest(c.coded)
	if err != nil {
		s.t.Fatal(err)
	}
	if s.log, err = Open(s.opts, man); err != nil {
		s.t.Fatalf("seed %d: Open failed: %v", s.seed, err)
	}
}

// FuzzCrashAtEveryWrite runs one crashStory per seed. A failure prints the seed; add it below to
// replay it. In half of the runs, the log is converted between plaintext and several data keys.
func FuzzCrashAtEveryWrite(f *testing.F) {
	for seed := range uint64(4) {
		if testing.Short() && seed != 1 {
			continue
		}
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		disk := memfs.NewMem()
		if seed%2 == 1 {
			disk = memfs.NewMemWithoutMap()
		}
		s := &crashStory{disk: disk, opts: smallOptions(disk), seed: seed, dead: map[base.Revision]bool{}}
		s.opts.SegmentBytes = 2048
		if seed/2%2 == 1 {
			s.newestKey = 1
			s.opts.Keys = keysOf(1, 1)
		}
		s.model = newModel(t, nil, seed)
		disk.OnOp(s.crash)
		s.run(4, 30)
		t.Logf("%d crashes, %d records", s.opens, len(s.all))
	})
}

// TestCreateForgetsAnUnfinishedLife creates a log in a directory where a first run ended
// before its first checkpoint.
func TestCreateForgetsAnUnfinishedLife(t *testing.T) {
	disk := memfs.NewMem()
	m := newModel(t, mustCreate(t, smallOptions(disk)), 3)
	m.write(50, 300)
	m.log.housekeep()
	disk = disk.Crash(memfs.CrashKeep, 1)
	opts := smallOptions(disk)
	l := mustCreate(t, opts)
	m.log = l
	m.checkMetas(nil)
	names, err := disk.List("log")
	must(t, err)
	if want := []string{
		"0000000000000001.seg",
		"0000000000000002.seg",
		"0000000000000003.seg",
	}; !slices.Equal(
		names,
		want,
	) {
		t.Fatalf("files %v, want %v", names, want)
	}
	must(t, l.Close())
}

// busyFS calls a function while segments are synced: after the device has the data, and
// before the sync returns.
type busyFS struct {
	vfs.FS
	meanwhile func()
}

type busyFile struct {
	vfs.File
	fs *busyFS
}

func (b *busyFS) Create(name string) (vfs.File, error) {
	f, err := b.FS.Create(name)
	if err != nil {
		return nil, err
	}
	return busyFile{f, b}, nil
}

func (b *busyFS) OpenReadWrite(name string) (vfs.File, error) {
	f, err := b.FS.OpenReadWrite(name)
	if err != nil {
		return nil, err
	}
	return busyFile{f, b}, nil
}

func (f busyFile) SyncData() error {
	err := f.File.SyncData()
	if do := f.fs.meanwhile; do != nil {
		f.fs.meanwhile = nil
		do()
	}
	return err
}

// TestWrittenDuringSync checks that data written during a sync is covered by the next sync.
func TestWrittenDuringSync(t *testing.T) {
	disk := memfs.NewMem()
	busy := &busyFS{FS: disk}
	opts := smallOptions(busy)
	opts.SegmentBytes = 1 << 20
	m := newModel(t, mustCreate(t, opts), 5)
	write := func() {
		m.write(10, 100)
		must(t, m.log.flush())
	}
	write()
	busy.meanwhile = write
	var man Manifest
	for range 2 {
		man = m.log.Capture()
		must(t, m.log.SyncTo(man))
	}
	if busy.meanwhile != nil {
		t.Fatal("nothing was synced")
	}
	n := 0
	err := Walk(
		disk.CrashClone(memfs.CrashLose, 0),
		opts.Keys,
		opts.Dir,
		man,
		func(string, int64, Record) error { n++; return nil },
	)
	if err != nil || n != len(m.revs) {
		t.Errorf("got %d records, want %d (error: %v)", n, len(m.revs), err)
	}
	must(t, m.log.Close())
}
