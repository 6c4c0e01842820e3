package load

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Request does one request and returns its kind, 0 <= kind < Kinds. It runs on the goroutine
// of the given client.
type Request func(ctx context.Context, client int) (kind int, err error)

// Kinds is how many kinds of request one load may mix.
const Kinds = 2

// Result holds the results for the measured time.
type Result struct {
	Took      [Kinds][]time.Duration // latency of every successful request
	Errors    int
	LastError error
	Elapsed   time.Duration
}

// Completed returns the number of successful requests.
func (r *Result) Completed() int {
	n := 0
	for _, t := range r.Took {
		n += len(t)
	}
	return n
}

// Closed runs a closed-loop load with the given number of clients. After the warm-up it calls the edge
// function, measures for the given length of time, and calls the edge function again while all clients are
// still running. All clients have stopped by the time it returns.
func Closed(
	ctx context.Context,
	clients int,
	warmUp, length time.Duration,
	request Request,
	edge func() error,
) (*Result, error) {
	const before, measured, after = 0, 1, 2
	var phase atomic.Int32
	total := &Result{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for n := range clients {
		wg.Go(func() {
			own := &Result{}
			for phase.Load() != after && ctx.Err() == nil {
				begin := time.Now()
				kind, err := request(ctx, n)
				took := time.Since(begin)
				switch {
				case phase.Load() != measured:
				case err != nil:
					own.Errors++
					own.LastError = err
				default:
					own.Took[kind] = append(own.Took[kind], took)
				}
				if err != nil {
					Sleep(ctx, 10*time.Millisecond) // do not repeat rejected requests in a busy loop
				}
			}
			mu.Lock()
			defer mu.Unlock()
			total.add(own)
		})
	}
	err := Sleep(ctx, warmUp)
	if err == nil {
		err = edge()
	}
	begin := time.Now()
	phase.Store(measured)
	if err == nil {
		err = Sleep(ctx, length)
	}
	phase.Store(after)
	total.Elapsed = time.Since(begin)
	if err == nil {
		err = edge()
	}
	wg.Wait()
	return total, err
}

func (r *Result) add(o *Result) {
	for k := range r.Took {
		r.Took[k] = append(r.Took[k], o.Took[k]...)
	}
	r.Errors += o.Errors
	if o.LastError != nil {
		r.LastError = o.LastError
	}
}

// Sleep waits for the duration d. If ctx is done first, it returns the context's error.
func Sleep(ctx context.Context, d time.Duration) error {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-t.C:
		return nil
	}
}
