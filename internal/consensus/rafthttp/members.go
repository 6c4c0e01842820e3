package rafthttp

import (
	"context"
	"net/url"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
)

// This file manages the set of peers. Changes do not block, so they may be made while entries are applied.

// remote is a sender that this member has not seen in the log yet. Messages to it use only a pipeline.
type remote struct {
	urls *urlPicker
	pipe *pipeline
	stop context.CancelFunc
}

// maxRemotes limits the memory for unknown senders.
const maxRemotes = 64

func (r *remote) send(m *pb.Message) {
	if r.pipe.put(m) != queued {
		r.pipe.t.dropped(r.pipe.id, m)
	}
}

// AddPeer adds a peer and connects to it. If the peer already exists, it keeps its URLs.
func (t *Transport) AddPeer(id base.MemberID, urls []string) {
	t.set(id, urls, false)
}

// UpdatePeer changes the URLs of a peer. If the peer is unknown, UpdatePeer adds it.
func (t *Transport) UpdatePeer(id base.MemberID, urls []string) {
	t.set(id, urls, true)
}

// RemovePeer removes a peer and closes its connections.
func (t *Transport) RemovePeer(id base.MemberID) {
	t.mu.Lock()
	p, r := t.mu.peers[id], t.mu.remotes[id]
	delete(t.mu.peers, id)
	delete(t.mu.remotes, id)
	t.mu.Unlock()
	if r != nil {
		r.stop()
	}
	if p != nil {
		p.stop()
		t.logger.Info("removed remote peer",
			zap.Stringer("local-member-id", t.cfg.ID), zap.Stringer("removed-remote-peer-id", id))
	}
}

// SetPeers replaces the set of peers with the given members, ignoring the local member.
func (t *Transport) SetPeers(members map[base.MemberID][]string) {
	var gone []base.MemberID
	t.mu.RLock()
	for id := range t.mu.peers {
		if _, stays := members[id]; !stays {
			gone = append(gone, id)
		}
	}
	t.mu.RUnlock()
	for _, id := range gone {
		t.RemovePeer(id)
	}
	for id, urls := range members {
		t.UpdatePeer(id, urls)
	}
}

// set adds a peer. If the peer already exists and the update argument is true, its URLs are replaced.
func (t *Transport) set(id base.MemberID, raw []string, update bool) {
	if id == t.cfg.ID || id == 0 {
		return
	}
	urls, err := parseURLs(raw)
	if err != nil {
		// The member exists, but it cannot be reached.
		t.logger.Error("a member has no usable peer URL", zap.Stringer("remote-peer-id", id),
			zap.Strings("remote-peer-urls", raw), zap.Error(err))
		return
	}
	t.mu.Lock()
	if t.mu.stopped {
		t.mu.Unlock()
		return
	}
	p, known := t.mu.peers[id]
	r := t.mu.remotes[id]
	if !known {
		p = newPeer(t, id, urls)
		t.mu.peers[id] = p
		delete(t.mu.remotes, id)
	}
	t.mu.Unlock()
	fields := []zap.Field{
		zap.Stringer("local-member-id", t.cfg.ID),
		zap.Stringer("remote-peer-id", id),
		zap.Strings("remote-peer-urls", raw),
	}
	switch {
	case !known:
		if r != nil {
			r.stop()
		}
		p.start()
		t.logger.Info("added remote peer", fields...)
	case update && p.urls.update(urls):
		t.logger.Info("updated remote peer", fields...)
	}
}

// AddRemote stores the URLs of a member that the local member has not seen in the log yet. It ignores
// peers, removed members and the local member.
func (t *Transport) AddRemote(id base.MemberID, urls []string) {
	if id == t.cfg.ID || id == 0 || t.cfg.Raft.IsRemoved(id) {
		return
	}
	parsed, err := parseURLs(urls)
	if err != nil {
		t.logger.Debug("an unknown sender has no usable peer URL", zap.Stringer("remote-peer-id", id), zap.Error(err))
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	_, isPeer := t.mu.peers[id]
	_, isRemote := t.mu.remotes[id]
	if t.mu.stopped || isPeer || isRemote || len(t.mu.remotes) >= maxRemotes {
		return
	}
	t.mu.remotes[id] = t.newRemote(id, parsed)
	t.logger.Info("added new remote peer", zap.Stringer("local-member-id", t.cfg.ID),
		zap.Stringer("remote-peer-id", id), zap.Strings("remote-peer-urls", urls))
}

// newRemote returns a remote with a pipeline. Its activity is not reported.
func (t *Transport) newRemote(id base.MemberID, urls []*url.URL) *remote {
	ctx, cancel := context.WithCancel(t.ctx)
	r := &remote{urls: newPicker(urls), stop: cancel}
	a := &activity{id: id, clock: t.cfg.Clock, logger: t.logger, metrics: noMetrics{}, name: t.cfg.Name}
	r.pipe = newPipeline(t, ctx, id, r.urls, a)
	return r
}
