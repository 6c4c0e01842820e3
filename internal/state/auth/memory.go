package auth

// These are estimates of what the parts of a View cost in addition to their encoded size.
const (
	userBytes       = 300
	roleBytes       = 150
	permissionBytes = 100
	// grantBytes is the cost of a role's name in a user's list, or of a permission in the intervals of such a list.
	grantBytes = 100
)

// sectionCopies is how often the encoded size of the store is in memory at most: in the View, in the section of a
// checkpoint, and in the checkpoint's file while that is written.
const sectionCopies = 3

// measurement is the result of MemoryBytes for one View.
type measurement struct {
	view  *View
	bytes int64
}

// MemoryBytes returns approximately how much memory the users, roles and permissions need, including the copies that
// a checkpoint makes. It may be called from any goroutine, and takes constant time unless the store has changed.
func (s *Store) MemoryBytes() int64 {
	v := s.View()
	m := s.measured.Load()
	if m == nil || m.view != v {
		m = &measurement{view: v, bytes: v.memoryBytes()}
		s.measured.Store(m)
	}
	return m.bytes
}

func (v *View) memoryBytes() int64 {
	size := sectionCopies * int64(v.maxSectionBytes())
	for _, r := range v.roles {
		size += roleBytes + permissionBytes*int64(len(r.KeyPermission))
	}
	counted := map[*grants]bool{}
	for _, u := range v.users {
		size += userBytes + grantBytes*int64(len(u.Roles))
		if counted[u.grants] {
			continue
		}
		counted[u.grants] = true
		size += int64(len(u.list))
		for _, r := range u.roles {
			size += grantBytes * int64(len(r.GetKeyPermission()))
		}
	}
	return size
}
