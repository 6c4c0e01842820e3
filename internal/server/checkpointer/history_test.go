package checkpointer

import (
	"testing"

	"keelson/internal/storage/checkpoint"
)

// TestHistoryBelongsToItsLog checks that the history section is ignored once the revision log has been rewritten.
func TestHistoryBelongsToItsLog(t *testing.T) {
	ck := &checkpoint.Checkpoint{Log: []byte("manifest")}
	addHistory(ck, 7)
	if got := HistoryOf(ck); got != 7 {
		t.Errorf("HistoryOf = %d, want 7", got)
	}
	ck.Log = []byte("another manifest")
	if got := HistoryOf(ck); got != 0 {
		t.Errorf("with another manifest, HistoryOf = %d, want 0", got)
	}
}
