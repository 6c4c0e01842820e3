package lease

import (
	"slices"
	"sync"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

// MaxTTL is the longest TTL that a client may request, in seconds.
const MaxTTL = 9_000_000_000

// Info describes a lease. TTL is the granted TTL, and Remaining is the TTL recorded by the last lease
// checkpoint, or 0 if there is none. Both are in seconds.
type Info struct {
	ID        base.LeaseID
	TTL       int64
	Remaining int64
}

// Left returns the TTL of the last checkpoint, or the granted TTL if there is none.
func (i Info) Left() int64 {
	if i.Remaining > 0 {
		return i.Remaining
	}
	return i.TTL
}

// Store is the replicated set of leases. Only the applier may change it. Other methods may be
// called from any goroutine.
type Store struct {
	minTTL int64

	mu         sync.RWMutex
	leases     map[base.LeaseID]*storedLease
	withOneKey int // number of leases that have exactly one key
	bytes      int // see MemoryBytes
}

// storedLease is a lease with its attached keys.
type storedLease struct {
	Info
	keys keySet
	gone chan struct{} // closed when the lease is revoked
	checked
}

// NewStore returns an empty store. TTLs shorter than minTTL seconds are raised to minTTL, which must be the
// same on all members.
func NewStore(minTTL int64) *Store {
	return &Store{minTTL: minTTL, leases: make(map[base.LeaseID]*storedLease)}
}

// Grant creates a lease and returns it with its actual TTL. The proposer must already have chosen an
// ID, so an ID of 0 yields ErrLeaseNotFound.
func (s *Store) Grant(id base.LeaseID, ttl int64) (Info, error) {
	switch {
	case id == 0:
		return Info{}, errs.ErrLeaseNotFound
	case ttl > MaxTTL:
		return Info{}, errs.ErrLeaseTTLTooLarge
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.leases[id]; ok {
		return Info{}, errs.ErrLeaseExist
	}
	r := &storedLease{Info: Info{ID: id, TTL: max(ttl, s.minTTL)}, gone: make(chan struct{})}
	s.leases[id] = r
	s.countLocked(r, 1)
	return r.Info, nil
}

// Like returns an empty store with the same minimum TTL.
func (s *Store) Like() *Store { return NewStore(s.minTTL) }

// Replace moves the contents of the given store into s. The given store must not be used afterward. Replace
// closes the Gone channels of leases that no longer exist.
func (s *Store) Replace(from *Store) { s.replace(from.leases) }

func (s *Store) replace(leases map[base.LeaseID]*storedLease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, old := range s.leases {
		if r, stays := leases[id]; stays {
			r.gone = old.gone
		} else {
			close(old.gone)
		}
	}
	s.leases, s.withOneKey, s.bytes = leases, 0, 0
	for _, r := range leases {
		s.countLocked(r, 1)
	}
}

// Keys returns the keys attached to a lease in byte order, the order in which
// revoking it deletes them, and whether the lease exists.
func (s *Store) Keys(id base.LeaseID) ([]string, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, ok := s.leases[id]
	if !ok {
		return nil, false
	}
	return r.keys.all(), true
}

// KeysSize returns how many keys are attached to a lease, and their total length. It does not allocate.
func (s *Store) KeysSize(id base.LeaseID) (keys, bytes int) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, ok := s.leases[id]
	if !ok {
		return 0, 0
	}
	for _, chunk := range r.keys.chunks {
		for _, key := range chunk {
			bytes += len(key)
		}
	}
	return r.keys.len, bytes
}

// Revoke removes a lease. The caller must already have deleted its keys, as part of the same log entry.
func (s *Store) Revoke(id base.LeaseID) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.leases[id]
	if !ok {
		return errs.ErrLeaseNotFound
	}
	s.countLocked(r, -1)
	delete(s.leases, id)
	close(r.gone)
	return nil
}

// Checkpoint sets the remaining TTL of a lease in seconds. A value of 0 clears the checkpoint. An unknown
// lease is ignored, because it has been revoked in the meantime.
func (s *Store) Checkpoint(id base.LeaseID, remaining int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r, ok := s.leases[id]; ok {
		r.Remaining = max(remaining, 0)
	}
}

// Move detaches a key from one lease and attaches it to another. An ID of 0 means no lease, and
// unknown leases are ignored.
func (s *Store) Move(key []byte, from, to base.LeaseID) {
	if from == to {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r, ok := s.leases[from]; ok && from != 0 {
		s.countLocked(r, -1)
		r.keys.remove(string(key))
		s.countLocked(r, 1)
		r.detached(r.keys.len)
	}
	if r, ok := s.leases[to]; ok && to != 0 {
		k := string(key)
		s.countLocked(r, -1)
		r.keys.add(k)
		s.countLocked(r, 1)
		r.attached(k)
	}
}

// These are the approximate sizes in memory of a lease, including its expiry on the leader, and of an attached key
// without its bytes.
const (
	leaseBytes       = 400
	attachedKeyBytes = 32
)

// MemoryBytes returns approximately how much memory the leases and their copies of the keys use.
func (s *Store) MemoryBytes() int64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return int64(s.bytes)
}

// countLocked maintains s.withOneKey and s.bytes. Call it with a delta of -1 before the keys of a lease change, and
// with a delta of 1 afterward.
func (s *Store) countLocked(r *storedLease, delta int) {
	s.bytes += delta * (leaseBytes + r.keys.len*attachedKeyBytes + r.keys.bytes)
	if r.keys.len == 1 {
		s.withOneKey += delta
	}
}

// WithOneKey returns the number of leases that have exactly one key.
func (s *Store) WithOneKey() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.withOneKey
}

// Lookup returns the lease with the given ID and reports whether it exists.
func (s *Store) Lookup(id base.LeaseID) (Info, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, ok := s.leases[id]
	if !ok {
		return Info{}, false
	}
	return r.Info, true
}

// Gone returns a channel that is closed when the lease is revoked, and whether
// the lease exists now.
func (s *Store) Gone(id base.LeaseID) (<-chan struct{}, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	r, ok := s.leases[id]
	if !ok {
		return nil, false
	}
	return r.gone, true
}

// Len returns the number of leases.
func (s *Store) Len() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return len(s.leases)
}

// All returns every lease, ordered by ID.
func (s *Store) All() []Info {
	s.mu.RLock()
	all := make([]Info, 0, len(s.leases))
	for _, r := range s.leases {
		all = append(all, r.Info)
	}
	s.mu.RUnlock()
	slices.SortFunc(all, func(a, b Info) int {
		switch {
		case a.ID < b.ID:
			return -1
		case a.ID > b.ID:
			return 1
		}
		return 0
	})
	return all
}
