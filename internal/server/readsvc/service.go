package readsvc

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
	"keelson/internal/consensus/readindex"
	"keelson/internal/server/admission"
	"keelson/internal/server/caller"
	"keelson/internal/server/slowlog"
	"keelson/internal/state"
	"keelson/internal/state/auth"
	"keelson/internal/state/mvcc"
)

// Config is the configuration of a Service.
type Config struct {
	Store   Store
	Rounds  *readindex.Rounds
	Callers *caller.Resolver
	Limits  Limits
	Queues  *admission.Controller

	// IsCurrent reports whether the published view is known to contain every acknowledged write.
	IsCurrent func() bool
	// Header returns the response header for a revision.
	Header func(revision int64) wire.ResponseHeader
	// NextID returns a new request ID.
	NextID func() uint64
	// ReadError converts the error of a read to one for the client, and reports storage errors to the member.
	ReadError func(error) error

	RequestTimeout  time.Duration // how long a read may wait for a read-index round
	MaxRequestBytes int           // also the size that the messages of a stream grow to
	MaxTxnWork      int64         // see state.CheckWork

	Slow    *slowlog.Log
	Metrics Metrics
	Clock   clock.Clock
	Life    *lifecycle.Group
	Logger  *zap.Logger
}

// Store is the part of *state.Machine that reads use. It deliberately offers no view without a user.
type Store interface {
	ViewFor(who auth.Caller) (*mvcc.View, error)
	MayTxn(who auth.Caller, r *wire.TxnRequest) error
	ReadTxn(ctx context.Context, v *mvcc.View, r *wire.TxnRequest, atOnce int) (state.TxnResponse, state.Operations, error)
}

// Limits counts reads against the operator's limits, and returns an error for a read that exceeds one.
type Limits interface {
	ChargeRange(from admission.Origin, r *wire.RangeRequest) error
	ChargeReadTxn(from admission.Origin, r *wire.TxnRequest) error
}

// Metrics are the metrics that a Service sets. They are called from many goroutines.
type Metrics interface {
	Request(kind string, took time.Duration, ok bool)
	Operation(puts, deletes, txns, ranges int, putBytes int64)
	RangeServed(took time.Duration, ok bool)
	ReadIndexFailed()
}

// Service serves reads. All methods may be called from any goroutine.
type Service struct {
	cfg     Config
	cold    coldReads
	pending pendingReads
	served  sharedPass
	sources atomic.Int64 // views that are held for sources
	warned  atomic.Int64 // when a timed-out read was last logged, in Unix nanoseconds
}

// New returns a Service. The caller must start Run.
func New(cfg Config) *Service {
	return &Service{
		cfg:     cfg,
		cold:    coldReads{waiting: make(chan struct{}, diskWaits)},
		pending: pendingReads{byID: map[uint64]*pendingRead{}},
	}
}

// HasSources reports whether any response holds a view while it is being sent.
func (s *Service) HasSources() bool { return s.sources.Load() > 0 }

// Linearize waits until everything that was committed at the time of the call is visible here. It
// returns ErrTimeout after the request timeout, and ErrLeaderChanged if the leader has changed.
func (s *Service) Linearize(ctx context.Context) error {
	if s.cfg.IsCurrent() {
		return nil
	}
	r := s.cfg.Rounds.Join()
	select { // the round may already be done
	case <-r.Done():
		return r.Err()
	default:
	}
	timeout := s.cfg.Life.Timer(s.cfg.RequestTimeout)
	defer s.cfg.Life.Release(timeout)
	defer func() { caller.Agreed(ctx, s.cfg.Clock.Now()) }()
	select {
	case <-r.Done():
		return r.Err()
	case <-ctx.Done():
		return lifecycle.ContextError(lifecycle.Cause(ctx))
	case <-timeout.C():
		s.timedOut()
		return errs.ErrTimeout
	case <-s.cfg.Life.Done():
		return errs.ErrStopped
	}
}

// timedOut counts a read that timed out. There may be thousands, so it logs at most one line per request timeout.
func (s *Service) timedOut() {
	s.cfg.Metrics.ReadIndexFailed()
	now, last := s.cfg.Clock.Now().UnixNano(), s.warned.Load()
	if now-last >= int64(s.cfg.RequestTimeout) && s.warned.CompareAndSwap(last, now) {
		s.cfg.Logger.Warn(
			"timed out waiting for read index response (local node might have slow network)",
			zap.Duration("timeout", s.cfg.RequestTimeout),
		)
	}
}

// readError converts the error of a read. Rejections by package admission keep their reason. Storage errors are
// reported to the member, because they must never look like an empty response.
func (s *Service) readError(err error) error {
	if _, ok := errors.AsType[*admission.Rejection](err); ok {
		return err
	}
	return s.cfg.ReadError(err)
}
