package scheduler

import (
	"testing"

	"keelson/internal/server"
	"keelson/internal/state"
	"keelson/internal/storage/checkpoint"
)

// TestStateChanged checks that leases and users are stored again only if they changed. Sections that change
// with keys or time do not count.
func TestStateChanged(t *testing.T) {
	for name, want := range map[string]bool{
		state.SectionLeases: true, state.SectionAuth: true,
		state.SectionHashes: false, server.SectionTimes: false, server.SectionDigest: false,
	} {
		var m Manager
		ck := &checkpoint.Checkpoint{Sections: []checkpoint.Section{{Name: name, Data: []byte("old")}}}
		m.mu.state, _ = m.stateChanged(ck)
		ck.Sections[0].Data = []byte("new")
		if _, got := m.stateChanged(ck); got != want {
			t.Errorf("section %s: changed is %t, want %t", name, got, want)
		}
	}
}
