package lease

import "keelson/internal/base"

// Putting a key with a lease, or renewing the lease, needs permission for all keys attached to it.
// There may be hundreds of thousands. So a lease stores for each caller which keys were checked.
// Only later ones have to be checked.

// checked holds what was checked for a lease. Guarded by Store.mu.
type checked struct {
	// order has the attached keys in the order in which they were attached, and some that are
	// detached. It is nil until the first check.
	order []string
	upTo  map[any]int // by caller: number of keys of order that are allowed
}

const (
	// maxCallers limits the callers of a lease; then all are dropped.
	maxCallers = 64
	// checkedAtOnce limits the keys checked with the store's lock held.
	checkedAtOnce = 256
)

func (a *checked) attached(key string) {
	if a.order != nil {
		a.order = append(a.order, key)
	}
}

// detached resets a when most keys of order are detached. keys is the number of attached ones.
func (a *checked) detached(keys int) {
	if len(a.order) > 2*keys+checkedAtOnce {
		*a = checked{}
	}
}

// AllKeys reports whether allowed returns true for all keys attached to a lease. Without such a
// lease it is true. caller identifies the caller (compared with ==). A key that was allowed for it
// is not checked again, so the answer must not change. allowed must not use the store.
func (s *Store) AllKeys(id base.LeaseID, caller any, allowed func(key string) bool) bool {
	for {
		if all, more := s.someKeys(id, caller, allowed); !all || !more {
			return all
		}
	}
}

// someKeys checks the next keys.
func (s *Store) someKeys(id base.LeaseID, caller any, allowed func(key string) bool) (all, more bool) {
	s.mu.RLock()
	r, ok := s.leases[id]
	done := !ok || r.keys.len == 0 || r.order != nil && r.upTo[caller] == len(r.order)
	s.mu.RUnlock()
	if done {
		return true, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r, ok = s.leases[id]; !ok {
		return true, false
	}
	if r.order == nil {
		r.order = r.keys.all()
	}
	if _, known := r.upTo[caller]; !known && len(r.upTo) >= maxCallers || r.upTo == nil {
		r.upTo = make(map[any]int)
	}
	at := r.upTo[caller]
	for end := min(at+checkedAtOnce, len(r.order)); at < end; at++ {
		if r.keys.has(r.order[at]) && !allowed(r.order[at]) {
			break
		}
	}
	all = at == len(r.order) || at == r.upTo[caller]+checkedAtOnce
	r.upTo[caller] = at
	return all, at < len(r.order)
}
