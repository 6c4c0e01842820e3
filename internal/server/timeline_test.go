package server

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestTimelineBeginsWhenReady checks that the revision is not recorded until the member is ready, because it may be
// stale before that.
func TestTimelineBeginsWhenReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, false, nil)
		synctest.Wait()
		f.clock.Advance(time.Second)
		close(f.ready)
		synctest.Wait()
		if first, _ := f.times.At(time.Time{}); !first.Time.Equal(f.clock.Now()) {
			t.Errorf("the first point is at %v, want %v", first.Time, f.clock.Now())
		}
	})
}
