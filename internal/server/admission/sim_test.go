package admission

import (
	"math/rand/v2"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc/peer"
)

var epoch = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)

// connect returns a new connection from the given host.
func connect(host int) Origin {
	return Origin{Peer: &peer.Peer{Addr: &net.TCPAddr{IP: net.IPv4(10, 0, byte(host>>8), byte(host))}}}
}

// world models a member in simulated time. Each write occupies a single CPU for its cost, and then takes a fixed
// delay. Clients send a new write whenever a write ends. The model checks the contract described in doc.go.
type world struct {
	*Controller
	t               *testing.T
	now, busy, tick time.Time
	delay           time.Duration
	flying          []*write
}

type sender struct {
	conns         []Origin
	sent          int
	started       map[Origin]int // number of the last write
	bytes         int
	lanes         []Lane // used in rotation
	served, worst time.Duration
	rejected      int
}

type write struct {
	Ticket
	w         *world
	by        *sender
	from      Origin
	n         int
	sent, end time.Time
	decided   bool
}

func newWorld(t *testing.T, delay time.Duration) *world {
	return &world{
		Controller: New(Config{Fair: true, MaxQueueTime: 5 * time.Second}, epoch),
		t:          t,
		now:        epoch,
		delay:      delay,
	}
}

func (w *world) join(host, conns, writes, bytes int, lanes ...Lane) *sender {
	s := &sender{bytes: bytes, lanes: lanes, started: map[Origin]int{}}
	for range conns {
		s.conns = append(s.conns, connect(host))
	}
	for range writes {
		w.send(s)
	}
	return s
}

func (w *world) send(s *sender) {
	s.sent++
	r := &write{w: w, by: s, from: s.conns[s.sent%len(s.conns)], n: s.sent, sent: w.now}
	r.Ticket = Ticket{Request: r, Lane: s.lanes[s.sent%len(s.lanes)], Bytes: s.bytes}
	if w.Write(&r.Ticket, r.from, w.now) {
		_ = r.Start()
	}
}

func (r *write) decide() {
	if r.decided {
		r.w.t.Fatal("a write was started or refused twice")
	}
	r.decided = true
}

func (r *write) Start() error {
	r.decide()
	w := r.w
	if r.by.started[r.from] > r.n {
		w.t.Fatal("the writes of a connection started out of order")
	}
	r.by.started[r.from] = r.n
	w.busy = later(w.busy, w.now).Add(r.cost)
	r.end, w.flying = w.busy.Add(w.delay), append(w.flying, r)
	return nil
}

func (r *write) Reject(error) {
	r.decide()
	r.by.rejected++
	r.w.send(r.by)
}

func (r *write) Describe() string { return "Put" }

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// run resets the senders' statistics and runs the simulation for the given duration.
func (w *world) run(d time.Duration, senders ...*sender) {
	for _, s := range senders {
		s.served, s.worst = 0, 0
	}
	for end := w.now.Add(d); w.now.Before(end); {
		r := w.flying[0]
		w.flying, w.now = w.flying[1:], later(w.now, r.end)
		r.by.served, r.by.worst = r.by.served+r.cost, max(r.by.worst, w.now.Sub(r.sent))
		w.Applied(&r.Ticket, 0, w.now)
		w.Dispatch(w.now)
		w.send(r.by)
		if w.now.Sub(w.tick) >= 100*time.Millisecond {
			w.tick = w.now
			w.Tick(w.now)
		}
	}
}

// TestShares runs 50 clients that differ in connections, writes in flight and sizes. It checks that in every
// second each client gets an equal share of its lane, and each lane its share of the total.
func TestShares(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for seed := range uint64(2) {
		random, w := rand.New(rand.NewPCG(seed, 1)), newWorld(t, time.Millisecond)
		var all []*sender
		for host := range 50 {
			lane := []Lane{Vital, Normal, Normal, Normal, Bulk}[host%5]
			all = append(all, w.join(host, 1+random.IntN(20), 20<<random.IntN(4), random.IntN(40_000), lane))
		}
		flood := w.join(4, 1, 3000, 100, Bulk) // more than can be served within the maximum queue time
		w.run(time.Second)
		least := 1.0
		for second := range 10 {
			w.run(time.Second, append(all, flood)...)
			all[4].served += flood.served
			for host, s := range all {
				fair := [lanes]float64{0.45 / 10, 0.45 / 30, 0.1 / 10}[s.lanes[0]]
				got := s.served.Seconds() / fair
				least = min(least, got)
				if got < 0.8 {
					t.Fatalf("seed %d, second %d: client %d in the %v lane got %.2f of its share, want at least 0.8",
						seed, second, host, s.lanes[0], got)
				}
				if s.rejected > 0 && host != 4 {
					t.Fatalf("seed %d: client %d had requests rejected, want only client 4 to have any", seed, host)
				}
			}
		}
		t.Logf("seed %d: the least is %.2f of a share", seed, least)
		if flood.rejected == 0 {
			t.Errorf("seed %d: none of the flooding client's requests was rejected", seed)
		}
	}
}

// TestWindowFollowsTheDisk checks that the CPU stays busy however long a sync takes, and that a modest client
// does not wait behind a 250 ms backlog. The heavy client mixes lanes on its connections.
func TestWindowFollowsTheDisk(t *testing.T) {
	w := newWorld(t, 0)
	modest := w.join(1, 1, 1, 100, Normal)
	greedy := w.join(2, 4, 1250, 94_000, Normal, Vital, Bulk)
	for _, w.delay = range []time.Duration{200 * time.Microsecond, 20 * time.Millisecond, 5 * time.Millisecond} {
		const length = 10 * time.Second
		w.run(3 * length / 2)
		w.run(length, modest, greedy)
		busy := float64(modest.served+greedy.served) / float64(length)
		t.Logf("delay %v: busy %.3f, worst latency %v", w.delay, busy, modest.worst)
		if busy < 0.97 || modest.worst > 5*(w.delay+minWindow) {
			t.Fail()
		}
	}
}
