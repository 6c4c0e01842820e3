package sim

import (
	"context"
	"math/rand/v2"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
)

// most is the maximum number of members in a history, including removed ones.
const most = 9

// replaceMember adds a learner, promotes it, and removes another member. The replacement may continue after
// the fault has ended, until the round is over. Only one replacement runs at a time.
func replaceMember(h *history, rng *rand.Rand) (end func()) {
	// Skip the replacement if a member is damaged, because its repair may need the only learner slot.
	if h.c.damagedNode() != nil || len(h.c.nodes) >= most || !h.changing.CompareAndSwap(false, true) {
		return nil
	}
	h.job(func() {
		defer h.changing.Store(false)
		b := h.join()
		if b == nil {
			return
		}
		h.c.promote(b)
		old := h.c.some(rng, 1)[0]
		for old == b {
			old = h.c.some(rng, 1)[0]
		}
		h.c.remove(old)
	})
	return nil
}

// promote promotes a learner.
func (c *cluster) promote(b *node) {
	c.change("the promotion of "+b.name, func(ctx context.Context, l *process) error {
		_, err := l.Server.Cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: b.id})
		return err
	}, func(ms []*pb.Member) bool {
		m := withURL(ms, b.url())
		return m == nil || !m.IsLearner
	})
}

// expect adds a new learner to the cluster without starting it.
func (c *cluster) expect() *node {
	b := c.addNode(config.StateExisting)
	c.mu.Lock()
	b.left = true // not a member yet
	c.mu.Unlock()
	var members []*pb.Member
	ok := c.change("the joining of "+b.name, func(ctx context.Context, l *process) error {
		_, err := l.Server.Cluster.MemberAdd(ctx, &pb.MemberAddRequest{PeerURLs: []string{b.url()}, IsLearner: true})
		return err
	}, func(ms []*pb.Member) bool { members = ms; return withURL(ms, b.url()) != nil })
	if !ok {
		return nil
	}
	initial := []string{b.name + "=" + b.url()}
	for _, m := range members {
		if m.PeerURLs[0] != b.url() {
			initial = append(initial, c.nameAt(m.PeerURLs[0])+"="+m.PeerURLs[0])
		}
	}
	b.initial, b.id = strings.Join(initial, ","), withURL(members, b.url()).ID
	return b
}

// joined marks the node as a member of the cluster.
func (b *node) joined() {
	b.c.mu.Lock()
	defer b.c.mu.Unlock()
	b.left = false
}

// join adds a learner and starts it.
func (h *history) join() *node {
	b := h.c.expect()
	if b == nil {
		return nil
	}
	started := h.c.until(patience, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		err := b.start(ctx)
		if err != nil {
			// The member that the learner contacts may be disconnected, or may not have applied the change yet.
			h.c.journal.note("%s does not join yet: %v", b.name, err)
			passTime(ctx, time.Second)
		}
		return err == nil
	})
	if !started {
		h.c.problem("%s cannot join", b.name)
		return nil
	}
	b.joined()
	h.watchers.follow(b)
	return b
}

// remove removes a member from the cluster and stops its machine.
func (c *cluster) remove(b *node) {
	ok := c.change("the removal of "+b.name, func(ctx context.Context, l *process) error {
		res, err := l.Server.Cluster.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		if err != nil {
			return err
		}
		_, err = l.Server.Cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: withURL(res.Members, b.url()).GetID()})
		return err
	}, func(ms []*pb.Member) bool { return withURL(ms, b.url()) == nil })
	if !ok {
		return
	}
	c.mu.Lock()
	b.left = true
	c.mu.Unlock()
	b.powerCut(memfs.CrashLose)
}

// change retries a membership change on the leader until the change is applied.
func (c *cluster) change(what string, ask func(context.Context, *process) error, done func([]*pb.Member) bool) bool {
	c.journal.note("%s begins", what)
	ok := c.until(2*patience, func() bool {
		l := c.leader()
		if l == nil || !l.serves() {
			return false
		}
		ctx, cancel := context.WithTimeout(operator.context(context.Background()), callTimeout)
		defer cancel()
		res, err := l.Server.Cluster.MemberList(ctx, &pb.MemberListRequest{Linearizable: true})
		if err == nil && done(res.Members) {
			return true
		}
		if err == nil {
			err = ask(ctx, l)
		}
		if err != nil {
			passTime(ctx, 200*time.Millisecond)
		}
		return false
	})
	c.journal.note("%s: %v", what, ok)
	if !ok {
		c.problem("%s takes longer than %v", what, 2*patience)
	}
	return ok
}

func withURL(ms []*pb.Member, url string) *pb.Member {
	for _, m := range ms {
		if m.PeerURLs[0] == url {
			return m
		}
	}
	return nil
}

// nameAt returns the name of the member with the given peer URL.
func (c *cluster) nameAt(url string) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range c.nodes {
		if b.url() == url {
			return b.name
		}
	}
	return ""
}
