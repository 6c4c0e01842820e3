package lease

import "keelson/internal/base"

// Putting a key with a lease, or renewing the lease, requires permission for every attached key, and
// there may be hundreds of thousands. Each lease therefore remembers which keys it has checked for
// each caller, so that only newly attached keys need checking.

// checked records the permission checks already made for a lease. It is guarded by Store.mu.
type checked struct {
	// order lists the keys in the order in which they were attached, including some that have since
	// been detached. It is nil until the first check.
	order []string
	upTo  map[any]int // for each caller, how many leading elements of the order field are known to be allowed
}

const (
	// maxCallers limits the callers remembered per lease. At the limit, all of them are forgotten.
	maxCallers = 64
	// checkedAtOnce limits the keys checked with the store's lock held.
	checkedAtOnce = 256
)

func (a *checked) attached(key string) {
	if a.order != nil {
		a.order = append(a.order, key)
	}
}

// detached resets the recorded checks once most of the keys in a.order have been detached. The keys argument
// is the number of keys that are still attached.
func (a *checked) detached(keys int) {
	if len(a.order) > 2*keys+checkedAtOnce {
		*a = checked{}
	}
}

// AllKeys reports whether the allowed function returns true for every key attached to a lease. It returns
// true if the lease does not exist. Results are cached per caller, and callers are compared with ==, so a key
// that was once allowed for a caller must remain allowed. The allowed function must not use the store.
func (s *Store) AllKeys(id base.LeaseID, caller any, allowed func(key string) bool) bool {
	for {
		if all, more := s.someKeys(id, caller, allowed); !all || !more {
			return all
		}
	}
}

// someKeys checks up to checkedAtOnce further keys. It reports whether all of them were allowed and
// whether more remain.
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
