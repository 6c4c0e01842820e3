package load

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestQuantiles(t *testing.T) {
	d := []time.Duration{4, 1, 3, 2}
	if got := Median(d); got != 2 { // 2.5, as whole nanoseconds
		t.Errorf("Median(%v) = %d, want 2", d, got)
	}
	for q, want := range map[float64]time.Duration{0: 1, 0.5: 3, 0.99: 4, 1: 4} {
		if got := Quantile(d, q); got != want {
			t.Errorf("quantile %v is %d, want %d", q, got, want)
		}
	}
	if Quantile(nil, 0.5) != 0 || Median(nil) != 0 {
		t.Error("no values have a quantile other than 0")
	}
}

// TestClosed checks that requests of every client within the measured time are counted, errors separately.
// It runs in a synctest bubble: time passes only while all clients wait.
func TestClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		edges := 0
		res, err := Closed(
			t.Context(),
			4,
			5*time.Millisecond,
			20*time.Millisecond,
			func(_ context.Context, n int) (int, error) {
				time.Sleep(3 * time.Millisecond)
				if n == 3 {
					return 0, errors.New("refused")
				}
				return n % Kinds, nil
			},
			func() error { edges++; return nil },
		)
		if err != nil || edges != 2 {
			t.Fatalf("got %d edges and error %v, want 2 and nil", edges, err)
		}
		// Requests complete after 3, 6, ... 24 ms. The rejected client's requests complete after 3 and 16 ms,
		// because that client pauses for 10 ms. Only requests that complete between 5 and 25 ms count.
		if len(res.Took[0]) != 2*7 || len(res.Took[1]) != 7 || res.Errors != 1 || res.LastError == nil {
			t.Errorf("got %d and %d responses and %d errors (last: %v), want 14, 7 and 1",
				len(res.Took[0]), len(res.Took[1]), res.Errors, res.LastError)
		}
		if res.Elapsed != 20*time.Millisecond || res.Took[0][0] != 3*time.Millisecond {
			t.Errorf("elapsed time %v, first latency %v; want 20ms and 3ms", res.Elapsed, res.Took[0][0])
		}
	})
}

func TestClosedInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, err := Closed(
		ctx,
		2,
		time.Hour,
		time.Hour,
		func(ctx context.Context, _ int) (int, error) { return 0, ctx.Err() },
		func() error { return nil },
	)
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got error %v, want context.Canceled", err)
	}
}

// TestPaced checks that a request that hangs does not delay others. It is counted at its timeout.
func TestPaced(t *testing.T) {
	first := make(chan struct{})
	n := 0
	arrived := make(chan int, 1000)
	turn := make(chan struct{}, 1)
	p := StartPaced(context.Background(), time.Millisecond, time.Minute, func(ctx context.Context) error {
		turn <- struct{}{}
		n++
		me := n
		<-turn
		arrived <- me
		if me == 1 {
			<-first
			return errors.New("late")
		}
		return nil
	})
	for range 5 {
		<-arrived
	}
	close(first)
	p.Stop()
	samples := p.Since(time.Time{})
	failed := 0
	for _, s := range samples {
		if s.Err != nil {
			failed++
		}
		if s.Took() < 0 {
			t.Errorf("a request took %s, want a nonnegative duration", s.Took())
		}
	}
	if failed != 1 || len(samples) < 5 {
		t.Errorf("%d of %d requests failed, want 1 of at least 5", failed, len(samples))
	}
	if rest := p.Since(samples[2].End); len(rest) > len(samples)-2 || len(rest) == 0 {
		t.Errorf("%d of %d samples since the third", len(rest), len(samples))
	}
}

// TestHistogram checks that each bucket's representative value lies inside the bucket, and that the error of
// quantiles is below 1%.
func TestHistogram(t *testing.T) {
	for _, d := range []time.Duration{0, 1, 127, 128, 255, 256, 257, 1000, 123_456, time.Second, 10 * time.Minute} {
		if got := valueOf(bucketOf(d)); bucketOf(got) != bucketOf(d) || got < d-d/100 || got > d+d/100 {
			t.Errorf("valueOf(bucketOf(%d)) = %d, want a value in the same bucket and within 1%%", d, got)
		}
	}
	var a, b Histogram
	if a.Quantile(0.5) != 0 {
		t.Error("an empty histogram has a median")
	}
	for i := range 1000 {
		if h := &a; i%2 == 0 {
			h.Add(time.Duration(i) * time.Microsecond)
		} else {
			b.Add(time.Duration(i) * time.Microsecond)
		}
	}
	b.Add(-1)
	b.Add(1 << 62)
	a.Merge(&b)
	if a.N() != 1002 {
		t.Errorf("N() after Merge = %d, want 1002", a.N())
	}
	for q, want := range map[float64]time.Duration{0.5: 500 * time.Microsecond, 0.99: 990 * time.Microsecond} {
		if got := a.Quantile(q); got < want-want/50 || got > want+want/50 {
			t.Errorf("quantile %v is %v, want about %v", q, got, want)
		}
	}
	if a.Quantile(1) < time.Minute {
		t.Errorf("Quantile(1) = %v, want at least 1m", a.Quantile(1))
	}
}

func TestRatio(t *testing.T) {
	s, ok := Ratio([]float64{1, 2, 9}, []float64{2, 2, 3, 5})
	if !ok || s.Median != 2/2.5 || s.Min != 0.5 || s.Max != 3 {
		t.Errorf("Ratio() = %+v, %v; want median 0.8, min 0.5, max 3 and true", s, ok)
	}
	if _, ok := Ratio([]float64{1}, []float64{0}); ok {
		t.Error("a ratio to zero is not refused")
	}
	if _, ok := Ratio(nil, nil); ok {
		t.Error("no rounds have a ratio")
	}
	if SpreadOf(nil) != (Spread{}) {
		t.Error("no values have a spread")
	}
}
