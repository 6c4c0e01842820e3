package authsync

import (
	"cmp"
	"context"
	"errors"
	"time"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
)

// askTimeout limits each request to another member.
const askTimeout = 2 * time.Second

// Peers reaches the other members.
type Peers interface {
	// ActiveSince reports whether raft messages can be exchanged with a member, and since when.
	ActiveSince(base.MemberID) (since time.Time, ok bool)
	// AuthFile returns a member's report, or peerapi.ErrNoAuthFile.
	AuthFile(ctx context.Context, url string) (peerapi.AuthFileReply, error)
}

// Report returns what the other members need to know about this member's file.
func (s *Syncer) Report() peerapi.AuthFileReply {
	p := s.published.Load()
	report := peerapi.AuthFileReply{Digest: p.digest, Pending: p.pending, CanAct: s.isReady() && s.cfg.CanPropose()}
	if p.inForce {
		report.InForceAt = p.revision
	}
	return report
}

// participant is a member that has the flag.
type participant struct {
	member membership.Member
	peerapi.AuthFileReply
}

// survey is what the members that have the flag report.
type survey struct {
	actor   participant // the member that should make the changes, which may be this one
	pending bool        // some member has a comparison pending
	// Nobody may act if one of these members exists.
	dissenter *membership.Member // has a different or invalid file
	silent    *membership.Member // is connected but did not respond, so it may have any file
	silence   error              // the error of the request to that member
}

// survey asks the other members about their files. It also asks those that are not connected, because just after
// startup a running member may not have connected yet, but it ignores them if they do not respond.
func (s *Syncer) survey(ctx context.Context) survey {
	own := participant{membership.Member{ID: s.cfg.ID}, s.Report()}
	result := survey{actor: own, pending: s.pending}
	for _, m := range s.cfg.Members.All() {
		if m.ID == s.cfg.ID {
			continue
		}
		reply, err := s.ask(ctx, m)
		_, connected := s.cfg.Peers.ActiveSince(m.ID)
		switch {
		case errors.Is(err, peerapi.ErrNoAuthFile), err != nil && !connected:
			continue
		case err != nil:
			result.silent, result.silence = &m, err
			continue
		case reply.Digest != s.digest:
			result.dissenter = &m
			return result
		}
		result.pending = result.pending || reply.Pending
		if reply.CanAct && (m.ID < result.actor.member.ID || !result.actor.CanAct) {
			result.actor = participant{m, reply}
		}
	}
	return result
}

// ask returns the first response from any of a member's peer URLs.
func (s *Syncer) ask(ctx context.Context, m membership.Member) (reply peerapi.AuthFileReply, err error) {
	err = errors.New("the member has no peer URL")
	for _, url := range m.PeerURLs {
		attempt, cancel := s.cfg.Life.WithTimeout(ctx, askTimeout)
		reply, err = s.cfg.Peers.AuthFile(attempt, url)
		cancel()
		if err == nil || errors.Is(err, peerapi.ErrNoAuthFile) {
			break
		}
	}
	return reply, err
}

// nameOf returns a member's name, or its ID if it has not started yet.
func nameOf(m membership.Member) string { return cmp.Or(m.Name, m.ID.String()) }
