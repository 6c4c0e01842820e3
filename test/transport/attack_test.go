package transport

import (
	"context"
	"fmt"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// attack is a fixed number of hostile requests.
type attack struct {
	name string
	// growth limits how much the server's peak RSS may increase, in MiB. The limit applies only to Keelson's
	// engine.
	growth int64
	run    func(a *attacker)
}

// TestAttacks runs each attack against a new server of each engine. During and after the attack, an
// ordinary client on another connection must get a response to every call, and memory must stay below
// the limit. Once the attackers disconnect, no calls or goroutines may be left.
func TestAttacks(t *testing.T) {
	var table strings.Builder
	fmt.Fprintf(
		&table,
		"%-32s | %-8s | %8s | %15s | %8s | %13s | %s",
		"attack",
		"engine",
		"CPU",
		"memory (bound)",
		"took",
		"calls, slowest",
		"connections",
	)
	for _, c := range attacks() {
		if !strings.Contains(c.name, os.Getenv("KEELSON_TRANSPORT_ATTACK")) {
			continue
		}
		names := engines(t)
		if !testing.Verbose() {
			// The baseline is measured for the table, but not checked.
			names = slices.DeleteFunc(names, func(name string) bool { return name != keelson })
		}
		rows := make([]string, len(names))
		t.Run(c.name, func(t *testing.T) {
			for i, engine := range names {
				t.Run(engine, func(t *testing.T) {
					t.Parallel() // run all engines at the same time, so that the conditions are equal
					rows[i] = c.against(t, engine)
				})
			}
		})
		for i, engine := range names {
			fmt.Fprintf(&table, "\n%-32s | %-8s | %s", c.name, engine, rows[i])
		}
	}
	t.Log("\n" + table.String())
}

// against runs the attack against the given engine and returns the measurements as text.
func (c attack) against(t *testing.T, engine string) string {
	t.Helper()
	s := start(t, serverConfig{Engine: engine, Streams: math.MaxUint32, Pages: true})
	v := newCaller(t, s)
	before := s.tell(t, "settle")
	v.start()
	a := &attacker{server: s, victim: v, cut: map[string]int{}}
	start := time.Now()
	c.run(a)
	took := time.Since(start)
	during := s.tell(t, "measure")
	a.leave()
	if err := v.finish(); err != nil {
		t.Errorf("%s: the other client was not served: %v", engine, err)
	}
	after := gone(t, s, before)
	growth := max(during.PeakRSS, after.PeakRSS) - before.RSS
	if engine == keelson && growth > c.growth<<20 {
		t.Errorf("%s: memory grew by %d MiB, the bound is %d", engine, growth>>20, c.growth)
	}
	if a.failure.Load() != nil {
		t.Errorf("%s: the attack failed: %v", engine, *a.failure.Load())
	}
	return fmt.Sprintf(
		"%5d ms | %4d MiB (%4d) | %5d ms | %4d, %4d ms | %s",
		(during.CPUMicros-before.CPUMicros)/1000,
		growth>>20,
		c.growth,
		took.Milliseconds(),
		v.count,
		v.slowest().Milliseconds(),
		a.cuts(),
	)
}

// gone waits until the calls and goroutines of the attackers have ended. Some goroutines may stay:
// workers that wait for the next call, and the garbage collector's goroutines.
func gone(t *testing.T, s *server, before measure) measure {
	t.Helper()
	const more = 64
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for limit := deadline(); ; <-tick.C {
		m := s.tell(t, "measure")
		if m.Waiting == 0 && m.Goroutines <= before.Goroutines+more {
			return m
		}
		if time.Now().After(limit) {
			s.tell(t, "stacks")
			t.Errorf("%s: the attackers have gone, but %d calls wait and there are %d goroutines instead of %d:\n%s",
				s.engine, m.Waiting, m.Goroutines, before.Goroutines, s.said)
			return m
		}
	}
}

// attacker holds the connections of an attack and counts how they ended. The connections stay open until the
// leave method is called.
type attacker struct {
	server  *server
	victim  *victim
	heldUp  atomic.Int64 // connections that the server no longer reads
	failure atomic.Pointer[error]
	// wireToken is sent with every request on a raw connection, unless it is empty.
	wireToken string

	mu    sync.Mutex
	conns []*wire
	left  bool           // the leave method has been called
	cut   map[string]int // connections that the server ended, by the code of its GOAWAY
}

// wasCut counts a connection that the server ended.
func (a *attacker) wasCut(why string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cut[why]++
}

// cuts returns how the connections ended, such as "12 ENHANCE_YOUR_CALM".
func (a *attacker) cuts() string {
	var all []string
	for _, why := range slices.Sorted(maps.Keys(a.cut)) {
		all = append(all, fmt.Sprintf("%d %s", a.cut[why], why))
	}
	if n := a.heldUp.Load(); n > 0 {
		all = append(all, fmt.Sprintf("%d held up", n))
	}
	if all == nil {
		return "none cut"
	}
	return strings.Join(all, ", ")
}

// connect opens a connection, which the leave method closes later.
func (a *attacker) connect() (*wire, bool) {
	w, err := dialWire(a.server.Plain, nil)
	if err != nil {
		a.failure.Store(&err)
		return nil, false
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.left {
		w.Close()
		return nil, false
	}
	w.limit, w.token = stallLimit, a.wireToken
	a.conns = append(a.conns, w)
	return w, true
}

func (a *attacker) leave() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.left = true
	for _, w := range a.conns {
		w.Close()
	}
}

// hold keeps all connections open until holdCalls more of the other client's calls have completed.
func (a *attacker) hold() { a.victim.wait(holdCalls) }

const holdCalls = 20

// parallel runs n concurrent calls of f.
func parallel(n int, f func(i int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { f(i) })
	}
	all.Wait()
}

// responseContext returns a context with the timeout of the tests.
func responseContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.Background(), responseTimeout)
}
