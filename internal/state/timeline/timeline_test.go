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
		now = now.Add(coarseStep)
		if r.IntN(3) == 0 {
			revision += r.Int64N(100)
		}
		line.Note(now, revision)
		all = append(all, Point{now, revision})
	}
	if n := len(line.points); n > int(kept/coarseStep)+1 {
		t.Errorf("the timeline has %d points, want at most %d", n, int(kept/coarseStep)+1)
	}
	var again Timeline
	if err := again.Restore(line.AppendTo(nil)); err != nil {
		t.Fatal(err)
	}
	begin := len(all) - int(kept/coarseStep)
	for range 2000 {
		i := begin + r.IntN(len(all)-begin)
		for _, l := range []*Timeline{&line, &again} {
			if p, ok := l.At(all[i].Time.Add(time.Duration(r.Int64N(int64(coarseStep))))); !ok || p.Revision != all[i].Revision {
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

// TestClockSetBack checks that a time that occurred twice selects no write from after its first occurrence, and that
// the next point covers its second occurrence.
func TestClockSetBack(t *testing.T) {
	var line Timeline
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	for _, p := range []Point{{at(100), 5}, {at(160), 7}, {at(200), 9}, {at(150), 12}, {at(170), 13}, {at(210), 14}} {
		line.Note(p.Time, p.Revision)
	}
	if want := []Point{{at(100), 5}, {at(200), 13}, {at(210), 14}}; !slices.Equal(line.points, want) {
		t.Errorf("after the clock was set back, the points are %v, want %v", line.points, want)
	}
	line.Note(at(400), 7) // an older snapshot was installed
	if p, ok := line.At(at(300)); !ok || p.Revision != 5 {
		t.Errorf("At(300) = %+v, %v; want revision 5", p, ok)
	}
	line.Note(at(400).AddDate(1, 0, 0), 8)
	line.Note(at(410), 9)
	if p, ok := line.At(at(410)); !ok || p.Revision != 9 {
		t.Errorf("after the clock was a year ahead, At(410) = %+v, %v; want revision 9", p, ok)
	}
}

func TestTimesAreRoundedUp(t *testing.T) {
	var line Timeline
	line.Note(time.Unix(1, 0), 1)
	line.Note(time.Unix(2, 900_000), 2)
	if p, _ := line.At(time.Unix(2, 0)); p.Revision != 1 {
		t.Errorf("At(just before revision 2 was noted) = %+v, want revision 1", p)
	}
}

// TestBusyStore checks that thinning bounds the points, spares the recent ones, and never dates a write too early.
func TestBusyStore(t *testing.T) {
	var line Timeline
	const writes = 500_000
	at := func(revision int64) time.Time { return time.Unix(1e9, 0).Add(time.Duration(revision) * Step) }
	for revision := range int64(writes) {
		line.Note(at(revision), revision)
		if len(line.points) > maxPoints {
			t.Fatalf("the timeline has %d points, want at most %d", len(line.points), maxPoints)
		}
	}
	for revision := writes - int64(kept/Step); revision < writes; revision += 7 {
		oldest := revision - int64(coarseStep/Step)
		if at(writes).Sub(at(revision)) < recent {
			oldest = revision
		}
		if p, _ := line.At(at(revision)); p.Revision < oldest || p.Revision > revision {
			t.Fatalf("At(%v) = %+v, want a revision from %d to %d", at(revision), p, oldest, revision)
		}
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
