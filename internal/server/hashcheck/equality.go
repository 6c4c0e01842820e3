package hashcheck

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
)

// Equality is the result of comparing digests.
type Equality struct {
	// Index and Time identify the last comparison in which this member matched all others that had digests. They
	// are zero if there has been none.
	Index base.Index
	Time  time.Time
	// Different lists the members that differed from this member in the last comparison.
	Different []base.MemberID
	// Outvoted means that a majority of the voters has another digest, so this member has withdrawn.
	Outvoted bool

	tied bool // members differ, and no majority was found for or against this member's data
}

// Equality returns the last result of CompareDigests, combined with the last call of SetDispute.
func (c *Checker) Equality() Equality {
	e, d := *c.equality.Load(), c.dispute.Load()
	if len(d.Different) == 0 {
		return e
	}
	different := slices.Concat(e.Different, d.Different)
	slices.Sort(different)
	return Equality{Different: slices.Compact(different), Outvoted: e.Outvoted || d.Outvoted}
}

// A Dispute is a difference in the keys that the members had before their digests began. Digests cannot show such a
// difference; package generation finds it.
type Dispute struct {
	Different []base.MemberID // the members whose keys differ from this member's
	Outvoted  bool            // one of them has the keys of a majority of the voters
}

// SetDispute records a dispute, or the end of one, and withdraws this member while it is outvoted. It starts no
// repair, because the member's files may be all that is left of another history.
func (c *Checker) SetDispute(d Dispute) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dispute.Store(&d)
	c.cfg.SetDiverged(c.Equality().Outvoted)
}

// Outvoted returns a channel that is signaled after each comparison that leaves this member outvoted.
func (c *Checker) Outvoted() <-chan struct{} { return c.outvoted }

// SignalOutvoted signals the Outvoted channel. It is used when a difference from the leader was found by some means
// other than digests. A repair compares the leader's data with the majority's before it begins.
func (c *Checker) SignalOutvoted() { lifecycle.Signal(c.outvoted) }

// RunDigests calls CompareDigests at every DigestInterval, and as soon as the member is ready, because
// it may have been outvoted before it restarted. It returns when the member stops.
func (c *Checker) RunDigests() {
	if c.cfg.DigestInterval <= 0 {
		return
	}
	t := c.cfg.Clock.NewTicker(c.cfg.DigestInterval)
	defer func() { t.Stop() }()
	ready := c.cfg.Ready
	for {
		select {
		case <-ready:
			// Counting from here also keeps the comparisons from coinciding with the probes, whose connections they use.
			t.Stop()
			ready, t = nil, c.cfg.Clock.NewTicker(c.cfg.DigestInterval)
		case <-t.C():
		case <-c.cfg.Life.Done():
			return
		}
		c.CompareDigests(c.cfg.Life.Context())
	}
}

// peerDigests is another member's response.
type peerDigests struct {
	id    base.MemberID
	reply peerapi.DigestReply
	err   error
}

// CompareDigests compares this member's digests with the other members', and withdraws this member
// while it is outvoted. It never raises an alarm, because that would stop the healthy members too.
func (c *Checker) CompareDigests(ctx context.Context) {
	peers := c.askDigests(ctx)
	own, err := c.Digests(ctx) // read ours last, because the other members may be behind
	if err != nil {
		return // the member is stopping
	}
	if slices.ContainsFunc(peers, func(p peerDigests) bool { return slices.Contains(p.reply.Disputed, c.cfg.ID) }) {
		c.cfg.Disputed()
	}
	if !own.Known {
		if c.cfg.HasGeneration() {
			c.beginDigests(ctx, own, peers)
		}
		return
	}
	for _, p := range peers {
		theirs, ours, ok := common(p.reply, own)
		if ok && theirs.Since > ours.Since { // the peer took over etcd's data, while this member replayed the log
			c.agreeDigest(ctx, theirs)
			return
		}
	}
	if own.Copied {
		others := map[base.MemberID]peerapi.DigestReply{}
		for _, p := range peers {
			others[p.id] = p.reply
		}
		c.confirmDigests(ctx, others)
	}
	c.conclude(own, peers)
}

// conclude publishes the result of a comparison and acts on it.
func (c *Checker) conclude(own peerapi.DigestReply, peers []peerDigests) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.verdict = c.verdict.revise(c.cfg.ID, own, peers, c.cfg.Members.Voters())
	last := c.equality.Load()
	next := Equality{Index: last.Index, Time: last.Time, Outvoted: c.verdict.outvoted}
	equal := []base.MemberID{c.cfg.ID}
	var equalAt base.Index
	disputed := false // a member that differs still serves
	for _, p := range peers {
		theirs, ours, ok := common(p.reply, own)
		if !ok || theirs.Since != ours.Since {
			continue
		}
		if theirs.Sum == ours.Sum {
			equal = append(equal, p.id)
			equalAt = ours.Index
			continue
		}
		next.Different = append(next.Different, p.id)
		disputed = disputed || !p.reply.Outvoted
		if !slices.Contains(last.Different, p.id) {
			c.cfg.Logger.Error("a member has other data than this one", zap.Stringer("local-member-id", c.cfg.ID),
				zap.Stringer("remote-peer-id", p.id), zap.Uint64("index", uint64(ours.Index)))
		}
	}
	if len(next.Different) == 0 && len(equal) > 1 && !next.Outvoted {
		next.Index, next.Time = equalAt, c.cfg.Clock.Now()
	}
	next.tied = disputed && !next.Outvoted && !c.areQuorum(equal)
	if next.tied && !last.tied {
		c.cfg.Logger.Error("members have different data, and no majority shows which is right; this member keeps serving",
			zap.String("hint", "compare the members' data before you replace any; "+
				"a member that has received a snapshot only repeats its sender's data"),
			zap.Stringers("different-member-ids", next.Different))
	}
	c.equality.Store(&next)
	c.cfg.SetDiverged(next.Outvoted || c.dispute.Load().Outvoted)
	if next.Outvoted {
		lifecycle.Signal(c.outvoted)
	}
}

// ConfirmData returns an error unless a majority of the voters has the same HashKV as this member. The member whose
// ID is passed in the without argument is not counted. ConfirmData reads every record on every member, because
// digests cover only the changes made since the digests began. The bytes argument is the size of the store, which
// determines the timeout for the other members.
func (c *Checker) ConfirmData(ctx context.Context, without base.MemberID, bytes int64) error {
	own, _, err := c.cfg.KV.HashKV(ctx, 0)
	if err != nil {
		return c.cfg.ReadError(err)
	}
	const applyTime = 200 * time.Millisecond // for followers to reach the revision
	c.cfg.Life.Sleep(ctx, applyTime)
	return c.confirm(ctx, own, without, bytes)
}

// slowestHash is the lowest HashKV throughput, in bytes per second, that ConfirmData's timeout allows for.
const slowestHash = 4 << 20

// SameKeys hashes the keys up to a revision here and on the given members, and reports for each member whether the
// hashes are equal. A member is left out if its hash cannot be compared, for example because it does not respond or
// has another compaction revision. The bytes argument is the size of the store, as for ConfirmData.
func (c *Checker) SameKeys(ctx context.Context, with []membership.Member, rev, bytes int64) map[base.MemberID]bool {
	v := c.cfg.KV.View()
	compacted := v.CompactRevision()
	v.Release()
	if rev == compacted {
		// Only members that applied this compaction themselves have its hash, which they would return instead.
		rev = 0
	}
	// All members begin at the same time, so that a compaction is unlikely to come between them.
	timeout := c.cfg.RequestTimeout + time.Duration(bytes/slowestHash)*time.Second
	got := make(chan peerHash, len(with))
	for _, m := range with {
		go func() { got <- c.askMember(ctx, m, rev, timeout) }()
	}
	own, _, err := c.cfg.KV.HashKV(ctx, rev)
	same := map[base.MemberID]bool{}
	for range with {
		p := <-got
		if err != nil || !sameCompaction(own, p) || cmp.Or(rev, p.reply.Revision) != own.Revision {
			continue
		}
		same[p.id] = p.reply.Hash == own.Hash
	}
	return same
}

// confirm returns as soon as a majority has the hash, so a frozen member does not delay it.
func (c *Checker) confirm(ctx context.Context, own mvcc.KVHash, without base.MemberID, bytes int64) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := c.cfg.RequestTimeout + time.Duration(bytes/slowestHash)*time.Second
	others := slices.DeleteFunc(c.others(), func(m membership.Member) bool { return m.ID == without || m.IsLearner })
	got := make(chan peerHash, len(others))
	for _, m := range others {
		go func() { got <- c.askMember(ctx, m, own.Revision, timeout) }()
	}
	equal := []base.MemberID{c.cfg.ID}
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
	voters, n := c.cfg.Members.Voters(), 0
	for _, v := range voters {
		if slices.Contains(ids, v.ID) {
			n++
		}
	}
	return n >= membership.Quorum(len(voters))
}

// beginDigests agrees with the other members on where digests begin, after starting from a state that has no
// digest. If no member knows a digest, the member with the lowest ID decides once all others have responded.
func (c *Checker) beginDigests(ctx context.Context, own peerapi.DigestReply, peers []peerDigests) {
	first := true
	for _, p := range peers {
		if theirs, _, ok := common(p.reply, own); ok {
			c.agreeDigest(ctx, theirs)
			return
		}
		first = first && (errors.Is(p.err, peerapi.ErrNoDigests) || p.err == nil && !p.reply.Known && c.cfg.ID < p.id)
	}
	if first {
		at := own.Points[0].Index
		c.agreeDigest(ctx, peerapi.Digest{Index: at, Since: at})
	}
}

// common returns two members' digests at the last entry for which both have a digest. The ok result is false
// if there is no such entry, or if the digests in reply a are unknown.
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
	ctx, cancel := c.cfg.Life.WithTimeout(ctx, c.cfg.RequestTimeout)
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

func (c *Checker) askDigestsOf(ctx context.Context, m membership.Member) peerDigests {
	p := peerDigests{id: m.ID, err: errNoURL}
	for _, url := range m.PeerURLs {
		p.reply, p.err = c.cfg.Peers.Digests(ctx, url, c.cfg.ClusterID)
		if p.err == nil {
			break
		}
	}
	return p
}
