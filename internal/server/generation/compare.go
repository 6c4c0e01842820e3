package generation

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

// Raft accepts a data directory of another history if its log happens to match in index and term, and a directory
// from etcd has no ID or origin that would reveal this. Only the keys can show whether it belongs to the cluster.

// A Verdict is the result of comparing this member's keys with the other members'.
type Verdict struct {
	// Different lists the members whose keys are proven to differ from this member's.
	Different []base.MemberID
	// Outvoted means that one of those members has the keys of a majority of the voters.
	Outvoted bool
	// Problem says why this member is not ready. It is empty if the member is ready.
	Problem string

	confirmed bool // a majority of the voters has this member's keys
}

// A finding is the last conclusive result for one member. It stands while that member cannot be compared.
type finding int

const (
	unknown finding = iota
	equal
	different
	outvoting // the member differs, and reports that a majority has its keys
)

// differs reports whether another member's keys are known to differ from this member's.
func (m *Manager) differs() bool { return len(m.verdict.Load().Different) > 0 }

// compare compares this member's keys with the surveyed members' keys, publishes the verdict, and returns the
// result for each member that could be compared.
func (m *Manager) compare(ctx context.Context, s survey) (map[base.MemberID]bool, error) {
	// etcd members are only needed to find a majority, so an ordinary migration does not make them read their data.
	disputed := m.differs() || m.Current().ID != 0
	if !disputed {
		keelson := s
		keelson.peers = slices.DeleteFunc(slices.Clone(s.peers), func(p peer) bool { return p.reply.Unsupported })
		same, err := m.sameKeys(ctx, keelson)
		isDifferent := func(p peer) bool {
			isSame, compared := same[p.ID]
			return compared && !isSame
		}
		if err != nil || !slices.ContainsFunc(keelson.peers, isDifferent) {
			return same, err
		}
	}
	same, err := m.sameKeys(ctx, s)
	if err != nil {
		return nil, err
	}
	m.conclude(s, same)
	return same, nil
}

// sameKeys reports whether each of the surveyed members has this member's keys. It leaves out the members for which
// neither can be proven.
func (m *Manager) sameKeys(ctx context.Context, s survey) (map[base.MemberID]bool, error) {
	same := map[base.MemberID]bool{}
	if len(s.peers) == 0 {
		return same, nil
	}
	// In one history, each peer's revision lies between this member's at the surveyed index and this member's now.
	// That check needs no common compaction, and it finds a member that merely lacks the latest revisions.
	if err := m.cfg.Member.Linearize(ctx); err != nil {
		return nil, err
	}
	now := m.revision()
	var hashed []membership.Member
	for _, p := range s.peers {
		if rev := p.reply.Revision; rev != 0 && (rev < s.revision || rev > now) {
			same[p.ID] = false
			continue
		}
		hashed = append(hashed, p.Member)
	}
	if len(hashed) > 0 {
		start := m.cfg.Clock.Now()
		maps.Copy(same, m.cfg.SameKeys(ctx, hashed, s.revision))
		m.hashing += m.cfg.Clock.Now().Sub(start)
	}
	return same, nil
}

// conclude updates the findings with the result of a comparison, and publishes the verdict.
func (m *Manager) conclude(s survey, same map[base.MemberID]bool) {
	findings := map[base.MemberID]finding{}
	for _, member := range m.cfg.Machine.Members.All() {
		findings[member.ID] = m.findings[member.ID]
	}
	findings[m.cfg.ID] = equal
	for _, p := range s.peers {
		isSame, compared := same[p.ID]
		switch {
		case !compared:
		case isSame:
			findings[p.ID] = equal
		case p.reply.Unsupported: // etcd's releases hash some compacted stores differently, so this proves nothing
			findings[p.ID] = unknown
		case slices.Contains(p.reply.Outvotes, m.cfg.ID):
			findings[p.ID] = outvoting
		default:
			findings[p.ID] = different
		}
	}
	m.findings = findings

	v := m.judge()
	last := m.verdict.Swap(&v)
	m.cfg.Publish(v)
	if v.Problem != "" && v.Problem != last.Problem {
		m.cfg.Logger.Error(v.Problem)
	} else if len(v.Different) > 0 && !slices.Equal(v.Different, last.Different) {
		m.cfg.Logger.Error("other members have different keys, so their data may belong to another history",
			zap.Stringers("different-member-ids", v.Different), zap.Bool("majority-has-local-keys", v.confirmed))
	}
}

// judge derives the verdict from the findings. If there is no majority, a member that has an ID stays ready, so
// that one stray directory cannot make all running members fail their probes.
func (m *Manager) judge() Verdict {
	var v Verdict
	var names []string
	members, votes, contested := m.cfg.Machine.Members, 0, false
	for _, member := range members.All() {
		f := m.findings[member.ID]
		if f == equal && !member.IsLearner {
			votes++
		}
		if f == different || f == outvoting {
			v.Different = append(v.Different, member.ID)
			names = append(names, members.Describe(member.ID))
		}
		contested = contested || f == outvoting
	}
	v.confirmed = votes >= membership.Quorum(len(members.Voters()))
	// Both sides can be confirmed, because an etcd member's hash also matches a member that lacks the last revisions.
	v.Outvoted = contested && !v.confirmed
	inDoubt := contested || len(v.Different) > 0 && !v.confirmed
	if v.Outvoted || inDoubt && m.Current().ID == 0 {
		v.Problem = fmt.Sprintf("this member's keys differ from those of %s, so its data directory may be left over "+
			"from an earlier cluster or restored from another file; its files are kept; compare the members with "+
			"`etcdctl endpoint hashkv --cluster`, and replace those that have the wrong data", strings.Join(names, " and "))
	}
	return v
}
