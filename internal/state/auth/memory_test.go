package auth

import (
	"runtime"
	"strconv"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
)

func TestMemoryBytesFollowsTheStore(t *testing.T) {
	const size = 100 << 10
	long := strings.Repeat("n", size)
	for _, row := range []struct {
		name        string
		add, remove func(*Store) error
		copies      int64
	}{
		{
			name:   "user",
			add:    func(s *Store) error { return s.AddUser(long, "", nil) },
			remove: func(s *Store) error { return s.DeleteUser(long) },
			copies: 6,
		},
		{
			name:   "role",
			add:    func(s *Store) error { return s.AddRole(long) },
			remove: func(s *Store) error { return s.DeleteRole(long) },
			copies: 6,
		},
		{
			name:   "permission",
			add:    func(s *Store) error { return s.GrantPermission("apps", &authpb.Permission{Key: []byte(long)}) },
			remove: func(s *Store) error { return s.RevokePermission("apps", []byte(long), nil) },
			copies: 3,
		},
	} {
		t.Run(row.name, func(t *testing.T) {
			s := sample(t)
			before := s.MemoryBytes()
			must(t, row.add(s))
			if got := (s.MemoryBytes() - before) / size; got != row.copies {
				t.Errorf("the estimate grew by %d times the added bytes, want %d times", got, row.copies)
			}
			must(t, row.remove(s))
			if got := s.MemoryBytes(); got != before {
				t.Errorf("the estimate after the removal is %d bytes, want %d as before", got, before)
			}
		})
	}
}

// TestSectionIsAllocatedOnce checks that encoding a large store allocates little more than the section itself.
func TestSectionIsAllocatedOnce(t *testing.T) {
	s := sample(t)
	for i := range 50 {
		must(t, s.AddRole(strconv.Itoa(i)+strings.Repeat("n", 100<<10)))
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	section, err := s.AppendTo(nil)
	runtime.ReadMemStats(&after)
	must(t, err)
	// With the race detector, slices.Grow allocates twice.
	if got, most := after.TotalAlloc-before.TotalAlloc, uint64(len(section))*5/2; got > most {
		t.Errorf("a section of %d bytes allocated %d bytes, want at most %d", len(section), got, most)
	}
}
