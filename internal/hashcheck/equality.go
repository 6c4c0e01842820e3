package hashcheck

import (
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"keelson/internal/alarm"
	"keelson/internal/base"
	"keelson/internal/lifecycle"
	"keelson/internal/member"
	"keelson/internal/mvcc"
	"keelson/internal/peerapi"
)

// Equality is the result of comparing digests.
type Equality struct {
	// Index and Time are of the last comparison in which this member was equal to all others that had
	// digests. They are zero without one.
	Index base.Index
	Time  time.Time
	// Different are the members that differed from this one in the last comparison.
	Different []base.MemberID

	since time.Time // of the first of the comparisons in a row that found a difference
}

// Equality returns the last result of CompareDigests.
func (c *Checker) Equality() Equality { return *c.equality.Load() }

// Outvoted has a value after a comparison in which a majority of the voters had one digest, and this
// member another one.
func (c *Checker) Outvoted() <-chan struct{} { return c.outvoted }

// SignalOutvoted makes Outvoted ready, for a difference from the leader that was found by other means
// than digests. A repair compares the leader's data with the majority's before it begins.
func (c *Checker) SignalOutvoted() { lifecycle.Signal(c.outvoted) }

// RunDigests calls CompareDigests at every DigestInterval. It returns when the member stops.
func (c *Checker) RunDigests() {
	if c.DigestInterval <= 0 {
		return
	}
	t := c.Clock.NewTicker(c.DigestInterval)
	defer t.Stop()
	for {
		select {
		case <-t.C():
			c.CompareDigests(c.Life.Context())
		case <-c.Life.Done():
			return
		}
	}
}

// peerDigests is the answer of another member.
type peerDigests struct {
	id    base.MemberID
	reply peerapi.DigestReply
	err   error
}

// CompareDigests compares the digests of this member with those of the others. The leader raises the
// alarm of the members that differ from the majority. The alarm stops all writes, so a single member
// that repairs itself gets time for that.
func (c *Checker) CompareDigests(ctx context.Context) {
	peers := c.askDigests(ctx)
	own, err := c.Member.Digests(ctx) // after the others, which may be behind
	if err != nil {
		return // it stops
	}
	if !own.Known {
		c.beginDigests(ctx, own, peers)
		return
	}
	by := map[uint64][]base.MemberID{0: {c.ID}} // by the difference of the digests
	last := *c.equality.Load()
	next := Equality{Index: last.Index, Time: last.Time}
	repairs := map[base.MemberID]bool{c.ID: own.Repairs}
	for _, p := range peers {
		repairs[p.id] = p.reply.Repairs
		theirs, ours, ok := common(p.reply, own)
		if !ok || theirs.Since < ours.Since {
			continue
		}
		if theirs.Since > ours.Since { // it took over etcd's data, and this member has replayed the log
			_ = c.Member.AgreeDigest(ctx, theirs) // or it stops
			return
		}
		index, difference := ours.Index, theirs.Sum-ours.Sum
		by[difference] = append(by[difference], p.id)
		if difference == 0 {
			next.Index, next.Time = index, c.Clock.Now()
			continue
		}
		next.Different = append(next.Different, p.id)
		if len(last.Different) == 0 {
			c.Logger.Error("a member has other data than this one", zap.Stringer("local-member-id", c.ID), zap.Stringer("remote-peer-id", p.id), zap.Uint64("index", uint64(index)))
		}
	}
	if len(next.Different) == 0 {
		c.equality.Store(&next)
		return
	}
	next.Index, next.Time, next.since = last.Index, last.Time, last.since
	if len(last.Different) == 0 {
		next.since = c.Clock.Now()
	}
	c.equality.Store(&next)
	for difference, ids := range by {
		if difference != 0 && c.areQuorum(ids) {
			lifecycle.Signal(c.outvoted)
		}
	}
	r := split(by, len(peers)+1)
	single := r.majority && len(r.different) == 1 && len(r.different[0].members) == 1
	// The member needs a comparison of its own, and an answer of the leader.
	waits := single && repairs[r.different[0].members[0]] && c.Clock.Now().Sub(next.since) < c.DigestInterval+2*c.RequestTimeout
	if !waits && c.Leader.Term() != 0 {
		c.alarmDifferent(ctx, r)
	}
}

// ConfirmData returns an error unless a majority of the voters, not counting one member, has the HashKV
// of this one. It reads every record of every member: digests cover only the changes since they began.
// bytes is the size of the store. The time limit of the others grows with it.
func (c *Checker) ConfirmData(ctx context.Context, without base.MemberID, bytes int64) error {
	own, _, err := c.KV.HashKV(ctx, 0)
	if err != nil {
		return c.ReadError(err)
	}
	const applyTime = 200 * time.Millisecond // for followers to reach the revision
	c.Life.Sleep(ctx, applyTime)
	return c.confirm(ctx, own, without, bytes)
}

// slowestHash is the lowest speed of HashKV that ConfirmData waits for, in bytes per second.
const slowestHash = 4 << 20

// confirm returns as soon as a majority has the hash, so a frozen member does not delay it.
func (c *Checker) confirm(ctx context.Context, own mvcc.KVHash, without base.MemberID, bytes int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := c.RequestTimeout + time.Duration(bytes/slowestHash)*time.Second
	others := slices.DeleteFunc(c.others(), func(m member.Member) bool { return m.ID == without || m.IsLearner })
	got := make(chan peerHash, len(others))
	for _, m := range others {
		go func() { got <- c.askMember(ctx, m, own.Revision, timeout) }()
	}
	equal := []base.MemberID{c.ID}
	for left := len(others); !c.areQuorum(equal); left-- {
		if left == 0 {
			return errors.New("no majority confirms the data of the leader")
		}
		if p := <-got; sameCompaction(own, p) && p.reply.Hash == own.Hash {
			equal = append(equal, p.id)
		}
	}
	return nil
}

// areQuorum reports whether a majority of the voters is among ids.
func (c *Checker) areQuorum(ids []base.MemberID) bool {
	voters, n := c.Members.Voters(), 0
	for _, v := range voters {
		if slices.Contains(ids, v.ID) {
			n++
		}
	}
	return n >= member.Quorum(len(voters))
}

// alarmDifferent raises the alarms that are not raised yet.
func (c *Checker) alarmDifferent(ctx context.Context, r comparison) {
	ids := []base.MemberID{0} // without a majority it is unknown which data is right
	if r.majority {
		ids = nil
		for _, g := range r.different {
			ids = append(ids, g.members...)
		}
	}
	raised := map[base.MemberID]bool{}
	for _, a := range c.Alarms.List(alarm.Corrupt) {
		raised[a.Member] = true
	}
	for _, id := range ids {
		if !raised[id] {
			c.raiseAlarm(ctx, id)
		}
	}
}

// beginDigests agrees with the others on where digests begin, after a start with a state without one. If no
// member knows it, the one with the lowest ID decides, as soon as all others have answered.
func (c *Checker) beginDigests(ctx context.Context, own peerapi.DigestReply, peers []peerDigests) {
	first := true
	for _, p := range peers {
		if theirs, _, ok := common(p.reply, own); ok {
			_ = c.Member.AgreeDigest(ctx, theirs) // or it stops
			return
		}
		first = first && (errors.Is(p.err, peerapi.ErrNoDigests) || p.err == nil && !p.reply.Known && c.ID < p.id)
	}
	if first {
		at := own.Points[0].Index
		_ = c.Member.AgreeDigest(ctx, peerapi.Digest{Index: at, Since: at})
	}
}

// common returns the digests of two members after the last entry for which both have one. ok is false if there
// is none, or those of a are not known.
func common(a, b peerapi.DigestReply) (ofA, ofB peerapi.Digest, ok bool) {
	if !a.Known {
		return ofA, ofB, false
	}
	points := make(map[base.Index]peerapi.Digest, len(b.Points))
	for _, p := range b.Points {
		points[p.Index] = p
	}
	for _, p := range a.Points {
		if q, both := points[p.Index]; both && p.Index >= ofA.Index {
			ofA, ofB, ok = p, q, true
		}
	}
	return ofA, ofB, ok
}

// askDigests asks all other members at the same time.
func (c *Checker) askDigests(ctx context.Context) (all []peerDigests) {
	ctx, cancel := c.Life.WithTimeout(ctx, c.RequestTimeout)
	defer cancel()
	got := make(chan peerDigests)
	others := c.others()
	for _, m := range others {
		go func() { got <- c.askDigestsOf(ctx, m) }()
	}
	for range others {
		all = append(all, <-got)
	}
	return all
}

func (c *Checker) askDigestsOf(ctx context.Context, m member.Member) peerDigests {
	p := peerDigests{id: m.ID, err: errNoURL}
	for _, url := range m.PeerURLs {
		if p.reply, p.err = c.Peers.Digests(ctx, url, c.ClusterID); p.err == nil {
			break
		}
	}
	return p
}
