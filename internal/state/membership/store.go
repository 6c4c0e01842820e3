package membership

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
)

// Member describes a cluster member. Its JSON form, including the field order, matches etcd's member
// endpoints and, together with IsPromote, etcd's configuration changes.
type Member struct {
	ID         base.MemberID `json:"id"`
	PeerURLs   []string      `json:"peerURLs"`
	IsLearner  bool          `json:"isLearner,omitempty"`
	Name       string        `json:"name,omitempty"`
	ClientURLs []string      `json:"clientURLs,omitempty"`
}

// Change is the context of a configuration change.
type Change struct {
	Member
	IsPromote bool `json:"isPromote,omitempty"`
}

// Downgrade describes a downgrade in progress. Target is empty if no downgrade is in progress.
type Downgrade struct {
	Enabled bool   `json:"enabled"`
	Target  string `json:"target-version"`
}

// Store is the replicated membership. Only the applier may change it. Other methods may be called
// from any goroutine.
type Store struct {
	maxLearners int

	mu      sync.RWMutex
	members map[base.MemberID]Member
	removed map[base.MemberID]bool
	version string // cluster version, "3.7.0"; empty until decided
	down    Downgrade
}

// NewStore returns an empty store. maxLearners must be equal on all members.
func NewStore(maxLearners int) *Store {
	return &Store{
		maxLearners: maxLearners,
		members:     make(map[base.MemberID]Member),
		removed:     make(map[base.MemberID]bool),
	}
}

// Like returns an empty store with the same limit on learners.
func (s *Store) Like() *Store { return NewStore(s.maxLearners) }

// Validate checks a configuration change during apply, and returns its context. It rejects the change
// with ErrMemberNotFound, ErrMemberExist, ErrPeerURLExist, ErrTooManyLearners or
// ErrMemberNotLearner. Any other error means that the change is malformed.
func (s *Store) Validate(cc *pb.ConfChange) (Change, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var ch Change
	id := base.MemberID(cc.GetNodeId())
	if s.removed[id] {
		return ch, errs.ErrMemberNotFound
	}
	if cc.GetType() == pb.ConfChangeRemoveNode {
		if _, ok := s.members[id]; !ok {
			return ch, errs.ErrMemberNotFound
		}
		ch.ID = id
		return ch, nil
	}
	if err := json.Unmarshal(cc.Context, &ch); err != nil {
		return ch, fmt.Errorf("configuration change of member %s: %w", id, err)
	}
	if ch.ID != id {
		return ch, fmt.Errorf("configuration change names member %s, its context %s", id, ch.ID)
	}
	switch cc.GetType() {
	case pb.ConfChangeAddNode, pb.ConfChangeAddLearnerNode:
		return ch, s.validateAddLocked(ch, cc.GetType() == pb.ConfChangeAddLearnerNode)
	case pb.ConfChangeUpdateNode:
		if _, ok := s.members[id]; !ok {
			return ch, errs.ErrMemberNotFound
		}
		if s.urlTakenLocked(ch.PeerURLs, id) {
			return ch, errs.ErrPeerURLExist
		}
		return ch, nil
	}
	return ch, fmt.Errorf("configuration change of unknown type %v", cc.GetType())
}

func (s *Store) validateAddLocked(ch Change, learner bool) error {
	m, exists := s.members[ch.ID]
	if ch.IsPromote {
		switch {
		case !exists:
			return errs.ErrMemberNotFound
		case !m.IsLearner:
			return errs.ErrMemberNotLearner
		}
		return nil
	}
	if exists {
		return errs.ErrMemberExist
	}
	if s.urlTakenLocked(ch.PeerURLs, 0) {
		return errs.ErrPeerURLExist
	}
	if learner && ch.IsLearner {
		learners := 1
		for _, m := range s.members {
			if m.IsLearner {
				learners++
			}
		}
		if learners > s.maxLearners {
			return errs.ErrTooManyLearners
		}
	}
	return nil
}

func (s *Store) urlTakenLocked(urls []string, except base.MemberID) bool {
	for id, m := range s.members {
		if id == except {
			continue
		}
		for _, u := range urls {
			if slices.Contains(m.PeerURLs, u) {
				return true
			}
		}
	}
	return false
}

// Apply applies a change that Validate accepted.
func (s *Store) Apply(typ pb.ConfChangeType, ch Change) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case typ == pb.ConfChangeRemoveNode:
		delete(s.members, ch.ID)
		s.removed[ch.ID] = true
	case typ == pb.ConfChangeUpdateNode:
		m := s.members[ch.ID]
		m.PeerURLs = ch.PeerURLs
		s.members[ch.ID] = m
	case ch.IsPromote:
		m := s.members[ch.ID]
		m.IsLearner = false
		s.members[ch.ID] = m
	default:
		s.members[ch.ID] = ch.Member
	}
}

// SetAttributes sets the name and client URLs of a member. It returns false if the member has never
// been in the cluster. For a removed member it does nothing and returns true.
func (s *Store) SetAttributes(id base.MemberID, name string, clientURLs []string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	m, ok := s.members[id]
	if !ok {
		return s.removed[id]
	}
	m.Name, m.ClientURLs = name, clientURLs
	s.members[id] = m
	return true
}

// SetVersion records the cluster version, such as "3.7.0", and returns the previous version.
func (s *Store) SetVersion(v string) (old string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, s.version = s.version, v
	return old
}

// SetDowngrade records the start or the end of a downgrade job.
func (s *Store) SetDowngrade(d Downgrade) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down = d
}

// Version returns the cluster version, or "" if it has not been decided yet.
func (s *Store) Version() string {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.version
}

// DowngradeJob returns the downgrade in progress.
func (s *Store) DowngradeJob() Downgrade {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.down
}

// Get returns the member with the given ID and reports whether it exists.
func (s *Store) Get(id base.MemberID) (Member, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	m, ok := s.members[id]
	return m, ok
}

// IsRemoved reports whether id is a removed member.
func (s *Store) IsRemoved(id base.MemberID) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.removed[id]
}

// Removed returns the IDs of removed members in ascending order.
func (s *Store) Removed() []base.MemberID {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.Sorted(maps.Keys(s.removed))
}

// All returns the members by ascending ID. The slices inside are shared and
// read-only.
func (s *Store) All() []Member {
	s.mu.RLock()
	all := make([]Member, 0, len(s.members))
	for _, m := range s.members {
		all = append(all, m)
	}
	s.mu.RUnlock()
	slices.SortFunc(all, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return all
}

// Voters returns the members that have a vote, by ascending ID.
func (s *Store) Voters() []Member {
	return slices.DeleteFunc(s.All(), func(m Member) bool { return m.IsLearner })
}

// Quorum returns the number of votes that make up a majority of n voters.
func Quorum(n int) int { return n/2 + 1 }

// Describe returns a member's name and ID for logs and errors.
func (s *Store) Describe(id base.MemberID) string {
	if m, ok := s.Get(id); ok && m.Name != "" {
		return fmt.Sprintf("%s (%s)", m.Name, id)
	}
	return id.String()
}

// Follow corrects the membership to match raft's configuration, and logs the changes. Members that are
// missing from conf are removed. It is an error if conf contains a member that the store does not, because
// the URLs of that member are unknown.
func (s *Store) Follow(conf *pb.ConfState, lg *zap.Logger) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	learner := map[base.MemberID]bool{}
	for _, id := range conf.GetVoters() {
		learner[base.MemberID(id)] = false
	}
	for _, id := range conf.GetLearners() {
		learner[base.MemberID(id)] = true
	}
	for id := range learner {
		if _, ok := s.members[id]; !ok {
			return fmt.Errorf(
				"member %s is in raft's configuration but not in the member list: remove it from the cluster first",
				id,
			)
		}
	}
	for id, m := range s.members {
		is, ok := learner[id]
		switch {
		case !ok:
			lg.Warn(
				"removing a member that is in the member list but not in raft's configuration",
				zap.Stringer("member-id", id),
				zap.String("name", m.Name),
			)
			delete(s.members, id)
			s.removed[id] = true
		case is != m.IsLearner:
			lg.Warn("the member list and raft's configuration disagree about who votes; using the configuration",
				zap.Stringer("member-id", id), zap.String("name", m.Name), zap.Bool("is-learner", is))
			m.IsLearner = is
			s.members[id] = m
		}
	}
	return nil
}

// ConfState returns the raft configuration of the membership.
func (s *Store) ConfState() *pb.ConfState {
	cs := &pb.ConfState{}
	for _, m := range s.All() {
		if m.IsLearner {
			cs.Learners = append(cs.Learners, uint64(m.ID))
		} else {
			cs.Voters = append(cs.Voters, uint64(m.ID))
		}
	}
	return cs
}

// section is the JSON form of the store in a checkpoint.
type section struct {
	Members   []Member        `json:"members"`
	Removed   []base.MemberID `json:"removed"`
	Version   string          `json:"cluster-version"`
	Downgrade Downgrade       `json:"downgrade"`
}

// AppendTo appends the checkpoint section of the store.
func (s *Store) AppendTo(dst []byte) ([]byte, error) {
	sec := section{Members: s.All(), Removed: s.Removed(), Version: s.Version(), Downgrade: s.DowngradeJob()}
	b, err := json.Marshal(sec)
	return append(dst, b...), err
}

// Restore replaces the contents of the store with a section written by AppendTo.
func (s *Store) Restore(b []byte) error {
	var sec section
	if err := json.Unmarshal(b, &sec); err != nil {
		return fmt.Errorf("member section: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.members)
	clear(s.removed)
	for _, m := range sec.Members {
		s.members[m.ID] = m
	}
	for _, id := range sec.Removed {
		s.removed[id] = true
	}
	s.version, s.down = sec.Version, sec.Downgrade
	return nil
}
