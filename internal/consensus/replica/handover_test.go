package replica

import (
	"sync/atomic"
	"testing"

	"keelson/internal/base"
)

func TestUnreachableLeaderHandsOver(t *testing.T) {
	// The member whose ID is stored in "blocked" can be reached only by the member stored in "allowed".
	var blocked, allowed atomic.Uint64
	c, l := warmCluster(t, func(cfg *Config) {
		self := uint64(cfg.ID)
		cfg.ReachedBy = func(id base.MemberID) bool { return blocked.Load() != self || allowed.Load() == uint64(id) }
	})
	before := l.State()
	allowed.Store(uint64(c.others(l)[0].id))
	blocked.Store(uint64(l.id))
	c.run(2 * unreachableTimeouts)
	if got := l.State(); got != before {
		t.Fatalf("state of a leader that one voter can reach: got %+v, want %+v", got, before)
	}
	allowed.Store(0)
	c.within(3*unreachableTimeouts, "the unreachable leader to hand over", func() bool { return !l.State().IsLeader })
}
