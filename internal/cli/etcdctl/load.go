package etcdctl

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base/clock"
)

// load writes key-value pairs with random keys through several clients:
//
//	pace -> keys (one waits for each client) -> one goroutine per client -> Put
type load struct {
	clients    []*clientv3.Client
	clock      clock.Clock
	prefix     string
	keyBytes   int // after the prefix
	valueBytes int
	// requestLimit is the timeout for each request, so that a run ends even if the server stops responding. Zero
	// means no timeout.
	requestLimit time.Duration

	done atomic.Int64 // completed requests, including failed ones
}

// pace schedules the requests of a load. Its wait method blocks until the next request is due, and returns
// false when there are no more requests.
type pace interface {
	wait(ctx context.Context) bool
}

// run writes until p is exhausted or ctx is canceled, and then waits for the outstanding requests.
func (l *load) run(ctx context.Context, p pace) loadStats {
	keys := make(chan string, len(l.clients))
	each := make([]loadStats, len(l.clients))
	value := string(make([]byte, l.valueBytes))
	start := l.clock.Now()

	var workers sync.WaitGroup
	for i, client := range l.clients {
		workers.Go(func() { // ends when keys is closed
			for key := range keys {
				begin := l.clock.Now()
				err := l.put(client, key, value)
				each[i].add(l.clock.Now().Sub(begin).Seconds(), err)
				l.done.Add(1)
			}
		})
	}
	l.produce(ctx, p, keys)
	close(keys)
	workers.Wait()

	var all loadStats
	for i := range each {
		all.merge(&each[i])
	}
	all.seconds = l.clock.Now().Sub(start).Seconds()
	return all
}

// put writes one key. It ignores the run's context, so that requests in flight finish and are counted.
func (l *load) put(client *clientv3.Client, key, value string) error {
	ctx := context.Background()
	if l.requestLimit > 0 {
		limited, cancel := context.WithTimeout(ctx, l.requestLimit)
		defer cancel()
		ctx = limited
	}
	_, err := client.Put(ctx, key, value)
	return err
}

func (l *load) produce(ctx context.Context, p pace, keys chan<- string) {
	key := make([]byte, l.keyBytes)
	for p.wait(ctx) {
		binary.PutVarint(key, rand.Int64())
		select {
		case keys <- l.prefix + string(key):
		case <-ctx.Done():
			return
		}
	}
}

// steadyPace starts one request per interval for the total duration. If it falls behind, it catches up by at
// most paceSlack, so that the server is not hit by a burst after a stall.
type steadyPace struct {
	clock    clock.Clock
	interval time.Duration
	total    time.Duration
	next     time.Time // zero before the first
	end      time.Time
}

// paceSlack is large enough to absorb timer inaccuracy.
const paceSlack = 10 * time.Millisecond

func (p *steadyPace) wait(ctx context.Context) bool {
	now := p.clock.Now()
	if p.next.IsZero() {
		p.next, p.end = now, now.Add(p.total)
	}
	if earliest := now.Add(-paceSlack); p.next.Before(earliest) {
		p.next = earliest
	}
	if !p.next.Before(p.end) || ctx.Err() != nil {
		return false
	}
	if ahead := p.next.Sub(now); ahead > 0 {
		timer := p.clock.NewTimer(ahead)
		defer timer.Stop()
		select {
		case <-timer.C():
		case <-ctx.Done():
			return false
		}
	}
	p.next = p.next.Add(p.interval)
	return true
}

// countedPace starts a fixed number of requests as fast as possible.
type countedPace struct{ left int }

func (p *countedPace) wait(ctx context.Context) bool {
	p.left--
	return p.left >= 0 && ctx.Err() == nil
}

// loadStats holds the results of a run. Latencies are in seconds and cover only successful requests.
type loadStats struct {
	succeeded  int
	sum, sumSq float64
	slowest    float64
	errors     map[string]int // by text
	seconds    float64        // of the whole run
}

func (s *loadStats) add(took float64, err error) {
	if err != nil {
		if s.errors == nil {
			s.errors = map[string]int{}
		}
		s.errors[err.Error()]++
		return
	}
	s.succeeded++
	s.sum += took
	s.sumSq += took * took
	s.slowest = max(s.slowest, took)
}

func (s *loadStats) merge(other *loadStats) {
	s.succeeded += other.succeeded
	s.sum += other.sum
	s.sumSq += other.sumSq
	s.slowest = max(s.slowest, other.slowest)
	if s.errors == nil {
		s.errors = map[string]int{}
	}
	for text, n := range other.errors {
		s.errors[text] += n
	}
}

func (s *loadStats) perSecond() float64 {
	if s.seconds <= 0 {
		return 0
	}
	return float64(s.succeeded) / s.seconds
}

func (s *loadStats) stddev() float64 {
	if s.succeeded == 0 {
		return 0
	}
	mean := s.sum / float64(s.succeeded)
	return math.Sqrt(max(0, s.sumSq/float64(s.succeeded)-mean*mean))
}

// printLoadErrors prints the errors and returns whether there were none.
func printLoadErrors(w io.Writer, s *loadStats) bool {
	if len(s.errors) == 0 {
		return true
	}
	fmt.Fprintln(w, "FAIL: too many errors")
	for _, text := range slices.Sorted(maps.Keys(s.errors)) {
		fmt.Fprintf(w, "FAIL: ERROR(%s) -> %d\n", text, s.errors[text])
	}
	return false
}
