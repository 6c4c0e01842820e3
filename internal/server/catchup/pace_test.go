package catchup

import (
	"testing"
	"time"
)

// paced is a pacer whose clients write at a steady rate.
type paced struct {
	*pacer
	now time.Time
}

func newPaced() *paced { return &paced{pacer: &pacer{}, now: time.Unix(0, 0)} }

// write simulates 200 writes per second for the given duration. The given function returns the latency of each
// write.
func (p *paced) write(d time.Duration, took func(i int) time.Duration) {
	const interval = 5 * time.Millisecond
	for i := range int(d / interval) {
		p.now = p.now.Add(interval)
		p.observe(p.now, took(i))
	}
}

func steadily(d time.Duration) func(int) time.Duration { return func(int) time.Duration { return d } }

// mixed returns a latency of 50 ms for one write in n, and 4 ms for all other writes.
func mixed(n int) func(int) time.Duration {
	return func(i int) time.Duration {
		if i%n == 0 {
			return 50 * time.Millisecond
		}
		return 4 * time.Millisecond
	}
}

func (p *paced) expect(t *testing.T, what string, from, to float64) {
	t.Helper()
	if p.rate < from || p.rate > to {
		t.Errorf("%s: %.0f MiB/s, want %.0f to %.0f", what, p.rate/(1<<20), from/(1<<20), to/(1<<20))
	}
}

// TestPaceFollowsWrites checks that the rate rises while write latency is unchanged, drops immediately when
// latency grows, and then rises again.
func TestPaceFollowsWrites(t *testing.T) {
	p := newPaced()
	p.write(10*time.Second, mixed(50))
	p.begin(p.now)
	p.expect(t, "at first", paceStart, paceStart)
	p.write(20*time.Second, mixed(50))
	p.expect(t, "writes are as fast as before", paceCeiling, paceCeiling)
	p.write(300*time.Millisecond, steadily(10*time.Millisecond))
	p.expect(t, "all are slow", paceCeiling/8, paceCeiling/4)
	p.write(time.Second, mixed(7))
	p.expect(t, "one in seven is slow", paceFloor, paceFloor)
	p.write(500*time.Millisecond, steadily(4*time.Millisecond))
	p.expect(t, "no longer", paceFloor*1.1, paceFloor*2)
	p.end(p.now)
}

// TestPaceNaturalStalls checks that windows that are bad without any sending do not bring the pace down to
// the floor.
func TestPaceNaturalStalls(t *testing.T) {
	stalls := func(i int) time.Duration { // stalls for 20 ms every two seconds
		if i%400 < 4 {
			return 60 * time.Millisecond
		}
		return 4 * time.Millisecond
	}
	p := newPaced()
	p.write(30*time.Second, stalls)
	p.begin(p.now)
	p.write(30*time.Second, stalls)
	p.expect(t, "as ever", paceStart, paceCeiling)
}

// TestPaceForgetsLoad checks that a load that ended a few seconds ago does not serve as the baseline.
func TestPaceForgetsLoad(t *testing.T) {
	p := newPaced()
	for range 20 { // ten times as many writes as later
		p.write(time.Second, steadily(60*time.Millisecond))
		for range 1800 {
			p.observe(p.now, 60*time.Millisecond)
		}
	}
	p.write(10*time.Second, steadily(4*time.Millisecond))
	p.begin(p.now)
	p.write(time.Second, steadily(20*time.Millisecond))
	p.expect(t, "slower than before", paceFloor, paceFloor)
}

// TestPaceWithoutWriters checks that the rate reaches its maximum when there are no writes.
func TestPaceWithoutWriters(t *testing.T) {
	p := newPaced()
	p.begin(p.now)
	for range 40 {
		p.now = p.now.Add(200 * time.Millisecond)
		p.reserve(p.now, 1)
	}
	p.expect(t, "no writes", paceCeiling, paceCeiling)
	p.write(time.Second, steadily(time.Second))
	p.expect(t, "nothing to compare with", paceCeiling, paceCeiling)
}

// TestPaceNewMeasure checks that the write latency at the floor rate becomes the new baseline.
func TestPaceNewMeasure(t *testing.T) {
	p := newPaced()
	p.write(10*time.Second, steadily(time.Millisecond))
	p.begin(p.now)
	p.write(time.Second, steadily(30*time.Millisecond)) // other load has arrived
	p.expect(t, "slow for another reason", paceFloor, paceStart)
	p.write(time.Minute, steadily(30*time.Millisecond))
	p.expect(t, "a minute later", paceFloor*2, paceCeiling)
}

// TestPaceReserve checks that two transfers share one rate, and that unused bandwidth is not made up later.
func TestPaceReserve(t *testing.T) {
	p := newPaced()
	p.begin(p.now)
	p.begin(p.now)
	if d := p.reserve(p.now, paceStart/4); d != 0 {
		t.Errorf("delay of the first reservation = %s, want 0", d)
	}
	if d := p.reserve(p.now, paceStart/4); d != 250*time.Millisecond {
		t.Errorf("delay of the second reservation = %s, want 250ms", d)
	}
	if d := p.reserve(p.now.Add(100*time.Millisecond), 1); d != 400*time.Millisecond {
		t.Errorf("delay of a reservation 100ms later = %s, want 400ms", d)
	}
	p.now = p.now.Add(900 * time.Millisecond)
	if d := p.reserve(p.now, paceStart/4); d != 0 {
		t.Errorf("delay of the first reservation after a pause = %s, want 0", d)
	}
	if d := p.reserve(p.now, 1); d != 250*time.Millisecond {
		t.Errorf("delay of the second reservation after a pause = %s, want 250ms", d)
	}
	p.end(p.now)
	p.end(p.now)
	if p.sending != 0 {
		t.Errorf("sending = %v after end, want 0", p.sending)
	}
}

func TestLatencyBuckets(t *testing.T) {
	last := 0
	for d := time.Duration(0); d < time.Hour; d = d*5/4 + 1 {
		b := bucketOf(d)
		if b < last || b >= latencyBuckets {
			t.Fatalf("bucketOf(%s) = %d, want at least %d and less than %d", d, b, last, latencyBuckets)
		}
		last = b
	}
}
