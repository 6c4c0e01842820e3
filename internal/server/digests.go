package server

import (
	"context"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/storage/checkpoint"
)

// SectionDigest names the optional checkpoint section that holds the digest of the state. See hashcheck.Digests.
const SectionDigest = "digest"

// restoreDigests resets the member's digests to the digest stored in a checkpoint.
func (s *Server) restoreDigests(sections []checkpoint.Section, applied base.Index) {
	ck := checkpoint.Checkpoint{Sections: sections}
	data, _ := ck.Section(SectionDigest)
	s.digests.Restore(s.cfg.MemberID, data, applied, s.kv.Digest())
}

// Digests implements hashcheck.Member.
func (s *Server) Digests(ctx context.Context) (peerapi.DigestReply, error) {
	var r peerapi.DigestReply
	if err := s.OnApply(ctx, func() { r = s.digests.Reply() }); err != nil {
		return peerapi.DigestReply{}, err // the function may still run
	}
	r.Outvoted = s.HashCheck.Equality().Outvoted
	return r, nil
}

// AgreeDigest implements hashcheck.Member.
func (s *Server) AgreeDigest(ctx context.Context, at peerapi.Digest) error {
	return s.OnApply(ctx, func() { s.digests.Agree(at) })
}

// ConfirmDigests implements hashcheck.Member.
func (s *Server) ConfirmDigests(ctx context.Context, others map[base.MemberID]peerapi.DigestReply) error {
	return s.OnApply(ctx, func() {
		if s.digests.Confirm(others) {
			s.checkpoints.Request()
		}
	})
}
