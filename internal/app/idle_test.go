package app

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/telemetry/observability"
)

// wakeClock records the instants at which a member reads the time or has a timer fire. In a synctest bubble, time
// stands still while anything runs, so each instant is one wake-up of the process.
type wakeClock struct {
	clock.Clock

	mu       sync.Mutex
	instants map[int64]bool
}

func (c *wakeClock) Now() time.Time {
	now := c.Clock.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.instants[now.UnixNano()] = true
	return now
}

func (c *wakeClock) NewTimer(d time.Duration) clock.Timer {
	fired := make(chan time.Time, 1)
	return wakeTimer{fired, time.AfterFunc(d, func() {
		select {
		case fired <- c.Now():
		default:
		}
	})}
}

// take returns the number of wake-ups since the previous call.
func (c *wakeClock) take() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := len(c.instants)
	clear(c.instants)
	return n
}

type wakeTimer struct {
	fired chan time.Time
	timer *time.Timer
}

func (t wakeTimer) C() <-chan time.Time { return t.fired }

func (t wakeTimer) Stop() bool {
	select {
	case <-t.fired:
		return true
	default:
		return t.timer.Stop()
	}
}

func (t wakeTimer) Reset(d time.Duration) bool {
	active := t.Stop()
	t.timer.Reset(d)
	return active
}

// TestIdleMemberWakesWithRaft fails if periodic work uses a timer, or a ticker that is faster than raft's.
func TestIdleMemberWakesWithRaft(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := config.Default()
		cfg.DataDir = dataDir
		clk := &wakeClock{Clock: clock.Align(clock.Real{}, cfg.Raft.Heartbeat()), instants: map[int64]bool{}}
		pass(time.Millisecond) // so that timers that are set at startup miss the grid
		m, err := StartMember(t.Context(), &cfg, Outside{
			FS:      memfs.NewMem(),
			Clock:   clk,
			Logger:  zap.NewNop(),
			Metrics: observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{}),
			Rand:    rand.New(rand.NewPCG(1, 2)),
			LockDB:  noEtcd,
			Getenv:  keyIn,
		})
		must(t, err)
		pass(time.Minute)
		clk.take()
		pass(time.Minute)
		ticks := int(time.Minute / cfg.Raft.Heartbeat())
		if got := clk.take(); got < ticks || got > ticks+10 {
			t.Errorf("an idle member woke up %d times in a minute, want raft's %d ticks and at most 10 more", got, ticks)
		}
		must(t, m.Stop())
	})
}
