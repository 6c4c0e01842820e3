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

// Agreement says how the data of this member compares with that of the others.
type Agreement struct {
	Equal, Members int  // members with the same hash, this one included, and all members
	Minority       bool // more than half of all members have another hash: the data here is wrong
}

// A member may apply a revision a moment later than this one. It is asked so many times.
const (
	askTimes = 3
	askPause = time.Second
)

// CompareAt compares the data at a revision that this member has. It raises no alarm. Members that do
// not answer, or have compacted other revisions, count as not equal.
func (c *Checker) CompareAt(ctx context.Context, rev int64) (Agreement, error) {
	for try := 1; ; try++ {
		own, _, err := c.KV.HashKV(ctx, rev)
		if err != nil {
			return Agreement{}, err
		}
		peers := c.ask(ctx, own.Revision)
		behind := slices.ContainsFunc(peers, func(p peerHash) bool { return errors.Is(p.err, errs.ErrFutureRev) })
		if behind && try < askTimes && c.Life.Sleep(ctx, askPause) {
			continue
		}
		return agreementOf(c.ID, own, peers), context.Cause(ctx)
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
