package authsync

import (
	"cmp"
	"context"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"keelson/internal/base/errs"
	"keelson/internal/server/closure"
)

// status is the result of one round.
type status struct {
	inForce  bool
	revision uint64 // the revision of the store that matched the file, if inForce is set
	// summary says why the file is not in force. Anybody may read it, so it names no users, roles or files.
	summary string
	detail  string // more for the log and for root; may be empty
	// passing means that the status is expected to change by itself within moments, so startup waits for that.
	passing bool
	level   zapcore.Level // for the log
}

// snapshot is what Run publishes for other goroutines.
type snapshot struct {
	status
	digest  string
	pending bool
}

// publish makes a status and the state of the file visible, and logs the status if it is new.
func (s *Syncer) publish(next status) {
	previous := s.published.Swap(&snapshot{status: next, digest: s.digest, pending: s.pending})
	// Only an invalid file is logged again for a new detail, because network errors can differ in every round.
	sameDetail := previous.detail == next.detail || next.level < zap.ErrorLevel
	if previous.summary == next.summary && sameDetail {
		return
	}
	path := zap.String("path", s.cfg.Path)
	if next.inForce {
		s.cfg.Logger.Info("the auth file is in force", path)
		return
	}
	s.cfg.Logger.Log(next.level, "the auth file is not in force", path,
		zap.String("reason", next.summary), zap.String("detail", next.detail))
}

// current returns the status of the last round, unless the store has changed since it matched the file.
func (s *Syncer) current() status {
	st := s.published.Load().status
	if st.inForce && st.revision != s.cfg.Store.View().Revision() {
		return status{summary: "users or roles have just changed, and are about to be compared with the file"}
	}
	return st
}

// InForce reports whether the store matches this member's file.
func (s *Syncer) InForce() bool { return s.current().inForce }

// Describe returns "in force", or what is wrong. Only root gets the details, because they name users and files.
func (s *Syncer) Describe(ctx context.Context) string {
	st := s.current()
	if st.inForce {
		return "in force"
	}
	text := "not in force: " + st.summary
	if st.detail != "" && s.cfg.CheckRoot(ctx) == nil {
		text += ": " + st.detail
	}
	return text
}

// RejectDisable returns the error for a request to disable authentication. Clients other than root get the same error
// as without the file.
func (s *Syncer) RejectDisable(ctx context.Context) error {
	if err := s.cfg.CheckRoot(ctx); err != nil {
		return err
	}
	return errs.ErrAuthSetByFile
}

// Reason returns the reason that keeps the member closed until it has settled, and whenever authentication is off.
// It looks at the store itself, so the member closes at the moment when it applies an AuthDisable that came from a
// member without the flag.
func (s *Syncer) Reason() closure.Reason {
	return closure.Reason{
		Name: "auth_file",
		Err: func() error {
			if s.hasSettled.Load() && s.cfg.Store.View().Enabled() {
				return nil
			}
			return errs.ErrAuthBeingSetUp
		},
		Detail: func() string { return cmp.Or(s.current().summary, "the file has just been applied") },
	}
}

// Settled is closed when the member no longer waits for the comparison at startup.
func (s *Syncer) Settled() <-chan struct{} { return s.settled }
