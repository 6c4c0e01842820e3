package server

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/replica"
	"keelson/internal/server/admission"
	"keelson/internal/server/authsvc"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
)

// Server serves the requests of one member.
type Server struct {
	Parts
	// Applier is the Machine and the Snapshots of the member's replica.
	Applier *Applier

	// Set once.
	cfg     Config
	log     *zap.Logger
	peers   Peers
	counts  ClusterMetrics
	kv      *mvcc.Store
	rep     *replica.Replica
	ids     *ids
	waiters *waiters
	life    *lifecycle.Group
	ready   chan struct{}
	largest largest

	// These fields may be used from any goroutine.
	applied    atomic.Uint64
	fault      fault
	revlog     atomic.Pointer[revlog.Log] // replaced by Install
	retiredLog atomic.Pointer[revlog.Log] // the log that the last snapshot replaced; may be nil

	// Owned by the goroutine that runs Apply: see "A write" in doc.go.
	responses []pendingResponse  // for the batch being applied
	encoded   []byte             // the batch's small responses
	deferred  []deferredResponse // the batch's large responses, which are read later
	batch     caller.Batch       // flushed after the batch

	stopOnce sync.Once
	failed   chan error    // buffered (1); receives the fatal error
	broken   atomic.Bool   // set after a fatal error; the in-memory state may reflect half an entry
	had      atomic.Uint64 // the raft log has lost entries up to this index
}

// New returns a server for opened logs and stores. Bind must be called before Start.
func New(cfg Config) *Server {
	s := &Server{
		cfg: cfg, log: cfg.Logger, peers: cfg.Peers, counts: cfg.ClusterMetrics, kv: cfg.Machine.KV,
		ids:    newIDs(cfg.MemberID, cfg.Clock.Now()),
		life:   lifecycle.New(cfg.Clock),
		ready:  make(chan struct{}),
		failed: make(chan error, 1),
	}
	s.Queues = admission.New(cfg.Admission, cfg.Clock.Now())
	s.waiters = newWaiters(s.rejected)
	if s.cfg.Tokens == nil {
		s.cfg.Tokens = auth.Nobody{}
	}
	s.callers = &caller.Resolver{
		Store: cfg.Machine.Auth, Tokens: s.cfg.Tokens, Certificates: cfg.ClientCertAuth,
		Applied: s.Applied, Linearize: s.Linearize, Logger: s.log,
	}
	if s.peers == nil {
		s.peers = noPeers{}
	}
	if s.counts == nil {
		s.counts = noClusterMetrics{}
	}
	s.revlog.Store(cfg.Log)
	s.applied.Store(uint64(cfg.Applied))
	s.Applier = newApplier(s)
	s.Generation = s.newGeneration()
	s.Users = authsvc.New(s.usersConfig())
	s.fault.report = s.Failed
	return s
}

// Ready is closed when the member has published its name and client URLs through the raft log. It
// serves clients from then on.
func (s *Server) Ready() <-chan struct{} { return s.ready }

// Failure returns a channel for the storage error that stops the member.
func (s *Server) Failure() <-chan error { return s.failed }

// Stop stops the server and then the replica, and takes a last checkpoint so that the next startup has no
// entries to replay. A leader first transfers its leadership.
func (s *Server) Stop() {
	s.stopOnce.Do(func() {
		if !s.broken.Load() { // otherwise the replica has stopped already
			s.leader.Resign()
		}
		s.life.Stop()
		s.rep.Stop()
		s.respondStopped() // including requests that are in the raft log but not applied
		s.CatchUp.Close()
		if !s.broken.Load() {
			s.checkpoints.Last()
		}
		if had := s.had.Load(); had != 0 {
			s.checkpoints.Fence(base.Index(had))
		}
	})
}

// HasFailed reports whether a storage error has stopped the member.
func (s *Server) HasFailed() bool { return s.broken.Load() }

// Failed reports a storage error. The replica and reads call it.
func (s *Server) Failed(err error) {
	s.broken.Store(true)
	var lost *replica.LostLogError
	if errors.As(err, &lost) {
		s.had.Store(uint64(lost.Had))
	}
	select {
	case s.failed <- err:
		var invalid *state.InvalidEntryError
		if errors.As(err, &invalid) {
			s.log.Error("cannot apply a committed raft entry; this member stops", zap.Error(err))
			return
		}
		s.log.Error("storage failed; this member stops and acknowledges nothing more", zap.Error(err))
	default:
	}
}

// fault classifies the error of a read or write as either a rejection, which goes to the client, or a storage
// error, which stops the member.
type fault struct {
	report func(error)
}

func (f *fault) check(err error) error {
	var rejection *errs.Error
	switch {
	case errors.As(err, &rejection):
		return rejection
	case errors.Is(err, context.Canceled), errors.Is(err, context.DeadlineExceeded):
		return lifecycle.ContextError(err)
	case errors.Is(err, vfs.ErrNoSpace): // nothing is damaged, and a retry may succeed
		return errs.ErrNoSpace
	}
	f.report(err)
	return errs.New(errs.DataLoss, "etcdserver: corrupt storage: "+err.Error())
}

// HasLeader reports whether a leader is known.
func (s *Server) HasLeader() bool { return s.leader.Known() }

// IsLearner reports whether this member is a learner.
func (s *Server) IsLearner() bool {
	m, ok := s.cfg.Machine.Members.Get(s.cfg.MemberID)
	return ok && m.IsLearner
}

// IsCapable reports whether this program can serve requests at the cluster's version.
func (s *Server) IsCapable() bool { return s.Versions.IsCapable() }

// Log returns the current revision log, which may differ from Config.Log. The caller must close it and the
// store after Stop.
func (s *Server) Log() *revlog.Log { return s.revlog.Load() }

// Machine returns the replicated state, for metrics.
func (s *Server) Machine() *state.Machine { return s.cfg.Machine }

// TakeCheckpoint takes a checkpoint, keeps the given number of the newest checkpoints, and deletes the files
// that only older checkpoints needed.
func (s *Server) TakeCheckpoint(ctx context.Context, keep int) error {
	return s.checkpoints.Take(ctx, keep)
}

// Header returns a response header for the current revision.
func (s *Server) Header() wire.ResponseHeader { return s.header(s.revision()) }

func (s *Server) revision() int64 {
	v := s.kv.View()
	defer v.Release()
	return v.Revision()
}

// OnApply runs f on the apply goroutine between batches and waits for it. If the member stops, OnApply
// returns an error while f may still run, so after an error the caller must not touch anything that f sets.
func (s *Server) OnApply(ctx context.Context, f func()) error {
	done := make(chan struct{})
	select {
	case s.Applier.tasks <- func() { defer close(done); f() }:
	case <-ctx.Done():
		return lifecycle.ContextError(lifecycle.Cause(ctx))
	case <-s.life.Done():
		return errs.ErrStopped
	}
	s.rep.Nudge()
	select {
	case <-done:
		return nil
	case <-s.life.Done():
		return errs.ErrStopped
	}
}
