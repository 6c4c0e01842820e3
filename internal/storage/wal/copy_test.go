package wal

import (
	"context"
	"errors"
	"path"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption"
)

// TestCopy checks that the copy of a log without its first segment has the same entries, hard state
// and snapshot records. Without keys the files are identical; with keys they contain no plaintext entry data.
func TestCopy(t *testing.T) {
	disk := newDisk(t)
	w := mustCreate(t, testOptions(disk))
	for i := base.Index(1); w.tail.seg.seq < 3; i += 2 {
		must(t, w.Append(state(1, 1, uint64(i)), marked(i, i+1), true))
	}
	must(t, w.Append(state(2, 1, 5), entriesOf(w.LastIndex(), w.LastIndex()+1, 2, 0), true)) // overrides one
	must(t, w.SaveSnapshot(5, 1, voters(1)))
	must(t, w.Close())
	all, err := Verify(disk, testDir, nil)
	must(t, err)
	segments := all.Segments[1:]
	segments[len(segments)-1].Bytes = all.EndOffset
	from := Position{Index: segments[0].First, Term: 1}
	w, want := mustOpen(t, testOptions(disk), from)
	must(t, w.Close())

	for what, keys := range map[string]*encryption.Keys{"plaintext": nil, "encrypted": keysOf(1, 1, 1)} {
		opts := testOptions(disk)
		opts.Dir, opts.Keys = "member/"+what, keys
		must(t, disk.MkdirAll(opts.Dir))
		var read int64
		must(t, Copy(t.Context(), opts, testDir, segments, func(n int) { read += int64(n) }))
		var bytes int64
		for _, info := range segments {
			bytes += info.Bytes
			copied, original := readFile(
				t,
				disk,
				path.Join(opts.Dir, info.Name),
			), readFile(
				t,
				disk,
				path.Join(testDir, info.Name),
			)
			if same := string(copied) == string(original[:info.Bytes]); same != (keys == nil) {
				t.Errorf("%s: the copy of %s equals the original = %v, want %v", what, info.Name, same, keys == nil)
			}
			if plain := strings.Contains(string(copied), "secret"); plain != (keys == nil) {
				t.Errorf("%s: %s contains plaintext = %v, want %v", what, info.Name, plain, keys == nil)
			}
		}
		if read != bytes {
			t.Errorf("%s: Copy reported %d bytes of progress, want %d", what, read, bytes)
		}
		w, got := mustOpen(t, opts, from)
		wantEntries(t, got.Entries, want.Entries)
		wantState(t, got.HardState, want.HardState)
		if n := len(got.Snapshots); n == 0 || n != len(want.Snapshots) || got.Snapshots[n-1].Index != 5 {
			t.Errorf("%s: snapshots %v, want %v", what, got.Snapshots, want.Snapshots)
		}
		must(t, w.Close())
	}
}

// TestCopyFails checks that corruption, a full disk and a canceled context each abort a copy.
func TestCopyFails(t *testing.T) {
	disk := newDisk(t)
	w := mustCreate(t, testOptions(disk))
	must(t, w.Append(state(1, 1, 1), marked(1, 2), true))
	must(t, w.Close())
	infos, err := Segments(disk, testDir)
	must(t, err)
	to := testOptions(disk)
	to.Dir = "member/copy"
	must(t, disk.MkdirAll(to.Dir))
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := Copy(ended, to, testDir, infos, func(int) {}); !errors.Is(err, context.Canceled) {
		t.Errorf("Copy with a canceled context = %v, want context.Canceled", err)
	}
	full := memfs.NewFaulty(disk)
	full.Inject(memfs.Rule{Op: memfs.OpWrite, Err: vfs.ErrNoSpace})
	to.FS = full
	if err := Copy(t.Context(), to, testDir, infos, func(int) {}); !errors.Is(err, vfs.ErrNoSpace) {
		t.Errorf("Copy to a full disk = %v, want ErrNoSpace", err)
	}
	to.FS = disk
	must(t, disk.Corrupt(path.Join(testDir, infos[0].Name), 200, 1))
	var damage *CorruptError
	if err := Copy(t.Context(), to, testDir, infos, func(int) {}); !errors.As(err, &damage) {
		t.Errorf("Copy of a damaged log = %v, want a CorruptError", err)
	}
}
