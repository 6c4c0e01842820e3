package timeseries

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"testing"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

// recorded returns a Recorder that began at the given time, and has one sample for each number of keys.
func recorded(began time.Time, keys ...float64) *Recorder {
	r := NewRecorder(&Sample{Time: began})
	for i, n := range keys {
		r.Add(&Sample{Time: began.Add(time.Duration(i+1) * Step), Keys: n})
	}
	return r
}

// describe returns the numbers of keys and the number of events.
func describe(r *Recorder) string {
	a := r.Query(&keelsonv1.SeriesRequest{Names: []string{"keys"}})
	return fmt.Sprint(a.Series[0].Values, len(a.Events))
}

func savedFile(t *testing.T, r *Recorder) File {
	t.Helper()
	f := File{FS: memfs.NewMem(), Name: "/series", Member: 7}
	if err := f.Save(r); err != nil {
		t.Fatal(err)
	}
	return f
}

func TestRestart(t *testing.T) {
	f := savedFile(t, recorded(start, 1, 2, math.Inf(1), 4))
	for name, c := range map[string]struct {
		after time.Duration
		want  string
	}{
		"soon":               {5 * Step, "[1 2 NaN 4 NaN 9] 2"},
		"after a day":        {24 * time.Hour, "[9] 2"},
		"clock set back":     {Step, "[1 9] 2"},
		"clock set far back": {-time.Hour, "[9] 1"},
	} {
		r := recorded(start.Add(c.after), 9)
		err := f.Load(r)
		if got := describe(r); got != c.want || err != nil {
			t.Errorf("%s: values and number of events = %s, %v; want %s", name, got, err, c.want)
		}
	}
}

func TestWeekFitsInFile(t *testing.T) {
	r := recorded(start, 1)
	now := start.Add(8 * 24 * time.Hour)
	for i := range r.windows {
		w := &r.windows[i]
		for back := w.length; back >= 0; back-- {
			w.add(&Sample{Time: now.Add(-time.Duration(back) * w.step)})
		}
	}
	again := NewRecorder(&Sample{Time: now})
	if err := savedFile(t, r).Load(again); err != nil {
		t.Fatal(err)
	}
	for i, w := range again.windows {
		if int64(len(w.rows)) != w.length {
			t.Errorf("window %d has %d rows after loading, want %d", i, len(w.rows), w.length)
		}
	}
}

func TestBadFilesAreIgnored(t *testing.T) {
	f := savedFile(t, recorded(start, 1, 2))
	good, err := vfs.ReadFile(f.FS, f.Name, maxFileBytes)
	if err != nil {
		t.Fatal(err)
	}
	check := func(what string, data []byte) {
		t.Helper()
		r := recorded(start.Add(time.Minute), 9)
		if err := vfs.WriteFile(f.FS, f.Name, data); err != nil {
			t.Fatal(err)
		}
		err := f.Load(r)
		if got := describe(r); err == nil || got != "[9] 1" {
			t.Errorf("%s: Load returned %v and left %s, want an error and no change", what, err, got)
		}
	}
	for i := range good {
		flipped := slices.Clone(good)
		flipped[i] ^= 1
		check(fmt.Sprint("bit flip in byte ", i), flipped)
		check(fmt.Sprint("truncated to ", i), good[:i])
	}
	f.Member++
	check("another member's file", good)
}

type nearlyFull struct{ vfs.FS }

func (nearlyFull) FreeBytes(string) (int64, error) { return minFreeBytes - 1, nil }

func TestNothingIsSavedOnAFullDisk(t *testing.T) {
	f := File{FS: nearlyFull{memfs.NewMem()}, Name: "/series"}
	err := f.Save(recorded(start, 1))
	_, statErr := f.FS.Stat(f.Name)
	if !errors.Is(err, vfs.ErrNoSpace) || !errors.Is(statErr, fs.ErrNotExist) {
		t.Errorf("Save returned %v and Stat %v, want ErrNoSpace and no file", err, statErr)
	}
}
