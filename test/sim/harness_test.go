package sim

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base/clock"
)

// TestStampedTimes checks that the simulated clock's times behave like those from the system clock.
func TestStampedTimes(t *testing.T) {
	wall := time.Date(2026, 2, 3, 4, 5, 6, 7, time.UTC)
	a, b := stamp(wall, time.Second), stamp(wall.Add(-time.Hour), 3*time.Second)
	if !a.Equal(wall) || a.UnixNano() != wall.UnixNano() || a.Round(0) != wall || a.Location() != time.UTC {
		t.Errorf("wall time %v, want %v", a, wall)
	}
	if d := b.Sub(a); d != 2*time.Second || !b.After(a) {
		t.Errorf("%v between two readings of the monotonic clock, want 2s", d)
	}
	if d := b.Add(time.Second).Sub(a); d != 3*time.Second {
		t.Errorf("%v after Add, want 3s", d)
	}
	if d := b.Round(0).Sub(a); d != -time.Hour {
		t.Errorf("%v without the monotonic reading, want the wall's -1h", d)
	}
}

func TestMachineClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMachineClock()
		start, real := c.Now(), clock.Real{}.Now()
		c.jump(-3 * time.Hour)
		if d := c.Now().Sub(start); d != 0 {
			t.Errorf("a jump of the wall clock is %v of the monotonic one", d)
		}
		if d := c.Now().Round(0).Sub(start.Round(0)); d != -3*time.Hour {
			t.Errorf("the wall clock jumped by %v", d)
		}
		c.run(0.5)
		<-c.NewTimer(time.Second).C()
		if mine, bubble := c.Now().Sub(
			start,
		), (clock.Real{}).Now().Sub(
			real,
		); mine != time.Second ||
			bubble != 2*time.Second {
			t.Errorf("the slow clock advanced %v in %v, want 1s in 2s", mine, bubble)
		}
		c.run(1)

		tick := c.NewTicker(time.Second)
		stopped := c.NewTimer(time.Second)
		c.freeze()
		passTime(t.Context(), 10*time.Second)
		select {
		case <-tick.C():
			t.Error("a frozen clock ticks")
		default:
		}
		stopped.Stop()
		c.thaw()
		<-tick.C() // all missed ticks are coalesced into one
		select {
		case <-tick.C():
			t.Error("it ticks twice at once")
		case <-stopped.C():
			t.Error("a timer that was stopped fires")
		default:
		}
		if d := c.Now().Sub(start); d != 11*time.Second {
			t.Errorf("%v have passed, want 11s", d)
		}
		<-tick.C()
		tick.Stop()
	})
}

// pipeBetween returns a connection from node 0 to node 1.
func pipeBetween(t *testing.T, n *network) (near, far net.Conn) {
	t.Helper()
	h := n.listen(1)
	t.Cleanup(func() { h.Close() })
	near, err := n.dial(t.Context(), 0, address(1), func() bool { return false })
	must(t, err)
	if far, err = h.Accept(); err != nil {
		t.Fatal(err)
	}
	return near, far
}

func TestNetworkCarries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(1)
		near, far := pipeBetween(t, n)
		start := clock.Real{}.Now()
		for _, text := range []string{"abc", "def"} {
			if _, err := near.Write([]byte(text)); err != nil {
				t.Fatal(err)
			}
		}
		near.Close()
		got, err := io.ReadAll(far)
		if string(got) != "abcdef" || err != nil {
			t.Errorf("ReadAll() = %q, %v; want \"abcdef\"", got, err)
		}
		if clock.Real.Now(clock.Real{}).Sub(start) < n.usual.delay {
			t.Error("it took no time")
		}
		if _, err := near.Write([]byte("x")); !errors.Is(err, net.ErrClosed) {
			t.Errorf("write to a closed connection: %v", err)
		}
	})
}

func TestNetworkFaults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNetwork(1)
		near, far := pipeBetween(t, n)
		buf := make([]byte, 10)

		n.freeze(1, true)
		near.Write([]byte("frozen"))
		far.SetReadDeadline(clock.Real{}.Now().Add(time.Second))
		if _, err := far.Read(buf); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a frozen place reads: %v", err)
		}
		far.SetReadDeadline(time.Time{})
		n.freeze(1, false)
		if k, err := far.Read(buf); string(buf[:k]) != "frozen" {
			t.Errorf("Read() = %q, %v; want \"frozen\"", buf[:k], err)
		}

		n.change(linkFault{swallowed: true}, link{0, 1})
		if _, err := near.Write([]byte("lost")); err != nil {
			t.Errorf("who writes cannot know: %v", err)
		}
		far.Write([]byte("back"))
		if k, err := near.Read(buf); string(buf[:k]) != "back" {
			t.Errorf("the other direction: %q, %v", buf[:k], err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := n.dial(ctx, 0, address(1), func() bool { return false }); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a dial into nowhere: %v", err)
		}
		n.heal()
		if _, err := far.Read(buf); !errors.Is(err, errCut) {
			t.Errorf("a connection that lost bytes is still open: %v", err)
		}

		n.change(linkFault{shut: true}, link{0, 1})
		if _, err := n.dial(t.Context(), 0, address(1), func() bool { return false }); !errors.Is(err, errRefused) {
			t.Errorf("a dial along a shut road: %v", err)
		}
	})
}
