package replica

import (
	"errors"
	"fmt"

	"go.etcd.io/raft/v3"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/storage/wal"
)

// unreadableError means that this member cannot read entries that it has yet to apply. It is raised
// as a panic, because raft has no way to return an error of its storage.
type unreadableError struct{ cause error }

func (e *unreadableError) Error() string { return "read the raft log: " + e.cause.Error() }
func (e *unreadableError) Unwrap() error { return e.cause }

// readFailed returns the error to give raft after a failed read of the entries starting at index lo.
//
// The state machine contains everything up to the applied index, so those entries are as good as
// compacted, and raft sends a snapshot instead. A follower that needs later entries has to wait
// until they are applied. If this member needs them itself, it stops.
func (s *storage) readFailed(lo base.Index, err error) error {
	s.mu.Lock()
	applied := s.applied.index
	s.mu.Unlock()
	switch {
	case lo > applied && s.reads.limited:
		return nil
	case lo > applied:
		panic(&unreadableError{fmt.Errorf("entries from index %d: %w", lo, err)})
	case lo != s.reported && !errors.Is(err, wal.ErrCompacted):
		s.reported = lo
		s.logger.Warn("cannot read old entries of the raft log; the member that needs them gets a snapshot instead",
			zap.Uint64("first-index", uint64(lo)), zap.Error(err))
	}
	return raft.ErrCompacted
}

// storageFailure returns the error behind a recovered storage panic. Any other panic is a bug and is
// raised again.
func storageFailure(p any) error {
	switch err := p.(type) {
	case *LostLogError:
		return err
	case *unreadableError:
		return err
	}
	panic(p)
}

// stopIfUnreadable is like stopIfLost, but for code that uses raft outside a pass.
func (r *Replica) stopIfUnreadable() {
	if p := recover(); p != nil {
		r.fail(storageFailure(p))
	}
}
