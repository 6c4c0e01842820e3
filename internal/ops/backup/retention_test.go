package backup_test

import (
	"errors"
	"maps"
	"slices"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/ops/backup"
	"keelson/internal/testing/backuptest"
)

// live lets n days pass. Each has a log file with three revisions, a base, and a cleanup.
func live(t *testing.T, c *backuptest.Cluster, n int) {
	t.Helper()
	for range n {
		c.Now = c.Now.Add(day)
		logs(c, 1)
		c.Base()
		_, err := c.Writer.Expire(t.Context())
		must(t, err)
	}
}

func TestRetention(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	c.Config.Retention.Keep = 2
	live(t, c.Connect(f.writer()), 12)
	g := f.generation(1)
	if len(g.Bases) != 8+2 || len(g.Logs) != 7 {
		t.Errorf("%d bases and %d log files are left, want 10 and 7", len(g.Bases), len(g.Logs))
	}
	f.mustRestore(c, c.Revision()-7*3)
	must(t, errors.Join(f.verify(1), c.Check(t.Context(), f.reader(), g.PointAt(g.Bases[0].Position))))
}

// TestRetentionWhileIdle checks that bases at one position expire too.
func TestRetentionWhileIdle(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	for range 12 {
		c.Now = c.Now.Add(day)
		c.Base()
		_, err := c.Writer.Expire(t.Context())
		must(t, err)
	}
	if n := len(f.generation(1).Bases); n != 8 {
		t.Errorf("%d bases are left, want 8", n)
	}
	must(t, f.verify(1))
}

// TestRetentionWithWrongClock checks that a clock that is a year ahead for one base costs one day of history.
func TestRetentionWithWrongClock(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	live(t, c, 7)
	c.Now = c.Now.Add(365 * day)
	live(t, c, 1)
	c.Now = c.Now.Add(-367 * day)
	live(t, c, 1)
	f.mustRestore(c, 1+3)
}

// TestRetentionKeepsLogAcrossBase checks that the log file that spans a base on a branch is not deleted.
func TestRetentionKeepsLogAcrossBase(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	logs(c, 1)
	fork := c.Tip
	live(t, c, 1)
	c.Tip = fork // A new leader has seen neither the last log file nor the base.
	live(t, c, 7)
	f.mustRestore(c, fork.Revision)
	live(t, c, 2)
	f.mustRestore(c, c.Revision()-7*3)
	must(t, f.verify(1))
}

// TestRetentionChecksTheBaseFirst checks that nothing is deleted in favor of a damaged base.
func TestRetentionChecksTheBaseFirst(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	live(t, c, 7)
	f.objects[f.names("snapshot")[1]][300] ^= 1
	c.Now = c.Now.Add(day)
	logs(c, 1)
	c.Base()
	_, err := c.Writer.Expire(t.Context())
	wantError(t, "Expire", err, "hash")
	f.mustRestore(c, 1)
}

// TestRetentionIgnoresForeignObjects checks that forged backups are neither believed nor deleted.
func TestRetentionIgnoresForeignObjects(t *testing.T) {
	f := newFixture(t, true)
	c := f.start(1, 0, 0)
	live(t, c, 2)
	attacker := newFixture(t, true)
	live(t, attacker.start(1, 0, time.Hour), 20)
	for _, name := range slices.Concat(attacker.names("/base/"), attacker.names("/log/")) {
		f.objects[name] = attacker.objects[name]
	}
	before := f.names("")
	_, err := c.Writer.Expire(t.Context())
	if after := f.names(""); err != nil || !slices.Equal(after, before) {
		t.Errorf("Expire returned %v and left %d of %d objects, want all", err, len(after), len(before))
	}
}

// TestRetentionOfOtherGenerations checks that only an ancestor that has been silent loses its backups.
func TestRetentionOfOtherGenerations(t *testing.T) {
	for name, tc := range map[string]struct {
		parent  base.GenerationID
		running bool
		days    int
		expires bool
	}{
		"silent parent":            {1, false, 7, true},
		"parent within the period": {1, false, 6, false},
		"drill":                    {1, true, 9, false},
		"unrelated":                {0, false, 9, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, true)
			old := f.start(1, 0, 0)
			live(t, old, 3)
			c := f.start(2, tc.parent, 4*day)
			if tc.running {
				old.Log()
			}
			live(t, c, tc.days)
			if g := f.generation(1); tc.expires != (len(g.Logs) == 0 && len(g.Bases) == 1) {
				t.Fatalf("the old generation has %d bases and %d log files; want expiry: %v",
					len(g.Bases), len(g.Logs), tc.expires)
			}
			if !tc.expires {
				f.mustRestore(old, 1)
			} else if p, err := f.restoreTo(c, backup.Selector{}); p != c.Point() {
				t.Errorf("latest is %v, %v; want %v", p, err, c.Point())
			}
			f.mustRestore(old, old.Revision())
			must(t, f.verify(1))
		})
	}
}

// TestInterruptions lets the store fail from each call onward during a base, a merge and an expiry. The repository
// must stay intact, and the next member must be able to finish the work.
func TestInterruptions(t *testing.T) {
	errDown := errors.New("the store is down")
	work := func(c *backuptest.Cluster) error {
		_, base := c.TryBase()
		_, merge := c.Writer.Merge(t.Context())
		_, expire := c.Writer.Expire(t.Context())
		return errors.Join(base, merge, expire)
	}
	for allowed := 0; ; allowed++ {
		f := newFixture(t, false)
		c := f.start(1, 0, 0)
		c.Config.Retention.Period = day
		live(t, c.Connect(f.writer()), 1)
		oldest := c.Revision()
		logs(c, 3)
		c.Now = c.Now.Add(day)
		logs(c, 1)

		calls := 0
		f.fail = func(string, string) error {
			calls++
			if calls > allowed {
				return errDown
			}
			return nil
		}
		interrupted := work(c)
		f.fail = nil
		if err := f.verify(1); err != nil {
			t.Fatalf("after %d calls: %v", allowed, err)
		}
		must(t, work(c.Connect(f.writer())))
		f.mustRestore(c, oldest)
		must(t, f.verify(1))
		if left := len(f.names("/log/")); left != 2 || len(f.names("manifest")) != len(f.generation(1).Bases) {
			t.Fatalf("after %d calls and a retry, the store has %q; want two log files and only complete bases",
				allowed, slices.Sorted(maps.Keys(f.objects)))
		}
		if interrupted == nil {
			return
		}
	}
}
