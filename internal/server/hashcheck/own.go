package hashcheck

import (
	"context"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/storage/checkpoint"
)

// SectionDigest names the optional checkpoint section that holds the digest of the state. See Digests.
const SectionDigest = "digest"

// RestoreDigests resets the member's digests to the digest stored in a checkpoint. It must be called before the
// apply goroutine starts, or on that goroutine.
func (c *Checker) RestoreDigests(sections []checkpoint.Section, applied base.Index) {
	ck := checkpoint.Checkpoint{Sections: sections}
	data, _ := ck.Section(SectionDigest)
	c.cfg.Digests.Restore(c.cfg.ID, data, applied, c.cfg.KV.Digest())
}

// Digests returns the digests of this member.
func (c *Checker) Digests(ctx context.Context) (peerapi.DigestReply, error) {
	var r peerapi.DigestReply
	if err := c.cfg.Member.OnApply(ctx, func() { r = c.cfg.Digests.Reply() }); err != nil {
		return peerapi.DigestReply{}, err // the function may still run
	}
	r.Outvoted, r.Disputed = c.Equality().Outvoted, c.dispute.Load().Different
	return r, nil
}

// agreeDigest adopts the other members' digest for an entry. See Digests.Agree.
func (c *Checker) agreeDigest(ctx context.Context, at peerapi.Digest) {
	_ = c.cfg.Member.OnApply(ctx, func() { c.cfg.Digests.Agree(at) }) // fails only if the member stops
}

// confirmDigests calls Digests.Confirm and persists the result.
func (c *Checker) confirmDigests(ctx context.Context, others map[base.MemberID]peerapi.DigestReply) {
	_ = c.cfg.Member.OnApply(ctx, func() { // fails only if the member stops
		if c.cfg.Digests.Confirm(others) {
			c.cfg.RequestCheckpoint()
		}
	})
}
