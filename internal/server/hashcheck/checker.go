package hashcheck

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/leader"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
)

// Intervals says how often the members compare their data.
type Intervals struct {
	// Interval is how often Run calls Compare, and CompactionInterval is how often RunCompactions calls
	// CompareCompactions. If an interval is 0, its method returns immediately.
	Interval           time.Duration
	CompactionInterval time.Duration
	DigestInterval     time.Duration // how often RunDigests calls CompareDigests; 0 means never
}

// Config is the configuration of a Checker.
type Config struct {
	ID        base.MemberID
	ClusterID base.ClusterID
	Intervals
	RequestTimeout time.Duration // for each request to another member

	KV      *mvcc.Store
	Members *membership.Store
	Leader  *leader.Tracker
	Peers   Peers
	Member  Member
	// Digests are the member's own digests, in which the apply goroutine notes each entry.
	Digests *Digests
	// RequestCheckpoint asks for a checkpoint without waiting for it.
	RequestCheckpoint func()
	Ready             <-chan struct{} // closed when the member has caught up after startup
	// SetDiverged records whether this member's data differs from the majority's. While it does, the member stops
	// serving clients. SetDiverged must not block.
	SetDiverged func(bool)
	// HasGeneration reports whether the member knows its generation. Until then, nothing shows that it started with
	// the same data as the other members, so it must not adopt their digest.
	HasGeneration func() bool
	// Disputed is called when another member reports that this member's keys differ from its own. It must not block.
	Disputed func()
	// ReadError converts an error from the KV store into the error to return. It stops the member if
	// the storage is broken.
	ReadError func(error) error
	Clock     clock.Clock
	Life      *lifecycle.Group
	Logger    *zap.Logger
}

// Peers are the connections to the other members.
type Peers interface {
	// HashKV asks the member at url for its hash at a revision. An *errs.Error is the member's response; any other
	// error means that it did not respond.
	HashKV(ctx context.Context, url string, cluster base.ClusterID, rev int64) (peerapi.HashKVReply, error)
	// Digests asks the member at url for its digests. The error peerapi.ErrNoDigests means that the member does not
	// support digests.
	Digests(ctx context.Context, url string, cluster base.ClusterID) (peerapi.DigestReply, error)
}

// Member is the interface through which the checks use the member that they belong to.
type Member interface {
	// Linearize waits until everything that is committed now is applied here.
	Linearize(ctx context.Context) error
	// OnApply runs f on the apply goroutine, between batches, and returns when it has run.
	OnApply(ctx context.Context, f func()) error
	// Propose puts a request into the log and waits until it is applied.
	Propose(ctx context.Context, kind wire.Kind, m proto.Message) (*state.Result, error)
}

// Checker compares this member's data with the other members'. It is safe for concurrent use.
type Checker struct {
	cfg Config

	outvoted chan struct{}
	equality atomic.Pointer[Equality] // the result of comparing digests
	dispute  atomic.Pointer[Dispute]

	mu      sync.Mutex // orders the conclusions of concurrent comparisons
	verdict verdict
}

// New returns a Checker. It starts no goroutines.
func New(cfg Config) *Checker {
	c := &Checker{cfg: cfg, outvoted: make(chan struct{}, 1)}
	c.equality.Store(&Equality{})
	c.dispute.Store(&Dispute{})
	return c
}

// AtStart compares the recovered state with the other members' before the member starts. It returns an error
// if another member has different data at the same revision after the same compaction. Members that do not
// respond are ignored.
func (c *Checker) AtStart(ctx context.Context) error {
	c.cfg.Logger.Info("starting initial corruption check",
		zap.Stringer("local-member-id", c.cfg.ID), zap.Duration("timeout", c.cfg.RequestTimeout))
	own, _, err := c.cfg.KV.HashKV(ctx, 0)
	if err != nil {
		return fmt.Errorf("%s failed to fetch hash (%w)", c.cfg.ID, err)
	}
	different := 0
	for _, p := range c.ask(ctx, own.Revision) {
		fields := c.fields(own, p)
		switch {
		case errors.Is(p.err, errs.ErrFutureRev):
			c.cfg.Logger.Warn("cannot fetch hash from slow remote peer", fields...)
		case errors.Is(p.err, errs.ErrCompacted):
			c.cfg.Logger.Warn("cannot fetch hash from remote peer; local member is behind", fields...)
		case errors.Is(p.err, errs.ErrClusterIDMismatch):
			c.cfg.Logger.Warn("cluster ID mismatch", fields...)
		case p.err != nil || p.reply.Hash == own.Hash:
		case p.reply.CompactRevision != own.CompactRev:
			c.cfg.Logger.Warn("found different compact revision values from remote peer", fields...)
		default:
			c.cfg.Logger.Warn("found different hash values from remote peer", fields...)
			different++
		}
	}
	if different > 0 {
		return fmt.Errorf("%s found data inconsistency with peers", c.cfg.ID)
	}
	c.cfg.Logger.Info("initial corruption checking passed; no corruption", zap.Stringer("local-member-id", c.cfg.ID))
	return nil
}

// fields returns the log fields that describe this member and a peer.
func (c *Checker) fields(own mvcc.KVHash, p peerHash) []zap.Field {
	fields := []zap.Field{
		zap.Stringer("local-member-id", c.cfg.ID), zap.Int64("local-member-revision", own.Revision),
		zap.Int64("local-member-compact-revision", own.CompactRev), zap.Uint32("local-member-hash", own.Hash),
		zap.Stringer("remote-peer-id", p.id), zap.Strings("remote-peer-endpoints", p.urls),
	}
	if p.err != nil {
		return append(fields, zap.Error(p.err))
	}
	return append(fields, zap.Int64("remote-peer-revision", p.reply.Revision),
		zap.Int64("remote-peer-compact-revision", p.reply.CompactRevision), zap.Uint32("remote-peer-hash", p.reply.Hash))
}

// ask concurrently asks all other members for their hash at a revision. The responses are ordered by member ID.
func (c *Checker) ask(ctx context.Context, rev int64) []peerHash {
	others := c.others()
	got := make(chan peerHash, len(others))
	for _, m := range others {
		go func() { got <- c.askMember(ctx, m, rev, c.cfg.RequestTimeout) }()
	}
	all := make([]peerHash, 0, len(others))
	for range others {
		all = append(all, <-got)
	}
	slices.SortFunc(all, func(a, b peerHash) int { return cmp.Compare(a.id, b.id) })
	return all
}

func (c *Checker) others() []membership.Member {
	return slices.DeleteFunc(slices.Clone(c.cfg.Members.All()), func(m membership.Member) bool { return m.ID == c.cfg.ID })
}

// askMember tries the URLs of a member one after the other.
func (c *Checker) askMember(ctx context.Context, m membership.Member, rev int64, timeout time.Duration) peerHash {
	p := peerHash{id: m.ID, urls: m.PeerURLs, err: errNoURL}
	for _, url := range m.PeerURLs {
		ctx, cancel := c.cfg.Life.WithTimeout(ctx, timeout)
		p.reply, p.err = c.cfg.Peers.HashKV(ctx, url, c.cfg.ClusterID, rev)
		cancel()
		if p.err == nil {
			return p
		}
		c.cfg.Logger.Warn("failed hash kv request", zap.Stringer("local-member-id", c.cfg.ID),
			zap.Int64("requested-revision", rev), zap.String("remote-peer-endpoint", url), zap.Error(p.err))
	}
	return p
}

var errNoURL = errors.New("the member has no peer URL")

// Run calls Compare once per Config.Interval while this member is the leader. It returns when the member stops.
func (c *Checker) Run() {
	if c.cfg.Interval <= 0 {
		return
	}
	c.cfg.Logger.Info(
		"enabled corruption checking",
		zap.Stringer("local-member-id", c.cfg.ID),
		zap.Duration("interval", c.cfg.Interval),
	)
	c.whileLeading(c.cfg.Interval, func() {
		if err := c.Compare(c.cfg.Life.Context()); err != nil {
			c.cfg.Logger.Warn("failed to check hash KV", zap.Error(err))
		}
	})
}

// whileLeading calls f once per interval while this member is the leader.
func (c *Checker) whileLeading(interval time.Duration, f func()) {
	t := c.cfg.Clock.NewTicker(interval)
	defer t.Stop()
	for {
		select {
		case <-t.C():
		case <-c.cfg.Life.Done():
			return
		}
		if c.cfg.Leader.Term() != 0 {
			f()
		}
	}
}

// Compare compares the current key spaces. Only the first member that differs gets the alarm, because the
// others were compared with data that may itself be wrong.
func (c *Checker) Compare(ctx context.Context) error {
	before, _, err := c.cfg.KV.HashKV(ctx, 0)
	if err != nil {
		return c.cfg.ReadError(err)
	}
	peers := c.ask(ctx, before.Revision)
	if err := c.cfg.Member.Linearize(ctx); err != nil {
		return err
	}
	after, now, err := c.cfg.KV.HashKV(ctx, 0)
	if err != nil {
		return c.cfg.ReadError(err)
	}
	found := compareWithLeader(c.cfg.ID, before, after, now, peers)
	for _, f := range found {
		if f.peer != nil {
			c.cfg.Logger.Warn(
				f.text,
				append(
					c.fields(before, *f.peer),
					zap.Int64("leader-revision", now),
					zap.Int64("leader-compact-revision", after.CompactRev),
				)...)
			continue
		}
		c.cfg.Logger.Warn(
			f.text,
			zap.Int64("revision-1", before.Revision),
			zap.Int64("compact-revision-1", before.CompactRev),
			zap.Uint32("hash-1", before.Hash),
			zap.Int64("revision-2", after.Revision),
			zap.Int64("compact-revision-2", after.CompactRev),
			zap.Uint32("hash-2", after.Hash),
		)
	}
	if len(found) > 0 {
		c.raiseAlarm(ctx, found[0].member)
	}
	responded := 0
	for _, p := range peers {
		if p.err == nil {
			responded++
		}
	}
	c.cfg.Logger.Info("finished peer corruption check", zap.Int("number-of-peers-checked", responded))
	return nil
}

// RunCompactions calls CompareCompactions once per Config.CompactionInterval while this member
// is the leader. It returns when the member stops.
func (c *Checker) RunCompactions() {
	if c.cfg.CompactionInterval <= 0 {
		return
	}
	var checked int64
	c.whileLeading(c.cfg.CompactionInterval, func() { checked = c.CompareCompactions(c.cfg.Life.Context(), checked) })
}

// CompareCompactions compares the hashes of the compactions after the given revision, newest first, and stops at
// the first conclusive comparison. It returns that compaction's revision, or the given revision if no
// comparison was conclusive.
func (c *Checker) CompareCompactions(ctx context.Context, checked int64) int64 {
	c.cfg.Logger.Info("starting compact hash check",
		zap.Stringer("local-member-id", c.cfg.ID), zap.Duration("timeout", c.cfg.RequestTimeout))
	hashes, n := c.cfg.KV.CompactionHashes(), 0
	for _, own := range slices.Backward(hashes) {
		if own.Revision <= checked {
			break
		}
		n++
		peers := c.ask(ctx, own.Revision)
		if len(peers) == 0 {
			continue
		}
		if c.compareCompaction(ctx, own, peers) {
			checked = own.Revision
			break
		}
	}
	c.cfg.Logger.Info("finished compaction hash check", zap.Int("number-of-hashes-checked", n))
	return checked
}

// compareCompaction compares the hashes of one compaction and raises alarms. It reports
// whether earlier compactions need no comparison.
func (c *Checker) compareCompaction(ctx context.Context, own mvcc.KVHash, peers []peerHash) (conclusive bool) {
	for _, p := range peers {
		if sameCompaction(own, p) {
			continue
		}
		reason := "no response"
		if p.err == nil {
			reason = fmt.Sprintf(
				"the peer's CompactRevision %d doesn't match leader's CompactRevision %d",
				p.reply.CompactRevision,
				own.CompactRev,
			)
		}
		c.cfg.Logger.Warn("Skipped peer's hash", zap.Int("number-of-peers", len(peers)), zap.Stringer("leader-id", c.cfg.ID),
			zap.Stringer("peer-id", p.id), zap.String("reason", reason))
	}
	r := compareAll(c.cfg.ID, own, peers)
	leader := []zap.Field{
		zap.Stringer("leader-id", c.cfg.ID), zap.Int64("leader-revision", own.Revision),
		zap.Int64("leader-compact-revision", own.CompactRev), zap.Uint32("leader-hash", own.Hash),
	}
	if len(r.different) > 0 && !r.majority {
		c.cfg.Logger.Error(
			"Detected compaction hash mismatch but cannot identify the corrupted members, "+
				"so intentionally set the memberID as 0",
			leader...)
		c.raiseAlarm(ctx, 0)
	}
	for _, g := range r.different {
		c.cfg.Logger.Error(
			"Detected compaction hash mismatch",
			append(
				slices.Clone(leader),
				zap.Stringers("peer-ids", g.members),
				zap.Uint64("peer-hash", g.hash),
				zap.Bool("quorum-exist", r.majority),
			)...)
		if !r.majority {
			continue
		}
		for _, id := range g.members {
			c.raiseAlarm(ctx, id)
		}
	}
	return r.conclusive
}

// raiseAlarm raises the CORRUPT alarm of a member. The ID 0 means that the member with
// the wrong data is unknown.
func (c *Checker) raiseAlarm(ctx context.Context, id base.MemberID) {
	_, err := c.cfg.Member.Propose(ctx, wire.KindAlarm, &pb.AlarmRequest{
		Action: pb.AlarmRequest_ACTIVATE, MemberID: uint64(id), Alarm: pb.AlarmType_CORRUPT,
	})
	if err != nil {
		c.cfg.Logger.Warn(
			"failed to raise the CORRUPT alarm; the next check tries again",
			zap.Stringer("member-id", id),
			zap.Error(err),
		)
	}
}
