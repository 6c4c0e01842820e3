package transport

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	testpb "google.golang.org/grpc/interop/grpc_testing"
)

// victim is the ordinary client during an attack. It repeats its calls, one at a time. Every
// call must get a response.
type victim struct {
	calls []func(context.Context) error
	every time.Duration // minimum interval between calls
	stop  chan struct{}
	done  chan struct{}

	mu     sync.Mutex
	served *sync.Cond
	failed error // the first error
	errors int
	count  int64
	took   []time.Duration // latencies since start
}

func newVictim(every time.Duration, calls ...func(context.Context) error) *victim {
	v := &victim{calls: calls, every: every, stop: make(chan struct{}), done: make(chan struct{})}
	v.served = sync.NewCond(&v.mu)
	return v
}

// newCaller connects to an engine and makes one call, so that the server's memory before the attack
// includes this connection.
func newCaller(t *testing.T, s *server) *victim {
	t.Helper()
	conn := s.dial(t, false)
	var calls []func(context.Context) error
	for _, inline := range []bool{false, true} {
		client := testpb.NewTestServiceClient(renamed{conn, inline})
		calls = append(calls, func(ctx context.Context) error {
			_, err := client.UnaryCall(
				ctx,
				&testpb.SimpleRequest{ResponseSize: 1000, Payload: &testpb.Payload{Body: make([]byte, 1000)}},
			)
			return err
		})
	}
	v := newVictim(3*time.Millisecond, calls...)
	v.greet(t, s.engine)
	return v
}

// greet makes each call once, before the attack.
func (v *victim) greet(t testing.TB, engine string) {
	t.Helper()
	for range v.calls {
		if err := v.call(); err != nil {
			t.Fatalf("%s: before the attack: %v", engine, err)
		}
	}
	v.took = nil
}

func (v *victim) call() error {
	ctx, cancel := responseContext()
	defer cancel()
	which := v.count % int64(len(v.calls))
	start := time.Now()
	err := v.calls[which](ctx)
	v.record(time.Since(start), err)
	return err
}

// record counts a call that has ended.
func (v *victim) record(took time.Duration, err error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.took = append(v.took, took)
	v.count++
	if err != nil {
		v.failed = cmp.Or(v.failed, err)
		v.errors++
	}
	v.served.Broadcast()
}

// start starts making calls, and continues until the finish method is called.
func (v *victim) start() {
	go func() {
		defer close(v.done)
		pause := time.NewTicker(v.every)
		defer pause.Stop()
		for {
			v.call()
			select {
			case <-v.stop:
				return
			case <-pause.C:
			}
		}
	}()
}

// wait waits until the given number of additional calls have completed.
func (v *victim) wait(calls int64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for until := v.count + calls; v.count < until; {
		v.served.Wait()
	}
}

// finish makes a few more calls after the attack, stops the client, and returns the first error that any call
// returned.
func (v *victim) finish() error {
	v.wait(holdCalls)
	close(v.stop)
	<-v.done
	return v.failed
}

// slowest returns the longest latency. Call it after finish.
func (v *victim) slowest() time.Duration { return slices.Max(v.took) }
