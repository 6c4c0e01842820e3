package console

import "sync"

// slots limits concurrent requests. One user may hold at most half of the slots.
type slots struct {
	max int

	mu     sync.Mutex
	all    int
	byUser map[string]int
}

func newSlots(max int) *slots { return &slots{max: max, byUser: map[string]int{}} }

// take acquires a slot for a user, and reports whether one was available.
func (s *slots) take(user string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == s.max || s.byUser[user] == s.max/2 {
		return false
	}
	s.all++
	s.byUser[user]++
	return true
}

func (s *slots) release(user string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.all--
	s.byUser[user]--
	if s.byUser[user] == 0 {
		delete(s.byUser, user)
	}
}
