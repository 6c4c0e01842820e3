package revlog

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

func exists(t *testing.T, fsys vfs.FS, name string) bool {
	t.Helper()
	_, err := fsys.Stat(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	return err == nil
}

// TestRetire checks that views of a retired log stay readable, that the directory is deleted when the
// last view is released, and that calls that store anything fail.
func TestRetire(t *testing.T) {
	for _, inline := range []bool{false, true} {
		disk := memfs.NewMem()
		opts := smallOptions(disk)
		opts.Dir, opts.Inline = "member/revlog", inline
		must(t, disk.MkdirAll("member"))
		m := newModel(t, mustCreate(t, opts), 3)
		m.write(300, 200)
		man := m.log.Capture()
		must(t, m.log.SyncTo(man))
		m.log.Retain(man)
		old, newest := m.log.Publish(), m.log.Publish()
		if m.log.HasObsoleteFiles() {
			t.Error("a log that has replaced nothing reports obsolete files")
		}
		gone := m.log.Retire()
		if !m.log.HasObsoleteFiles() {
			t.Error("a retired log with open views reports no obsolete files")
		}

		if err := m.log.SyncTo(man); !errors.Is(err, ErrRetired) {
			t.Fatalf("SyncTo = %v, want ErrRetired", err)
		}
		if _, err := m.log.Reclaim(context.Background(), 0, nil); !errors.Is(err, ErrRetired) {
			t.Fatalf("Reclaim error = %v, want ErrRetired", err)
		}
		if err := m.log.SpaceOK(); !errors.Is(err, ErrRetired) {
			t.Fatalf("SpaceOK() = %v, want ErrRetired", err)
		}
		m.log.Stats()
		m.check(old, m.revs)
		old.Release()
		m.check(newest, m.revs)
		if !exists(t, disk, opts.Dir) {
			t.Fatal("the directory is gone while a view reads it")
		}
		newest.Release()
		<-gone
		if exists(t, disk, opts.Dir) || exists(t, disk.CrashClone(memfs.CrashLose, 0), opts.Dir) {
			t.Fatal("the directory is still there")
		}
		if disk.UsedBytes() != 0 {
			t.Fatalf("%d bytes are still in use", disk.UsedBytes())
		}
		must(t, m.log.Close())
	}
}

// TestRetireDuringReclaim checks that a rewrite in progress leaves no files.
func TestRetireDuringReclaim(t *testing.T) {
	disk := memfs.NewMem()
	m := newModel(t, mustCreate(t, smallOptions(disk)), 3)
	m.write(300, 200)
	m.killOld(m.main / 2)
	must(t, m.log.Rotate())
	var gone <-chan struct{}
	for gone == nil {
		more, err := m.log.Reclaim(context.Background(), 0, func(int) {
			if gone == nil {
				gone = m.log.Retire()
			}
		})
		if err != nil && !errors.Is(err, ErrRetired) {
			t.Fatal(err)
		}
		if !more && gone == nil {
			t.Fatal("nothing was rewritten")
		}
	}
	<-gone
	if disk.UsedBytes() != 0 {
		t.Fatalf("%d bytes are still in use", disk.UsedBytes())
	}
}

// TestCloseAfterRetire closes a retired log while a view is still read.
func TestCloseAfterRetire(t *testing.T) {
	disk := memfs.NewMem()
	m := newModel(t, mustCreate(t, smallOptions(disk)), 3)
	m.write(1, 10)
	v := m.log.Publish()
	m.log.Retire()
	must(t, m.log.Close())
	m.check(v, m.revs)
	v.Release()
	if !exists(t, disk, m.log.opts.Dir) {
		t.Fatal("a closed log deleted its directory")
	}
}

// TestRetireFails checks that failing to delete the directory is not an error.
func TestRetireFails(t *testing.T) {
	disk := memfs.NewMem()
	faulty := memfs.NewFaulty(disk)
	log := mustCreate(t, smallOptions(faulty))
	faulty.Inject(memfs.Rule{Op: memfs.OpRemove, Err: errors.New("injected")})
	<-log.Retire()
}

func TestDirNames(t *testing.T) {
	for name, want := range map[string]bool{
		"revlog": true, ReceivedDirName(7, 0): true, ReceivedDirName(1<<63, 12): true,
		"revlog-": false, "revlogs": false, "revlog-../x": false, "wal": false, "": false, "revlog-X": false,
		"revlog-/": false, "revlog-00000000000000000000000000000000000000000000000000000000000": false,
	} {
		if IsDirName(name) != want {
			t.Errorf("IsDirName(%q) = %v, want %v", name, !want, want)
		}
	}
	if got := ReceivedDirName(0xab, 0); got != "revlog-00000000000000ab" {
		t.Errorf("ReceivedDirName(0xab, 0) = %q, want \"revlog-00000000000000ab\"", got)
	}
}

// TestManifestNamesItsDirectory checks that the manifest of a received log has its directory's name,
// and cannot be used to open a log in another directory.
func TestManifestNamesItsDirectory(t *testing.T) {
	disk := memfs.NewMem()
	must(t, disk.MkdirAll("member"))
	opts := smallOptions(disk)
	opts.Dir = "member/" + ReceivedDirName(9, 0)
	m := newModel(t, mustCreate(t, opts), 1)
	m.write(1, 10)
	man := m.log.Capture()
	must(t, m.log.SyncTo(man))
	parsed, err := ParseManifest(man.AppendTo(nil))
	if err != nil || parsed.DirName() != ReceivedDirName(9, 0) {
		t.Fatalf("parsed manifest: DirName() = %q (error: %v), want %q", parsed.DirName(), err, ReceivedDirName(9, 0))
	}
	m.log.Retain(man, Manifest{Segments: []SegmentInfo{{ID: 99}}}) // of a log in another directory
	must(t, m.log.Close())
	wrong := opts
	wrong.Dir = "member/revlog"
	if _, err := Open(wrong, parsed); err == nil {
		t.Fatal("Open in the wrong directory succeeded, want an error")
	}
	opts.Older = []Manifest{{NextID: 100, Segments: []SegmentInfo{{ID: 1, Bytes: headerBytes}}}}
	log, err := Open(opts, parsed)
	must(t, err)
	v := log.Publish()
	m.check(v, m.revs)
	v.Release()
	must(t, log.Close())
	for _, bad := range []string{"revlog", "../x", "wal"} {
		parsed.Dir = bad
		if _, err := ParseManifest(parsed.AppendTo(nil)); err == nil {
			t.Errorf("ParseManifest with directory %q succeeded, want an error", bad)
		}
	}
}

func TestRemoveOthers(t *testing.T) {
	disk := memfs.NewMem()
	for _, d := range []string{"m/revlog", "m/revlog-01", "m/revlog-02/x", "m/snap", "m/wal"} {
		must(t, disk.MkdirAll(d))
	}
	removed, err := RemoveOthers(disk, "m", "revlog-01")
	if err != nil || !slices.Equal(removed, []string{"revlog", "revlog-02"}) {
		t.Fatalf("RemoveOthers = %v, %v; want [revlog revlog-02], nil", removed, err)
	}
	left, _ := disk.List("m")
	if !slices.Equal(left, []string{"revlog-01", "snap", "wal"}) {
		t.Fatalf("the directory holds %v, want [revlog-01 snap wal]", left)
	}
	faulty := memfs.NewFaulty(disk)
	faulty.Inject(memfs.Rule{Op: memfs.OpRemove, Err: errors.New("injected")})
	if _, err := RemoveOthers(faulty, "m"); err == nil {
		t.Fatal("RemoveOthers succeeded despite the injected fault, want an error")
	}
}

func TestRecordOutsideOfSegments(t *testing.T) {
	r := Record{Meta: Meta{Rev: base.Revision{Main: 5}, Create: 5, Version: 1, Key: []byte("k")}, KV: []byte("value")}
	b := AppendRecord(nil, &r)
	var got Record
	if err := DecodeRecord(b, &got); err != nil || string(got.KV) != "value" || got.Rev != r.Rev {
		t.Fatalf("DecodeRecord produced %+v, %v; want \"value\" at revision %v", got, err, r.Rev)
	}
	if RecordBytes(b) != int64(len(b)) || len(b) > MaxEncodedBytes {
		t.Fatalf("RecordBytes = %d, want %d and at most MaxEncodedBytes", RecordBytes(b), len(b))
	}
	b[len(b)-1] ^= 1
	if err := DecodeRecord(b, &got); err == nil {
		t.Fatal("DecodeRecord of a damaged record succeeded, want an error")
	}
}

// A view keeps the segments that Reclaim has replaced, and the log reports that.
func TestHasObsoleteFiles(t *testing.T) {
	opts := smallOptions(memfs.NewMem())
	opts.Inline = true
	m := newModel(t, mustCreate(t, opts), 3)
	m.write(300, 200)
	old := m.log.Publish()
	m.killOld(m.main)
	_, err := m.log.Reclaim(t.Context(), 0.1, nil)
	must(t, err)
	if !m.log.HasObsoleteFiles() {
		t.Error("with a view from before Reclaim: got no obsolete files, want some")
	}
	old.Release()
	m.log.Retain()
	if m.log.HasObsoleteFiles() {
		t.Error("after the view was released: got obsolete files, want none")
	}
	must(t, m.log.Close())
}
