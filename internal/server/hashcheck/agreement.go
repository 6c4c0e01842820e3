package hashcheck

import (
	"context"
	"errors"
	"slices"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/mvcc"
)

// Agreement describes how this member's data compares with the other members'.
type Agreement struct {
	Equal, Members int  // number of members with this member's hash (including itself), and of all members
	Minority       bool // more than half of all members have another hash, so this member's data is wrong
}

// Another member may apply a revision slightly later than this one, so it is asked up to askTimes times.
const (
	askTimes = 3
	askPause = time.Second
)

// CompareAt compares the members' data at a revision that this member has. It raises no alarm. Members that do
// not respond, or that have a different compaction revision, count as not equal.
func (c *Checker) CompareAt(ctx context.Context, rev int64) (Agreement, error) {
	for try := 1; ; try++ {
		own, _, err := c.cfg.KV.HashKV(ctx, rev)
		if err != nil {
			return Agreement{}, err
		}
		peers := c.ask(ctx, own.Revision)
		behind := slices.ContainsFunc(peers, func(p peerHash) bool { return errors.Is(p.err, errs.ErrFutureRev) })
		if behind && try < askTimes && c.cfg.Life.Sleep(ctx, askPause) {
			continue
		}
		return agreementOf(c.cfg.ID, own, peers), context.Cause(ctx)
	}
}

func agreementOf(id base.MemberID, own mvcc.KVHash, peers []peerHash) Agreement {
	a := Agreement{Equal: 1, Members: len(peers) + 1}
	for _, p := range peers {
		if sameCompaction(own, p) && p.reply.Hash == own.Hash {
			a.Equal++
		}
	}
	r := compareAll(id, own, peers)
	a.Minority = r.majority &&
		slices.ContainsFunc(r.different, func(g hashGroup) bool { return g.hash == uint64(own.Hash) })
	return a
}
