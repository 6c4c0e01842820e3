package hashcheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
)

// digestMember is a fake member that has only digests. Its URL is its ID.
type digestMember struct {
	Member
	Digests
	sum     uint64
	applied base.Index
}

func (m *digestMember) apply(n int) {
	for range n {
		m.applied++
		m.sum += uint64(m.applied) * 1_000_003
		m.Note(m.applied, m.sum)
	}
}

func (m *digestMember) OnApply(_ context.Context, f func()) error {
	f()
	return nil
}

// digestPeers maps URLs to members, with nil for an etcd member. Other URLs are unreachable.
type digestPeers map[string]*digestMember

func (digestPeers) HashKV(context.Context, string, base.ClusterID, int64) (peerapi.HashKVReply, error) {
	return peerapi.HashKVReply{}, errors.New("not asked")
}

func (p digestPeers) Digests(_ context.Context, url string, _ base.ClusterID) (peerapi.DigestReply, error) {
	m, ok := p[url]
	switch {
	case !ok:
		return peerapi.DigestReply{}, errors.New("no connection")
	case m == nil:
		return peerapi.DigestReply{}, peerapi.ErrNoDigests
	}
	return m.Reply(), nil
}

// TestAgree checks that members that were restored without a digest agree on a common one. They ignore etcd
// members, but wait for an unresponsive member because it may already have a digest.
func TestAgree(t *testing.T) {
	for _, c := range []struct {
		name  string
		known int // a member whose state has a digest, or 0
		etcd  bool
		began int // a member that started its digest while the other members ran etcd, or 0
		away  int // a member that does not respond, or 0
		equal bool
	}{
		{name: "none knows", equal: true},
		{name: "the last one knows", known: 3, equal: true},
		{name: "with etcd", etcd: true, equal: true},
		{name: "two digests started independently", known: 3, began: 2, etcd: true, equal: true},
		{name: "one is away", away: 3},
		{name: "one is away, another knows", away: 3, known: 2, equal: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			members, peers, life := membership.NewStore(1), digestPeers{}, lifecycle.New(clock.Real{})
			defer life.Stop()
			var all []*Checker
			for id := 1; id <= 4; id++ {
				url := fmt.Sprint(id)
				if id == 4 && !c.etcd {
					break
				}
				members.Apply(
					raftpb.ConfChangeAddNode,
					membership.Change{Member: membership.Member{ID: base.MemberID(id), PeerURLs: []string{url}}},
				)
				if id == 4 {
					peers[url] = nil
					break
				}
				m := &digestMember{applied: 5000, sum: uint64(id) * 77} // each has seen different changes since startup
				var stored []byte
				if id == c.known {
					stored = []byte{1, 1, 2, 3, 4, 5, 6, 7, 8}
				}
				m.Restore(base.MemberID(id), stored, m.applied, m.sum)
				if id == c.began {
					m.Agree(peerapi.Digest{Index: m.applied, Since: m.applied})
				}
				if id != c.away {
					peers[url] = m
				}
				all = append(
					all,
					New(
						Config{ID: base.MemberID(id), Members: members, Peers: peers, Member: m, Digests: &m.Digests,
							RequestTimeout: time.Hour, RequestCheckpoint: func() {}, HasGeneration: func() bool { return true },
							SetDiverged: func(bool) {}, Clock: clock.Real{}, Life: life, Logger: zap.NewNop()},
					),
				)
			}
			for range 3 {
				for i, k := range all {
					if i+1 != c.away {
						k.cfg.Member.(*digestMember).apply(100 * (i + 1)) // some are behind
						k.CompareDigests(t.Context())
					}
				}
			}
			for i, k := range all {
				if e := k.Equality(); i+1 != c.away && (e.Index != 0) != c.equal || len(e.Different) > 0 {
					t.Errorf("member %d: Equality() = %+v, want no differences and, unless away, equal = %v",
						i+1, e, c.equal)
				}
			}
		})
	}
}

// TestStored checks that a restored state continues from the digest in its checkpoint, and that Note does not
// allocate.
func TestStored(t *testing.T) {
	a, b := &digestMember{}, &digestMember{sum: 9, applied: 3000}
	a.Restore(1, nil, 0, 0)
	a.apply(3000)
	a.Agree(peerapi.Digest{Index: 2990, Since: 2990})
	b.Restore(2, a.AppendTo(nil, a.sum), 3000, b.sum)
	a.apply(70)
	b.apply(70)
	last := func(m *digestMember) peerapi.Digest {
		return slices.MaxFunc(m.Reply().Points, func(x, y peerapi.Digest) int { return int(x.Index) - int(y.Index) })
	}
	if last(a) != last(b) || last(a).Index != 3070 || !b.Reply().Known {
		t.Errorf("last digests = %v and %v, want them known and equal at index 3070", last(a), last(b))
	}
	if n := testing.AllocsPerRun(100, func() { a.apply(1) }); n > 0 {
		t.Errorf("got %v allocations per applied entry, want 0", n)
	}
}

// A member with copied data votes only against members whose digests it has matched. Restarts do not change that.
func TestCopyBecomesWitness(t *testing.T) {
	good, bad := &digestMember{}, &digestMember{}
	good.Restore(1, nil, 0, 0)
	bad.Restore(3, nil, 0, 0)
	bad.sum++
	good.apply(10)
	bad.apply(10)
	m := &digestMember{applied: 10}
	m.Restore(2, bad.AppendTo(nil, bad.sum), m.applied, m.sum)
	check := func(when string, want ...base.MemberID) {
		t.Helper()
		for _, restarted := range []bool{false, true} {
			got := slices.DeleteFunc([]base.MemberID{1, 3, 4}, func(id base.MemberID) bool {
				return !isWitness(m.Reply(), id)
			})
			if !slices.Equal(got, want) {
				t.Errorf("%s (restarted: %v): votes against %v, want %v", when, restarted, got, want)
			}
			m.Restore(2, m.AppendTo(nil, m.sum), m.applied, m.sum)
		}
	}
	check("after the snapshot")
	m.Confirm(map[base.MemberID]peerapi.DigestReply{1: good.Reply(), 3: bad.Reply()})
	check("equal to its source", 3)
	m.Confirm(map[base.MemberID]peerapi.DigestReply{1: {}, 3: {}})
	check("the others are down", 3)
	m.Confirm(map[base.MemberID]peerapi.DigestReply{1: bad.Reply(), 3: {}})
	check("equal to all", 1, 3, 4)
	m.Agree(peerapi.Digest{Index: 10, Since: 10})
	check("after adopting a digest")
}
