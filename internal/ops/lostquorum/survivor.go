package lostquorum

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// Source is the data directory of a Keelson member. It is only read.
type Source struct {
	FS    vfs.FS
	Dirs  datadir.Dirs
	Keys  *encryption.Keys
	Clock clock.Clock
	// Progress, if not nil, is called with the number of bytes read.
	Progress func(bytes int)
	// Member, if set, identifies a member whose raft log is missing. Its newest checkpoint is then used alone.
	// Cluster is the ID of that member's cluster, or 0 if it is unknown.
	Member  base.MemberID
	Cluster base.ClusterID

	noLog bool
	log   wal.Summary
}

// Survivor is the state of a member after its whole raft log has been applied.
type Survivor struct {
	Report  Report
	files   *overlay
	log     *revlog.Log
	machine *state.Machine
}

// MismatchError means that the raft log is not the one that the data was made from. No report is made, because it
// would combine the identity in the log with the data of what may be another member.
type MismatchError struct {
	Dirs   datadir.Dirs
	Reason string
}

func (e *MismatchError) Error() string {
	return fmt.Sprintf("the data in %s and the raft log in %s do not belong together: %s",
		e.Dirs.Data, e.Dirs.WAL, e.Reason)
}

// minLeaseTTL is the shortest lease TTL in seconds with etcd's default election timeout.
const minLeaseTTL = 2

// Read reads all of a member's files and applies its whole raft log, including entries that are not
// known to be committed. Damage is described in the report rather than returned as an error. Content
// may be called unless Report.Data is Damaged. The caller must Close the result. If the data and the
// raft log do not belong together, the error is a *MismatchError.
//
// The member may be running, but should be idle, because a concurrent checkpoint looks like damage.
func Read(ctx context.Context, src Source) (*Survivor, error) {
	log, damage := wal.Decrypt(src.FS, src.Dirs.WAL, src.Keys, nil)
	if encryption.IsKeyError(damage) {
		return nil, damage
	}
	r := Report{Version: ReportVersion, Data: Whole, Log: true}
	src.noLog = src.Member != 0 && !wal.Exist(src.FS, src.Dirs.WAL)
	src.log = log
	id, cluster, err := wal.ParseMetadata(log.Metadata)
	switch {
	case src.noLog:
		r.Member, r.Data, r.Log, r.LogMissing = src.Member.String(), Rebuilt, false, true
		if src.Cluster != 0 {
			r.Cluster = src.Cluster.String()
		}
		damage = errors.New("the raft log is missing")
	case err == nil && len(log.Metadata) > 0:
		r.Member, r.Cluster = id.String(), cluster.String()
	default:
		return nil, fmt.Errorf(
			"%s has no raft log that identifies the member: %w",
			src.Dirs.WAL,
			cmp.Or(damage, err, errors.New("its first record is missing")),
		)
	}
	// The metadata was parsed above. The generation in the mark is used if the data turns out to be damaged.
	origin, _ := wal.ParseOrigin(log.Metadata)
	r.FirstRevision, _ = wal.ParseFirstRevision(log.Metadata)
	mark, _ := wal.ReadMark(src.FS, path.Join(src.Dirs.Checkpoints, wal.MarkName))
	r.Origin, r.Lineage.ID, r.joined = origin.Digest, mark.Generation, origin.Joined
	if err := checkDivergence(src); err != nil {
		r.note(err)
		r.Data, r.Log, r.Term, r.Index = Damaged, damage == nil, log.LastTerm, log.LastIndex
		return &Survivor{Report: r}, nil
	}
	checkpoints, err := checkpoint.List(src.FS, src.Dirs.Checkpoints)
	if err != nil {
		return nil, err
	}
	files := encryption.FS{FS: src.FS, Keys: src.Keys}
	for _, applied := range checkpoints {
		ck, err := checkpoint.Read(files, path.Join(src.Dirs.Checkpoints, checkpoint.FileName(applied)))
		if err == nil {
			var s *Survivor
			if s, err = r.try(ctx, src, ck); err == nil {
				return s, nil
			}
			r.Data = Rebuilt // startup skips damaged checkpoints, but would fail with this error
		}
		if encryption.IsKeyError(err) || ctx.Err() != nil || errors.As(err, new(*MismatchError)) {
			return nil, err
		}
		r.note(err)
	}
	if len(checkpoints) > 0 {
		r.Data = Rebuilt
	}
	// The raft log alone is enough if the cluster began without keys. A restored cluster began with keys, and
	// its log records the first revision. A log that was converted from etcd's has no such field.
	first := r.FirstRevision
	if !src.noLog && log.FirstIndex == 1 && (first == 1 || first == 0 && len(checkpoints) == 0) {
		s, err := r.try(ctx, src, nil)
		if err == nil {
			return s, nil
		}
		if errors.As(err, new(*MismatchError)) {
			return nil, err
		}
		r.note(err)
	}
	r.note(damage)
	if r.Damage == "" {
		r.Damage = "there is no checkpoint, and the raft log does not begin with the first key"
	}
	r.Data, r.Log, r.Term, r.Index = Damaged, damage == nil, log.LastTerm, log.LastIndex
	return &Survivor{Report: r}, nil
}

// Members returns the members that the newest readable checkpoint lists. It does not need the raft log.
func Members(src Source) ([]membership.Member, error) {
	checkpoints, err := checkpoint.List(src.FS, src.Dirs.Checkpoints)
	if err != nil {
		return nil, err
	}
	files := encryption.FS{FS: src.FS, Keys: src.Keys}
	var failures []error
	for _, applied := range checkpoints {
		ck, err := checkpoint.Read(files, path.Join(src.Dirs.Checkpoints, checkpoint.FileName(applied)))
		if err != nil {
			failures = append(failures, err)
			continue
		}
		members := membership.NewStore(math.MaxInt)
		section, _ := ck.Section(state.SectionMembers)
		if err := members.Restore(section); err != nil {
			return nil, err
		}
		return members.All(), nil
	}
	return nil, errors.Join(failures...)
}

// checkDivergence returns an error if the member stopped because its data differed, and still has that
// data. Package repair writes the file: docs/internals/flow-repair.md.
func checkDivergence(src Source) error {
	name := src.Dirs.RepairFile()
	var job struct{ Kind, Received string }
	b, err := vfs.ReadFile(encryption.FS{FS: src.FS, Keys: src.Keys}, name, 1<<20)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := cmp.Or(err, json.Unmarshal(b, &job)); err != nil {
		return fmt.Errorf(
			"a repair was in progress, but its record cannot be read: %w; to use the data anyway, delete %s",
			err,
			name,
		)
	}
	if job.Kind != "divergence" {
		return nil
	}
	if job.Received == "" {
		return fmt.Errorf(
			"the member stopped because its data differs from the majority's; to use it anyway, delete %s",
			name,
		)
	}
	waiting, err := checkpoint.List(src.FS, path.Join(src.Dirs.Member, job.Received))
	if len(waiting) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist) {
		return errors.New(
			"its data differs from the majority's; start the member once to install the snapshot that it received",
		)
	}
	return nil
}

func (r *Report) note(err error) {
	if err == nil {
		return
	}
	if r.Damage != "" {
		r.Damage += "; "
	}
	r.Damage += err.Error()
}

// try builds the state from a checkpoint, or from the raft log alone.
func (r *Report) try(ctx context.Context, src Source, ck *checkpoint.Checkpoint) (*Survivor, error) {
	s := &Survivor{Report: *r, files: newOverlay(src.FS)}
	err := s.openStores(src, ck)
	if err == nil {
		err = s.replay(ctx, src, ck)
	}
	if err == nil {
		err = s.hash()
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// openStores opens the stores in the same way as startup.
func (s *Survivor) openStores(src Source, ck *checkpoint.Checkpoint) (err error) {
	s.machine = state.NewMachine(minLeaseTTL, math.MaxInt)
	opts := revlog.Options{
		FS:     s.files,
		Keys:   src.Keys,
		Dir:    path.Join(src.Dirs.Member, "revlog-recovered"),
		Clock:  src.Clock,
		NoSync: true,
		Inline: true,
	}
	if ck != nil {
		m, failed := revlog.ParseManifest(ck.Log)
		if failed != nil {
			return failed
		}
		opts.Dir = path.Join(src.Dirs.Member, m.DirName())
		if err := revlog.Walk(src.FS, src.Keys, opts.Dir, m, func(_ string, _ int64, r revlog.Record) error {
			if src.Progress != nil {
				src.Progress(len(r.KV))
			}
			return nil
		}); err != nil {
			return err
		}
	}
	s.log, err = s.machine.Open(ck, opts, mvcc.Config{Logger: zap.NewNop(), HashMaxBytes: 1})
	return err
}

// publishEvery limits how many entries are applied before the next publish.
const publishEvery = 1000

// replay applies the raft log after the checkpoint, and fills in the report.
func (s *Survivor) replay(ctx context.Context, src Source, ck *checkpoint.Checkpoint) error {
	var from wal.Position
	if ck != nil {
		from = wal.Position{Index: ck.Applied, Term: ck.AppliedTerm}
	}
	entries, commit, err := s.entries(src, ck, from)
	if err != nil {
		return err
	}
	r, members := &s.Report, s.machine.Members
	r.Term, r.Index, r.Committed = from.Term, from.Index, max(from.Index, commit)
	if ck == nil && r.joined != nil {
		s.machine.Generation.Join(*r.joined)
	}
	own := r.id()
	r.CommittedRevision, r.Removed = s.machine.KV.Revision(), members.IsRemoved(own)
	r.Voters = []Voters{{r.Index, votersOf(members)}}
	// A log begins with one entry of term 1 for each initial member, and together those entries form one
	// configuration. A checkpoint may be older than some of them.
	bootstrap := from.Term <= 1
	for i, e := range entries {
		bootstrap = bootstrap && e.GetType() == raftpb.EntryConfChange
		res, err := s.machine.Apply(e, func(uint64) bool { return false })
		if err != nil {
			return err
		}
		r.Term, r.Index = base.Term(e.GetTerm()), base.Index(e.GetIndex())
		if res.Conf != nil {
			ids := votersOf(members)
			if bootstrap {
				r.Voters[0].IDs = ids
			} else if !slices.Equal(ids, r.Voters[len(r.Voters)-1].IDs) {
				r.Voters = append(r.Voters, Voters{r.Index, ids})
			}
		}
		if r.Index <= r.Committed {
			r.CommittedRevision, r.Removed = s.machine.KV.Revision(), members.IsRemoved(own)
		}
		if i%publishEvery == 0 {
			s.machine.KV.Publish()
			if err := ctx.Err(); err != nil {
				return err
			}
		}
	}
	s.machine.KV.Renew()
	s.machine.KV.Publish()
	r.Committed = min(r.Committed, r.Index)
	r.Revision, r.Members = s.machine.KV.Revision(), members.All()
	if lineage := s.machine.Generation.Lineage(); lineage.ID != 0 {
		r.Lineage = lineage
	}
	if m, ok := members.Get(own); ok {
		r.Name = m.Name
	}
	return nil
}

// entries returns the raft log entries after a position, and the commit index. If the log is damaged, it
// returns the entries before the damage. It opens the log with the same checks as startup.
func (s *Survivor) entries(
	src Source,
	ck *checkpoint.Checkpoint,
	from wal.Position,
) ([]*raftpb.Entry, base.Index, error) {
	if src.noLog {
		s.Report.note(errors.New("the raft log is missing, so writes after the last checkpoint are unknown"))
		return nil, from.Index, nil
	}
	from.Followed = true
	if ck != nil {
		if reason := s.strangeLog(src, ck); reason != "" {
			return nil, 0, &MismatchError{Dirs: src.Dirs, Reason: reason}
		}
		m, err := revlog.ParseManifest(ck.Log)
		from.ConfState = new(raftpb.ConfState)
		if err := errors.Join(err, proto.Unmarshal(ck.ConfState, from.ConfState)); err != nil {
			return nil, 0, err
		}
		from.Followed = !m.JustReceived(manifestBefore(src, ck.Applied))
	}
	// As at startup, the check that this is the right log is less strict without a mark.
	from.Mark, _ = wal.ReadMark(src.FS, path.Join(src.Dirs.Checkpoints, wal.MarkName))
	opts := wal.Options{FS: s.files, Keys: src.Keys, Dir: src.Dirs.WAL, Clock: src.Clock, NoSync: true}
	w, replay, err := wal.Open(opts, from)
	if refusal, ok := errors.AsType[*wal.ForeignError](err); ok && from.Index == 0 {
		// Startup refuses a log whose checkpoints are missing, but the data can be rebuilt from it.
		from.Followed = false
		w, replay, err = wal.Open(opts, from)
		if err == nil {
			s.Report.Data = Rebuilt
			s.Report.note(fmt.Errorf("the member cannot start with its raft log alone: %s", refusal.Reason))
			// The entries that came as a snapshot were only in the checkpoint.
			s.Report.Log = !slices.ContainsFunc(replay.Snapshots, func(snap wal.Snapshot) bool {
				n := base.Index(len(replay.Entries))
				return snap.Index > n || snap.Index > 0 && base.Term(replay.Entries[snap.Index-1].GetTerm()) != snap.Term
			})
		}
	}
	if err == nil {
		return replay.Entries, base.Index(replay.HardState.GetCommit()), w.Close()
	}
	var foreign *wal.ForeignError
	var damage *wal.CorruptError
	wrong := errors.As(err, &foreign)
	if cutShort := src.log.Torn != "" && src.log.LastIndex < max(from.Index, from.Mark.Index); wrong && !cutShort {
		return nil, 0, &MismatchError{Dirs: src.Dirs, Reason: foreign.Reason}
	}
	if _, known := s.machine.Members.Get(s.Report.id()); ck != nil && !known || !wrong && !errors.As(err, &damage) {
		return nil, 0, err // perhaps the log of another cluster
	}
	s.Report.Log = false
	s.Report.note(err)
	if wrong {
		return nil, from.Index, nil
	}
	var tail []*raftpb.Entry
	sum, _ := wal.Decrypt(src.FS, src.Dirs.WAL, src.Keys, func(r wal.Record) error {
		if e := r.Entry; e != nil && base.Index(e.GetIndex()) > from.Index {
			tail = append(tail[:min(uint64(len(tail)), e.GetIndex()-uint64(from.Index)-1)], e)
		}
		return nil
	}) // this is the same damage, or an earlier one
	if len(tail) > 0 && tail[0].GetIndex() != uint64(from.Index)+1 {
		tail = nil
	}
	return tail, min(base.Index(sum.HardState.GetCommit()), from.Index+base.Index(len(tail))), nil
}

// strangeLog returns the reason why the raft log cannot belong to the checkpoint's member, or "" if there is none.
// It covers the logs of earlier and later members that have no entry to compare with the checkpoint.
func (s *Survivor) strangeLog(src Source, ck *checkpoint.Checkpoint) string {
	r := &s.Report
	_, known := s.machine.Members.Get(r.id())
	known = known || s.machine.Members.IsRemoved(r.id())
	origin, _ := wal.ParseOrigin(src.log.Metadata) // an unreadable origin proves nothing
	// A member that joined does not appear in the checkpoints that it takes while it catches up.
	mustBeKnown := origin.Reason != "" && ck.Revision > 1 || src.log.FirstIndex > ck.Applied+1 && ck.Applied > 0
	switch {
	case r.joined != nil && r.joined.Unrelated(s.machine.Generation.Lineage()):
		return fmt.Sprintf("the log is of generation %s, and the data of another", r.joined.ID)
	case !known && mustBeKnown:
		return fmt.Sprintf("the log is of member %s, which the data does not list", r.Member)
	}
	return ""
}

// manifestBefore returns the manifest of the newest readable checkpoint before an index, or the zero value.
func manifestBefore(src Source, index base.Index) revlog.Manifest {
	checkpoints, _ := checkpoint.List(src.FS, src.Dirs.Checkpoints) // Read has listed them already
	files := encryption.FS{FS: src.FS, Keys: src.Keys}
	for _, applied := range checkpoints {
		if applied >= index {
			continue
		}
		ck, err := checkpoint.Read(files, path.Join(src.Dirs.Checkpoints, checkpoint.FileName(applied)))
		if err != nil {
			continue
		}
		if m, err := revlog.ParseManifest(ck.Log); err == nil {
			return m
		}
	}
	return revlog.Manifest{}
}

func votersOf(s *membership.Store) []string {
	ids := []string{}
	for _, m := range s.Voters() {
		ids = append(ids, m.ID.String())
	}
	slices.Sort(ids)
	return ids
}

// hash computes the hashes of the report.
func (s *Survivor) hash() error {
	v := s.machine.KV.View()
	defer v.Release()
	r, compacted := &s.Report, s.machine.KV.CompactRevision()
	h, due := etcddb.NewKVHasher(compacted), hashedRevisions(r.Revision, compacted)
	sum := func() {
		r.Hashes = append(r.Hashes, Hash{Revision: due[0], CompactRevision: compacted, Hash: h.Sum()})
		due = due[1:]
	}
	err := v.Records(func(rec revlog.Record) bool {
		for rec.Rev.Main > due[0] {
			sum()
		}
		h.Add(rec.Rev, rec.Tombstone, rec.KV)
		return true
	})
	for err == nil && len(due) > 0 {
		sum()
	}
	return err
}

// Content returns the state for an import. It is valid until Close.
func (s *Survivor) Content(storageVersion string) (c *etcddb.Content, bytes int64, err error) {
	pos, v := s.machine.KV.Capture(), s.machine.KV.View()
	defer v.Release()
	ck := checkpoint.Checkpoint{
		Applied: s.Report.Index, AppliedTerm: s.Report.Term,
		Revision: pos.Revision, CompactRev: pos.CompactRev, ScheduledCompact: pos.Scheduled,
	}
	if ck.ConfState, err = proto.Marshal(s.machine.Members.ConfState()); err != nil {
		return nil, 0, err
	}
	if ck.Sections, err = s.machine.Sections(nil); err != nil {
		return nil, 0, err
	}
	c, err = transfer.ContentOf(&transfer.State{Checkpoint: ck, Records: func(yield func(revlog.Record) bool) error {
		v := s.machine.KV.View()
		defer v.Release()
		return v.Records(yield)
	}}, storageVersion)
	return c, s.log.Stats().LiveBytes, err
}

// Close closes the files.
func (s *Survivor) Close() error {
	var all []error
	if s.machine != nil && s.machine.KV != nil {
		s.machine.KV.Close()
	}
	if s.log != nil {
		all = append(all, s.log.Close())
	}
	if s.files != nil {
		all = append(all, s.files.close())
	}
	return errors.Join(all...)
}
