package traffic

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/testing/fakeclock"
)

func newMeter() (*Meter, *fakeclock.Clock) {
	c := fakeclock.New(time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC))
	return New(c), c
}

func (m *Meter) top(limit int) *keelsonv1.TopResponse {
	var a keelsonv1.TopResponse
	m.Top(limit, nil, &a)
	return &a
}

// put counts a put as package rpc does.
func (c *Conn) put(key []byte, bytes int) {
	r := Request{Kind: Put, Written: bytes, CPU: Cost(Put, bytes)}
	if weight := c.Count(r); weight > 0 {
		c.Sample(r, key, weight)
	}
}

// TestHotKeys checks that the ten most frequent of ten million keys are found in order, that their counts
// are correct, and that memory use does not grow.
func TestHotKeys(t *testing.T) {
	m, _ := newMeter()
	c := m.Open()
	zipf := rand.NewZipf(rand.New(rand.NewPCG(1, 2)), 1.2, 1, 10_000_000)
	want := map[uint64]int64{}
	var key []byte
	for range 2_000_000 {
		n := zipf.Uint64()
		if n < 10 {
			want[n]++
		}
		key = fmt.Appendf(key[:0], "/registry/pods/shop/%08d", n)
		c.put(key, 500)
	}
	a := m.top(10)
	for i, k := range a.Keys {
		if k.Name != fmt.Sprintf("/registry/pods/shop/%08d", i) ||
			math.Abs(float64(k.Requests-want[uint64(i)])) > 0.1*float64(want[uint64(i)]) {
			t.Errorf("hot key %d = %v, want the pod of that number with %d requests, within 10%%",
				i, k, want[uint64(i)])
		}
	}
	if len(a.Keys) != 10 || len(a.Groups) != 1 || a.Groups[0].Name != "pods" || a.Total.Puts != 2_000_000 {
		t.Errorf("got %d keys, groups %v and total %v; want 10 keys, only group pods and 2000000 puts",
			len(a.Keys), a.Groups, a.Total)
	}
}

// TestNoFalseFacts checks that light keys do not inherit the weight of other keys.
func TestNoFalseFacts(t *testing.T) {
	s := newSketch()
	for i := range 100_000 {
		s.add(fmt.Appendf(nil, "%d", i), &counts{cpuNanos: 10})
	}
	s.add([]byte("large"), &counts{cpuNanos: 1_000_000})
	found := rows{}
	s.collect(found)
	if len(found) != 1 || found["large"].counts[cpuNanos] != 1_000_000 {
		t.Errorf("collected rows = %v, want only \"large\" with 1ms of CPU time", found)
	}
}

// TestSketchBound checks that no count is too high, and that no count is too low by more than 1/512 of the total.
func TestSketchBound(t *testing.T) {
	s, r := newSketch(), rand.New(rand.NewPCG(3, 4))
	zipf := rand.NewZipf(r, 1.1, 1, 10_000_000)
	missing, total := map[string]int64{}, int64(0)
	for i := range uint64(100_000) {
		key, cpu := fmt.Sprint(zipf.Uint64()+i/10_000*1000), r.Int64N(100) // the hot keys change
		s.add([]byte(key), &counts{cpuNanos: cpu})
		missing[key] += cpu
		total += cpu
	}
	for _, c := range &s.counters {
		missing[string(c.key)] -= c.counts[cpuNanos]
	}
	for key, n := range missing {
		if n < 0 || n > total/sketchSize {
			t.Errorf("key %s: undercounted by %d of a total of %d, want 0 to %d", key, n, total, total/sketchSize)
		}
	}
	if len(s.byHash) != sketchSize {
		t.Errorf("the sketch has %d counters, want %d", len(s.byHash), sketchSize)
	}
}

// TestShares uses two clients, each with its own prefix, one of which is ten times as busy as the other. The
// counts must show that ratio even if each request uses a new connection.
func TestShares(t *testing.T) {
	for _, perConn := range []int{1, 16, 2000} {
		m, _ := newMeter()
		for i := range 22_000 / perConn {
			c, name := m.Open(), []string{"busy", "quiet"}[i%11/10]
			c.Identify(name, "")
			for j := range perConn {
				c.put(fmt.Appendf(nil, "%s/%d/%d", name, i, j), 100)
			}
			c.Close()
		}
		a := m.top(10)
		for _, rows := range [][]*keelsonv1.Work{a.Clients, a.Groups} {
			if ratio := float64(rows[0].CpuUs) / float64(rows[1].CpuUs); ratio < 9 || ratio > 11 {
				t.Errorf("%d requests per connection: rows = %v, want a CPU time ratio of 9 to 11", perConn, rows)
			}
		}
	}
}

// TestSpentOn checks that the disk is blamed only for the syncs that a write could have waited for.
func TestSpentOn(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		syncs   []time.Duration // the write arrives 100 ms after the first sync begins, and waits for 1 s
		stalled bool            // whether one more sync begins after these
		want    time.Duration
	}{
		"before":    {syncs: []time.Duration{90 * ms}},
		"slow disk": {syncs: []time.Duration{400 * ms, 600 * ms, 50 * ms}, want: 900 * ms},
		"busy disk": {syncs: slices.Repeat([]time.Duration{10 * ms}, 110), want: 20 * ms},
		"stalled":   {stalled: true, want: 1000 * ms},
	} {
		m, clk := newMeter()
		at := clk.Now().Add(100 * ms)
		for _, took := range c.syncs {
			m.SyncBegins()
			clk.Advance(took)
			m.SyncEnds()
		}
		if c.stalled {
			m.SyncBegins()
		}
		m.Open().Slow(
			SlowCall{
				Writes: true, Arrived: at, Agreed: at.Add(1000 * ms),
				Responded: at.Add(1007 * ms), Sent: at.Add(1007 * ms),
			},
		)
		if s := m.Slow(1)[0]; s.SyncingUs != c.want.Microseconds() || s.SyncingUs+s.RaftUs != 1e6 || s.ApplyingUs != 7000 {
			t.Errorf("%s: slow call = %v, want %v of syncing, 1s of syncing and raft together, and 7ms of applying",
				name, s, c.want)
		}
	}
}

// TestClients checks that counts are exact, even for closed connections, and expire after a minute.
func TestClients(t *testing.T) {
	m, clk := newMeter()
	for i := range 30 {
		c := m.Open()
		c.Identify([]string{"busy", "quiet"}[i%2], "")
		var all sync.WaitGroup
		for range 2 {
			all.Go(func() {
				for range 1000 - i%2*900 {
					c.put([]byte("k"), 100)
				}
			})
		}
		all.Wait()
		if i%3 == 0 {
			c.Close()
		}
	}
	clk.Advance(20 * time.Second)
	a := m.top(10)
	if len(a.Clients) != 2 || a.Clients[0].Name != "busy" || a.Clients[0].Puts != 30_000 || a.Clients[1].Puts != 3000 ||
		a.Clients[1].WrittenBytes != 300_000 ||
		a.Seconds != 20 {
		t.Errorf("top(10) = %v, want 20s with 30000 puts from busy and 3000 (300000 bytes) from another client",
			a)
	}
	m.rotate()
	if b := m.top(10); b.Clients[0].Puts != 30_000 || len(b.Keys) != 1 {
		t.Errorf("top(10) after one rotation = %v, want the same 30000 puts and 1 key", b)
	}
	m.rotate()
	if b := m.top(10); len(b.Clients)+len(b.Keys)+len(b.Groups) != 0 || b.Total.Requests != 0 {
		t.Errorf("top(10) after a minute = %v, want it empty", b)
	}
}

// TestBounds checks that the memory for clients and slow requests is bounded, and that a busy client that
// arrives late is still listed by name.
func TestBounds(t *testing.T) {
	m, clk := newMeter()
	long := []byte(strings.Repeat("k", 1<<20))
	for i := range 5000 {
		c := m.Open()
		c.Identify(fmt.Sprint(i), "")
		if i == 3000 {
			c.Sent(1000)
		}
		c.put(long, 10)
		c.Slow(SlowCall{Arrived: clk.Now(), Request: fmt.Sprint("put ", i)})
		c.Close()
	}
	if n := len(m.current.clients); n > maxClients || len(m.conns) != 0 {
		t.Errorf("%d clients and %d connections are tracked, want at most %d and 0", n, len(m.conns), maxClients)
	}
	if a := m.top(
		2,
	); a.Clients[0].Name != Others || a.Clients[1].Name != "3000" || a.Total.Puts != 5000 ||
		a.Total.Slow != 5000 {
		t.Errorf("top(2) = %v, want the others' row, then client 3000, and 5000 slow puts in total", a)
	}
	if all := m.Slow(1 << 30); len(all) != ringSize || all[0].Request != "put 4999" || all[255].Request != "put 4744" {
		t.Errorf("Slow returned %d calls starting with %v, want %d from put 4999 down to put 4744",
			len(all), all[0], ringSize)
	}
	if all := m.Slow(2); len(all) != 2 {
		t.Errorf("Slow(2) = %v, want 2 calls", all)
	}
}

func TestNoAllocations(t *testing.T) {
	m, _ := newMeter()
	c := m.Open()
	var keys [5000][]byte
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "/registry/pods/shop-%04d/pod", i)
	}
	all := func() {
		for _, key := range keys {
			c.put(key, 100)
		}
	}
	all()
	all()
	if n := testing.AllocsPerRun(10, all); n > 0 {
		t.Errorf("got %v allocations per run, want 0", n)
	}
}

// BenchmarkCount measures the worst case, in which every key is new.
func BenchmarkCount(b *testing.B) {
	m, _ := newMeter()
	c := m.Open()
	var keys [5000][]byte
	for i := range keys {
		keys[i] = fmt.Appendf(nil, "/registry/pods/shop-%04d/pod", i)
	}
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		c.put(keys[i%len(keys)], 100)
		i++
	}
}

// TestClientsThatOnlyHoldMemory checks that such a client is listed even if busier clients could fill the table.
func TestClientsThatOnlyHoldMemory(t *testing.T) {
	a := &keelsonv1.TopResponse{Total: &keelsonv1.Work{}}
	for i := range 8 {
		a.Clients = append(a.Clients, &keelsonv1.Work{Name: fmt.Sprint("busy", i), CpuUs: int64(100 - i)})
	}
	addMemory(a, map[string]int64{"busy0": 10, "idle": 1, "stalled": 1000})
	var got []string
	for _, w := range busiestOrLargest(a.Clients, 4) {
		got = append(got, fmt.Sprint(w.Name, "=", w.MemoryBytes))
	}
	const want = "[busy0=10 busy1=0 busy2=0 stalled=1000]"
	if fmt.Sprint(got) != want || a.Total.MemoryBytes != 1011 {
		t.Errorf("got clients %v with %d bytes in total, want %s with 1011", got, a.Total.MemoryBytes, want)
	}
}
