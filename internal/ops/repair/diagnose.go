package repair

import (
	"cmp"
	"errors"
	"math"
	"path"
	"slices"

	"keelson/internal/base"
	"keelson/internal/ops/scrub"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// IsDamage reports whether a startup error indicates corrupted files.
func IsDamage(err error) bool {
	var format *encryption.FormatError
	return errors.As(err, new(*revlog.CorruptError)) || errors.As(err, new(*checkpoint.CorruptError)) ||
		errors.As(err, new(*wal.CorruptError)) || errors.As(err, new(*wal.ForeignError)) ||
		errors.As(err, &format) && format.Damaged
}

var (
	errAlone  = errors.New("no other member is known")
	errNoLog  = errors.New("the raft log is missing, or may not be the right one")
	errNoMark = errors.New("the mark of the raft log is missing")
)

// diagnose returns the repair that the files need, which is m.job if an earlier repair should be
// resumed. It changes nothing on disk.
func (m *Manager) diagnose(damage error) (*job, error) {
	j := &job{Damage: scrub.Describe(m.cfg.Clock.Now(), m.cfg.Dirs.Member, damage), Peers: m.knownPeers()}
	if len(j.Peers) == 0 {
		return nil, errAlone
	}
	mark, _ := wal.ReadMark(m.cfg.FS, path.Join(m.cfg.Dirs.Checkpoints, wal.MarkName)) // treat a damaged mark as missing
	log, damaged, err := wal.Inspect(m.cfg.WAL, mark)
	if err != nil || len(log.Metadata) == 0 {
		return nil, errNoLog
	}
	j.request = request{
		Kind:      scrub.State,
		Member:    membership.Member{Name: m.cfg.Name},
		Committed: max(mark.Index, base.Index(log.HardState.GetCommit())),
		Last:      log.LastIndex,
		LastTerm:  max(log.LastTerm, mark.Term),
	}
	var badIDs error
	j.Member.ID, j.Cluster, badIDs = wal.ParseMetadata(log.Metadata)
	if j.FirstRevision, err = wal.ParseFirstRevision(log.Metadata); err != nil || badIDs != nil {
		return nil, cmp.Or(badIDs, err)
	}
	if j.Origin, err = wal.ParseOrigin(log.Metadata); err != nil {
		return nil, err
	}
	j.Generation = cmp.Or(mark.Generation, m.storedGeneration())
	switch old := m.job; {
	case old != nil && old.Received == "" && old.Member.ID != j.Member.ID:
		return nil, errNoLog
	case old != nil && old.Received == "" && (!damaged || old.Kind == scrub.Identity):
		old.Committed, old.Last, old.LastTerm, old.Peers = j.Committed, j.Last, j.LastTerm, j.Peers
		old.FirstRevision, old.Origin, old.Generation = j.FirstRevision, j.Origin, cmp.Or(old.Generation, j.Generation)
		return old, nil
	case old != nil && old.Received != "":
		return nil, errors.New("replace the disk: files were damaged again before the last repair was over")
	case damaged:
		j.Kind = scrub.Identity
	case mark.Index == 0:
		return nil, errNoMark
	}
	return j, m.checkLimits(j.Kind)
}

// storedGeneration returns the generation in the newest readable checkpoint, or 0 if there is none.
func (m *Manager) storedGeneration() base.GenerationID {
	indexes, _ := checkpoint.List(m.cfg.FS, m.cfg.Dirs.Checkpoints) // on error, the generation is unknown
	for _, index := range indexes {
		var store state.GenerationStore
		ck, err := checkpoint.Read(m.files(), path.Join(m.cfg.Dirs.Checkpoints, checkpoint.FileName(index)))
		if err == nil && store.Restore(ck) == nil {
			return store.Lineage().ID
		}
	}
	return 0
}

// knownPeers returns the other members' URLs from the job and from the newest readable checkpoint.
// The flags are used only if there is no such checkpoint, because they may still name the members
// from before --force-new-cluster.
func (m *Manager) knownPeers() (urls []string) {
	if m.job != nil {
		urls = m.job.Peers
	}
	indexes, _ := checkpoint.List(m.cfg.FS, m.cfg.Dirs.Checkpoints) // on error, fall back to --initial-cluster
	for _, index := range indexes {
		ck, err := checkpoint.Read(m.files(), path.Join(m.cfg.Dirs.Checkpoints, checkpoint.FileName(index)))
		if err != nil || ck.Applied == 0 { // a checkpoint of the empty state lists no members
			continue
		}
		stores := state.NewMachine(1, math.MaxInt)
		if _, err := stores.Restore(ck.Sections); err == nil {
			return m.withPeers(urls, stores.Members.All())
		}
	}
	return m.withPeers(slices.Concat(urls, m.cfg.Peers), nil)
}

// withPeers returns urls plus the other members' peer URLs, without duplicates.
func (m *Manager) withPeers(urls []string, all []membership.Member) []string {
	urls = slices.Clone(urls)
	for _, o := range all {
		if o.Name != m.cfg.Name {
			urls = append(urls, o.PeerURLs...)
		}
	}
	slices.Sort(urls)
	return slices.Compact(urls)
}
