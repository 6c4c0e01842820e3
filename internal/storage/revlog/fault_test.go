package revlog

import (
	"context"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io/fs"
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/testing/fakeclock"
)

func TestFullDiskIsToldOneSegmentAhead(t *testing.T) {
	disk := memfs.NewMem()
	fake := fakeclock.New(time.Unix(1, 0))
	opts := smallOptions(disk)
	opts.Clock = fake
	opts.SegmentBytes = 64 << 10
	m := newModel(t, mustCreate(t, opts), 7)
	disk.SetQuota(disk.UsedBytes()) // the first segment and the spares, no more

	// The first segment fills up. Then a spare is used, and no new spare can be created.
	for m.log.SpaceOK() == nil {
		m.write(1, 300)
	}
	if err := m.log.SpaceOK(); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("SpaceOK on a full disk = %v, want ErrNoSpace", err)
	}
	if err := m.log.Rotate(); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("Rotate on a full disk = %v, want ErrNoSpace", err)
	}
	for range 100 { // deletes and compactions still work
		m.write(1, 100)
	}
	// A checkpoint frees space, so it must not need any space itself, not even for the sidecar of
	// the full segment.
	man := m.log.Capture()
	if err := m.log.SyncTo(man); err != nil {
		t.Fatalf("SyncTo on a full disk = %v, want nil", err)
	}
	if _, err := disk.Stat(sidecarName(opts.Dir, man.Segments[0].ID)); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("Stat of the sidecar on a full disk: got %v, want ErrNotExist", err)
	}
	// The last spare is enough for one rewrite. Its space is free again only after a
	// checkpoint.
	sealed := m.log.Stats().Records / 2
	for _, rev := range m.revs[:sealed/2] {
		m.log.MarkDead(rev)
	}
	if ok, err := m.log.Reclaim(context.Background(), 0, nil); !ok || err != nil {
		t.Fatalf("Reclaim on a full disk = %v, %v; want true, nil", ok, err)
	}
	m.log.MarkDead(m.revs[sealed/2])
	if _, err := m.log.Reclaim(context.Background(), 0, nil); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("Reclaim without a spare file: error = %v, want ErrNoSpace", err)
	}
	for range 2 {
		man = m.log.Capture()
		must(t, m.log.SyncTo(man))
	}
	m.log.Retain(man)
	if ok, err := m.log.Reclaim(context.Background(), 0, nil); !ok || err != nil {
		t.Fatalf("Reclaim in the space that the first rewrite freed = %v, %v; want true, nil", ok, err)
	}

	disk.SetQuota(0)
	if err := m.log.SpaceOK(); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("SpaceOK asks the disk again too soon: %v", err)
	}
	fake.Advance(spareRetry)
	must(t, m.log.SpaceOK())
	must(t, m.log.SyncTo(m.log.Capture()))
	m.log.MarkDead(m.revs[sealed/2+1])
	if ok, err := m.log.Reclaim(context.Background(), 0, nil); !ok || err != nil {
		t.Fatalf("Reclaim with free space = %v, %v; want true, nil", ok, err)
	}
	v := m.log.Publish()
	m.check(v, m.revs[sealed/2+2:])
	v.Release()
	must(t, m.log.Close())
}

// TestReopenOnAFullDisk checks that the log opens, serves reads and rejects growth after something
// else has taken the active segment's space while the member was down.
func TestReopenOnAFullDisk(t *testing.T) {
	disk := memfs.NewMem()
	opts := smallOptions(disk)
	opts.SegmentBytes = 64 << 10
	m := newModel(t, mustCreate(t, opts), 8)
	m.write(30, 200)
	man := m.log.Capture()
	must(t, m.log.SyncTo(man))
	disk = disk.Crash(memfs.CrashKeep, 0)
	disk.SetQuota(1)
	opts.FS = disk
	l, err := Open(opts, man)
	must(t, err)
	m.log = l
	m.checkMetas(m.revs)
	if err := l.SpaceOK(); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("SpaceOK() = %v, want ErrNoSpace", err)
	}
	if err := m.tx(10); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("Append on a full disk: got %v, want ErrNoSpace", err)
	}
	if err := l.Close(); !errors.Is(err, vfs.ErrNoSpace) {
		t.Fatalf("Close() = %v, want ErrNoSpace", err)
	}
}

// TestStorageErrorsAreFinal injects one failure. After it, every call that stores
// anything must fail.
func TestStorageErrorsAreFinal(t *testing.T) {
	broken := errors.New("input/output error")
	for _, c := range []struct {
		name string
		rule memfs.Rule
	}{
		{"sync of a segment", memfs.Rule{Op: memfs.OpSync, Name: "*.seg"}},
		{"sync of a sidecar", memfs.Rule{Op: memfs.OpSync, Name: "*.tmp"}},
		{"sync of the directory", memfs.Rule{Op: memfs.OpSyncDir}},
		{"rename of a sidecar", memfs.Rule{Op: memfs.OpRename}},
		{"write of records", memfs.Rule{Op: memfs.OpWrite, Name: "*.seg", Short: 100}},
		{"cut of a segment", memfs.Rule{Op: memfs.OpTruncate}},
		{"creation of a segment", memfs.Rule{Op: memfs.OpCreate, Name: "*.seg"}},
		{"read back of a sealed segment", memfs.Rule{Op: memfs.OpRead, Name: "*.seg", FlipBit: 12345}},
	} {
		t.Run(c.name, func(t *testing.T) {
			disk := memfs.NewFaulty(memfs.NewMem())
			m := newModel(t, mustCreate(t, smallOptions(disk)), 9)
			if c.rule.FlipBit == 0 {
				c.rule.Err = broken
			}
			c.rule.Times = 1
			in := disk.Inject(c.rule)
			var first error
			for range 100 {
				first = m.tx(200)
				if first != nil {
					break
				}
			}
			if first == nil {
				first = m.log.SyncTo(m.log.Capture())
			}
			var damage *CorruptError
			if in.Hits() != 1 || !errors.Is(first, broken) && !errors.As(first, &damage) {
				t.Fatalf("%d faults were injected and %v was reported, want 1 and that fault or a CorruptError",
					in.Hits(), first)
			}
			for what, again := range map[string]error{
				"Append":  m.tx(10),
				"SyncTo":  m.log.SyncTo(m.log.Capture()),
				"Rotate":  m.log.Rotate(),
				"SpaceOK": m.log.SpaceOK(),
				"Close":   m.log.Close(),
			} {
				if !errors.Is(again, broken) && !errors.As(again, &damage) {
					t.Errorf("%s after the failure = %v, want the injected error or a CorruptError", what, again)
				}
			}
		})
	}
}

func TestReclaimStopsWithItsContext(t *testing.T) {
	disk := memfs.NewMem()
	m := newModel(t, mustCreate(t, smallOptions(disk)), 10)
	m.fill(4, 200)
	m.killOld(m.main)
	used, before := disk.UsedBytes(), m.log.Stats()
	ctx, cancel := context.WithCancel(context.Background())
	if ok, err := m.log.Reclaim(ctx, 0, func(int) { cancel() }); ok || !errors.Is(err, context.Canceled) {
		t.Fatalf("canceled Reclaim = %v, %v; want false, context.Canceled", ok, err)
	}
	if m.log.Stats() != before || disk.UsedBytes() != used {
		t.Fatal("a cancelled Reclaim left something behind")
	}
	if err := m.tx(10); err != nil {
		t.Fatalf("write after a canceled Reclaim failed: %v", err)
	}
}

// TestDeathDuringReclaim marks records as dead while their segment is rewritten.
func TestDeathDuringReclaim(t *testing.T) {
	m := newModel(t, mustCreate(t, smallOptions(memfs.NewMem())), 11)
	m.fill(4, 200)
	first := m.log.mu.set.sealed[0].tab
	m.log.MarkDead(first.rev(1))
	late := []base.Revision{first.rev(1), first.rev(0), first.rev(3)}
	ok, err := m.log.Reclaim(context.Background(), 0, func(int) {
		for _, rev := range late {
			m.log.MarkDead(rev)
		}
	})
	if !ok || err != nil {
		t.Fatalf("Reclaim = %v, %v; want true, nil", ok, err)
	}
	if n := m.log.Stats().DeadRecords; n != 2 {
		t.Fatalf("%d dead records after the rewrite, not the 2 that died meanwhile", n)
	}
	if ok, err := m.log.Reclaim(context.Background(), 0, nil); !ok || err != nil {
		t.Fatalf("Reclaim = %v, %v; want true, nil", ok, err)
	}
	m.log.MarkDead(late[0]) // ignored, because the record was already removed
	m.log.Publish().Release()
	if st := m.log.Stats(); st.DeadRecords != 0 || st.Records != int64(len(m.revs)-3) {
		t.Fatalf("Stats = %+v, want %d records and no dead ones", st, len(m.revs)-3)
	}
	m.checkMetas(append([]base.Revision{first.rev(2)}, m.revs[4:]...))
}

// TestCaptureKeepsItsFiles reclaims between Capture and Retain.
func TestCaptureKeepsItsFiles(t *testing.T) {
	disk := memfs.NewMem()
	m := newModel(t, mustCreate(t, smallOptions(disk)), 12)
	m.fill(4, 200)
	man := m.log.Capture()
	m.killOld(m.main)
	for {
		if ok, err := m.log.Reclaim(context.Background(), 0, nil); err != nil {
			t.Fatal(err)
		} else if !ok {
			break
		}
	}
	m.log.Publish().Release()
	m.log.Retain() // no checkpoint is on disk yet
	must(t, m.log.SyncTo(man))
	l, err := Open(smallOptions(disk.Crash(memfs.CrashLose, 0)), man)
	must(t, err)
	m.log = l
	m.checkMetas(m.revs)
}

// TestReclaimMeetsDamage rewrites a segment with a damaged record: the error is returned,
// nothing is lost, and the log still works.
func TestReclaimMeetsDamage(t *testing.T) {
	disk := memfs.NewMem()
	m := newModel(t, mustCreate(t, smallOptions(disk)), 21)
	m.fill(3, 200)
	src := m.log.mu.set.sealed[0].source
	from, _ := src.extent(2)
	must(t, disk.Corrupt(src.file.name, from+20, 4))
	m.log.MarkDead(src.tab.rev(0))
	ok, err := m.log.Reclaim(context.Background(), 0, nil)
	if ok {
		t.Fatal("a damaged record was carried along")
	}
	m.damage(err, src.file.name, from, "Reclaim")
	if err := m.tx(10); err != nil {
		t.Fatalf("write after Reclaim found damage failed: %v", err)
	}
}

func TestReclaimThatCannotSyncIsFinal(t *testing.T) {
	disk := memfs.NewFaulty(memfs.NewMem())
	m := newModel(t, mustCreate(t, smallOptions(disk)), 22)
	m.fill(3, 200)
	m.killOld(m.main)
	broken := errors.New("input/output error")
	disk.Inject(memfs.Rule{Op: memfs.OpSync, Err: broken})
	if ok, err := m.log.Reclaim(context.Background(), 0, nil); ok || !errors.Is(err, broken) {
		t.Fatalf("Reclaim = %v, %v; want false and the injected error", ok, err)
	}
	if err := m.tx(10); !errors.Is(err, broken) {
		t.Fatalf("Append after the failure: error = %v, want the injected error", err)
	}
}

// TestUnknownVersionsAreRejected opens files of a later release.
func TestUnknownVersionsAreRejected(t *testing.T) {
	header := appendHeader(nil, 5, 0)
	if why := checkHeader(header, 5); why != "" {
		t.Fatalf("checkHeader of a valid header = %q, want no complaint", why)
	}
	for _, c := range []struct {
		at   int
		want string
	}{
		{0, "not a segment"}, {8, "version"}, {12, "flags"}, {16, "this is segment"}, {28, "checksum"},
	} {
		b := appendHeader(nil, 5, 0)
		b[c.at] ^= 2
		if c.at < 28 {
			binary.LittleEndian.PutUint32(b[28:], crc32.Checksum(b[:28], crcTable))
		}
		if why := checkHeader(b, 5); !strings.Contains(why, c.want) {
			t.Errorf("checkHeader with byte %d changed = %q, want it to contain %q", c.at, why, c.want)
		}
	}
	side := newSidecarBuilder(5, nil)
	side.add(&Meta{Rev: base.Revision{Main: 2}}, 40)
	info := SegmentInfo{ID: 5, Bytes: side.end, Records: 1}
	b := side.finish()
	b[8] = 2
	fixSidecar(b)
	if _, err := parseSidecar(b, info, nil); err == nil || !strings.Contains(err.Error(), "version 2") {
		t.Errorf("parseSidecar error = %v, want it to mention version 2", err)
	}
}

// TestSyncWithoutSpace checks that a failed sync is never retried, whatever its error, because it may
// have dropped the data.
func TestSyncWithoutSpace(t *testing.T) {
	for _, rule := range []memfs.Rule{{Op: memfs.OpSync, Name: "*.seg"}, {Op: memfs.OpSyncDir}} {
		disk := memfs.NewFaulty(memfs.NewMem())
		l, err := Create(Options{FS: disk, Dir: "d", Inline: true})
		must(t, err)
		_, err = l.Append(&Meta{Rev: base.Revision{Main: 2}, Key: []byte("k")}, []byte("v"))
		must(t, err)
		rule.Err, rule.Times = vfs.ErrNoSpace, 1
		disk.Inject(rule)
		for range 2 {
			if err := l.SyncTo(l.Capture()); err == nil || errors.Is(err, vfs.ErrNoSpace) {
				t.Errorf("fault in %v: SyncTo = %v, want an error other than ErrNoSpace", rule.Op, err)
			}
		}
		_ = l.Close() // it has failed
	}
}

// TestKeyUsesReadError checks that an unreadable segment is not skipped, because its data key would
// then be deleted.
func TestKeyUsesReadError(t *testing.T) {
	disk, broken := memfs.NewFaulty(memfs.NewMem()), errors.New("input/output error")
	l, err := Create(Options{FS: disk, Dir: "d", Inline: true})
	must(t, err)
	must(t, l.Close())
	disk.Inject(memfs.Rule{Op: memfs.OpRead, Err: broken, Times: 1})
	if _, err := KeyUses(disk, "d"); !errors.Is(err, broken) {
		t.Error(err)
	}
}
