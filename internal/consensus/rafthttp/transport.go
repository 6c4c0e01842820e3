package rafthttp

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"runtime/pprof"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
)

// Transport exchanges messages with the other members of a cluster. Methods may be called from any
// goroutine.
type Transport struct {
	cfg                 Config
	logger              *zap.Logger
	release, minRelease release
	streams             *renewingTripper // for streams, and probes of new connections
	pipelines           *renewingTripper // for single raft messages, probes and periodic requests
	requests            *renewingTripper // for package peerapi
	snapshots           *renewingTripper // for snapshots
	reading             allowance        // bytes being read from streams, which this member has opened
	posts               allowance        // bytes being read from requests, which any host can send
	incoming            incoming         // the snapshot being received
	removed             sync.Once        // for Raft.Removed

	renewal   chan struct{} // holds a value while the replacement of a stream is being dialed
	keptLoads atomic.Uint64 // Config.TLSLoads when the kept connections were last replaced

	unflushed streamList

	gate logGate // rate-limits log lines that peers can trigger

	ctx    context.Context // ends with Stop
	cancel context.CancelFunc

	mu struct {
		sync.RWMutex
		stopped bool
		running sync.WaitGroup // goroutines and stream handlers
		peers   map[base.MemberID]*peer
		remotes map[base.MemberID]*remote
	}
}

var (
	errUnknown = errors.New("not a peer")
	errStopped = errors.New("the transport is stopped")
)

// New returns a Transport without peers. It starts no goroutines. cfg.Version must be valid.
func New(cfg Config) *Transport {
	cfg = cfg.withDefaults()
	t := &Transport{cfg: cfg, logger: cfg.Logger}
	t.reading.others = cfg.ReadingBytes
	t.posts.limit, t.posts.others = cfg.ReadingBytes, min(cfg.ReadingBytes/2, maxOtherPostBytes)
	var err error
	if t.release, err = parseRelease(cfg.Version); err != nil {
		panic("rafthttp: " + err.Error()) // the version is a compile-time constant
	}
	t.minRelease, _ = parseRelease(minClusterVersion)
	t.ctx, t.cancel = context.WithCancel(context.Background())
	cfg.DialContext = dialUntil(t.ctx, cfg.DialContext)
	t.streams, t.pipelines = renewing(cfg, newStreamTripper), renewing(cfg, newPipelineTripper)
	t.requests, t.snapshots = renewing(cfg, newRequestTripper), renewing(cfg, newSnapshotTripper)
	t.renewal = make(chan struct{}, 1)
	t.keptLoads.Store(cfg.TLSLoads())
	t.gate.clock = cfg.Clock
	t.mu.peers = map[base.MemberID]*peer{}
	t.mu.remotes = map[base.MemberID]*remote{}
	return t
}

// beatInterval is the interval of link heartbeats, a third of the reader's timeout.
func (t *Transport) beatInterval() time.Duration { return t.cfg.ReadTimeout / 3 }

// spawn starts a goroutine that Stop waits for. After Stop it returns false.
func (t *Transport) spawn(name string, run func()) bool {
	if !t.enter() {
		return false
	}
	go pprof.Do(t.ctx, pprof.Labels("goroutine", name), func(context.Context) {
		defer t.mu.running.Done()
		run()
	})
	return true
}

// enter makes Stop wait until the caller calls running.Done. After Stop it returns false.
func (t *Transport) enter() bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if t.mu.stopped {
		return false
	}
	t.mu.running.Add(1)
	return true
}

// Send queues messages for their receivers, and Flush must follow. Send never blocks. Messages to ID 0 (raft's way of
// canceling a message) and to unknown members are dropped. The caller must not modify the messages afterwards.
func (t *Transport) Send(ms []*pb.Message) {
	for _, m := range ms {
		id := base.MemberID(m.GetTo())
		if id == 0 {
			continue
		}
		if m.GetType() == pb.MsgSnap {
			t.logger.Error("a snapshot message cannot be sent without its data",
				zap.Stringer("remote-peer-id", id))
			t.cfg.Raft.SnapshotSent(id, false)
			continue
		}
		t.mu.RLock()
		p, r := t.mu.peers[id], t.mu.remotes[id]
		t.mu.RUnlock()
		switch {
		case p != nil:
			p.send(m)
		case r != nil:
			r.send(m)
		default:
			t.logger.Debug("ignored message send request; unknown remote peer target",
				zap.Stringer("type", m.GetType()), zap.Stringer("unknown-target-peer-id", id))
		}
	}
}

// Flush starts sending the queued messages. It never blocks, but it encrypts and writes small batches itself, so the
// caller should not hold a lock that others need.
func (t *Transport) Flush() {
	for w := t.unflushed.next(); w != nil; w = t.unflushed.next() {
		w.flush()
	}
}

// peer returns the peer with the given ID, or nil if there is none.
func (t *Transport) peer(id base.MemberID) *peer {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.mu.peers[id]
}

// ActiveSince returns the time since which the peer has been active. ok is false if it is inactive or unknown.
func (t *Transport) ActiveSince(id base.MemberID) (since time.Time, ok bool) {
	if p := t.peer(id); p != nil {
		return p.activity.activeSince()
	}
	return time.Time{}, false
}

// SnapshotFormat returns the best snapshot format that the peer is known to understand. The peer's format is
// known once a stream has been requested in either direction.
func (t *Transport) SnapshotFormat(id base.MemberID) string {
	if p := t.peer(id); p != nil && p.records.Load() {
		return FormatRecords
	}
	return FormatDB
}

// RoundTripper returns an HTTP client for other requests to members. Requests need their own
// deadline.
func (t *Transport) RoundTripper() http.RoundTripper { return identified{t, t.requests} }

// PeriodicRoundTripper is like RoundTripper, for small requests that are repeated at intervals that are too long for
// a connection to stay open. It shares the connections that the probes keep open, which saves a TLS handshake.
func (t *Transport) PeriodicRoundTripper() http.RoundTripper { return identified{t, t.pipelines} }

// CloseIdle closes the idle connections of RoundTripper.
func (t *Transport) CloseIdle() { t.requests.closeIdle() }

// reportRemoved reports once that this member was removed.
func (t *Transport) reportRemoved(by base.MemberID) {
	t.removed.Do(func() {
		t.logger.Warn("a peer says that this member was removed from the cluster",
			zap.Stringer("local-member-id", t.cfg.ID), zap.Stringer("remote-peer-id", by))
		t.cfg.Raft.Removed()
	})
}

// logIgnored logs the reason for a 412 (Precondition Failed) response.
func (t *Transport) logIgnored(id base.MemberID, reason string, h http.Header) {
	if reason != textIncompatible && reason != textClusterMismatch {
		return
	}
	if at := h.Get(headerRecovered); at != "" && t.cfg.Outlived != nil {
		t.cfg.Outlived(at)
	}
	if theirs := parseIdentity(h); h.Get(headerCluster) == t.cfg.ClusterID.String() && t.conflicts(theirs) {
		const text = "request sent was ignored by remote peer because it belongs to another generation"
		if t.gate.open(text) {
			t.logger.Warn(text, zap.Stringer("remote-peer-id", id), zap.Stringer("remote-generation", theirs),
				zap.Stringer("local-generation", t.identity()), zap.String("error", reason),
				zap.String("hint", hintGenerations))
		}
		return
	}
	if !t.gate.open("ignored: " + reason) {
		return
	}
	switch reason {
	case textIncompatible:
		t.logger.Warn("request sent was ignored by remote peer due to server version incompatibility",
			zap.Stringer("local-member-id", t.cfg.ID), zap.Stringer("remote-peer-id", id),
			zap.String("remote-peer-server-version", h.Get(headerVersion)),
			zap.String("error", reason))
	case textClusterMismatch:
		t.logger.Warn("request sent was ignored by remote peer due to cluster ID mismatch",
			zap.Stringer("remote-peer-id", id),
			zap.String("remote-peer-cluster-id", h.Get(headerCluster)),
			zap.Stringer("local-member-id", t.cfg.ID),
			zap.Stringer("local-member-cluster-id", t.cfg.ClusterID),
			zap.String("error", reason), // the startup script of Bitnami's image waits for this field
			zap.String("hint", hintRestored))
	}
}

// Stop closes all connections and waits for the package's goroutines and stream handlers.
func (t *Transport) Stop() {
	t.mu.Lock()
	t.mu.stopped = true
	peers := maps.Clone(t.mu.peers)
	clear(t.mu.peers)
	clear(t.mu.remotes)
	t.mu.Unlock()
	t.cancel()
	for _, p := range peers {
		p.stop()
	}
	t.mu.running.Wait()
	for _, c := range []*renewingTripper{t.streams, t.pipelines, t.requests, t.snapshots} {
		c.closeIdle()
	}
}
