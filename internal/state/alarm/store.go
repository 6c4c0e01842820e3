package alarm

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"

	"keelson/internal/base"
	"keelson/internal/base/decode"
)

// Kind is the type of an alarm. Its values match etcdserverpb.AlarmType.
type Kind int32

// These are the alarm kinds. None is only used in requests, where it means any kind.
const (
	None    Kind = 0
	NoSpace Kind = 1
	Corrupt Kind = 2
)

func (k Kind) String() string {
	switch k {
	case None:
		return "NONE"
	case NoSpace:
		return "NOSPACE"
	case Corrupt:
		return "CORRUPT"
	}
	return fmt.Sprintf("%d", int32(k))
}

// Alarm is one raised alarm.
type Alarm struct {
	Member base.MemberID
	Kind   Kind
}

// Store is the replicated set of alarms. Only the applier may change it. Other methods may be
// called from any goroutine.
type Store struct {
	mu    sync.RWMutex
	set   map[Alarm]struct{}
	marks map[Alarm]Mark // the alarms in set that a quota raised
}

// NewStore returns an empty store.
func NewStore() *Store {
	return &Store{set: make(map[Alarm]struct{}), marks: make(map[Alarm]Mark)}
}

// Activate raises an alarm and reports whether it is new. An alarm that was already active loses its Mark.
func (s *Store) Activate(a Alarm) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, had := s.set[a]
	s.set[a] = struct{}{}
	delete(s.marks, a)
	return !had
}

// Deactivate disarms an alarm and reports whether it was active.
func (s *Store) Deactivate(a Alarm) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	_, had := s.set[a]
	delete(s.set, a)
	delete(s.marks, a)
	return had
}

// List returns the alarms of kind k, or all alarms if k is None, ordered by member and kind.
func (s *Store) List(k Kind) []Alarm {
	s.mu.RLock()
	var out []Alarm
	for a := range s.set {
		if k == None || a.Kind == k {
			out = append(out, a)
		}
	}
	s.mu.RUnlock()
	slices.SortFunc(out, compare)
	return out
}

func compare(a, b Alarm) int {
	return cmp.Or(cmp.Compare(a.Member, b.Member), cmp.Compare(a.Kind, b.Kind))
}

// Active reports whether any member has an active alarm of kind k.
func (s *Store) Active(k Kind) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for a := range s.set {
		if a.Kind == k {
			return true
		}
	}
	return false
}

// AppendTo appends the checkpoint section of the store: a count, then member
// and kind of each alarm as unsigned varints.
func (s *Store) AppendTo(dst []byte) []byte {
	all := s.List(None)
	dst = binary.AppendUvarint(dst, uint64(len(all)))
	for _, a := range all {
		dst = binary.AppendUvarint(dst, uint64(a.Member))
		dst = binary.AppendUvarint(dst, uint64(a.Kind))
	}
	return dst
}

// Restore replaces the contents of the store with a section written by AppendTo.
func (s *Store) Restore(section []byte) error {
	c := decode.Cursor{B: section}
	set := make(map[Alarm]struct{})
	for n := c.Uvarint(); n > 0 && !c.Bad; n-- {
		set[Alarm{base.MemberID(c.Uvarint()), Kind(c.Uvarint())}] = struct{}{}
	}
	if c.Bad || len(c.B) != 0 {
		return errors.New("alarm section is malformed")
	}
	s.mu.Lock()
	s.set = set
	clear(s.marks)
	s.mu.Unlock()
	return nil
}
