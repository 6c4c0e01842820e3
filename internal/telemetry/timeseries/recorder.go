package timeseries

import (
	"math"
	"slices"
	"sync"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
)

// Step is the time between two calls of Add.
const Step = 5 * time.Second

// maxEvents is the number of events that are kept. Beyond that, the oldest event is dropped.
const maxEvents = 100

// Sample is the state of a member at one moment.
type Sample struct {
	Time time.Time
	// Totals since startup.
	Gets, Puts, Txns, Deletes, Leases, SentBytes, ReceivedBytes float64
	Reads, Writes, Syncs                                        Counts
	// The totals of the requests that have failed with the gRPC status codes of these names.
	Unavailable, DeadlineExceeded, ResourceExhausted float64
	// Current values.
	DiskBytes, InUseBytes, Keys, Watchers, SlowWatchers float64
	Leader                                              base.MemberID   // 0 if there is no leader
	Disconnected                                        []base.MemberID // other members
	Members                                             []base.MemberID
	Alarms                                              []string
	// Current values of the process and its machine. They are 0 if they are unknown.
	CPUCores, MemoryBytes float64
	RoundTrip             time.Duration // the longest to any other member
	// DiskFreeBytes is NaN if it is unknown, because 0 means that the disk is full.
	DiskFreeBytes float64

	cpuSeconds float64 // the integral of CPUCores, which gives the average over a longer step
}

// names are the names of the series, in the order in which the between function returns their values. Their
// units are documented in operations.proto.
var names = [...]string{
	"gets", "puts", "txns", "deletes", "leases", "sent_bytes", "received_bytes",
	"read_p50", "read_p99", "write_p50", "write_p99", "sync_p50", "sync_p99",
	"disk_bytes", "in_use_bytes", "keys", "watchers", "slow_watchers",
	"failed_unavailable", "failed_deadline", "failed_exhausted",
	"cpu_cores", "memory_bytes", "disk_free_bytes", "round_trip",
}

// between returns the value of each series for the interval from sample a to sample b.
func between(a, b *Sample) (values [len(names)]float32) {
	t := max(b.Time.Sub(a.Time).Seconds(), 1)
	for i, v := range [len(names)]float64{
		(b.Gets - a.Gets) / t, (b.Puts - a.Puts) / t, (b.Txns - a.Txns) / t,
		(b.Deletes - a.Deletes) / t, (b.Leases - a.Leases) / t,
		(b.SentBytes - a.SentBytes) / t, (b.ReceivedBytes - a.ReceivedBytes) / t,
		b.Reads.quantile(&a.Reads, .5), b.Reads.quantile(&a.Reads, .99),
		b.Writes.quantile(&a.Writes, .5), b.Writes.quantile(&a.Writes, .99),
		b.Syncs.quantile(&a.Syncs, .5), b.Syncs.quantile(&a.Syncs, .99),
		b.DiskBytes, b.InUseBytes, b.Keys, b.Watchers, b.SlowWatchers,
		(b.Unavailable - a.Unavailable) / t, (b.DeadlineExceeded - a.DeadlineExceeded) / t,
		(b.ResourceExhausted - a.ResourceExhausted) / t,
		measured(b.cpuSeconds-a.cpuSeconds) / t, measured(b.MemoryBytes), b.DiskFreeBytes, measured(b.RoundTrip.Seconds()),
	} {
		values[i] = float32(v)
	}
	return values
}

// measured turns the 0 of an unknown value into NaN, so that a plot shows a gap.
func measured(v float64) float64 {
	if v == 0 {
		return math.NaN()
	}
	return v
}

// window holds the values for the most recent steps.
type window struct {
	step   time.Duration
	length int64   // in steps
	last   *Sample // the sample at the end of the newest row
	rows   []row   // oldest first
}

type row struct {
	number int64 // number of steps since the Unix epoch
	values [len(names)]float32
}

func (w *window) numberAt(t time.Time) int64 { return t.UnixMilli() / w.step.Milliseconds() }

func (w *window) add(s *Sample) {
	number := w.numberAt(s.Time)
	if n := len(w.rows); n > 0 {
		// A sample that is slightly early or late must not leave a gap.
		if next := w.rows[n-1].number + 1; number >= next-1 && number <= next+1 {
			number = next
		}
	}
	// Drop expired rows, and rows that lie in the future because the clock was set back.
	w.rows = slices.DeleteFunc(w.rows, func(r row) bool { return r.number >= number || r.number <= number-w.length })
	w.rows = append(w.rows, row{number, between(w.last, s)})
	w.last = s
}

// resolutions lists the steps of the windows, the finest first, and for how long their values are kept.
var resolutions = [...]struct{ step, keep time.Duration }{
	{Step, time.Hour},
	{time.Minute, 24 * time.Hour},
	{15 * time.Minute, 7 * 24 * time.Hour},
}

// Recorder keeps the series and events of a member. It is safe for concurrent use.
type Recorder struct {
	started time.Time

	mu      sync.Mutex
	windows [len(resolutions)]window
	samples int
	events  []*keelsonv1.Event
}

// NewRecorder returns a Recorder that starts from the given sample. The Recorder takes ownership of it.
func NewRecorder(first *Sample) *Recorder {
	r := &Recorder{
		started: first.Time,
		events:  []*keelsonv1.Event{{UnixMs: first.Time.UnixMilli(), Kind: keelsonv1.Event_STARTED}},
	}
	for i, res := range resolutions {
		r.windows[i] = window{step: res.step, length: int64(res.keep / res.step), last: first}
	}
	return r
}

// Add records the next sample and takes ownership of it.
func (r *Recorder) Add(s *Sample) {
	r.mu.Lock()
	defer r.mu.Unlock()
	last := r.windows[0].last
	s.cpuSeconds = last.cpuSeconds + s.CPUCores*max(s.Time.Sub(last.Time).Seconds(), 0)
	r.noteEventsLocked(last, s)
	r.samples++
	for i := range r.windows {
		if w := &r.windows[i]; r.samples%int(w.step/Step) == 0 {
			w.add(s)
		}
	}
}

func (r *Recorder) noteEventsLocked(a, b *Sample) {
	note := func(kind keelsonv1.Event_Kind, id base.MemberID, alarm string) {
		r.events = append(
			r.events,
			&keelsonv1.Event{UnixMs: b.Time.UnixMilli(), Kind: kind, MemberId: uint64(id), Alarm: alarm},
		)
	}
	for _, id := range b.Members {
		switch was, is := slices.Contains(a.Disconnected, id), slices.Contains(b.Disconnected, id); {
		case is && !was:
			note(keelsonv1.Event_DISCONNECTED, id, "")
		case was && !is:
			note(keelsonv1.Event_CONNECTED, id, "")
		}
	}
	if a.Leader != b.Leader {
		note(keelsonv1.Event_LEADER, b.Leader, "")
	}
	for _, alarm := range b.Alarms {
		if !slices.Contains(a.Alarms, alarm) {
			note(keelsonv1.Event_ALARM_RAISED, 0, alarm)
		}
	}
	for _, alarm := range a.Alarms {
		if !slices.Contains(b.Alarms, alarm) {
			note(keelsonv1.Event_ALARM_DISARMED, 0, alarm)
		}
	}
	r.events = slices.Delete(r.events, 0, max(len(r.events)-maxEvents, 0))
}

// Query returns the response to q, without the member's ID. The events in the response are read-only.
func (r *Recorder) Query(q *keelsonv1.SeriesRequest) *keelsonv1.SeriesResponse {
	var wanted []int
	for i, name := range names {
		if len(q.Names) == 0 || slices.Contains(q.Names, name) {
			wanted = append(wanted, i)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	var w *window
	for i := range r.windows {
		w = &r.windows[i]
		if q.StepMs <= w.step.Milliseconds() {
			break
		}
	}
	out := &keelsonv1.SeriesResponse{
		StartedUnixMs: r.started.UnixMilli(),
		StepMs:        w.step.Milliseconds(),
		Events:        slices.Clone(r.events),
	}
	from := slices.IndexFunc(w.rows, func(r row) bool { return r.number*out.StepMs >= q.FromUnixMs })
	if from < 0 {
		return out
	}
	rows := w.rows[from:]
	first, last := rows[0].number, rows[len(rows)-1].number
	out.FromUnixMs = first * out.StepMs
	for _, i := range wanted {
		values := slices.Repeat([]float32{float32(math.NaN())}, int(last-first+1))
		for _, row := range rows {
			values[row.number-first] = row.values[i]
		}
		out.Series = append(out.Series, &keelsonv1.TimeSeries{Name: names[i], Values: values})
	}
	return out
}
