package revlog

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption"
)

// TestEveryFlippedByteIsNoticed damages each byte of every file of a small log in turn.
// What is read must be what was written, or a CorruptError with file and offset.
func TestEveryFlippedByteIsNoticed(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for _, c := range []struct {
		disk *memfs.Mem
		keys *encryption.Keys
	}{{memfs.NewMem(), nil}, {memfs.NewMemWithoutMap(), nil}, {memfs.NewMem(), keysOf(1, 1)}} {
		disk := c.disk
		opts := smallOptions(disk)
		opts.Keys = c.keys
		opts.SegmentBytes = 1024
		m := newModel(t, mustCreate(t, opts), 4)
		for m.log.Stats().Segments < 3 || m.log.Publish().info.Records < 3 {
			m.write(1, 60)
		}
		man := m.log.Capture()
		must(t, m.log.SyncTo(man))
		flips := 0
		for _, info := range man.Segments {
			for _, name := range []string{segmentName("log", info.ID), sidecarName("log", info.ID)} {
				size := info.Bytes
				if strings.HasSuffix(name, sidecarSuffix) {
					if !info.Sealed {
						continue
					}
					st, err := disk.Stat(name)
					must(t, err)
					size = st.Size
				}
				for off := range size {
					flips++
					m.flip(opts, disk.CrashClone(memfs.CrashKeep, 0), man, info, name, off)
				}
			}
		}
		t.Logf("%d bytes flipped", flips)
	}
}

func (m *model) flip(opts Options, disk *memfs.Mem, man Manifest, info SegmentInfo, name string, off int64) {
	m.t.Helper()
	if err := disk.Corrupt(name, off, 1<<m.rng.IntN(8)); err != nil {
		m.t.Fatal(err)
	}
	what := fmt.Sprintf("byte %d of %s", off, name)
	opts.FS = disk
	l, err := Open(opts, man)
	sidecar := strings.HasSuffix(name, sidecarSuffix)
	header := !sidecar && off < firstRecord(m.log.app.file.key)
	switch {
	case sidecar:
		m.sidecarRepaired(l, err, disk, man, info, what)
		return
	case header || !info.Sealed:
		at := m.recordAt(info, off)
		if header {
			at = 0
		}
		m.damage(err, name, at, what)
		return
	case err != nil:
		m.t.Fatalf("%s: unexpected error: %v", what, err)
	}
	// Open reads no values, so damage to them is found by reading.
	v := l.Publish()
	at := m.recordAt(info, off)
	found := false
	for _, rev := range m.revs {
		rec, err := v.Record(rev)
		if err == nil {
			m.same(rec.Meta, rec.KV, rev)
			continue
		}
		found = true
		m.damage(err, name, at, what)
	}
	// The cipher does not check the checksum of an encrypted record. Walk does.
	if sum := opts.Keys != nil && off < at+4; found == sum {
		m.t.Fatalf("%s: damage detected by reading = %v, want %v", what, found, !sum)
	}
	if found {
		m.damage(v.Scan(base.Revision{}, base.Revision{Main: m.main + 1}, func(r Record) bool {
			m.same(r.Meta, r.KV, r.Rev)
			return true
		}), name, at, what+": scan")
	}
	m.damage(Walk(disk, opts.Keys, "log", man, func(string, int64, Record) error { return nil }), name, at, what+": walk")
	v.Release()
	if err := l.Close(); err != nil {
		m.t.Fatal(err)
	}
}

// sidecarRepaired expects a sidecar to be replaced by a good one.
func (m *model) sidecarRepaired(l *Log, err error, disk *memfs.Mem, man Manifest, info SegmentInfo, what string) {
	m.t.Helper()
	if err != nil {
		m.t.Fatalf("%s: error = %v, want the sidecar to be repaired", what, err)
	}
	m.checkMetas2(l)
	if _, err := readSidecar(disk, "log", info, l.mu.onDisk[info.ID].key); err != nil {
		m.t.Fatalf("%s: the sidecar is not made again: %v", what, err)
	}
	if err := l.SyncTo(l.Capture()); err != nil {
		m.t.Fatalf("%s: SyncTo failed: %v", what, err)
	}
	if err := l.Close(); err != nil {
		m.t.Fatal(err)
	}
}

func (m *model) checkMetas2(l *Log) {
	m.t.Helper()
	o := *m
	o.log = l
	o.checkMetas(m.revs)
	v := l.Publish()
	o.check(v, m.revs)
	v.Release()
}

// recordAt returns the start of the record that contains the byte at off.
func (m *model) recordAt(info SegmentInfo, off int64) int64 {
	for _, src := range m.log.mu.captured.sources() {
		for i := range src.tab.pos {
			from, to := src.extent(i)
			if src.file.id == info.ID && from <= off && off < to {
				return from
			}
		}
	}
	return 0
}

func (m *model) damage(err error, name string, off int64, what string) {
	m.t.Helper()
	var damage *CorruptError
	if !errors.As(err, &damage) {
		m.t.Fatalf("%s: error = %v, want a CorruptError", what, err)
	}
	if damage.File != name || damage.Offset != off {
		m.t.Fatalf("%s: error = %v, want damage at offset %d of %s", what, err, off, name)
	}
}

func TestShortAndMissingFiles(t *testing.T) {
	disk := memfs.NewMem()
	m := newModel(t, mustCreate(t, smallOptions(disk)), 5)
	m.fill(3, 300)
	man := m.log.Capture()
	must(t, m.log.SyncTo(man))
	first, active := man.Segments[0], man.active()
	for _, c := range []struct {
		name string
		hurt func(disk *memfs.Mem) error
		want string // text expected in the error; empty if the damage can be repaired
	}{
		{"sealed segment is short", cut(first.ID, first.Bytes-1), "ends here"},
		{"sealed segment is empty", cut(first.ID, 0), "ends here"},
		{"active segment is short", cut(active.ID, active.Bytes-1), "ends here"},
		{"sealed segment is gone", remove(segmentName("log", first.ID)), "it is missing"},
		{"sealed segment is older", zeroed(first.ID, first.Bytes), "older copy"},
		{"sidecar is gone", remove(sidecarName("log", first.ID)), ""},
		{"sealed segment is longer", cut(first.ID, first.Bytes+100), ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			disk := disk.CrashClone(memfs.CrashKeep, 0)
			must(t, c.hurt(disk))
			l, err := Open(smallOptions(disk), man)
			if c.want != "" {
				if err == nil || !strings.Contains(err.Error(), c.want) {
					t.Fatalf("opened with %v, want %q", err, c.want)
				}
				return
			}
			must(t, err)
			m.checkMetas2(l)
			must(t, l.Close())
		})
	}
}

func cut(id uint64, n int64) func(*memfs.Mem) error {
	return func(disk *memfs.Mem) error {
		f, err := disk.OpenReadWrite(segmentName("log", id))
		if err != nil {
			return err
		}
		return errors.Join(f.Truncate(n), f.Close())
	}
}

// zeroed overwrites the second half of a segment with zeros.
func zeroed(id uint64, n int64) func(*memfs.Mem) error {
	return func(disk *memfs.Mem) error { return errors.Join(cut(id, n/2)(disk), cut(id, n)(disk)) }
}

func remove(name string) func(*memfs.Mem) error {
	return func(disk *memfs.Mem) error { return disk.Remove(name) }
}

// TestTruncatedMapping checks that reading through the mapping of a truncated file, which
// causes a memory fault, returns an error.
func TestTruncatedMapping(t *testing.T) {
	for name, keys := range map[string]*encryption.Keys{"plain": nil, "encrypted": keysOf(1, 1)} {
		t.Run(name, func(t *testing.T) { testTruncatedMapping(t, keys) })
	}
}

func testTruncatedMapping(t *testing.T, keys *encryption.Keys) {
	opts := smallOptions(vfs.OS{})
	opts.Dir, opts.Keys = t.TempDir(), keys
	opts.SegmentBytes = 64 << 10
	m := newModel(t, mustCreate(t, opts), 6)
	m.fill(2, 1000)
	m.log.housekeep()
	v := m.log.Publish()
	src := v.sources()[0]
	if src.file.mapping.Load() == nil {
		return // this platform has no mappings
	}
	must(t, src.file.f.Truncate(8192))
	_, err := v.Get(src.tab.last())
	var damage *CorruptError
	if !errors.As(err, &damage) || damage.File != src.file.name {
		t.Fatalf("Get from a missing page: error = %v, want a CorruptError for the segment", err)
	}
	if _, err := v.Get(src.tab.first()); err != nil {
		t.Fatalf("Get from an intact page failed: %v", err)
	}
	all, err := v.GetAll(nil, []base.Revision{src.tab.first(), src.tab.last(), src.tab.first()})
	if !errors.As(err, &damage) || damage.File != src.file.name || len(all) != 1 {
		t.Fatalf("GetAll returned %d records, %v; want 1 and a CorruptError for %s", len(all), err, src.file.name)
	}
	v.Release()
	must(t, m.log.Close())
}
