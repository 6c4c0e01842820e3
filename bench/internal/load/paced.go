package load

import (
	"context"
	"slices"
	"sync"
	"time"
)

// Sample is one request of a paced load.
type Sample struct {
	Begin time.Time // when it was due, even if it started later
	End   time.Time
	Err   error
}

// Took returns the latency, as a user sees it.
func (s Sample) Took() time.Duration { return s.End.Sub(s.Begin) }

// outstanding limits the in-flight requests of a paced load. At the limit, the next request waits
// for one to complete, and the wait counts toward its latency.
const outstanding = 4096

// Paced is a running load of one request per interval.
type Paced struct {
	cancel context.CancelFunc // stops new requests
	wg     sync.WaitGroup

	mu struct {
		sync.Mutex
		samples []Sample // in the order in which they ended
	}
}

// StartPaced starts a load. The limit argument is the timeout for each request.
func StartPaced(ctx context.Context, interval, limit time.Duration, request func(context.Context) error) *Paced {
	pacing, cancel := context.WithCancel(ctx)
	p := &Paced{cancel: cancel}
	p.wg.Go(func() { p.pace(ctx, pacing, interval, limit, request) })
	return p
}

func (p *Paced) pace(ctx, pacing context.Context, interval, limit time.Duration, request func(context.Context) error) {
	slots := make(chan struct{}, outstanding)
	for due := time.Now(); Sleep(pacing, time.Until(due)) == nil; due = due.Add(interval) {
		select {
		case slots <- struct{}{}:
		case <-pacing.Done():
			return
		}
		p.wg.Go(func() {
			limited, cancel := context.WithTimeout(ctx, limit)
			err := request(limited)
			cancel()
			<-slots
			p.mu.Lock()
			defer p.mu.Unlock()
			p.mu.samples = append(p.mu.samples, Sample{Begin: due, End: time.Now(), Err: err})
		})
	}
}

// Since returns a copy of the samples that ended at or after t, ordered by end time.
func (p *Paced) Since(t time.Time) []Sample {
	p.mu.Lock()
	defer p.mu.Unlock()
	from := len(p.mu.samples)
	for from > 0 && !p.mu.samples[from-1].End.Before(t) {
		from--
	}
	return slices.Clone(p.mu.samples[from:])
}

// Stop stops issuing requests and waits for the requests in flight. All samples are complete when it returns.
func (p *Paced) Stop() {
	p.cancel()
	p.wg.Wait()
}
