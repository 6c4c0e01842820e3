package scheduler

import (
	"testing"
	"time"

	"github.com/robfig/cron/v3"
)

// TestMarks checks that the marks stay bounded and ordered while the clock runs backward.
func TestMarks(t *testing.T) {
	var m marks
	const last = 3 * maxMarks
	for revision := int64(1); revision <= last; revision++ {
		m.note(revision, time.UnixMilli(last-revision))
	}
	list := m.list()
	if len(list) > maxMarks || list[0].Revision != 1 || list[len(list)-1].Revision != last {
		t.Errorf("got %d marks from %v to %v, want at most %d from revision 1 to %d",
			len(list), list[0], list[len(list)-1], maxMarks, last)
	}
	for i, k := range list {
		if int64(k.Time) != last-k.Revision || i > 0 && k.Revision <= list[i-1].Revision {
			t.Fatalf("mark %d is %v, want rising revisions with the times at which they were noted", i, k)
		}
	}
}

func TestLongestPause(t *testing.T) {
	const day = 24 * time.Hour
	for spec, want := range map[string]time.Duration{
		"0 2,10 * * *": 16 * time.Hour, "0 2 * * 1-5": 3 * day, "0 0 1 * *": 31 * day, "0 0 30 2 *": 0,
	} {
		s, err := cron.ParseStandard(spec)
		if err != nil {
			t.Fatal(err)
		}
		if got := LongestPause(s, time.Date(2026, 2, 3, 0, 0, 0, 0, time.UTC)); got != want {
			t.Errorf("LongestPause(%q) = %v, want %v", spec, got, want)
		}
	}
}
