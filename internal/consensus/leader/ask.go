package leader

import (
	"context"
	"errors"
	"time"

	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state/membership"
)

// Ask calls the ask function for each of the leader's peer URLs in turn until it reports a final result,
// and pauses after each round. If this member is the leader, the function is called with an empty URL.
//
// When the leader changes, the context passed to the function is canceled and the new leader is asked
// immediately, because the old leader may never respond.
//
// The errors match etcd's: ErrNoLeader if the request timeout expires while no leader is known,
// ErrTimeout if it expires otherwise, and ErrCanceled if ctx is canceled.
func (t *Tracker) Ask(
	ctx context.Context,
	pause time.Duration,
	ask func(ctx context.Context, url string) (final bool, err error),
) error {
	ctx, cancel := t.cfg.Life.WithTimeout(ctx, t.cfg.RequestTimeout)
	defer cancel()
	for {
		leader, epoch, err := t.await(ctx)
		if err != nil {
			return err
		}
		urls := leader.PeerURLs
		if leader.ID == t.cfg.ID {
			urls = []string{""}
		}
		round, endRound := context.WithCancel(ctx)
		stop := context.AfterFunc(epoch, endRound)
		final := false
		for i := 0; i < len(urls) && !final; i++ {
			final, err = ask(round, urls[i])
		}
		if errors.Is(err, errs.ErrCanceled) && epoch.Err() != nil {
			final = false
		}
		if !final {
			t.cfg.Life.Sleep(round, max(pause, time.Millisecond))
		}
		stop()
		endRound()
		switch {
		case final:
			return err
		case t.cfg.Life.Stopping():
			return errs.ErrStopped
		case ctx.Err() != nil:
			return lifecycle.WaitError(ctx)
		}
	}
}

// unknownPause is how often await looks for the leader in the local member list. A member that was
// offline may follow a leader before it has applied the entry that added that leader.
const unknownPause = 100 * time.Millisecond

// await waits until there is a leader that appears in the local member list. The returned
// context ends when the leader changes.
func (t *Tracker) await(ctx context.Context) (membership.Member, context.Context, error) {
	for {
		epoch := t.currentEpoch()
		if m, ok := t.cfg.Members.Get(t.cfg.Replica.State().Leader); ok {
			if ctx.Err() != nil {
				return m, nil, lifecycle.WaitError(ctx)
			}
			return m, epoch, nil
		}
		again := t.cfg.Life.Timer(unknownPause)
		select {
		case <-epoch.Done():
		case <-again.C():
		case <-ctx.Done():
		}
		t.cfg.Life.Release(again)
		switch {
		case errors.Is(context.Cause(ctx), context.DeadlineExceeded):
			return membership.Member{}, nil, errs.ErrNoLeader
		case ctx.Err() != nil:
			return membership.Member{}, nil, lifecycle.WaitError(ctx)
		}
	}
}
