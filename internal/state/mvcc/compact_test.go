package mvcc

import (
	"context"
	"fmt"
	"testing"

	"keelson/internal/base"
)

// TestCompactStepVisitsFew checks that a compaction's work is proportional to what was written since
// the previous compaction, not to the number of keys.
func TestCompactStepVisitsFew(t *testing.T) {
	m := newMember(t)
	for i := range 500 {
		m.put(fmt.Sprintf("k%03d", i), "x")
	}
	m.compact(m.Revision())
	for range 10 {
		m.put("k250", "y")
	}
	must(t, m.Compact(m.Revision()))
	m.Publish()
	steps := 0
	for more := true; more; steps++ {
		var err error
		if more, err = m.CompactStep(3); err != nil {
			t.Fatal(err)
		}
	}
	if steps > 5 {
		t.Errorf("%d steps of 3 records, want 11 records visited", steps)
	}
	m.hashes.Load().idle.Wait()
}

// TestViewSurvivesCompaction checks that an old view stays readable while its records are compacted
// and reclaimed.
func TestViewSurvivesCompaction(t *testing.T) {
	m := newMember(t)
	for i := range 100 {
		m.put("a", fmt.Sprint(i))
	}
	v := m.View()
	defer v.Release()
	must(t, m.log.Rotate())
	m.put("b", "x")
	m.compact(m.Revision())
	if again, err := m.log.Reclaim(context.Background(), 0, nil); err != nil || !again {
		t.Fatalf("Reclaim = %v, %v; want true, nil", again, err)
	}
	m.Renew()
	m.Publish()
	c := m.checkpoint()
	m.log.Retain(c.manifest)
	for i := range 100 {
		o := RangeOptions{KeyRange: base.KeyRange{Key: []byte("a")}, Revision: int64(i + 2)}
		res, err := v.Range(context.Background(), o)
		if want := fmt.Sprintf(
			"a=%q create=2 mod=%d version=%d",
			fmt.Sprint(i),
			i+2,
			i+1,
		); err != nil || len(res.KVs) != 1 ||
			show(res.KVs[0]) != want {
			t.Fatalf("range at revision %d of the old view = %q, %v; want %v", i+2, res.KVs, err, want)
		}
	}
}

// TestCompactionsQueue checks that a compaction that is accepted while another is running waits for its
// turn, and that both compactions are hashed.
func TestCompactionsQueue(t *testing.T) {
	m := newMember(t)
	for i := range 20 {
		m.put(fmt.Sprintf("k%d", i%4), fmt.Sprint(i))
	}
	want := map[int64]KVHash{}
	model := newModel()
	for i := range 20 {
		model.put(base.Revision{Main: int64(i) + 2}, fmt.Sprintf("k%d", i%4), fmt.Sprint(i), 0)
	}
	prev := NeverCompacted
	for _, rev := range []int64{8, 12, 21} {
		must(t, m.Compact(rev))
		want[rev] = model.hash(rev, prev, true)
		prev = rev
	}
	m.Publish()
	for more := true; more; {
		var err error
		if more, err = m.CompactStep(2); err != nil {
			t.Fatal(err)
		}
		m.hashes.Load().idle.Wait()
	}
	for rev, h := range want {
		if got, _, err := m.HashKV(context.Background(), rev); err != nil || got != h {
			t.Errorf("hash of compaction %d: %+v, %v; want %+v", rev, got, err, h)
		}
	}
	if m.FinishedCompaction() != 21 || m.CompactionPending() {
		t.Errorf("FinishedCompaction() = %d, CompactionPending() = %v; want 21, false",
			m.FinishedCompaction(), m.CompactionPending())
	}
}
