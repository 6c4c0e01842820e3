package membersvc

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/membershippb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/testing/fakeclock"
)

// peers records the calls that change connections.
type peers struct {
	Peers
	told []string
}

func (p *peers) note(what string, id base.MemberID, urls []string) {
	p.told = append(p.told, fmt.Sprint(what, " ", id, urls))
}
func (p *peers) AddPeer(id base.MemberID, urls []string)    { p.note("add", id, urls) }
func (p *peers) UpdatePeer(id base.MemberID, urls []string) { p.note("update", id, urls) }
func (p *peers) RemovePeer(id base.MemberID)                { p.note("remove", id, nil) }
func (p *peers) SetPeers(all map[base.MemberID][]string) {
	for _, id := range slices.Sorted(maps.Keys(all)) {
		p.note("set", id, all[id])
	}
}

func newFollower(members *membership.Store) (*Manager, *peers, *fakeclock.Clock) {
	clk, p := fakeclock.New(time.Unix(1e9, 0)), &peers{}
	return New(
		Config{ID: ownID, Members: members, Peers: p, Clock: clk, Life: lifecycle.New(clk), Logger: zap.NewNop()},
	), p, clk
}

// TestPeersFollow checks that connections follow the applied changes, and that the member never connects to itself.
func TestPeersFollow(t *testing.T) {
	members := membership.NewStore(1)
	m, p, _ := newFollower(members)
	for _, id := range []base.MemberID{ownID, 2} {
		for _, c := range []struct {
			typ raftpb.ConfChangeType
			ch  membership.Change
		}{
			{
				raftpb.ConfChangeAddLearnerNode,
				membership.Change{Member: membership.Member{PeerURLs: []string{"a"}, IsLearner: true}},
			},
			{raftpb.ConfChangeAddNode, membership.Change{IsPromote: true}},
			{raftpb.ConfChangeUpdateNode, membership.Change{Member: membership.Member{PeerURLs: []string{"b"}}}},
		} {
			node := uint64(id)
			c.ch.ID = id
			members.Apply(c.typ, c.ch)
			m.Changed(&state.Result{Conf: &raftpb.ConfChange{Type: c.typ.Enum(), NodeId: &node}, Change: c.ch})
		}
	}
	m.ConnectPeers()
	two := uint64(2)
	m.Changed(&state.Result{Conf: &raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: &two}})
	if want := []string{"add 2 [a]", "update 2 [b]", "set 2 [b]", "remove 2 []"}; !slices.Equal(p.told, want) {
		t.Errorf("told %q, want %q", p.told, want)
	}
}

// TestRemoved checks that a member exits when it learns of its removal from the log, a snapshot or another
// member. Only in the last case is no client waiting for a response.
func TestRemoved(t *testing.T) {
	own := uint64(ownID)
	for _, c := range []struct {
		name  string
		learn func(m *Manager)
		delay time.Duration
	}{
		{"log", func(m *Manager) {
			m.Changed(&state.Result{Conf: &raftpb.ConfChange{Type: raftpb.ConfChangeRemoveNode.Enum(), NodeId: &own}})
		}, leaveDelay},
		{"state", (*Manager).Installed, leaveDelay},
		{"member", (*Manager).Leave, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				members := membership.NewStore(1)
				m, _, clk := newFollower(members)
				defer m.cfg.Life.Stop()
				m.cfg.Life.Go("leaver", m.Run)
				m.Installed() // it is still a member
				members.Apply(raftpb.ConfChangeRemoveNode, membership.Change{Member: membership.Member{ID: ownID}})
				removed := func() bool {
					synctest.Wait()
					select {
					case <-m.Removed():
						return true
					default:
						return false
					}
				}
				if removed() {
					t.Fatal("the member reported its removal before it had learned of it")
				}
				c.learn(m)
				if c.delay > 0 {
					synctest.Wait()
					clk.Advance(c.delay - 1)
					if removed() {
						t.Fatal("the member reported its removal before the delay had passed")
					}
					clk.Advance(1)
				}
				if !removed() {
					t.Fatal("the member has not reported its removal")
				}
			})
		})
	}
}

// proposeSilently is a proposal that gets no response.
func proposeSilently(ctx context.Context, _ *membershippb.ClusterMemberAttrSetRequest) error {
	<-ctx.Done()
	return ctx.Err()
}

// TestPublishedInState checks that Publish succeeds if its entry arrives as part of a snapshot and so is never
// applied locally.
func TestPublishedInState(t *testing.T) {
	for _, c := range []struct {
		name, url string
		published bool
	}{{"m", "a", true}, {"", "", false}, {"m", "b", false}, {"n", "a", false}} {
		members := membership.NewStore(1)
		m, _, _ := newFollower(members)
		m.cfg.ProposeAttributes, m.cfg.Name, m.cfg.ClientURLs = proposeSilently, "m", []string{"a"}
		members.Apply(
			raftpb.ConfChangeAddNode,
			membership.Change{Member: membership.Member{ID: ownID, Name: c.name, ClientURLs: []string{c.url}}},
		)
		m.Installed()
		if err := m.publish(nil); (err == nil) != c.published {
			t.Errorf("stored name %q and URL %q: publish = %v, want success = %v", c.name, c.url, err, c.published)
		}
	}
}
