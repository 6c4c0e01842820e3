package catchup

import (
	"sync"
	"time"

	"keelson/internal/base"
)

// The pause after a failed transfer doubles from firstRetryPause to maxRetryPause. From the second
// failure on it is at least as long as the failed transfer took, up to maxSlowRetryPause, so a member
// that can never store a large snapshot does not keep the leader busy all the time.
const (
	firstRetryPause   = 250 * time.Millisecond
	maxRetryPause     = 8 * time.Second
	maxSlowRetryPause = time.Minute
)

// retries spaces out the transfers to members whose last transfer failed.
type retries struct {
	mu      sync.Mutex
	members map[base.MemberID]retry
}

type retry struct {
	active    bool          // a transfer is waiting or running
	pause     time.Duration // 0 before the first failure
	notBefore time.Time
}

// begin returns how long a transfer has to wait. It returns false if a transfer to that member is already
// under way.
func (r *retries) begin(to base.MemberID, now time.Time) (delay time.Duration, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.members == nil {
		r.members = map[base.MemberID]retry{}
	}
	// Forget failures that raft did not follow up: that member has caught up or was removed.
	for id, m := range r.members {
		if !m.active && now.Sub(m.notBefore) > maxSlowRetryPause {
			delete(r.members, id)
		}
	}
	m := r.members[to]
	if m.active {
		return 0, false
	}
	m.active = true
	r.members[to] = m
	return max(m.notBefore.Sub(now), 0), true
}

// end records the result of a transfer that ran between the times start and now.
func (r *retries) end(to base.MemberID, ok bool, start, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ok {
		delete(r.members, to)
		return
	}
	pause, wait := firstRetryPause, firstRetryPause
	if last := r.members[to].pause; last > 0 {
		pause = min(2*last, maxRetryPause)
		wait = max(pause, min(now.Sub(start), maxSlowRetryPause))
	}
	r.members[to] = retry{pause: pause, notBefore: now.Add(wait)}
}
