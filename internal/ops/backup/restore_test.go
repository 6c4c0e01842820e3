package backup

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// TestAnyRevision checks that in random histories with compactions, missing log files, several bases and merged
// hours, every revision is restored exactly. Only a revision in a gap may be an error.
func TestAnyRevision(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for seed := range uint64(4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { testAnyRevision(t, rand.New(rand.NewPCG(seed, 1))) })
	}
}

func testAnyRevision(t *testing.T, rng *rand.Rand) {
	r, _, ids := newRepository(t)
	c := newCluster(t, rng)
	c.write()
	m, err := c.base(r)
	must(t, err)
	first, saved := m.Revision, m.Revision
	covered := map[int64]bool{saved: true}
	for range 40 {
		for range 1 + rng.IntN(120) {
			c.write()
		}
		switch rng.IntN(10) {
		case 0: // the repository was not available
			c.compacted = c.revision()
			saved = c.revision()
			m, err = c.base(r)
			must(t, err)
			covered[saved] = true
		case 1:
			m, err = c.base(r)
			must(t, err)
			fallthrough
		default:
			must(t, c.log(r, m.Base, max(first+1, saved+1-rng.Int64N(20))))
			for ; saved < c.revision(); saved++ {
				covered[saved+1] = true
			}
		}
		if rng.IntN(4) == 0 && c.revision() > 2 {
			c.compacted = max(c.compacted, rng.Int64N(c.revision()))
		}
	}
	for _, merged := range []bool{false, true} {
		reader, err := NewReader(t.Context(), r.Store, ids)
		must(t, err)
		if latest := reader.Latest(); latest.Revision != c.revision() || latest.Newer != 0 {
			t.Fatalf("latest: %+v, the store is at %d", latest, c.revision())
		}
		for range 25 {
			rev := first + rng.Int64N(c.revision()-first+1)
			byRevision, err := reader.AtRevision(t.Context(), rev)
			if err != nil && !covered[rev] {
				continue
			}
			must(t, err)
			must(t, c.compare(reader, byRevision))
			if !covered[rev] {
				continue
			}
			byTime, err := reader.AtTime(t.Context(), timeOf(rev).Add(time.Duration(rng.Int64N(int64(time.Second)))))
			if err != nil && !covered[rev+1] {
				continue
			}
			must(t, err)
			if byTime.Revision != rev || !byTime.Time.Equal(byRevision.Time) || byTime.Newer != c.revision()-rev {
				t.Fatalf("revision %d: by time %+v, by revision %+v", rev, byTime, byRevision)
			}
		}
		n, err := r.Merge(t.Context(), reader.Catalog, timeOf(c.revision()).Add(3*time.Hour))
		must(t, err)
		if n > 0 == merged {
			t.Fatalf("%d of %d log files were merged", n, len(reader.Logs))
		}
	}
}

// TestLosses checks that the error for a missing or damaged object names it, and its content is not used. After
// Skip the state is restored from other objects, if they have it.
func TestLosses(t *testing.T) {
	r, disk, ids := newRepository(t)
	c := newCluster(t, rand.New(rand.NewPCG(5, 5)))
	c.write()
	first, err := c.base(r)
	must(t, err)
	for range 3 {
		from := c.revision() + 1
		for range 50 {
			c.write()
		}
		must(t, c.log(r, first.Base, from))
	}
	c.compacted = c.revision()
	second, err := c.base(r)
	must(t, err)
	objects, err := r.Store.List(t.Context(), "")
	must(t, err)
	harm := map[string]func(b []byte) []byte{
		"missing":   nil,
		"truncated": func(b []byte) []byte { return b[:len(b)*2/3] },
		"empty":     func(b []byte) []byte { return nil },
		"flipped":   func(b []byte) []byte { b[len(b)/2] ^= 4; return b },
		"longer":    func(b []byte) []byte { return append(b, "more"...) },
	}
	for _, o := range objects {
		if o.Name == markName || strings.HasSuffix(o.Name, manifestName) {
			continue
		}
		for what, change := range harm {
			name := "/backup/etcd/" + o.Name
			was := readAll(t, disk, name)
			reader, err := NewReader(t.Context(), r.Store, ids)
			must(t, err)
			must(t, disk.Remove(name))
			if change != nil {
				writeAll(t, disk, name, change(append([]byte(nil), was...)))
			}
			wanted := Moment{Revision: second.Revision - 1} // needs all log files
			if strings.HasPrefix(o.Name, second.Base) {
				wanted = reader.Latest()
			}
			var damage *DamagedError
			if err := c.compare(reader, wanted); !errors.As(err, &damage) || damage.Name != o.Name {
				t.Errorf("%s is %s: %v", o.Name, what, err)
			}
			reader.Skip(o.Name)
			if err := c.compare(reader, wanted); (err == nil) != strings.HasPrefix(o.Name, second.Base) {
				t.Errorf("%s is %s and skipped: %v", o.Name, what, err)
			}
			writeAll(t, disk, name, was)
		}
	}
}
