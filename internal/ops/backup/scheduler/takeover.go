package scheduler

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/ops/backup"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
)

var errNoGeneration = errors.New("the backups are waiting for the cluster to get a generation ID, " +
	"which needs every member, including learners, to be reachable and to have the same keys")

// whyNoGeneration returns errNoGeneration, along with the members that the cluster is waiting for if they are known.
func (m *Manager) whyNoGeneration() error {
	if obstacle := m.cfg.Generation.Obstacle(); obstacle != nil {
		return fmt.Errorf("%w: %w", errNoGeneration, obstacle)
	}
	return errNoGeneration
}

// known is a position that is in this member's history.
type known struct {
	generation base.GenerationID
	position   backup.Position
}

// isBeyond reports whether the repository's copy of the generation no longer leads as far as k.
func (k known) isBeyond(g *backup.Generation) bool {
	last, _ := g.LastChain()
	return k.generation == g.ID && k.position.Index > last.End.Index
}

// verdict says whether a position is in this member's history.
type verdict int

const (
	unprovable verdict = iota
	proven
	disproven
)

// takeOver puts this member on duty. If the repository holds another history under the cluster's generation ID, it
// first gives the cluster a new generation.
func (m *Manager) takeOver(ctx context.Context) error {
	foreign, err := m.tryTakeOver(ctx)
	if err != nil || foreign == nil {
		return err
	}
	// If it is this member that has diverged, the repository is right.
	if _, err := m.compare(ctx, m.revision()); err != nil {
		m.wrongData = errors.Is(err, errWrongData)
		return err
	}
	reason := "the backups contain changes that this cluster never made, so its data directories were copied or " +
		"rolled back, or an earlier leader had wrong data"
	if foreign.Expired() {
		reason = "the backups of this cluster's generation have expired, because another cluster had replaced it"
	}
	m.cfg.Logger.Warn(reason+"; starting a new generation and keeping the old backups",
		zap.Stringer("generation", foreign.ID), zap.Int64("backed-up-revision", foreign.Newest.Revision),
		zap.Int64("revision", m.revision()))
	if err := m.cfg.Generation.Fork(ctx, foreign.ID, 0); err != nil {
		return fmt.Errorf("start a new generation: %w", err)
	}
	foreign, err = m.tryTakeOver(ctx)
	if err == nil && foreign != nil {
		return fmt.Errorf("the backups of generation %s contain changes that this cluster never made", foreign.ID)
	}
	return err
}

// confirmDuty waits until this member has applied everything that was committed before the call, and checks that it
// is still on duty.
func (m *Manager) confirmDuty(ctx context.Context) error {
	err := m.cfg.Member.Linearize(ctx)
	if !m.mayWrite() {
		return errNotOnDuty
	}
	return err
}

// tryTakeOver sets m.duty, unless the repository holds another history, which it then returns.
func (m *Manager) tryTakeOver(ctx context.Context) (foreign *backup.Generation, err error) {
	if err := m.confirmDuty(ctx); err != nil {
		return nil, err
	}
	generation := m.cfg.Generation.Current()
	if generation.ID == 0 {
		return nil, errNoGeneration
	}
	writer, g, err := m.repo.NewWriter(ctx, backup.WriterConfig{
		Generation: generation, Cluster: m.cfg.ClusterID, Member: m.cfg.MemberID,
		Peers: m.peerURLs(), Retention: m.cfg.Retention,
		MustExist: m.cfg.Receipt.has(generation.ID) && !m.lossAccepted(),
	})
	if m.counted("list", err) != nil {
		return nil, err
	}
	m.remember(g.ID)
	// Whatever a member of this cluster had stored before the listing was committed by then. After this call, a
	// position beyond the applied index therefore cannot come from a newer leader.
	if err := m.confirmDuty(ctx); err != nil {
		return nil, err
	}
	if m.cfg.Generation.Current().ID != generation.ID {
		return nil, errNotOnDuty
	}
	if g.Expired() {
		// A descendant has deleted the log, so the end of the backups no longer shows how far the generation got.
		// Continuing it could give other data to restore points that have already been printed.
		return g, nil
	}
	s, err := m.capture(ctx)
	if err != nil {
		return nil, err
	}
	defer s.view.Release()

	last, _ := g.LastChain()
	keys, digests, err := m.digestAll(ctx, s.view, last.End.Revision, g.Newest.Revision)
	if err != nil {
		return nil, err
	}
	end := m.judge(known{g.ID, last.End}, s, digests)
	if end == disproven || m.judge(known{g.ID, g.Newest}, s, digests) == disproven {
		return g, nil
	}

	d := &duty{
		Manager: m, generation: g.ID, writer: writer, tip: g.Newest, current: g.Newest.Time.Time(),
		inspected: m.cfg.Clock.Now(), baseSeen: m.cfg.Clock.Now(),
	}
	if end == proven && m.cfg.LogInterval > 0 {
		// If the newest files are lost, this member may still have the history to write them again.
		d.tip, d.linked = last.End, true
		d.keys, d.keysRevision = keys, s.view.Revision()
		m.setOwn(known{g.ID, last.End})
	}
	if last.End == g.Newest {
		d.current = g.Until().Time()
	}
	d.observe(g)
	m.duty = d
	m.update(func() { m.mu.writer, m.mu.confirmed = writer, g.ID })
	d.publish()
	m.cfg.Logger.Info("this member makes the backups", zap.Stringer("repository", m.repo),
		zap.Stringer("generation", g.ID), zap.Int64("saved-revision", last.End.Revision),
		zap.Bool("continues-log", d.linked))
	return nil, nil
}

// peerURLs returns the peer URLs of all members.
func (m *Manager) peerURLs() []string {
	var urls []string
	for _, member := range m.cfg.Machine.Members.All() {
		urls = append(urls, member.PeerURLs...)
	}
	return urls
}

// judge decides whether a position is in the history that led to s. The digests come from that history.
func (m *Manager) judge(k known, s *snapshot, digests map[int64]string) verdict {
	p := k.position
	if p.Index == 0 {
		return unprovable
	}
	if p.Index > s.checkpoint.Applied || p.Revision > s.view.Revision() {
		return disproven
	}
	digest, hasDigest := digests[p.Revision]
	entry, hasEntry := m.entryAt(p.Entry.Index)
	switch {
	case hasDigest && digest != p.Digest, hasEntry && entry != p.Entry:
		return disproven
	case hasDigest, hasEntry, k == m.own():
		return proven
	}
	return unprovable
}

// digestAll reads all keys. It also returns the digest at each given revision that the view still has.
func (m *Manager) digestAll(
	ctx context.Context,
	v *mvcc.View,
	revisions ...int64,
) (*backup.Digester, map[int64]string, error) {
	keys, digests := m.repo.NewDigester(), map[int64]string{}
	var last int64
	// reach is called before the first record of a revision is added.
	reach := func(next int64) {
		for _, r := range revisions {
			if last <= r && r < next && r >= v.CompactRevision() {
				digests[r] = keys.Digest()
			}
		}
		last = next
	}
	err := v.Records(func(r revlog.Record) bool {
		reach(r.Rev.Main)
		keys.Add(r.Key, r.Tombstone, r.KV)
		return ctx.Err() == nil
	})
	reach(v.Revision() + 1)
	return keys, digests, errors.Join(err, ctx.Err())
}

// entryLookback is how many raft entries are searched for one with a request ID.
const entryLookback = 8

// recentEntry identifies the newest raft entry with a request ID at or before an index. The result is zero if there
// is none nearby.
func (m *Manager) recentEntry(index base.Index) backup.EntryID {
	for i := index; i > 0 && i+entryLookback > index; i-- {
		id, ok := m.entryAt(i)
		if !ok {
			break
		}
		if id.Request != 0 {
			return id
		}
	}
	return backup.EntryID{}
}

// entryAt identifies an applied raft entry, if the raft log still has it. Request is 0 if the entry is no request.
func (m *Manager) entryAt(index base.Index) (id backup.EntryID, ok bool) {
	if index == 0 {
		return id, false
	}
	entries, err := m.cfg.RaftLog.ReadEntries(index, index+1, 0)
	if err != nil || len(entries) == 0 {
		return id, false
	}
	e := entries[0]
	id = backup.EntryID{Index: index, Term: base.Term(e.GetTerm())}
	if e.GetType() != raftpb.EntryNormal {
		return id, true
	}
	if request, err := wire.ParseRaftRequest(e.GetData()); err == nil {
		id.Request = request.Header.ID
	}
	return id, true
}
