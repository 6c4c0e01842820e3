package consistency

import (
	"cmp"
	"slices"
)

// replay holds the final history and reconstructs the state at any revision.
type replay struct {
	last      int64
	revisions map[int64][]Event
	keys      map[string][]Event // by modification revision
}

func newReplay(final []Event, last int64) *replay {
	r := &replay{last: last, revisions: map[int64][]Event{}, keys: map[string][]Event{}}
	for _, e := range final {
		r.revisions[e.Pair.Mod] = append(r.revisions[e.Pair.Mod], e)
		r.keys[e.Key] = append(r.keys[e.Key], e)
	}
	return r
}

// at returns the state of the key at the given revision, or nil if the key did not exist then.
func (r *replay) at(key string, rev int64) *Pair {
	events := r.keys[key]
	i, _ := slices.BinarySearchFunc(events, rev+1, func(e Event, rev int64) int { return cmp.Compare(e.Pair.Mod, rev) })
	if i == 0 || events[i-1].Delete {
		return nil
	}
	return &events[i-1].Pair
}

// attached returns the keys that are attached to a lease at a revision.
func (r *replay) attached(lease, rev int64) []string {
	var keys []string
	for k := range r.keys {
		if p := r.at(k, rev); p != nil && p.Lease == lease {
			keys = append(keys, k)
		}
	}
	return keys
}

// ServingKey is the key that tests write to find out whether a member is serving requests. These writes are
// not recorded as operations.
const ServingKey = "serving"

// ours reports whether the writes of a key are recorded.
func ours(key string) bool { return key != ServingKey }

func equalPair(a, b *Pair) bool {
	if a == nil || b == nil {
		return a == b
	}
	return *a == *b
}
