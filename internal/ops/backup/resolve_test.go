package backup_test

import (
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/ops/backup"
	"keelson/internal/testing/backuptest"
)

// TestLatestGeneration checks which generation "latest" and a time stand for as a repository gains generations.
func TestLatestGeneration(t *testing.T) {
	f := newFixture(t, true)
	want := func(s backup.Selector, id base.GenerationID) {
		t.Helper()
		if res, err := f.resolve(s); err != nil || res.Generation != id {
			t.Fatalf("Resolve(%+v) = %v, %v; want generation %v", s, res.Point, err, id)
		}
	}
	ambiguous := func(s backup.Selector, a, b *backuptest.Cluster) {
		t.Helper()
		_, err := f.resolve(s)
		wantError(t, "Resolve", err, a.Point().String(), b.Point().String())
	}
	first := f.start(1, 0, 0)
	logs(first, 2)

	// A restore supersedes its parent, and a second restore supersedes the first.
	logs(f.start(2, 1, time.Hour), 1)
	want(backup.Selector{}, 2)
	third := f.start(3, 1, 2*time.Hour)
	logs(third, 1)
	want(backup.Selector{}, 3)
	if res, _ := f.resolve(backup.Selector{}); !strings.Contains(strings.Join(res.Warnings, ""), "0000000000000002") {
		t.Errorf("the warnings for latest are %q, want one about the writes of generation 2", res.Warnings)
	}
	want(backup.Selector{Time: backuptest.Start.Add(time.Minute)}, 1)
	want(backup.Selector{Time: backuptest.Start.Add(61 * time.Minute)}, 2)
	want(backup.Selector{Time: backuptest.Start.Add(61 * time.Minute), Within: 3}, 2)
	want(backup.Selector{Revision: 7}, 1)
	ambiguous(backup.Selector{Revision: 2}, first, third)

	t.Run("damage does not select an older generation", func(t *testing.T) {
		damaged := f.clone(t)
		for _, name := range damaged.names(base.GenerationID(3).String()) {
			damaged.objects[name] = nil
		}
		_, err := damaged.resolve(backup.Selector{})
		wantError(t, "Resolve", err, "damaged")
	})

	// A drill does not supersede a cluster that is still running, even if that cluster is idle.
	drill := f.start(4, 3, 3*time.Hour)
	third.Log()
	ambiguous(backup.Selector{}, third, drill)
	for _, name := range f.names(base.GenerationID(4).String()) {
		delete(f.objects, name)
	}
	want(backup.Selector{}, 3)

	// An unrelated cluster supersedes nothing.
	ambiguous(backup.Selector{}, third, f.start(5, 0, 4*time.Hour))
}

// TestSilenceDoesNotSupersede checks that a drill or a copy does not replace a cluster that has stopped or is idle.
func TestSilenceDoesNotSupersede(t *testing.T) {
	for name, prepare := range map[string]func(*backup.WriterConfig){
		"drill on other addresses": func(c *backup.WriterConfig) { c.Peers = []string{"http://spare:2380"} },
		"copy of the disks":        func(c *backup.WriterConfig) { c.Generation.Reason = base.ReasonFork },
	} {
		f := newFixture(t, false)
		production := f.start(1, 0, 0)
		logs(production, 1)
		other := backuptest.NewCluster(t, 2)
		other.Config.Generation.Parent = 1
		prepare(&other.Config)
		other.Connect(f.writer()).Base()
		_, err := f.resolve(backup.Selector{})
		wantError(t, "Resolve after a "+name, err, production.Point().String(), other.Point().String())
	}
}

// TestRevisionGoesBack checks that "latest" does not accept a later base with a lower revision.
func TestRevisionGoesBack(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	logs(c, 1)
	other := backuptest.NewCluster(t, 2)
	for range 100 {
		other.Grant()
	}
	other.Writer = c.Writer
	other.Base()
	_, err := f.resolve(backup.Selector{})
	wantError(t, "Resolve", err, "contradict", c.Point().String())
}

// TestLateFork checks that the abandoned history is not taken for the time between a rollback and its discovery.
func TestLateFork(t *testing.T) {
	f := newFixture(t, false)
	logs(f.start(1, 0, 0), 2)
	fork := backuptest.NewCluster(t, 2)
	fork.Now = fork.Now.Add(time.Hour)
	fork.Write(8)
	fork.Config.Generation = base.Generation{ID: 2, Parent: 1, Reason: base.ReasonFork, Began: fork.Now}
	fork.Connect(f.writer()).Base()
	for _, s := range []backup.Selector{{Time: backuptest.Start.Add(time.Minute)}, {Revision: 6}} {
		_, err := f.resolve(s)
		wantError(t, "Resolve", err, "2 generations qualify")
	}
}

// TestUndatedChanges checks that a time is not resolved if it is unknown which changes preceded it, and that a long
// pause without writes is no such case.
func TestUndatedChanges(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	c.Now = c.Now.Add(time.Hour)
	logs(c, 1)
	if res, err := f.resolve(backup.Selector{Time: c.Now.Add(-time.Minute)}); err != nil || res.Revision != 1 {
		t.Errorf("a time during a pause resolves to %v, %v; want revision 1", res.Point, err)
	}
	before := c.Point()
	c.Write(3)
	c.Now = c.Now.Add(time.Hour)
	c.ForgetTimes()
	c.Log()
	_, err := f.resolve(backup.Selector{Time: c.Now.Add(-time.Minute)})
	wantError(t, "Resolve", err, before.String(), c.Point().String())
}

// TestChangesSavedAgain checks that the time of a new write is not applied to the older changes in the same file. A
// member writes such a file when it replaces a lost one, whose times it has forgotten.
func TestChangesSavedAgain(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	c.Write(3)
	c.ForgetTimes()
	c.Now = c.Now.Add(time.Hour)
	logs(c, 1)
	_, err := f.resolve(backup.Selector{Time: c.Now.Add(-time.Minute)})
	wantError(t, "Resolve", err, "did not know their times")
}

// TestForgedSuccessor checks that a generation in plaintext cannot replace an encrypted one, whether or not the
// operator remembers the key.
func TestForgedSuccessor(t *testing.T) {
	f := newFixture(t, true)
	logs(f.start(1, 0, 0), 1)
	keyless := &fixture{memStore: f.memStore, t: t}
	logs(keyless.start(2, 1, time.Hour), 1)
	_, err := keyless.resolve(backup.Selector{})
	wantError(t, "Resolve without the key", err, "--identity")
	_, err = f.resolve(backup.Selector{})
	wantError(t, "Resolve with the key", err, "2 generations qualify")
}

// TestClockSetBack checks that a time that occurred twice is not resolved to the later occurrence.
func TestClockSetBack(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	c.Now = c.Now.Add(time.Hour)
	logs(c, 1)
	beforeMistake := c.Now.Add(-time.Second)
	c.Now = c.Now.Add(-10 * time.Minute)
	logs(c, 1)
	_, err := f.resolve(backup.Selector{Time: beforeMistake})
	wantError(t, "Resolve", err, "occurred twice", ":3@")
}

// TestClockAhead checks that a few readings from the far future do not affect other times.
func TestClockAhead(t *testing.T) {
	f := newFixture(t, false)
	c := f.start(1, 0, 0)
	c.Now = c.Now.Add(365 * day)
	logs(c, 1)
	c.Now = c.Now.Add(-365 * day)
	logs(c, 2)
	p, err := f.restoreTo(c, backup.Selector{Time: c.Now.Add(-time.Second)})
	if err != nil || p.Revision != c.Revision()-1 {
		t.Errorf("the point one second ago is %v, %v; want revision %d", p, err, c.Revision()-1)
	}
}

func TestParseSelector(t *testing.T) {
	for text, want := range map[string]backup.Selector{
		"latest":                {},
		"3fa9":                  {Generation: "3fa9"},
		"3fa9:latest":           {Generation: "3fa9"},
		"3fa9:12":               {Generation: "3fa9", Revision: 12},
		"0000000000003fa9:12@7": {Generation: "0000000000003fa9", Revision: 12, Index: 7},
	} {
		if got, err := backup.ParseSelector(text); got != want || err != nil {
			t.Errorf("ParseSelector(%q) = %+v, %v; want %+v", text, got, err, want)
		}
	}
	for _, text := range strings.Split(",12,3fa9:,3fa9:0,3fa9:-1,3fa9:1@,3fa9:1@0,xyzw:1,:1", ",") {
		if got, err := backup.ParseSelector(text); err == nil {
			t.Errorf("ParseSelector(%q) = %+v, want an error", text, got)
		}
	}
}

func TestPrintedTimesAreAccepted(t *testing.T) {
	want := backuptest.Start.Add(1234 * time.Millisecond)
	texts := []string{backup.FormatTime(want), "2026-12-01 02:00:01.234 UTC", "2026-12-01T03:00:01.234+01:00"}
	for _, text := range texts {
		if got, err := backup.ParseTime(text); !got.Equal(want) || err != nil {
			t.Errorf("ParseTime(%q) = %v, %v; want %v", text, got, err, want)
		}
	}
}

func TestStartRevision(t *testing.T) {
	year := func(y int) time.Time { return time.Date(y, 1, 1, 0, 0, 0, 0, time.UTC) }
	for _, c := range []struct {
		highest int64
		now     time.Time
		want    int64
	}{
		{5, year(2027), 365 * 86400 * 100_000},
		{5, year(2056), 10957 * 86400 * 100_000},
		{5e13, year(2027), 5e13 + 1e9},
		{5, year(1970), 5 + 1e9},
		{5, year(2100), 5 + 1e9},
	} {
		if got := backup.StartRevision(c.highest, c.now); got != c.want || got >= backup.MaxStartRevision {
			t.Errorf("StartRevision(%d, %v) = %d, want %d", c.highest, c.now, got, c.want)
		}
	}
}

// TestStartRevisionGrows checks that two restores of a restored cluster start at different revisions, although the
// first leaves no trace in the repository.
func TestStartRevisionGrows(t *testing.T) {
	began := backuptest.Start
	g := &backup.Generation{
		Description: &backup.Description{Generation: base.Generation{Began: began}},
		Newest:      backup.Position{Index: 1, Revision: backup.StartRevision(1, began)},
	}
	c := &backup.Catalog{Generations: []*backup.Generation{g}}
	first, second := c.StartRevision(began.Add(time.Minute)), c.StartRevision(began.Add(2*time.Minute))
	if first < g.Newest.Revision+1e9 || second-first != 60*100_000 {
		t.Errorf("restores a minute apart start at %d and %d, want a billion above %d and then 6,000,000 more",
			first, second, g.Newest.Revision)
	}
}
