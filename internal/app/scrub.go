package app

import (
	"context"
	"path"

	"keelson/internal/base"
	"keelson/internal/ops/scrub"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/revlog"
	"keelson/internal/telemetry/observability"
)

// scrubFile is the file in the member directory that records the scrub's progress.
const scrubFile = "scrub"

// recordSource returns the value for revlog.Options.Repair.
func recordSource(r *scrub.Records) func(base.Revision, uint32, *revlog.CorruptError) (revlog.Record, error) {
	if r == nil {
		return nil
	}
	return r.Get
}

// fetchRecordsFrom sets the peers from which intact copies of damaged records are fetched.
func (m *Member) fetchRecordsFrom(peers scrub.Peers) {
	if m.records != nil {
		m.records.Connect(&scrub.Others{ID: m.r.memberID, Cluster: m.r.clusterID, Members: m.r.machine.Members, Peers: peers})
	}
}

// checkAtStart runs the initial corruption check. The check reads every record before the peer port is served, so
// it calls the repairing function before it fetches a copy of a damaged record.
func (m *Member) checkAtStart(ctx context.Context, repairing func()) error {
	m.fetchRecordsFrom(announcedPeers{m.peers, repairing})
	defer m.fetchRecordsFrom(m.peers)
	return m.Server.HashCheck.AtStart(ctx)
}

// announcedPeers calls a function before each request.
type announcedPeers struct {
	scrub.Peers
	announce func()
}

func (p announcedPeers) Record(
	ctx context.Context,
	url string,
	cluster base.ClusterID,
	rev base.Revision,
) (revlog.Record, error) {
	p.announce()
	return p.Peers.Record(ctx, url, cluster, rev)
}

// runScrub looks for damage on disk until ctx ends.
func (m *Member) runScrub(ctx context.Context) {
	m.Scrub = scrub.New(scrub.Config{
		MemberID:       m.r.memberID,
		Interval:       m.cfg.Scrub.Interval,
		FS:             m.out.FS,
		Files:          m.r.files(m.out.FS),
		File:           path.Join(m.r.memberDir, scrubFile),
		Checkpoints:    m.r.snapDir,
		RaftLog:        m.r.walDir,
		Ring:           m.r.ring,
		KeyringFile:    path.Join(m.r.memberDir, keyring.FileName),
		Log:            m.Server.Log,
		WAL:            m.r.wal,
		Seal:           m.seal,
		Limiter:        m.Server.Space.Limiter,
		Records:        m.records,
		TakeCheckpoint: func(ctx context.Context) error { return m.Server.TakeCheckpoint(ctx, 1) },
		Applied:        m.Server.Applied,
		Equality:       m.Server.HashCheck.Equality,
		CheckRoot:      m.Server.Callers().CheckRoot,
		Clock:          m.out.Clock,
		Logger:         m.out.Logger,
	})
	m.out.Metrics.CollectScrub(scrub.Kinds, func() observability.Scrub { return observability.Scrub(m.Scrub.Counts()) })
	m.background.Go(func() { m.Scrub.Run(ctx) })
}

// seal seals the active segment of the revision log.
func (m *Member) seal(ctx context.Context) error {
	var failed error
	if err := m.Server.OnApply(ctx, func() { failed = m.Server.Log().Rotate() }); err != nil {
		return err
	}
	return failed
}
