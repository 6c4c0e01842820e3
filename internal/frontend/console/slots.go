package console

import "sync"

// slots bounds what runs at the same time. One user gets half of them at most.
type slots struct {
	max int

	mu     sync.Mutex
	all    int
	byUser map[string]int
}

func newSlots(max int) *slots { return &slots{max: max, byUser: map[string]int{}} }

// take takes a slot. It returns false if the user gets none.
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
