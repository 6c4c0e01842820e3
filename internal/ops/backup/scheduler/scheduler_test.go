package scheduler

import (
	"slices"
	"testing"
	"time"

	"github.com/robfig/cron/v3"

	"keelson/internal/ops/backup"
)

// TestMarks checks that the marks stay bounded and ordered while the clock runs backward.
func TestMarks(t *testing.T) {
	var m marks
	const last = 3 * maxMarks
	for revision := int64(1); revision <= last; revision++ {
		m.note(revision, time.UnixMilli(last-revision), true)
	}
	list := m.list()
	if len(list) > maxMarks || list[len(list)-1].Revision != last {
		t.Errorf("got %d marks from %v to %v, want at most %d that end at revision %d",
			len(list), list[0], list[len(list)-1], maxMarks, last)
	}
	for i, k := range list {
		if int64(k.Time) != last-k.Revision || i > 0 && k.Revision <= list[i-1].Revision {
			t.Fatalf("mark %d is %v, want rising revisions with the times at which they were noted", i, k)
		}
	}
}

// TestMarksAfter checks that a mark has a lower bound only from a time at which the member was up to date.
func TestMarksAfter(t *testing.T) {
	var m marks
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	m.note(5, at(1), false) // The member is starting.
	m.note(6, at(2), true)
	m.note(6, at(3), true)
	m.note(6, at(4), false) // It is cut off.
	m.note(6, at(60), true) // It was paused.
	m.note(9, at(61), true)
	want := []backup.Mark{
		{Revision: 5, Time: 1000},
		{Revision: 6, Time: 2000, Previous: 5},
		{Revision: 9, Time: 61000, Previous: 6, After: 3000},
	}
	if got := m.list(); !slices.Equal(got, want) {
		t.Errorf("the marks are %+v, want %+v", got, want)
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
