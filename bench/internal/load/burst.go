package load

import (
	"cmp"
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// Operation performs one operation on the goroutine of the given client, and returns its latency.
type Operation func(ctx context.Context, client int) (time.Duration, error)

// Timed returns an Operation whose latency is the duration of the call to f.
func Timed(f func(ctx context.Context, client int) error) Operation {
	return func(ctx context.Context, client int) (time.Duration, error) {
		begin := time.Now()
		err := f(ctx, client)
		return time.Since(begin), err
	}
}

// Burst is a short closed-loop load that begins and ends with no request in flight, so that all the work of the
// servers belongs to operations that were counted.
type Burst struct {
	Clients  int
	Length   time.Duration // no operation starts later than this, except for each client's first
	Interval time.Duration // from the start of a client's operation to the start of its next; 0 means back to back
}

// Run runs the burst and adds the latencies to took. A client stops at its first error, and Run returns one of
// those errors.
func (b Burst) Run(ctx context.Context, op Operation, took *Histogram) error {
	begin := time.Now()
	errs := make([]error, b.Clients)
	var mu sync.Mutex
	var wg sync.WaitGroup
	for client := range b.Clients {
		wg.Go(func() {
			for n := time.Duration(1); errs[client] == nil; n++ {
				latency, err := op(ctx, client)
				if err != nil {
					errs[client] = err
					return
				}
				mu.Lock()
				took.Add(latency)
				mu.Unlock()
				if b.Interval > 0 {
					errs[client] = Sleep(ctx, time.Until(begin.Add(n*b.Interval)))
				}
				if time.Since(begin) >= b.Length {
					return
				}
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// Each calls f for the numbers from 0 to n-1, on the given number of goroutines. A goroutine stops at its first
// error, and Each returns one of those errors.
func Each(n, goroutines int, f func(i int) error) error {
	errs := make([]error, goroutines)
	var wg sync.WaitGroup
	for g := range goroutines {
		wg.Go(func() {
			for i := g; i < n && errs[g] == nil; i += goroutines {
				errs[g] = f(i)
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// noise is a block of random bytes from which RandomValue takes its values.
var noise = sync.OnceValue(func() string {
	b := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(b) // never fails
	return string(b)
})

// RandomValue returns an incompressible value of the given size, which must be below 1 MiB. It does not allocate, and
// it is safe for concurrent use.
func RandomValue(size int) string {
	block := noise()
	at := rand.IntN(len(block) - size)
	return block[at : at+size]
}
