package repair

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"keelson/internal/ops/scrub"
	"keelson/internal/state/membership"
)

// ErrRestart reports that the member must be restarted, so that startup can repair it.
var ErrRestart = errors.New("this member's data differs from the majority's; restart the member to repair it")

// Report adds the repair made during this startup, if any, to the repair history.
func (m *Manager) Report(list *scrub.Manager) {
	if m.job == nil {
		return
	}
	d := m.job.Damage
	d.Repair = "replaced by the state of the leader"
	if m.job.Kind == scrub.Identity {
		d.Repair += fmt.Sprintf(", as member %s instead of %s", m.job.idAfter(), m.job.Member.ID)
	}
	list.Record(m.job.Kind, d)
}

// Run completes a repair that began at startup, promoting the member if necessary. If the caller can
// restart the member, Run then waits until the member's data diverges from the majority's and the
// leader approves a repair, and returns ErrRestart. Otherwise it returns nil, at the latest when ctx
// is canceled.
func (m *Manager) Run(ctx context.Context, r *Running, list *scrub.Manager, restarts bool) error {
	m.cfg.Alive = func() {} // startup is over
	if m.job != nil {
		finished := m.finish(ctx, r)
		if !finished {
			return nil
		}
	}
	if !m.cfg.Enabled || !restarts {
		return nil
	}
	for reported := false; ; {
		select {
		case <-r.Hashes.Outvoted():
		case <-ctx.Done():
			return nil
		}
		d := scrub.Damage{Time: m.cfg.Clock.Now(), File: m.cfg.Dirs.Member, Reason: "its data differs from the majority's"}
		err := m.fence(ctx, r, d)
		if err == nil {
			m.cfg.Logger.Warn("this member's data differs from the majority's; the member stops serving until it is repaired")
			return ErrRestart
		}
		if ctx.Err() == nil && !reported {
			reported = true
			m.cfg.Logger.Error("this member cannot repair itself", zap.Error(err))
			list.Record(scrub.Divergence, d)
		}
		pause := min(retryFactor*m.cfg.Clock.Now().Sub(d.Time), maxRetryPause)
		if !r.Life.Sleep(ctx, pause) {
			return nil
		}
		select {
		case <-r.Hashes.Outvoted(): // drop a signal that may be out of date by now
		default:
		}
	}
}

// An attempt to begin a repair may make all members hash their data. So the pause after a failed
// attempt is retryFactor times as long as the attempt, up to maxRetryPause.
const (
	retryFactor   = 4
	maxRetryPause = 5 * time.Minute
)

// finish promotes the member if necessary and deletes the job. It returns false if ctx is canceled first.
func (m *Manager) finish(ctx context.Context, r *Running) bool {
	for m.job.Promote {
		select {
		case <-r.Member.Ready(): // it has applied an entry of its own, so it has caught up
		case <-ctx.Done():
			return false
		}
		m.job.Peers = m.withPeers(nil, r.Members.All())
		if !r.Member.IsLearner() {
			break
		}
		err := m.ask(ctx, m.job, stepPromote, runPatience, nil)
		if err == nil {
			break
		}
		if ctx.Err() != nil {
			return false
		}
		m.cfg.Logger.Warn(
			"this member is still a learner after its repair; trying again, or run etcdctl member promote",
			zap.Error(err),
		)
	}
	if err := m.drop(); err != nil {
		m.cfg.Logger.Warn("cannot remove the file of a finished repair; will retry at the next startup", zap.Error(err))
	}
	return true
}

// fence gives up leadership and asks the leader to approve the repair of this diverged member.
func (m *Manager) fence(ctx context.Context, r *Running, d scrub.Damage) error {
	if err := m.checkLimits(scrub.Divergence); err != nil {
		return err
	}
	if r.Leadership.Term() != 0 {
		r.Leadership.Resign()
	}
	return m.agree(ctx, &job{
		request: request{
			Kind: scrub.Divergence, Cluster: r.ClusterID, Generation: r.Generation().ID,
			Member: membership.Member{ID: r.ID, Name: m.cfg.Name},
		},
		Damage: d, Peers: m.withPeers(nil, r.Members.All()),
	}, runPatience)
}
