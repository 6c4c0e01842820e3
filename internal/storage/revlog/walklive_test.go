package revlog

import (
	"errors"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
)

// TestWalkLive checks that WalkLive skips exactly the records that were dead at the capture, for every
// manifest encoding.
func TestWalkLive(t *testing.T) {
	for name, dead := range map[string]func(i int) bool{
		"none": func(int) bool { return false }, "all": func(int) bool { return true },
		"runs": func(i int) bool { return i/40%2 == 0 }, "bits": func(i int) bool { return i%3 == 1 },
	} {
		opts := smallOptions(memfs.NewMem())
		m := newModel(t, mustCreate(t, opts), 21)
		m.write(60, 200)
		var want []base.Revision
		for i, rev := range m.revs {
			if dead(i) {
				m.log.MarkDead(rev)
			} else {
				want = append(want, rev)
			}
		}
		captured := m.log.Capture()
		must(t, errors.Join(m.log.SyncTo(captured), m.log.Close()))
		parsed, err := ParseManifest(captured.AppendTo(nil))
		must(t, err)
		for _, man := range []Manifest{captured, parsed} {
			i := 0
			err := WalkLive(opts.FS, opts.Keys, opts.Dir, man, func(_ string, _ int64, r Record) error {
				if i >= len(want) || r.Rev != want[i] {
					t.Fatalf("%s: WalkLive yielded record %d at unexpected revision %v", name, i, r.Rev)
				}
				i++
				return nil
			})
			if err != nil || i != len(want) {
				t.Errorf("%s: WalkLive visited %d records, want %d (error: %v)", name, i, len(want), err)
			}
		}
	}
}
