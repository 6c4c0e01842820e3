package scheduler

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/ops/backup"
	"keelson/internal/telemetry/observability"
)

var (
	errOff       = errs.New(errs.FailedPrecondition, "there are no automatic backups: start all members with --backup-url")
	errNotOnDuty = errs.New(errs.FailedPrecondition, "another member makes the backups")
)

// statusTimeout limits the time that BackupStatus waits for the repository.
const statusTimeout = 10 * time.Second

// check returns an error if there are no automatic backups, or the caller does not have the role root.
func (m *Manager) check(ctx context.Context) error {
	if err := m.Server.CheckRoot(ctx); err != nil {
		return err
	}
	if m.Store == nil {
		return errOff
	}
	return nil
}

// BackupStatus implements rpc.Operations. If the repository is unreachable, it returns the last known status.
func (m *Manager) BackupStatus(
	ctx context.Context,
	_ *keelsonv1.BackupStatusRequest,
) (*keelsonv1.BackupStatusResponse, error) {
	if err := m.check(ctx); err != nil {
		return nil, err
	}
	life := lifecycle.New(m.Clock)
	defer life.Stop()
	limited, cancel := life.WithTimeout(ctx, statusTimeout)
	defer cancel()
	c, err := backup.ReadCatalog(limited, m.Store)
	m.mu.Lock()
	p, removal := m.mu.progress, m.mu.removal
	err = cmp.Or(err, m.mu.failed[m.bases.name], m.mu.failed[m.changes.name])
	m.mu.Unlock()
	out := &keelsonv1.BackupStatusResponse{
		MemberId: uint64(m.MemberID), OnDuty: m.OnDuty(), Url: m.Store.String(), Recipients: int32(len(m.Recipients)),
		PinnedBytes: m.Server.Space.HistoryBytes(),
	}
	if c != nil {
		m.describe(out, c, &p)
	}
	if p.base.Name != "" {
		out.BaseRevision, out.BaseUnixMs, out.BaseBytes = p.base.Revision, p.base.Time.UnixMilli(), p.base.Bytes
		out.Verified, out.EqualMembers, out.Members = p.base.verified, int32(p.base.equal), int32(p.base.members)
		out.LogRevision, out.LogUnixMs = p.saved, p.savedAt.UnixMilli()
		out.NextBaseUnixMs = m.nextBase(p.base.Time).UnixMilli()
	}
	if err != nil {
		out.Error = err.Error()
	}
	if removal != nil {
		out.RemovalError = removal.Error()
	}
	return out, nil
}

// describe adds what the names in the repository show. It updates p if this member is not on duty.
func (m *Manager) describe(out *keelsonv1.BackupStatusResponse, c *backup.Catalog, p *progress) {
	if newest, ok := progressOf(c); ok && !p.onDuty {
		if newest.base.Name == p.base.Name {
			newest.base = p.base
		}
		*p = newest
	}
	if oldest := c.Oldest(); !oldest.IsZero() {
		out.OldestUnixMs = oldest.UnixMilli()
	}
	for _, g := range c.Gaps {
		out.Gaps = append(out.Gaps, &keelsonv1.BackupGap{FromUnixMs: g.Start.UnixMilli(), ToUnixMs: g.End.UnixMilli()})
	}
	if next := m.Retention.Apply(c, m.Clock.Now()).Next; !next.IsZero() {
		out.NextRemovalUnixMs = next.UnixMilli()
	}
}

// BackupNow implements rpc.Operations.
func (m *Manager) BackupNow(ctx context.Context, r *keelsonv1.BackupNowRequest) (*keelsonv1.BackupNowResponse, error) {
	if err := m.check(ctx); err != nil {
		return nil, err
	}
	if !m.OnDuty() {
		return nil, errNotOnDuty
	}
	done := make(chan result, 1)
	m.mu.Lock()
	m.mu.waiting = append(m.mu.waiting, done)
	m.mu.Unlock()
	m.bases.soon()
	out := &keelsonv1.BackupNowResponse{MemberId: uint64(m.MemberID)}
	if !r.Wait {
		return out, nil
	}
	select {
	case r := <-done:
		out.Revision, out.Bytes = r.Revision, r.StoredBytes
		return out, r.err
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
	if err := m.check(ctx); err != nil {
		return nil, err
	}
	err := m.repository().Check(ctx)
	var missing *backup.PermissionError
	switch {
	case errors.As(err, &missing):
		return nil, errs.New(errs.PermissionDenied, err.Error())
	case err != nil:
		return nil, errs.New(errs.Unavailable, err.Error())
	}
	return &keelsonv1.BackupCheckResponse{MemberId: uint64(m.MemberID), Url: m.Store.String()}, nil
}

// Figures returns the current metric values, and whether this member is on duty.
func (m *Manager) Figures() (observability.Backups, bool) {
	onDuty, pinned := m.OnDuty(), m.Server.Space.HistoryBytes()
	m.mu.Lock()
	defer m.mu.Unlock()
	p, f := &m.mu.progress, m.mu.figures
	f.BaseAt, f.LogAt, f.Revision, f.PinnedBytes = p.base.Time, p.savedAt, p.saved, pinned
	f.Failures = maps.Clone(f.Failures)
	if slices.Contains(p.base.verified, "members") {
		f.VerifiedAt = p.base.Time
	}
	return f, onDuty
}
