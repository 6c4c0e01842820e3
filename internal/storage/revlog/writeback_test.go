package revlog

import (
	"bytes"
	"context"
	"errors"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

// TestWriteChunks checks that everything is written, and the writeback of each chunk is awaited unless
// NoSync is set.
func TestWriteChunks(t *testing.T) {
	for _, noSync := range []bool{false, true} {
		disk := memfs.NewFaulty(memfs.NewMem())
		opts := smallOptions(disk)
		opts.NoSync = noSync
		l := mustCreate(t, opts)
		f, err := disk.Create(opts.Dir + "/x")
		must(t, err)
		want := bytes.Repeat([]byte("0123456789"), (2*WritebackBytes+10)/10)
		must(t, l.writeChunks(f, want, 7))
		got := make([]byte, len(want))
		if _, err := f.ReadAt(got, 7); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("ReadAt did not return the bytes written (error: %v)", err)
		}
		broken := errors.New("input/output error")
		disk.Inject(memfs.Rule{Op: memfs.OpWriteback, Nth: 3, Err: broken}) // the last chunk
		err = l.writeChunks(f, want, 7)
		if noSync && err != nil || !noSync && !errors.Is(err, broken) {
			t.Fatal(err)
		}
		must(t, errors.Join(f.Close(), l.Close()))
	}
}

// TestLostWritebackFailsTheLog checks that an error of the writeback during a rewrite fails the log,
// like a failed sync.
func TestLostWritebackFailsTheLog(t *testing.T) {
	broken := errors.New("input/output error")
	for _, name := range []string{"*.seg", "*.idx.tmp"} {
		disk := memfs.NewFaulty(memfs.NewMem())
		m := newModel(t, mustCreate(t, smallOptions(disk)), 5)
		for len(m.log.Publish().set.sealed) < 3 {
			m.write(1, 250)
		}
		m.killOld(m.main)
		lost := disk.Inject(memfs.Rule{Op: memfs.OpWriteback, Name: name, Err: broken, Times: 1})
		_, err := m.log.Reclaim(context.Background(), 1e-9, nil)
		if !errors.Is(err, broken) || lost.Hits() != 1 {
			t.Fatalf("%s: Reclaim returned %v after %d faults, want the injected error after 1",
				name, err, lost.Hits())
		}
		if err := m.log.SyncTo(m.log.Capture()); !errors.Is(err, broken) {
			t.Fatalf("%s: SyncTo after the failure = %v, want the injected error", name, err)
		}
		if err := m.log.Close(); !errors.Is(err, broken) {
			t.Fatal(err)
		}
	}
}

// TestWriteback checks that occasional calls to Writeback do not change the log. It runs on a real
// disk, where there is writeback to wait for.
func TestWriteback(t *testing.T) {
	opts := Options{FS: vfs.OS{}, Dir: t.TempDir(), SegmentBytes: 8 << 20}
	m := newModel(t, mustCreate(t, opts), 3)
	for m.log.Stats().Bytes < 20<<20 {
		m.write(8, 200<<10)
		must(t, m.log.Writeback())
		m.log.Publish().Release() // updates Stats
	}
	man := m.log.Capture()
	must(t, m.log.SyncTo(man))
	n := 0
	err := Walk(opts.FS, opts.Keys, opts.Dir, man, func(_ string, _ int64, r Record) error {
		if want := m.all[r.Rev]; string(want.kv) != string(r.KV) {
			t.Errorf("revision %v has another payload", r.Rev)
		}
		n++
		return nil
	})
	if err != nil || n != len(m.revs) {
		t.Fatalf("visited %d records, want %d (error: %v)", n, len(m.revs), err)
	}
	must(t, m.log.Close())
	if err := m.log.Writeback(); !errors.Is(err, ErrClosed) {
		t.Fatalf("Writeback after Close = %v, want ErrClosed", err)
	}
}

// TestWritebackFails checks that an error fails the log.
func TestWritebackFails(t *testing.T) {
	broken := errors.New("input/output error")
	disk := memfs.NewFaulty(memfs.NewMem())
	m := newModel(t, mustCreate(t, smallOptions(disk)), 4)
	m.write(1, 10)
	disk.Inject(memfs.Rule{Op: memfs.OpWrite, Name: "*.seg", Err: broken, Times: 1})
	for range 2 {
		if err := m.log.Writeback(); !errors.Is(err, broken) {
			t.Fatal(err)
		}
	}
	if err := m.tx(10); !errors.Is(err, broken) {
		t.Fatal(err)
	}
	if err := m.log.Close(); !errors.Is(err, broken) {
		t.Fatal(err)
	}
}
