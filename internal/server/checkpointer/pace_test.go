package checkpointer

import (
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

func TestCheckpointPace(t *testing.T) {
	start := time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		what  string
		quiet bool
		took  time.Duration
		since time.Duration
		bytes int64
		want  bool
	}{
		{"nothing to save", true, 0, time.Hour, 0, false},
		{"little, in a pause", true, 0, time.Hour, pauseBytes - 1, false},
		{"enough, in a pause", true, 0, 0, pauseBytes, true},
		{"little, under load", false, 0, time.Hour, lightBytes - 1, false},
		{"enough, but soon", false, 0, lightEvery - 1, lightBytes, false},
		{"enough, and long ago", false, 0, lightEvery, lightBytes, true},
		{"a slow disk", false, 100 * time.Millisecond, 24 * time.Second, lightBytes, false},
		{"a slow disk, long ago", false, 100 * time.Millisecond, 25 * time.Second, lightBytes, true},
	} {
		p := pace{quiet: c.quiet, took: c.took, last: start}
		if got := p.due(c.bytes, start.Add(c.since)); got != c.want {
			t.Errorf("%s: due = %v, want %v", c.what, got, c.want)
		}
	}
}

// TestDue checks that a checkpoint is due after the configured number of entries or bytes.
func TestDue(t *testing.T) {
	for _, c := range []struct {
		entries int
		bytes   int // size of each entry
		want    bool
	}{{2, 49, false}, {3, 0, true}, {1, 100, true}} {
		m := &Manager{cfg: Config{Policy: Policy{Entries: 3, Bytes: 100}}, requests: make(chan struct{}, 1)}
		for range c.entries {
			m.Applied(&pb.Entry{Data: make([]byte, c.bytes)})
		}
		m.BatchApplied()
		if due := len(m.requests) > 0; due != c.want {
			t.Errorf("%d entries of %d bytes: checkpoint due = %v, want %v", c.entries, c.bytes, due, c.want)
		}
	}
}
