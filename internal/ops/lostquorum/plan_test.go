package lostquorum

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

// reportOf returns the report of an undamaged member of a cluster of n voters, whose IDs start at 1.
func reportOf(id, n int, term base.Term, index base.Index) Report {
	r := Report{
		Version:           ReportVersion,
		Member:            fmt.Sprint(id),
		Name:              fmt.Sprint("m", id),
		Cluster:           "c",
		Term:              term,
		Index:             index,
		Revision:          int64(index),
		Committed:         index - 1,
		CommittedRevision: int64(index) - 1,
		Data:              Whole,
		Log:               true,
		Voters:            []Voters{{}},
	}
	for i := 1; i <= n; i++ {
		r.Members = append(
			r.Members,
			membership.Member{ID: base.MemberID(i), Name: fmt.Sprint("m", i), PeerURLs: []string{fmt.Sprint("http://", i)}},
		)
		r.Voters[0].IDs = append(r.Voters[0].IDs, fmt.Sprint(i))
	}
	return r
}

func with(r Report, change func(*Report)) Report {
	change(&r)
	return r
}

func hashed(rev int64, hash uint32) func(*Report) {
	return func(r *Report) { r.Hashes = []Hash{{Revision: rev, Hash: hash}} }
}

// TestMake checks the survivor, the kept revision and the rest of a plan. In the expected results,
// "-" means that writes may be lost and "=" that none are.
func TestMake(t *testing.T) {
	logDamaged := func(r *Report) { r.Log = false }
	rebuilt := func(r *Report) { r.Data = Rebuilt }
	damaged := func(r *Report) { r.Data = Damaged }
	removed := func(r *Report) { r.Removed = true }
	known := func(r *Report) { r.Lineage.ID = 7 }
	noLog := func(generation base.GenerationID) Report {
		r := reportOf(2, 3, 1, 12)
		r.Cluster, r.Data, r.Log, r.LogMissing, r.Lineage.ID = "", Rebuilt, false, true, generation
		return r
	}
	removedAndStale := []Report{reportOf(2, 3, 1, 7), with(reportOf(1, 3, 1, 9), removed)}
	// m2 was an isolated leader, so its log is long but lacks what was committed in term 2.
	removedAndDeposed := []Report{with(reportOf(2, 3, 1, 12), func(r *Report) { r.Committed, r.CommittedRevision = 4, 4 }),
		with(reportOf(1, 3, 2, 9), removed)}
	backupOf := func(id base.GenerationID, revision int64) Options {
		return Options{Backup: &Backup{Generation: id, Revision: revision}}
	}
	for _, c := range []struct {
		name    string
		reports []Report
		options Options
		want    string
	}{
		{"no reports", nil, Options{}, "no survivor has usable data"},
		{"one of three", []Report{reportOf(2, 3, 1, 9)}, Options{}, "- m2 8"},
		{"two of three", []Report{reportOf(2, 3, 1, 9), reportOf(1, 3, 1, 9)}, Options{}, "No recovery is needed. Start m1 and m2."},
		{"three of five", []Report{reportOf(2, 5, 1, 9), reportOf(1, 5, 1, 9), reportOf(4, 5, 1, 9)}, Options{}, "No recovery is needed. Start m1, m2 and m4."},
		{"the only one", []Report{reportOf(1, 1, 1, 9)}, Options{}, "No recovery is needed. Start m1."},
		{"the only one, rebuilt", []Report{with(reportOf(1, 1, 1, 9), rebuilt)}, Options{}, "= m1 9"},
		{"the only one, its raft log damaged", []Report{with(reportOf(1, 1, 1, 9), logDamaged)}, Options{}, "- m1 8"},
		{"two of four", []Report{reportOf(1, 4, 1, 9), reportOf(2, 4, 1, 12)}, Options{}, "= m2 12"},
		{"one of four", []Report{reportOf(1, 4, 1, 9)}, Options{}, "- m1 8"},
		{"the term comes before the index", []Report{reportOf(1, 5, 2, 9), reportOf(2, 5, 1, 12)}, Options{}, "- m1 11"},
		{"two of four, one log damaged", []Report{reportOf(1, 4, 1, 9), with(reportOf(2, 4, 1, 12), logDamaged)}, Options{}, "- m2 11"},
		{"two of three, one rebuilt", []Report{reportOf(1, 3, 1, 9), with(reportOf(2, 3, 1, 9), rebuilt)}, Options{}, "= m1 9"},
		{"two of three, one damaged", []Report{reportOf(1, 3, 1, 9), with(reportOf(2, 3, 1, 12), damaged)}, Options{}, "- m1 8"},
		{"all damaged", []Report{with(reportOf(1, 3, 1, 9), damaged)}, Options{}, "no survivor has usable data"},
		{"removed", []Report{with(reportOf(1, 3, 1, 9), removed)}, Options{}, "m1 was removed from the cluster"},
		{"removed, accepted", []Report{with(reportOf(1, 3, 1, 9), removed)}, Options{AcceptOldData: true}, "- m1 8"},
		{"one removed", []Report{with(reportOf(1, 3, 2, 9), removed), reportOf(2, 3, 2, 9)}, Options{AcceptOldData: true}, "- m2 8"},
		{"removed, ahead only by an uncommitted entry", []Report{with(reportOf(1, 3, 2, 9), removed), reportOf(2, 3, 2, 8)}, Options{}, "- m2 7"},
		{"removed, longer log of an earlier term", []Report{with(reportOf(1, 3, 1, 12), removed), reportOf(2, 3, 2, 9)}, Options{}, "- m2 8"},
		{"removed, later term", removedAndDeposed, Options{}, "m1 was removed from the cluster, but has newer data"},
		{"removed, later term, accepted", removedAndDeposed, Options{AcceptOldData: true}, "- m1 8"},
		{"removed, but newer", removedAndStale, Options{}, "m1 was removed from the cluster, but has newer data"},
		{"removed, but newer, accepted", removedAndStale, Options{AcceptOldData: true}, "- m1 8"},
		{"newer backup", []Report{with(reportOf(1, 3, 1, 9), known)}, backupOf(7, 20), "- m1 20 backup"},
		{"older backup", []Report{with(reportOf(1, 3, 1, 9), known)}, backupOf(7, 9), "- m1 8"},
		{"backup of another generation", []Report{with(reportOf(1, 3, 1, 9), known)}, backupOf(8, 20), "- m1 8"},
		{"backup and unknown generation", []Report{reportOf(1, 3, 1, 9)}, backupOf(0, 20), "- m1 8"},
		{"backup without need", []Report{with(reportOf(1, 4, 1, 9), known), reportOf(2, 4, 1, 9)}, backupOf(7, 20), "= m1 9"},
		{"other data, smaller group", []Report{
			with(reportOf(1, 7, 2, 9), hashed(5, 1)), with(reportOf(2, 7, 1, 8), hashed(5, 2)),
			with(reportOf(3, 7, 1, 9), hashed(5, 2)),
		}, Options{}, "- m3 8 differ m1"},
		{"other data, no majority", []Report{with(reportOf(1, 5, 2, 9), hashed(5, 1)), with(reportOf(2, 5, 1, 9), hashed(5, 2))}, Options{}, "neither side has a majority"},
		{"other data after what is committed", []Report{with(reportOf(1, 5, 2, 9), hashed(9, 1)), with(reportOf(2, 5, 1, 9), hashed(9, 2))}, Options{}, "- m1 8"},
		{"a member is added, not committed", []Report{with(reportOf(1, 4, 1, 9), func(r *Report) {
			r.Voters = []Voters{{0, []string{"1", "2", "3"}}, {9, []string{"1", "2", "3", "4"}}}
		}), reportOf(2, 4, 1, 8)}, Options{}, "= m1 9"},
		{"members were removed long ago", []Report{with(reportOf(1, 3, 1, 9), func(r *Report) {
			r.Voters = []Voters{{0, []string{"1", "2", "3", "4", "5"}}, {3, []string{"1", "2", "3"}}}
		}), reportOf(2, 3, 1, 8)}, Options{}, "No recovery is needed"},
		{"members changed twice, the first time long ago", []Report{with(reportOf(1, 4, 1, 9), func(r *Report) {
			r.Voters = []Voters{{0, []string{"7"}}, {2, []string{"1", "2", "3"}}, {3, []string{"1", "2", "3", "4"}}}
		}), reportOf(2, 4, 1, 8)}, Options{}, "= m1 9"},
		{"a member was added just now", []Report{with(reportOf(1, 4, 1, 9), func(r *Report) {
			r.Voters = []Voters{{0, []string{"1", "3", "4"}}, {8, []string{"1", "2", "3", "4"}}}
		}), reportOf(2, 4, 1, 8)}, Options{}, "- m1 8"},
		{"two clusters", []Report{reportOf(1, 3, 1, 9), with(reportOf(2, 3, 1, 9), func(r *Report) { r.Cluster = "d" })}, Options{}, "belongs to cluster"},
		{"no raft log", []Report{noLog(0)}, Options{}, "- m2 11"},
		{"no raft log, same generation", []Report{noLog(7), with(reportOf(1, 3, 1, 9), known)}, Options{}, "- m2 11"},
		{"no raft log, other generation", []Report{noLog(8), with(reportOf(1, 3, 1, 9), known)}, Options{}, "histories"},
		{"no raft log, unknown generation", []Report{noLog(7), reportOf(1, 3, 1, 9)}, Options{}, "nor a generation"},
		{"two reports of one member", []Report{reportOf(1, 5, 1, 9), reportOf(1, 5, 1, 9)}, Options{}, "two reports"},
		{"a later format", []Report{with(reportOf(1, 5, 1, 9), func(r *Report) { r.Version++ })}, Options{}, "has version 2"},
		{"another file", []Report{{}}, Options{}, "is not a report"},
	} {
		c.options.MinRevision = 5e9
		p, err := Make(c.reports, c.options)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(map[bool]string{true: "= ", false: "- "}[p.NothingLost], p.Survivor.Name, " ", p.KeptRevision)
			last := p.Survivor.Revision
			if p.Backup != nil {
				got, last = got+" backup", p.Backup.Revision
			}
			if p.Differ != nil {
				got += " differ " + strings.Join(p.Differ, " ")
			}
			if want := c.reports[len(c.reports)-1].Cluster; p.Cluster != want {
				t.Errorf("%s: the plan's cluster is %q, want %q", c.name, p.Cluster, want)
			}
			if p.NewRevision != 5e9 || p.Raise != 5e9-last || len(p.Others) != len(c.reports)-1 ||
				len(p.Join) != len(p.Survivor.survivorsOf(c.reports))-1 {
				t.Errorf("%s: inconsistent plan: %+v", c.name, p)
			}
		}
		if err == nil && got != c.want || err != nil && !strings.Contains(got, c.want) {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// survivorsOf returns the members in the report of s.
func (s Survived) survivorsOf(reports []Report) []membership.Member {
	for _, r := range reports {
		if r.id() == s.ID {
			return r.Members
		}
	}
	return nil
}

// TestNewIdentity checks that plans made at different times have different cluster IDs, and that equal plans
// have the same cluster ID.
func TestNewIdentity(t *testing.T) {
	seen := map[string]bool{}
	for second := range 3 {
		at := time.Unix(int64(second), 5)
		p, err := Make([]Report{reportOf(1, 3, 1, 9)}, Options{Now: at})
		again, err2 := Make([]Report{reportOf(1, 3, 1, 9)}, Options{Now: at})
		if errors.Join(err, err2) != nil || p.NewCluster != again.NewCluster || seen[p.NewCluster] ||
			p.NewCluster == p.Cluster {
			t.Errorf("plan = %+v, %v; want a new cluster ID that is unique and reproducible",
				p, errors.Join(err, err2))
		}
		seen[p.NewCluster] = true
	}
}

func TestHashedRevisions(t *testing.T) {
	for _, c := range []struct{ last, compacted int64 }{{48_127, -1}, {48_127, 48_100}, {1, -1}, {30_000, 30_000}} {
		got := fmt.Sprint(hashedRevisions(c.last, c.compacted))
		want := map[int64]string{48_127: "[40000 48000 48100 48120 48127]", 1: "[1]", 30_000: "[30000]"}[c.last]
		if c.compacted == 48_100 {
			want = "[48100 48120 48127]"
		}
		if got != want {
			t.Errorf("hashed revisions for %+v = %s, want %s", c, got, want)
		}
	}
}

// TestSurvivorsOfDifferentHistories checks that a newer survivor of another history is never chosen silently.
func TestSurvivorsOfDifferentHistories(t *testing.T) {
	for name, set := range map[string]func(r *Report, n int){
		"generation":     func(r *Report, n int) { r.Lineage.ID = base.GenerationID(n) },
		"origin":         func(r *Report, n int) { r.Origin = fmt.Sprint(n) },
		"first revision": func(r *Report, n int) { r.FirstRevision = int64(n) },
	} {
		reports := []Report{reportOf(1, 5, 2, 10), reportOf(2, 5, 3, 50)}
		set(&reports[0], 1)
		if p, err := Make(reports, Options{}); err != nil || p.Lineage.ID != reports[0].Lineage.ID {
			t.Errorf("%s known to one survivor: plan %+v, error %v; want a plan with that survivor's generation", name, p, err)
		}
		set(&reports[1], 2)
		if _, err := Make(reports, Options{}); err == nil || !strings.Contains(err.Error(), "different histories") {
			t.Errorf("%s differs: Make returned %v, want an error about different histories", name, err)
		}
	}
}
