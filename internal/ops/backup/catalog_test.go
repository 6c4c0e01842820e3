package backup

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// day0 is when the histories of the tests begin.
var day0 = time.Date(2026, 12, 18, 2, 0, 0, 0, time.UTC)

func at(minutes int) time.Time { return day0.Add(time.Duration(minutes) * time.Minute) }

// listing is a store's list of objects.
type listing []Object

func (l *listing) base(minutes int, revision int64, history int) (dir string) {
	dir = baseName(at(minutes), revision, history)
	*l = append(*l, Object{dir + "/base.db.zst.age", 1000}, Object{dir + "/manifest.json", 100})
	return dir
}

func (l *listing) log(dir string, minutes int, from, to int64) string {
	name := LogFile{dir, from, to, at(minutes)}.object(logSuffix + ageSuffix)
	*l = append(*l, Object{name, 10})
	return name
}

func (l *listing) catalog() *Catalog {
	slices.SortFunc(*l, func(a, b Object) int { return strings.Compare(a.Name, b.Name) })
	return newCatalog(*l)
}

// TestCatalog covers log files from several members, a gap, an incomplete base, and a cluster that
// was restored from an older state.
func TestCatalog(t *testing.T) {
	var l listing
	l.base(-3000, 5, 1) // kept longer, without log files
	a := l.base(0, 100, 1)
	l.log(a, 1, 101, 150)
	l.log(a, 2, 140, 200) // overlaps: the next leader did not see the file before
	l.log(a, 3, 151, 180)
	b := l.base(10, 300, 1)
	l.log(b, 11, 290, 320)
	failed := baseName(at(20), 330, 1)
	l = append(l, Object{failed + "/base.db.zst.age", 7})
	l.log(failed, 21, 321, 400)
	c := l.catalog()
	if len(c.Bases) != 3 || len(c.Logs) != 5 {
		t.Errorf("%d bases, %d logs", len(c.Bases), len(c.Logs))
	}
	if want := []Gap{{201, 299, at(2), at(10)}}; !slices.Equal(c.Gaps, want) {
		t.Errorf("gaps %v, want %v", c.Gaps, want)
	}
	if rev, when, ok := c.Newest(); !ok || rev != 400 || !when.Equal(at(21)) {
		t.Errorf("newest: %d at %v", rev, when)
	}
	if !c.Oldest().Equal(at(0)) {
		t.Errorf("oldest: %v", c.Oldest())
	}
	if h := c.historyOf(400, at(60)); h != 1 {
		t.Errorf("history %d after a failed base", h)
	}
	if h := c.historyOf(399, at(60)); h != 2 {
		t.Errorf("history %d after a restore", h)
	}
	if h := c.historyOf(390, at(20)); h != 1 {
		t.Errorf("history %d of a base while log files are written", h)
	}
	again := l.base(30, 200, 2)
	l.log(again, 31, 201, 210)
	c = l.catalog()
	if rev, _, _ := c.Newest(); rev != 210 || len(c.Gaps) != 1 {
		t.Errorf("after a restore: newest %d, gaps %v", rev, c.Gaps)
	}
	if h := c.historyOf(250, at(60)); h != 2 {
		t.Errorf("history %d of the next base", h)
	}
}

// TestGaps covers a missing first log file after a base, and a missing log file with no later base.
func TestGaps(t *testing.T) {
	var l listing
	a := l.base(0, 100, 1)
	l.log(a, 2, 111, 120)
	b := l.base(10, 130, 1)
	l.log(b, 11, 131, 140)
	if want, c := []Gap{{101, 129, at(0), at(10)}}, l.catalog(); !slices.Equal(c.Gaps, want) {
		t.Errorf("gaps %v, want %v", c.Gaps, want)
	}
	l.log(b, 13, 151, 160)
	l.log(b, 14, 161, 170)
	c := l.catalog()
	if want := []Gap{{101, 129, at(0), at(10)}, {141, 170, at(11), at(14)}}; !slices.Equal(c.Gaps, want) {
		t.Errorf("gaps %v, want %v", c.Gaps, want)
	}
	if rev, _, _ := c.Newest(); rev != 140 {
		t.Errorf("newest: %d", rev)
	}
	if _, err := (&Reader{Catalog: c}).AtTime(
		t.Context(),
		at(14),
	); err == nil ||
		!strings.Contains(err.Error(), "was not saved; --revision 140 restores") {
		t.Errorf("a time in the gap: %v", err)
	}
}

// TestCover checks the chosen log files against the set of revisions that any log file contains.
func TestCover(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 2000 {
		var l listing
		dir := l.base(0, 1, 1)
		has := map[int64]bool{}
		for i := range r.IntN(12) {
			from := 1 + r.Int64N(40)
			to := from + r.Int64N(15)
			l.log(dir, i, from, to)
			for rev := from; rev <= to; rev++ {
				has[rev] = true
			}
		}
		from, to := r.Int64N(50), int64(0)
		to = from + r.Int64N(50)
		reached := from
		logs := l.catalog().cover(1, from, to)
		for _, f := range logs {
			if f.From > reached+1 || f.To <= reached || reached >= to {
				t.Fatalf("from %d to %d: %v", from, to, logs)
			}
			reached = f.To
		}
		if reached < to && has[reached+1] {
			t.Fatalf("from %d to %d: ends at %d: %v", from, to, reached, fmt.Sprint(logs))
		}
	}
}
