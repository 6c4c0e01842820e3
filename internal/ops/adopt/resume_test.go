package adopt

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"strings"
	"sync"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/adopttest"
)

// interruption is the disk after a crash, with a description for error messages.
type interruption struct {
	disk *memfs.Mem
	at   string
}

func (c interruption) clone() *memfs.Mem { return c.disk.CrashClone(memfs.CrashKill, 0) }

// interruptions calls the work function and returns the disks that a crash before each of its disk operations
// would leave. While the new member is being built nothing else changes, so a sample of those steps is enough.
func interruptions(disk *memfs.Mem, d datadir.Dirs, what string, work func()) (all []interruption) {
	var mu sync.Mutex // the new logs have goroutines
	disk.OnOp(func(n int, op memfs.Op, name string) {
		mu.Lock()
		defer mu.Unlock()
		modes := []memfs.CrashMode{memfs.CrashLose, memfs.CrashRandom, memfs.CrashKill}
		if !cutOff(disk, d) && strings.Contains(name, "/"+adoptingDir+"/") {
			if n%8 != 0 {
				return
			}
			modes = modes[n%3:][:1]
		}
		for _, mode := range modes {
			at := fmt.Sprintf("%s, interrupted at step %d (%v %s, %v)", what, n, op, name, mode)
			all = append(all, interruption{disk.CrashClone(mode, uint64(n)), at})
		}
	})
	work()
	disk.OnOp(nil)
	return all
}

// filesInPlace returns the files that etcd would find.
func filesInPlace(t *testing.T, disk vfs.FS, d datadir.Dirs) map[string]string {
	t.Helper()
	files := map[string]string{}
	for _, p := range []place{inSnap, inWAL} {
		for name, content := range adopttest.Files(t, disk, p.of(d)) {
			if !strings.Contains(name, "/") {
				files[string(p)+"/"+name] = content
			}
		}
	}
	return files
}

// checkSafe checks that etcd either cannot start, or finds all its files and no plan to replace them.
func checkSafe(t *testing.T, c interruption, d datadir.Dirs, original map[string]string) {
	t.Helper()
	switch {
	case d.Fenced(c.disk):
	case cutOff(c.disk, d):
		t.Fatalf("%s: there is a plan but no fence", c.at)
	case !d.Guarded(c.disk) && !maps.Equal(original, filesInPlace(t, c.disk, d)):
		t.Fatalf("%s: etcd can start, but its files are not in place", c.at)
	}
}

// TestCommandsAfterInterruption interrupts Run and Undo at every step. Whichever of them comes next must
// reach its own goal, also if it is interrupted once more.
func TestCommandsAfterInterruption(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for layout, disk := range layouts(t) {
		d := dirsOf(layout)
		everything, original := adopttest.Files(t, disk, ""), filesInPlace(t, disk, d)
		run := func(disk vfs.FS) error {
			_, err := Run(t.Context(), options(disk, d))
			return err
		}
		undo := func(disk vfs.FS) error { return Undo(options(disk, d)) }
		cuts := interruptions(disk, d, layout+": Run", func() { must(t, run(disk)) })
		cuts = append(cuts, interruptions(disk, d, layout+": Undo", func() { must(t, undo(disk)) })...)
		for i, c := range cuts {
			checkSafe(t, c, d, original)
			if i%2 == 1 && Interrupted(c.disk, d) {
				c.disk.StopAfter(i % 47)
				_ = []func(vfs.FS) error{run, undo}[i/2%2](c.disk) // fails when the disk stops
				c = interruption{c.disk.Crash(memfs.CrashRandom, uint64(i)), c.at + " and in the next command"}
				checkSafe(t, c, d, original)
			}

			back := c.clone()
			if err := undo(back); err != nil {
				t.Fatalf("%s: Undo: %v", c.at, err)
			}
			if !maps.Equal(everything, adopttest.Files(t, back, "")) {
				t.Fatalf("%s: after Undo the disk does not have exactly etcd's files", c.at)
			}
			back = back.Crash(memfs.CrashLose, 0)
			if Interrupted(back, d) || !maps.Equal(original, filesInPlace(t, back, d)) {
				t.Fatalf("%s: the result of Undo is not durable", c.at)
			}

			if Due(c.disk, d) || Interrupted(c.disk, d) {
				if err := run(c.disk); err != nil {
					t.Fatalf("%s: Run: %v", c.at, err)
				}
			}
			if !d.Guarded(c.disk) || Interrupted(c.disk, d) || !maps.Equal(original, originalFiles(t, c.disk, d)) {
				t.Fatalf("%s: after Run, want the guard, the original, and neither fence nor plan", c.at)
			}
			if got := look(t, c.disk, d).records; got != good.Records {
				t.Fatalf("%s: got %d records after Run, want %d", c.at, got, good.Records)
			}
		}
	}
}

// TestEtcdPastTheFence lets etcd write wherever an interruption has left a plan and no guard, as an
// embedded etcd would, or any etcd after someone has deleted the fence. Its writes must survive.
func TestEtcdPastTheFence(t *testing.T) {
	d := inside
	later := adopttest.Etcd{Terms: []uint64{1, 1, 1, 1}, Commit: 4, Applied: 4, Term: 1, Records: 7}
	written := filesInPlace(t, etcd(t, later, d), d)
	disk := etcd(t, good, d)
	cuts := interruptions(disk, d, "Run and Undo", func() {
		_, err := Run(t.Context(), options(disk, d))
		must(t, errors.Join(err, Undo(options(disk, d))))
	})
	inPlace, inGap := 0, 0
	for _, c := range cuts {
		if !cutOff(c.disk, d) || d.Guarded(c.disk) {
			continue
		}
		hadDB := d.HasDB(c.disk)
		must(t, d.Unfence(c.disk))
		for name, content := range written {
			must(t, vfs.WriteFile(c.disk, path.Join(d.Member, name), []byte(content)))
		}
		if hadDB {
			inPlace++
			back := c.clone()
			must(t, Undo(options(back, d)))
			if !maps.Equal(written, filesInPlace(t, back, d)) {
				t.Fatalf("%s: Undo has changed etcd's newer files", c.at)
			}
		} else {
			inGap++
			wantStop := func(err error, want string) {
				t.Helper()
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Fatalf("%s: got error %v, want %q", c.at, err, want)
				}
			}
			before := adopttest.Files(t, c.disk, "")
			_, err := Run(t.Context(), options(c.disk, d))
			wantStop(err, "created a new database")
			wantStop(Undo(options(c.disk, d)), "created a new database")
			if !maps.Equal(before, adopttest.Files(t, c.disk, "")) {
				t.Fatalf("%s: a command that stopped has changed files", c.at)
			}
			must(t, c.disk.Remove(d.DB()))
			_, err = Run(t.Context(), options(c.disk, d))
			wantStop(err, "have changed since they were converted")
			must(t, Undo(options(c.disk, d)))
		}
		_, err := Run(t.Context(), options(c.disk, d))
		must(t, err)
		log, err := wal.Verify(c.disk, d.WAL, nil)
		must(t, err)
		if log.LastIndex != 4 {
			t.Fatalf("%s: the converted raft log ends at %d, want 4", c.at, log.LastIndex)
		}
	}
	if inPlace == 0 || inGap == 0 {
		t.Errorf("got %d interruptions with etcd's database in place and %d without, want some of each", inPlace, inGap)
	}
}

// TestUndoWithoutOriginal checks that Undo leaves Keelson's files alone if etcd's are incomplete.
func TestUndoWithoutOriginal(t *testing.T) {
	kept := inside.Subdir(originalDir)
	for _, removed := range []string{kept.DB(), kept.Checkpoints, kept.WAL} {
		disk := etcd(t, good, inside)
		adoptOn(t, disk)
		must(t, disk.RemoveAll(removed))
		before := adopttest.Files(t, disk, "")
		err := Undo(options(disk, inside))
		if err == nil || !maps.Equal(before, adopttest.Files(t, disk, "")) {
			t.Errorf("Undo without %s returned %v, want an error and no change", removed, err)
		}
	}
}

// TestSignalsHeld checks that signals are held whenever there is a plan.
func TestSignalsHeld(t *testing.T) {
	disk := etcd(t, good, inside)
	var mu sync.Mutex // the new logs have goroutines
	held := false
	set := func(to bool) {
		mu.Lock()
		defer mu.Unlock()
		held = to
	}
	o := options(disk, inside)
	o.HoldSignals = func(func()) func() {
		set(true)
		return func() { set(false) }
	}
	disk.OnOp(func(_ int, op memfs.Op, name string) {
		mu.Lock()
		defer mu.Unlock()
		if !held && cutOff(disk, inside) {
			t.Errorf("signals are not held at %v %s", op, name)
		}
	})
	_, err := Run(t.Context(), o)
	must(t, errors.Join(err, Undo(o)))
	if held {
		t.Error("signals are still held at the end")
	}
}

// TestSignalDuringCopy checks that a signal during the copy leaves the directory to etcd, because an
// operator who stops a slow conversion is likely to put etcd back.
func TestSignalDuringCopy(t *testing.T) {
	disk := etcd(t, good, inside)
	o := options(disk, inside)
	var interrupt func()
	o.HoldSignals = func(onSignal func()) func() {
		interrupt = onSignal
		return func() {}
	}
	o.Step = func(string, int64) (func(int), func()) {
		interrupt()
		return func(int) {}, func() {}
	}
	_, err := Run(t.Context(), o)
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("Run returned %v, want %v", err, context.Canceled)
	}
	if inside.Fenced(disk) || !inside.HasDB(disk) {
		t.Errorf("fenced: %v, has etcd's database: %v; want false and true", inside.Fenced(disk), inside.HasDB(disk))
	}
}
