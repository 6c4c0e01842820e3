package lostquorum

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"slices"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

// TestOverlay does the same random operations on an overlay and on a disk. The results must be equal,
// and the files below the overlay must not change.
func TestOverlay(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	below, plain := memfs.NewMem(), memfs.NewMem()
	for _, disk := range []vfs.FS{below, plain} {
		must(t, disk.MkdirAll("d"))
		must(t, vfs.WriteFile(disk, "d/0", bytes.Repeat([]byte("old"), blockBytes)))
		must(t, vfs.WriteFile(disk, "d/1", []byte("short")))
	}
	before := below.Ops()
	over := newOverlay(below)
	for step := range 3000 {
		name, other := fmt.Sprint("d/", rng.IntN(4)), fmt.Sprint("d/", rng.IntN(4))
		off, size, do := rng.Int64N(4*blockBytes), rng.IntN(2*blockBytes), rng.IntN(12)
		data := bytes.Repeat([]byte{byte(step)}, size)
		results := make([]string, 2)
		for i, disk := range []vfs.FS{over, plain} {
			results[i] = act(disk, do, name, other, off, data)
		}
		if results[0] != results[1] {
			t.Fatalf("step %d, action %d of %s: %.200s, want %.200s", step, do, name, results[0], results[1])
		}
	}
	must(t, over.close())
	names, err := below.List("d")
	if content, _ := vfs.ReadFile(
		below,
		"d/1",
		99,
	); err != nil || string(content) != "short" ||
		!slices.Equal(names, []string{"0", "1"}) {
		t.Errorf("after %d operations: names %v, content %q; want [0 1] and \"short\"",
			below.Ops()-before, names, content)
	}
}

// act does one operation and returns its result as text.
func act(disk vfs.FS, do int, name, other string, off int64, data []byte) string {
	kind := func(err error) string { return fmt.Sprint(err != nil, errors.Is(err, fs.ErrNotExist)) }
	switch do {
	case 0:
		_, err := disk.Create(name)
		return kind(err)
	case 1:
		return kind(disk.Remove(name))
	case 2:
		if name == other {
			return ""
		}
		return kind(disk.Rename(name, other))
	case 3:
		names, err := disk.List("d")
		return fmt.Sprint(names, kind(err))
	case 4:
		info, err := disk.Stat(name)
		return fmt.Sprint(info.Size, kind(err))
	case 5:
		b, err := vfs.ReadFile(disk, name, 1<<30)
		return string(b) + kind(err)
	}
	f, err := disk.OpenReadWrite(name)
	if err != nil {
		return kind(err)
	}
	switch do {
	case 6:
		err = f.Truncate(off)
	case 7:
		err = f.Preallocate(off)
	case 8, 9:
		_, err = f.WriteAt(data, off)
	default:
		var n int
		n, err = f.ReadAt(data, off)
		return fmt.Sprint(string(data[:n]), err)
	}
	return kind(err)
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
