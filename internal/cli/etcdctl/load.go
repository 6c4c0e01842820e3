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

// load writes pairs with random keys through several clients:
//
//	pace -> keys (one waits for each client) -> one goroutine per client -> Put
type load struct {
	clients    []*clientv3.Client
	clock      clock.Clock
	prefix     string
	keyBytes   int // after the prefix
	valueBytes int
	// requestLimit limits each request, so that a run ends even if the server does not answer. 0 is
	// no limit.
	requestLimit time.Duration

	done atomic.Int64 // answered requests, including errors
}

// pace waits for the start of the next request. It returns false at the end.
type pace interface {
	wait(ctx context.Context) bool
}

// run ends with the pace or with ctx, after all requests are answered.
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

// put continues after the end of the run: started requests count.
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

// steadyPace starts one request per interval, for a total time. It catches up only within
// paceSlack, so that a server gets no burst after a pause.
type steadyPace struct {
	clock    clock.Clock
	interval time.Duration
	total    time.Duration
	next     time.Time // zero before the first
	end      time.Time
}

// paceSlack is more than the inaccuracy of timers.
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

// countedPace starts a number of requests as fast as possible.
type countedPace struct{ left int }

func (p *countedPace) wait(ctx context.Context) bool {
	p.left--
	return p.left >= 0 && ctx.Err() == nil
}

// loadStats has the results. Times are in seconds and only of successful requests.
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
