package timeline

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// TestAgainstList compares a Timeline with a plain list of all points, both before and after a restart.
func TestAgainstList(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	var line Timeline
	var all []Point
	now, revision := time.UnixMilli(1_700_000_000_000), int64(1)
	for range 20_000 {
		now = now.Add(Step)
		if r.IntN(3) == 0 {
			revision += r.Int64N(100)
		}
		line.Note(now, revision)
		all = append(all, Point{now, revision})
	}
	if n := len(line.points); n > int(kept/Step)+1 {
		t.Errorf("the timeline has %d points, want at most %d", n, int(kept/Step)+1)
	}
	var again Timeline
	if err := again.Restore(line.AppendTo(nil)); err != nil {
		t.Fatal(err)
	}
	begin := len(all) - int(kept/Step)
	for range 2000 {
		i := begin + r.IntN(len(all)-begin)
		for _, l := range []*Timeline{&line, &again} {
			if p, ok := l.At(all[i].Time.Add(time.Duration(r.Int64N(int64(Step))))); !ok || p.Revision != all[i].Revision {
				t.Fatalf("at %v: %+v, %v, want revision %d", all[i].Time, p, ok, all[i].Revision)
			}
			p, ok := l.When(all[i].Revision)
			if first := firstWith(all, all[i].Revision); first >= begin && (!ok || !p.Time.Equal(all[first].Time)) {
				t.Fatalf("revision %d: %+v, %v, want %v", all[i].Revision, p, ok, all[first].Time)
			}
		}
	}
	if last := line.points[len(line.points)-1]; len(line.Between(revision, revision+9)) != 0 ||
		!slices.Equal(
			line.Between(last.Revision-1, last.Revision),
			line.points[slices.IndexFunc(line.points, func(p Point) bool { return p.Revision == last.Revision }):],
		) {
		t.Errorf("Between for the last revision = %v, want the points from revision %d on",
			line.Between(last.Revision-1, last.Revision), last.Revision)
	}
	if p, ok := line.At(now.Add(-48 * time.Hour)); ok || p != line.points[0] {
		t.Errorf("At(two days ago) = %+v, %v; want %+v, false", p, ok, line.points[0])
	}
	if p, ok := line.When(revision + 1); ok {
		t.Errorf("When(a future revision) = %+v, want no point", p)
	}
}

func firstWith(all []Point, revision int64) int {
	for i, p := range all {
		if p.Revision >= revision {
			return i
		}
	}
	return len(all)
}

// TestBackwards checks that setting the clock back, or installing an older state, drops the points
// that it contradicts.
func TestBackwards(t *testing.T) {
	var line Timeline
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	line.Note(at(100), 5)
	line.Note(at(200), 9)
	line.Note(at(150), 12) // the clock was set back
	if p, ok := line.At(at(300)); !ok || p != (Point{at(150), 12}) {
		t.Errorf("At(300) = %+v, %v; want revision 12 at 150", p, ok)
	}
	line.Note(at(400), 7) // an older snapshot was installed
	if p, ok := line.At(at(200)); !ok || p.Revision != 5 {
		t.Errorf("At(200) = %+v, %v; want revision 5", p, ok)
	}
}

func FuzzRestore(f *testing.F) {
	var line Timeline
	line.Note(time.UnixMilli(1000), 3)
	line.Note(time.UnixMilli(2000), 4)
	f.Add(line.AppendTo(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		var line, again Timeline
		if line.Restore(b) != nil {
			return
		}
		if err := again.Restore(line.AppendTo(nil)); err != nil {
			t.Fatal(err)
		}
	})
}
