package opssvc

import (
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/state/timeline"
)

// TestTimelineBeginsWhenReady checks that the revision is not recorded until the member is ready, because it may be
// stale before that.
func TestTimelineBeginsWhenReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		synctest.Wait()
		f.clock.Advance(time.Second)
		close(f.ready)
		synctest.Wait()
		if first, _ := f.times.At(time.Time{}); !first.Time.Equal(f.clock.Now()) {
			t.Errorf("the first point is at %v, want %v", first.Time, f.clock.Now())
		}
	})
}

// TestTimelinePausesWithoutLeader checks that a member that is cut off does not claim that nothing has been written.
func TestTimelinePausesWithoutLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		close(f.ready)
		synctest.Wait()
		began := f.clock.Now()
		for range 3 {
			f.clock.Advance(timeline.Step)
			synctest.Wait()
		}
		if last, _ := f.times.At(f.clock.Now()); !last.Time.Equal(began) {
			t.Errorf("the last point is at %v, want no point after %v", last.Time, began)
		}
	})
}
