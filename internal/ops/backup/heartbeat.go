package backup

import (
	"context"
	"errors"
	"path"
	"sync"
	"time"

	"keelson/internal/base"
)

// heartbeatGate lets one goroutine at a time change and store a heartbeat. It belongs to a Repository rather than to
// a Writer, because a member also stores heartbeats while it has no Writer.
type heartbeatGate struct {
	turn chan struct{} // holds a token while the gate is taken; unlike a mutex, it lets waiters give up
	// These fields describe the last heartbeat that was sent to the store. They belong to the goroutine with the token.
	generation base.GenerationID
	count      uint64

	mu        sync.Mutex
	interrupt context.CancelCauseFunc // cancels the goroutine that last took the token, or nil
}

var errHeartbeatStalled = errors.New("the store took too long to accept a heartbeat")

// take waits for the gate. The caller uses the returned context for its requests, and then calls release.
//
// If an urgent caller gives up waiting, it interrupts the goroutine that has the gate. One request that hangs would
// otherwise hold up all heartbeats for minutes.
func (g *heartbeatGate) take(ctx context.Context, urgent bool) (_ context.Context, release func(), _ error) {
	select {
	case g.turn <- struct{}{}:
	case <-ctx.Done():
		g.mu.Lock()
		defer g.mu.Unlock()
		if urgent && g.interrupt != nil {
			g.interrupt(errHeartbeatStalled)
		}
		return nil, nil, context.Cause(ctx)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.interrupt = cancel
	return ctx, func() {
		cancel(nil)
		<-g.turn
	}, nil
}

// putHeartbeat raises the count of a heartbeat, and stores it. The caller has the gate.
func (r *Repository) putHeartbeat(ctx context.Context, id base.GenerationID, h *Heartbeat) error {
	if r.gate.generation == id {
		h.Count = max(h.Count, r.gate.count)
	}
	h.Count++
	r.gate.generation, r.gate.count = id, h.Count
	return r.putHeader(ctx, path.Join(id.String(), heartbeatName), h)
}

// heartbeatToReplace returns the stored heartbeat of a generation, or an empty one if it is missing or damaged. It
// returns an error if this member must not replace the heartbeat.
func (r *Repository) heartbeatToReplace(ctx context.Context, id base.GenerationID) (*Heartbeat, error) {
	if err := r.checkPresent(ctx, id); err != nil {
		return nil, err
	}
	h := new(Heartbeat)
	_, err := r.getHeader(ctx, path.Join(id.String(), heartbeatName), h)
	if _, damaged := errors.AsType[*DamagedError](err); damaged {
		return new(Heartbeat), nil
	}
	if err != nil {
		return nil, err
	}
	if h.Expired {
		return nil, ErrRewound // The mark must stay, because it makes the cluster start a new generation.
	}
	return h, nil
}

// KeepAlive records that the cluster of a generation is running, and leaves everything else in the heartbeat as it
// is. It is for a member that has not yet compared the backups with its own history, and needs no listing. The
// error is ErrGone if the generation is not in the repository, and ErrRewound if it has expired.
func (r *Repository) KeepAlive(ctx context.Context, id base.GenerationID) error {
	ctx, release, err := r.gate.take(ctx, true)
	if err != nil {
		return err
	}
	defer release()
	h, err := r.heartbeatToReplace(ctx, id)
	if err != nil {
		return err
	}
	return r.putHeartbeat(ctx, id, h)
}

// Heartbeat is like Repository.KeepAlive, but also records what has been saved. The given time is when the caller last
// saw that everything had been saved.
func (w *Writer) Heartbeat(ctx context.Context, current time.Time) error {
	ctx, release, err := w.repo.gate.take(ctx, true)
	if err != nil {
		return err
	}
	defer release()
	stored, err := w.repo.heartbeatToReplace(ctx, w.id)
	if err != nil {
		return err
	}
	h := w.currentHeartbeat()
	if stored.Tip.Index > h.Tip.Index {
		// Another member has continued the backups, and knows better which files must exist.
		return w.repo.putHeartbeat(ctx, w.id, stored)
	}
	h.Count, h.Current = max(h.Count, stored.Count), MillisOf(current)
	return w.repo.putHeartbeat(ctx, w.id, h)
}

// updateHeartbeat applies the change function to the heartbeat and stores the result.
func (w *Writer) updateHeartbeat(ctx context.Context, change func(*Heartbeat)) error {
	ctx, release, err := w.repo.gate.take(ctx, false)
	if err != nil {
		return err
	}
	defer release()
	h := w.currentHeartbeat()
	change(h)
	return w.repo.putHeartbeat(ctx, w.id, h)
}

// currentHeartbeat brings the Writer's heartbeat up to the tip, and returns it. The caller has the gate.
func (w *Writer) currentHeartbeat() *Heartbeat {
	w.mu.Lock()
	defer w.mu.Unlock()
	h := &w.heartbeat
	if h.Tip != w.tip {
		h.Tip, h.Current = w.tip, w.tip.Time
	}
	return h
}
