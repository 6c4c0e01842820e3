package scheduler

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/ops/backup"
	"keelson/internal/telemetry/observability"
)

var (
	errOff       = errs.New(errs.FailedPrecondition, "there are no automatic backups: start all members with --backup-url")
	errNotOnDuty = errs.New(errs.FailedPrecondition, "another member makes the backups")
	errBusy      = errs.New(errs.ResourceExhausted, "too many requests are already waiting for the next backup")
	errVanished  = errs.New(errs.FailedPrecondition, "this cluster's backups have disappeared from the repository, "+
		"so nothing is written to it; mount its disk or bring the files back, and the backups continue by themselves; "+
		"if the files are lost for good, run `etcdctl backup now --accept-loss`")
)

const (
	// readTimeout limits the time that the status waits for the repository.
	readTimeout = 10 * time.Second
	// maxListed is how many damaged files and how many gaps the status describes. It counts the others.
	maxListed = 10
	// maxWaiting limits the requests for the next base. Further requests are rejected.
	maxWaiting = 100
	// lagMargin is added to three log intervals before the log counts as behind. It covers an election and a takeover.
	lagMargin = 15 * time.Second
	// baseMargin is how long after its scheduled time a base counts as overdue.
	baseMargin = time.Hour
)

// check returns an error if there are no automatic backups, or the caller does not have the role root.
func (m *Manager) check(ctx context.Context) error {
	if err := m.cfg.CheckRoot(ctx); err != nil {
		return err
	}
	if m.cfg.Store == nil {
		return errOff
	}
	return nil
}

// BackupStatus implements rpc.Operations.
func (m *Manager) BackupStatus(
	ctx context.Context,
	_ *keelsonv1.BackupStatusRequest,
) (*keelsonv1.BackupStatusResponse, error) {
	if err := m.check(ctx); err != nil {
		return nil, err
	}
	return m.status(ctx), nil
}

// report is a status that is being put together.
type report struct {
	*keelsonv1.BackupStatusResponse
}

func (r report) problem(format string, args ...any) {
	r.Problems = append(r.Problems, fmt.Sprintf(format, args...))
}

func (r report) note(format string, args ...any) {
	r.Notes = append(r.Notes, fmt.Sprintf(format, args...))
}

// status describes the repository as it is now.
func (m *Manager) status(ctx context.Context) *keelsonv1.BackupStatusResponse {
	r := report{&keelsonv1.BackupStatusResponse{
		MemberId: uint64(m.cfg.MemberID), OnDuty: m.cfg.OnDuty(), Url: m.cfg.Store.String(),
		PinnedBytes: m.cfg.History.HistoryBytes(), LogsChanges: m.cfg.LogInterval > 0,
	}}
	if m.cfg.Key != nil {
		r.Recipients = 1
	}
	m.describeMember(r)
	id := m.cfg.Generation.Current().ID
	if id == 0 {
		r.Problems = []string{m.whyNoGeneration().Error()}
		return r.BackupStatusResponse
	}
	r.Generation = id.String()
	m.update(func() { r.Confirmed = m.mu.writer != nil && m.mu.confirmed == id })

	ctx, cancel := m.withTimeout(ctx, readTimeout)
	defer cancel()
	// These are read before the repository, which must then be at least as far.
	own, stored := m.own(), m.cfg.Receipt.has(id)
	g, err := m.repo.Generation(ctx, id)
	if err != nil {
		r.Error = cmp.Or(r.Error, err.Error())
		r.problem("the repository cannot be read: %v", err)
		return r.BackupStatusResponse
	}
	if stored && g.Absent() {
		m.inspectSoon()
		r.Error, r.Problems = errVanished.Error(), []string{errVanished.Error()}
		return r.BackupStatusResponse
	}
	if r.OnDuty && own.isBeyond(g) {
		m.inspectSoon()
		r.problem("the repository has gone back: it no longer has everything that this member saved up to %s; "+
			"the member is saving the data again", g.PointAt(own.position))
	}
	m.describeChain(r, g)
	describeDamage(r, g)
	m.describeOthers(ctx, r, g)
	m.describeLater(ctx, r, id)
	return r.BackupStatusResponse
}

// describeMember adds what this member knows without reading the repository.
func (m *Manager) describeMember(r report) {
	m.mu.Lock()
	failed, recheck, cleanup := cmp.Or(m.mu.chainErr, m.mu.baseErr), m.mu.recheckErr, m.mu.cleanupErr
	beat := m.mu.beatErr
	m.mu.Unlock()
	switch {
	case !m.cfg.Member.HasLeader():
		r.problem("no member is making backups, because this member knows of no leader")
	case r.OnDuty && m.unfit():
		r.problem("no member is making backups, because the responsible member has withdrawn or has wrong data")
	case errors.Is(failed, errVanished):
		r.Error = failed.Error()
		r.problem("the backups had disappeared from the repository, and have not continued yet")
	case failed != nil:
		r.Error = failed.Error()
		r.problem("the last backup failed: %v", failed)
	case beat != nil:
		r.Error = beat.Error()
		r.problem("the heartbeat cannot be stored, so this cluster may be taken for dead: %v", beat)
	case recheck != nil:
		r.problem("the stored files could not be read again: %v", recheck)
	}
	if cleanup != nil {
		r.RemovalError = cleanup.Error()
	}
}

// describeChain adds what can be restored, and whether that is recent enough.
func (m *Manager) describeChain(r report, g *backup.Generation) {
	last, ok := g.LastChain()
	if !ok {
		r.problem("nothing can be restored, because there is no complete base yet")
		return
	}
	if g.Unverified {
		r.problem("the backups are signed, but this member has no --backup-key")
	}
	b, now := g.NewestBase(), m.cfg.Clock.Now()
	r.BaseRevision, r.BaseUnixMs, r.BaseBytes = b.Position.Revision, int64(b.Taken), b.StoredBytes
	r.Verified, r.EqualMembers, r.Members = []string{"upload", "content"}, int32(b.EqualMembers), int32(b.Members)
	if b.EqualMembers == b.Members {
		r.Verified = append(r.Verified, "members")
	}
	next := m.nextBase(b.Taken.Time())
	r.NextBaseUnixMs = next.UnixMilli()
	if now.Sub(next) > baseMargin {
		r.problem("a base has been due since %s", backup.FormatTime(next))
	}

	until := g.Until().Time()
	m.update(func() {
		// The member on duty knows more than its last heartbeat says.
		if f := &m.mu.figures; m.mu.writer != nil && f.Revision == last.End.Revision && f.LogAt.After(until) {
			until = f.LogAt
		}
	})
	r.Latest, r.LogRevision = g.PointAt(last.End).String(), last.End.Revision
	r.LogUnixMs, r.OldestUnixMs = until.UnixMilli(), int64(g.Since())
	if m.cfg.LogInterval == 0 {
		return
	}
	if m.isBehind(last.End.Revision) || now.Sub(until) > m.maxLag()+backup.HeartbeatInterval {
		r.problem("the log is behind: changes since %s are not backed up", backup.FormatTime(until))
	}
}

// describeDamage adds the files that are missing or damaged, and the gaps.
func describeDamage(r report, g *backup.Generation) {
	for _, p := range g.Problems[:min(len(g.Problems), maxListed)] {
		r.problem("%v", p.DamagedError)
	}
	for _, gap := range g.Gaps[:min(len(g.Gaps), maxListed)] {
		r.problem("%v", gap)
	}
	if more := max(len(g.Problems)-maxListed, 0) + max(len(g.Gaps)-maxListed, 0); more > 0 {
		r.problem("there are %d more damaged files or gaps", more)
	}
	if g.Err() != nil {
		r.note("if the files cannot be brought back, delete any damaged ones and run `etcdctl backup now --accept-loss`")
	}
	for _, gap := range g.Gaps {
		r.Gaps = append(r.Gaps, &keelsonv1.BackupGap{FromUnixMs: int64(gap.After.Time), ToUnixMs: int64(gap.Before.Time)})
	}
}

// describeOthers says what a restore of the latest state would do, which also depends on the other generations.
func (m *Manager) describeOthers(ctx context.Context, r report, g *backup.Generation) {
	own := &backup.Catalog{Generations: []*backup.Generation{g}}
	if _, err := m.repo.Resolve(ctx, own, backup.Selector{}, m.cfg.Clock.Now()); err != nil {
		if len(r.Problems) == 0 {
			r.problem("%v", err)
		}
		return
	}
	if g.Err() != nil {
		r.note("the latest state, %s, can still be restored", r.Latest)
	}
	c, err := m.repo.Catalog(ctx)
	if err != nil {
		r.note("the other generations in the repository cannot be read: %v", err)
		return
	}
	latest, err := m.repo.Resolve(ctx, c, backup.Selector{}, m.cfg.Clock.Now())
	if len(c.Generations) > 1 && (err != nil || latest.Generation != g.ID) {
		r.note("`latest` is ambiguous, because the repository has other generations too; see `etcdctl backup list`")
	}
}

// describeLater adds the generations that may have replaced this cluster.
func (m *Manager) describeLater(ctx context.Context, r report, id base.GenerationID) {
	later, err := m.findLater(ctx, id)
	if err != nil {
		r.note("the repository cannot be searched for later generations: %v", err)
	}
	for _, other := range later[:min(len(later), maxListed)] {
		r.problem("the repository has a later generation, %s, so another cluster may be running in place of this one; "+
			"see `etcdctl backup list`, and if that generation is not needed, move its directory elsewhere", other)
	}
}

// BackupNow implements rpc.Operations.
func (m *Manager) BackupNow(ctx context.Context, r *keelsonv1.BackupNowRequest) (*keelsonv1.BackupNowResponse, error) {
	if err := m.check(ctx); err != nil {
		return nil, err
	}
	if !m.cfg.OnDuty() {
		return nil, errNotOnDuty
	}
	if m.unfit() {
		return nil, errs.New(errs.FailedPrecondition, "this member has withdrawn or has wrong data, so it is not backed up")
	}
	done := make(chan result, 1)
	var busy, vanished bool
	m.update(func() {
		busy = len(m.mu.waiting) >= maxWaiting
		vanished = errors.Is(m.mu.chainErr, errVanished)
		if !busy {
			m.mu.waiting = append(m.mu.waiting, request{done, r.AcceptLoss})
			m.mu.suspect = true
		}
	})
	if busy {
		return nil, errBusy
	}
	lifecycle.Signal(m.wake)
	out := &keelsonv1.BackupNowResponse{MemberId: uint64(m.cfg.MemberID)}
	if !r.Wait && !r.AcceptLoss && !vanished {
		return out, nil
	}
	select {
	case r := <-done:
		if r.err != nil {
			return nil, r.err
		}
		out.Revision, out.Bytes = r.base.Position.Revision, r.base.StoredBytes
		return out, nil
	case <-m.stopped:
		return nil, errs.ErrStopped
	case <-ctx.Done():
		return nil, lifecycle.ContextError(lifecycle.Cause(ctx))
	}
}

// BackupCheck implements rpc.Operations.
func (m *Manager) BackupCheck(
	ctx context.Context,
	_ *keelsonv1.BackupCheckRequest,
) (*keelsonv1.BackupCheckResponse, error) {
	done, err := m.admit(ctx)
	if err != nil {
		return nil, err
	}
	defer done()
	if err := m.repo.CheckAccess(ctx, m.cfg.MemberID); err != nil {
		return nil, storeError(err)
	}
	if id := m.cfg.Generation.Current().ID; id != 0 {
		if _, err := m.repo.Recheck(ctx, id, nil); err != nil {
			return nil, storeError(err)
		}
		var damaged bool
		m.update(func() { m.mu.recheckErr, damaged = nil, m.mu.figures.Problems+m.mu.figures.Gaps > 0 })
		if damaged {
			m.inspectSoon() // The files may be back, and Problem should not wait for the next inspection to say so.
		}
	}
	return &keelsonv1.BackupCheckResponse{
		MemberId: uint64(m.cfg.MemberID), Url: m.cfg.Store.String(), Status: m.status(ctx),
	}, nil
}

// Figures returns the current metric values, and whether this member is on duty.
func (m *Manager) Figures() (observability.Backups, bool) {
	onDuty, pinned := m.cfg.OnDuty(), m.cfg.History.HistoryBytes()
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.mu.figures
	f.PinnedBytes, f.Failures = pinned, maps.Clone(f.Failures)
	return f, onDuty
}
