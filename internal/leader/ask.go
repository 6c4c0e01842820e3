package leader

import (
	"context"
	"errors"
	"time"

	"keelson/internal/errs"
	"keelson/internal/lifecycle"
	"keelson/internal/member"
)

// Ask calls ask for the leader's peer URLs in turn until it says that its answer is
// final, after each round with a pause. When another member becomes leader meanwhile
// that one is asked. When this member itself leads, ask is called with an empty URL.
//
// Failures end as etcd's do: ErrNoLeader when none was known in the end, ErrTimeout
// after the request timeout, ErrCanceled.
func (t *Tracker) Ask(ctx context.Context, pause time.Duration, ask func(ctx context.Context, url string) (final bool, err error)) error {
	ctx, cancel := t.Life.WithTimeout(ctx, t.RequestTimeout)
	defer cancel()
	for {
		leader, err := t.await(ctx)
		if err != nil {
			return err
		}
		urls := leader.PeerURLs
		if leader.ID == t.ID {
			urls = []string{""}
		}
		for _, url := range urls {
			if final, err := ask(ctx, url); final {
				return err
			}
		}
		if !t.Life.Sleep(ctx, max(pause, time.Millisecond)) {
			<-ctx.Done() // when the member stops, ctx ends a moment later
			return lifecycle.WaitError(ctx)
		}
	}
}

// unknownPause is how often a leader is looked for among the members known here. One that was
// away may follow a leader before it has applied the entry that added it.
const unknownPause = 100 * time.Millisecond

// await waits until a leader is known that is among the members known here.
func (t *Tracker) await(ctx context.Context) (member.Member, error) {
	again := t.Life.Timer(unknownPause)
	defer t.Life.Release(again)
	for {
		changed := t.Changed()
		if m, ok := t.Members.Get(t.Replica.State().Leader); ok {
			if ctx.Err() != nil {
				return m, lifecycle.WaitError(ctx)
			}
			return m, nil
		}
		select {
		case <-changed:
		case <-again.C():
			again.Reset(unknownPause)
		case <-ctx.Done():
			if errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
				return member.Member{}, errs.ErrNoLeader
			}
			return member.Member{}, lifecycle.WaitError(ctx)
		}
	}
}
