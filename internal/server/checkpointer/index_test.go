package checkpointer

import "testing"

// TestIndexOfShrunkenStore checks that a store that is too small to get a first index file still replaces an
// existing index file.
func TestIndexOfShrunkenStore(t *testing.T) {
	f := newFixture(t)
	f.cfg.IndexRecords, f.cfg.IndexBytes = 1000, 1<<30
	if f.indexDue(0, f.cfg.Clock.Now()) {
		t.Error("indexDue for a small store without an index file = true, want false")
	}
	f.index.size, f.index.compacted = 1<<20, f.Finished() // a file from when the store was large
	if f.indexDue(0, f.cfg.Clock.Now()) {
		t.Error("indexDue without a change = true, want false")
	}
	f.cfg.Compactor = compacted{f}
	if !f.indexDue(0, f.cfg.Clock.Now()) {
		t.Error("indexDue after a compaction = false, want true")
	}
	f.index.settle(&writtenIndex{at: f.cfg.Clock.Now()})
	if !f.indexDue(0, f.cfg.Clock.Now()) {
		t.Error("indexDue after a failed write = false, want true")
	}
}

// compacted is a Compactor that has finished a compaction.
type compacted struct{ *fixture }

func (compacted) Finished() int64 { return 5 }
