package revlog

import (
	"testing"

	"keelson/internal/base/vfs/memfs"
)

// TestOrphanedSpare checks that Open deletes old spares right after a crash, because the new spares
// need their space. Old spares have IDs below the manifest's NextID but are in no manifest.
func TestOrphanedSpare(t *testing.T) {
	opts := smallOptions(memfs.NewMem())
	m := newModel(t, mustCreate(t, opts), 1)
	fill := func(segments int) Manifest {
		m.fill(segments, 300)
		man := m.log.Capture()
		must(t, m.log.SyncTo(man))
		return man
	}
	older := fill(2)
	newest := fill(4)
	fill(6) // the old spares are in use now

	count := func() (n int) {
		names, err := opts.FS.List(opts.Dir)
		must(t, err)
		for _, name := range names {
			if _, suffix, ok := parseName(name); ok && suffix == segmentSuffix {
				n++
			}
		}
		return n
	}
	must(t, m.log.Close())
	for _, c := range []struct {
		older []Manifest
		want  int
	}{
		{nil, len(newest.Segments) + 2*spares}, // unknown what may be deleted
		{[]Manifest{older}, len(newest.Segments) + spares},
		{[]Manifest{}, len(newest.Segments) + spares},
	} {
		opts.Older = c.older
		l, err := Open(opts, newest)
		must(t, err)
		if n := count(); n != c.want { // with the new spares
			t.Errorf("%d segment files with %d older checkpoints known, want %d", n, len(c.older), c.want)
		}
		must(t, l.Close())
	}
}
