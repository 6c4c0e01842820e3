package app

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/repair"
	"keelson/internal/ops/scrub"
	"keelson/internal/server/checkpointer"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// paths holds the locations inside the data directory:
//
//	<data-dir>/member/LOCK                 one process at a time
//	<data-dir>/member/keyring              data keys, if files are encrypted
//	<data-dir>/member/scrub                which files were read to find damage
//	<data-dir>/member/repair               a repair in progress
//	<data-dir>/member/wal/*.wal            raft log, etcd's format
//	<data-dir>/member/snap/*.ckpt          checkpoints
//	<data-dir>/member/snap/db/             keeps etcd from starting here
//	<data-dir>/member/snap/keys.index      the key index, for faster startup
//	<data-dir>/member/snap/raftlog.mark    how far the raft log was applied
//	<data-dir>/member/revlog/*.seg, *.idx  values and their sidecars
//	<data-dir>/member/revlog-*/            the same, received from another member;
//	                                       the checkpoint names the directory
type paths struct{ memberDir, walDir, snapDir, revlogDir string }

func newPaths(cfg *config.Config) paths {
	d := datadir.Of(cfg.DataDir, cfg.WALDir)
	return paths{
		memberDir: d.Member,
		walDir:    d.WAL,
		snapDir:   d.Checkpoints,
		revlogDir: path.Join(d.Member, revlog.DefaultDirName),
	}
}

// recovered is the state read from disk, or a new member's initial state.
type recovered struct {
	paths
	lock      io.Closer
	ring      *keyring.Ring // nil without encryption
	repair    *repair.Manager
	memberID  base.MemberID
	clusterID base.ClusterID
	// firstRevision is the revision of the key space before the first raft log entry, or 0 if it is unknown.
	firstRevision int64
	origin        base.Origin

	machine     *state.Machine
	log         *revlog.Log
	wal         *wal.WAL
	replay      wal.Replay
	checkpoints []checkpointer.Kept
	sections    []checkpoint.Section // from the newest checkpoint
	history     int64                // the revision from which the revision log has every change, or 0 if that is unknown
	applied     base.Index
	appliedTerm base.Term
	isNew       bool
	lostDB      bool           // the raft log is etcd's, and its snapshot records have no checkpoints
	plan        bootstrap.Plan // set for a new member
}

// close closes everything in reverse order.
func (r *recovered) close() error {
	var all []error
	if r.machine != nil && r.machine.KV != nil {
		r.machine.KV.Close()
	}
	if r.log != nil {
		all = append(all, r.log.Close())
	}
	if r.wal != nil {
		all = append(all, r.wal.Close())
	}
	if r.lock != nil {
		all = append(all, r.lock.Close())
	}
	return errors.Join(all...)
}

// recoverer recovers or bootstraps a member. The state and the raft log are consistent because a checkpoint
// records the exact segment lengths and the applied index in one file. The log is opened at that index, and
// later entries are replayed.
type recoverer struct {
	cfg        *config.Config
	records    *scrub.Records // nil without --self-repair
	fs         vfs.FS
	clock      clock.Clock
	logger     *zap.Logger
	lookup     config.Lookup
	lookupSRV  LookupSRV
	dialPeer   DialFunc
	peerTLS    func() *tls.Config
	lockDB     LockDB
	getenv     func(name string) string
	runProgram keyring.RunFunc
	notify     func(state string) error
	repairing  func()
	calls      *peerapi.Calls
	sizes      Sizes
	onWrite    func(int, time.Duration)
	onSync     func(time.Duration)

	newGenerationID func() base.GenerationID
	holdSignals     func(onSignal func()) (release func())

	backups      *backup.Repository // nil without --backup-url
	waiting      func(reason string)
	mayBootstrap bool            // the backup repository does not stand in the way of a bootstrap
	discovered   *bootstrap.Plan // the result of a discovery, which cannot be repeated
	flight       *flight         // nil without --peers
}

func (rc *recoverer) run(ctx context.Context) (*recovered, error) {
	r := &recovered{paths: newPaths(rc.cfg)}
	if err := rc.recover(ctx, r); err != nil {
		return nil, errors.Join(err, r.close())
	}
	return r, nil
}

func (rc *recoverer) recover(ctx context.Context, r *recovered) error {
	dirs := datadir.Of(rc.cfg.DataDir, rc.cfg.WALDir)
	if err := dirs.CheckFinished(rc.fs); err != nil {
		return err
	}
	if err := dirs.CheckWALDir(rc.fs); err != nil {
		return err
	}
	if err := rc.awaitBackupsEarly(ctx, dirs); err != nil {
		return err
	}
	if err := rc.adoptEtcd(ctx, r); err != nil {
		return err
	}
	if err := rc.claim(r); err != nil {
		return err
	}
	if err := rc.checkOwner(); err != nil {
		return err
	}
	// A directory without data stays usable for etcd until createLog, in case the bootstrap fails.
	if wal.Exist(rc.fs, dirs.WAL) || dirs.HasCheckpoint(rc.fs) {
		if err := rc.keepEtcdOut(); err != nil {
			return err
		}
	}
	if r.ring == nil { // already open after an adoption
		if err := rc.checkKeyringNotLost(r); err != nil {
			return err
		}
		if err := rc.openKeyring(ctx, r); err != nil {
			return err
		}
	}
	r.repair = rc.newRepair(r)
	return r.repair.Open(ctx, func() error {
		claimed := *r
		err := rc.open(ctx, r)
		if err != nil {
			r.lock = nil // it stays locked
			err = errors.Join(err, r.close())
			*r = claimed
		}
		return err
	})
}

// open opens the files in a locked directory, or creates them for a new member.
func (rc *recoverer) open(ctx context.Context, r *recovered) error {
	ck, older, err := checkpoint.Load(r.files(rc.fs), r.snapDir, rc.logger)
	if err != nil && !errors.Is(err, checkpoint.ErrNone) {
		return err
	}
	r.isNew = !wal.Exist(rc.fs, r.walDir)
	if r.isNew {
		if err := rc.checkNew(r, ck); err != nil {
			return err
		}
		if r.plan, err = rc.planBootstrap(ctx); err != nil {
			return err
		}
		if err := rc.createLog(r); err != nil {
			return err
		}
	}
	if rc.cfg.WALDir != "" {
		if err := vfs.SyncParents(rc.fs, r.walDir); err != nil {
			return err
		}
	}
	if r.checkpoints, err = keptCheckpoints(ck, older); err != nil {
		return err
	}
	if n := len(r.checkpoints); n > 0 {
		r.revlogDir = path.Join(r.memberDir, r.checkpoints[n-1].Manifest.DirName())
	}
	if ck != nil {
		r.applied, r.appliedTerm, r.sections = ck.Applied, ck.AppliedTerm, ck.Sections
		r.history = checkpointer.HistoryOf(ck)
	}
	if err := rc.openBoth(r, ck); err != nil {
		return err
	}
	if err := rc.removeReplaced(r); err != nil {
		return err
	}
	if ck == nil && r.origin.Joined != nil {
		r.machine.Generation.Join(*r.origin.Joined)
	} else if ck == nil && r.origin.Reason == "" { // etcd wrote this log, and its database was lost
		r.machine.Generation.Join(base.Lineage{})
	}
	if r.isNew {
		return nil
	}
	r.scanGeneration()
	rc.logger.Info("restarting local member",
		zap.Stringer("cluster-id", r.clusterID), zap.Stringer("local-member-id", r.memberID),
		zap.Uint64("commit-index", r.replay.HardState.GetCommit()),
		zap.Uint64("applied-index", uint64(r.applied)), zap.Int("entries-to-apply", len(r.replay.Entries)))
	// A checkpoint does not prove that the first startup got anywhere, because it may be of the empty state. An
	// encrypted member takes such a checkpoint to store a copy of its keyring.
	nothingCommitted := r.applied == 0 && r.replay.HardState.GetCommit() == 0
	switch {
	case rc.flight != nil: // Autopilot finds the other members, or discards a raft log that stays empty.
	case rc.cfg.ForceNewCluster:
		return rc.forceNewCluster(ctx, r)
	case nothingCommitted && rc.cfg.Cluster.State == config.StateNew:
		return rc.repeatBootstrap(ctx, r)
	case nothingCommitted && rc.cfg.Cluster.State == config.StateExisting && len(r.replay.Entries) == 0:
		rc.repeatJoin(ctx, r)
	}
	return nil
}

// checkNew returns an error if a member has other files but no raft log. The raft log is always created first, so
// such a member has either lost its log or keeps it on a disk that is not mounted.
func (rc *recoverer) checkNew(r *recovered, ck *checkpoint.Checkpoint) error {
	names, err := rc.fs.List(r.memberDir)
	if err != nil {
		return err
	}
	if ck == nil && !slices.ContainsFunc(names, revlog.IsDirName) {
		return nil
	}
	return fmt.Errorf(
		"there is data of a member in %s, but %w in %s: bring the raft log back (is its disk mounted?); "+
			"if it is gone, remove this member from the cluster and add it again with an empty data directory, "+
			"or, if it is the only member, restore a backup or run `etcdutl recover`",
		r.memberDir,
		errNoRaftLog,
		r.walDir,
	)
}

var errNoRaftLog = errors.New("no raft log")

// claim locks the directory for this process.
func (rc *recoverer) claim(r *recovered) (err error) {
	for _, dir := range []string{r.memberDir, r.snapDir} {
		if err := rc.makeDir(dir); err != nil {
			return fmt.Errorf("cannot access data directory: %w", err)
		}
	}
	if err := vfs.SyncParents(rc.fs, path.Clean(rc.cfg.DataDir)); err != nil {
		return err
	}
	lock := path.Join(r.memberDir, "LOCK")
	r.lock, err = rc.fs.Lock(lock)
	switch {
	case errors.Is(err, vfs.ErrLocked):
		cause := fmt.Sprintf("data directory %s is in use by another process%s", rc.cfg.DataDir, fileHolder(lock))
		return &errs.Advice{
			Err:   fmt.Errorf("%s: %w", cause, err),
			Cause: cause,
			Next:  "stop it, or choose another --data-dir",
		}
	case err != nil:
		return fmt.Errorf("cannot lock data directory: %w", err)
	}
	// The last process may have been killed right after it had renamed a checkpoint.
	return rc.fs.SyncDir(r.snapDir)
}

// keepEtcdOut creates the guard that keeps etcd from starting on the data directory. A full disk is
// not an error, because the member has to start before it can free any space.
func (rc *recoverer) keepEtcdOut() error {
	dirs := datadir.Of(rc.cfg.DataDir, rc.cfg.WALDir)
	err := dirs.Guard(rc.fs)
	if errors.Is(err, datadir.ErrNoGuard) || errors.Is(err, vfs.ErrNoSpace) {
		rc.logger.Warn("starting without the guard against etcd; never start etcd on this data directory",
			zap.String("path", dirs.DB()), zap.Error(err))
		return nil
	}
	if err != nil {
		return err
	}
	return dirs.Unfence(rc.fs) // the fence is left behind if an adoption was interrupted at its very end
}

// checkOwner returns an error if the directory contains etcd's database. That happens if etcd was started here
// while the guard was missing. Adopting that database would discard the checkpoints.
func (rc *recoverer) checkOwner() error {
	if d := datadir.Of(rc.cfg.DataDir, rc.cfg.WALDir); d.HasDB(rc.fs) {
		return fmt.Errorf("data directory %s is Keelson's, but another program, such as etcd, made %s in it: "+
			"move that file away, or run `etcdutl adopt` if that program has since served clients as this member",
			rc.cfg.DataDir, d.DB())
	}
	return nil
}

// removeReplaced completes a snapshot installation that a power loss interrupted. It removes the checkpoints
// that refer to other revision logs, and then those logs. They are no longer usable, because this member never
// had the raft entries that follow them.
func (rc *recoverer) removeReplaced(r *recovered) error {
	own := path.Base(r.revlogDir)
	of := func(k checkpointer.Kept) bool { return k.Manifest.DirName() == own }
	if first := slices.IndexFunc(r.checkpoints, of); first > 0 {
		r.checkpoints = r.checkpoints[first:]
		if err := checkpoint.Purge(rc.fs, r.snapDir, len(r.checkpoints)); err != nil {
			return err
		}
	}
	removed, err := revlog.RemoveOthers(rc.fs, r.memberDir, own)
	if len(removed) > 0 {
		rc.logger.Info("removed revision logs that no checkpoint names", zap.Strings("directories", removed))
	}
	return err
}

// makeDir creates a directory durably.
func (rc *recoverer) makeDir(dir string) error {
	if err := rc.fs.MkdirAll(dir); err != nil {
		return err
	}
	return rc.fs.SyncDir(path.Dir(dir))
}

// openBoth opens the stores and the raft log. It does so in parallel unless a failure of one would
// make the other's writes wrong:
//
//	no checkpoint        The raft log comes first. It must be complete, because the stores then
//	                     start empty and delete their files.
//	snapshot received    The stores come first. The raft log may be older, and must drop its
//	                     entries in favor of the snapshot only if the snapshot is complete.
func (rc *recoverer) openBoth(r *recovered, ck *checkpoint.Checkpoint) error {
	switch {
	case r.isNew:
		return rc.openStores(r, ck)
	case ck == nil:
		if err := rc.openLog(r, ck); err != nil {
			return err
		}
		return rc.openStores(r, ck)
	case r.justReceived():
		if err := rc.openStores(r, ck); err != nil {
			return err
		}
		return rc.openLog(r, ck)
	}
	var both errgroup.Group
	both.Go(func() error { return rc.openStores(r, ck) })
	both.Go(func() error { return rc.openLog(r, ck) })
	return both.Wait()
}

// justReceived reports whether the state may come from a received snapshot that the raft log has not recorded yet.
func (r *recovered) justReceived() bool {
	n := len(r.checkpoints)
	var previous revlog.Manifest
	if n > 1 {
		previous = r.checkpoints[n-2].Manifest
	}
	return n > 0 && r.checkpoints[n-1].Manifest.JustReceived(previous)
}

// openStores opens the revision log and creates the stores.
func (rc *recoverer) openStores(r *recovered, ck *checkpoint.Checkpoint) (err error) {
	start := rc.clock.Now()
	r.machine = state.NewMachine(minLeaseTTL(rc.cfg), rc.cfg.Cluster.MaxLearners)
	opts := revlog.Options{
		FS:           rc.fs,
		Keys:         r.ring.Keys(),
		Dir:          r.revlogDir,
		Logger:       rc.logger,
		Clock:        rc.clock,
		NoSync:       rc.cfg.Storage.UnsafeNoFsync,
		SegmentBytes: rc.sizes.RevlogSegmentBytes,
		TailBytes:    rc.sizes.RevlogTailBytes,
		Repair:       recordSource(rc.records),
	}
	if ck != nil {
		opts.Older = make([]revlog.Manifest, len(r.checkpoints)-1)
		for i := range opts.Older {
			opts.Older[i] = r.checkpoints[i].Manifest
		}
	}
	kv := mvcc.Config{
		Logger:       rc.logger,
		HashMaxBytes: hashedBytes(rc.cfg),
		RunBytes:     int(planMemory(rc.cfg).sortRun),
		FS:           r.files(rc.fs),
		IndexFile:    path.Join(r.snapDir, mvcc.IndexFileName),
	}
	if r.log, err = r.machine.Open(ck, opts, kv); err != nil {
		return err
	}
	rc.logger.Info(
		"opened backend db",
		zap.String("path", r.revlogDir),
		zap.Duration("took", rc.clock.Now().Sub(start)),
	) // etcd's text
	return nil
}

// maxHashedBytes limits the data that a compaction hashes for the comparison between members.
const maxHashedBytes = 256 << 20

// minLeaseTTL returns the minimum lease TTL in seconds. It is one and a half election timeouts, rounded as in
// etcd, so that a leader change does not expire a lease.
func minLeaseTTL(cfg *config.Config) int64 {
	ticks := 3 * cfg.Raft.ElectionTicks() / 2
	d := time.Duration(ticks) * cfg.Raft.Heartbeat()
	return int64((d + time.Second - 1) / time.Second)
}

func keptCheckpoints(
	newest *checkpoint.Checkpoint,
	older []*checkpoint.Checkpoint,
) (kept []checkpointer.Kept, err error) {
	if newest == nil {
		return nil, nil
	}
	for _, ck := range append([]*checkpoint.Checkpoint{newest}, older...) {
		m, err := revlog.ParseManifest(ck.Log)
		if err != nil {
			return nil, err
		}
		kept = append(kept, checkpointer.Kept{Applied: ck.Applied, Manifest: m})
	}
	slices.Reverse(kept)
	return kept, nil
}

func (rc *recoverer) walOptions(r *recovered) wal.Options {
	return wal.Options{
		FS:           rc.fs,
		Keys:         r.ring.Keys(),
		Dir:          r.walDir,
		SegmentBytes: rc.sizes.WALSegmentBytes,
		MaxFiles:     int(rc.cfg.Storage.MaxWALs),
		NoSync:       rc.cfg.Storage.UnsafeNoFsync,
		Logger:       rc.logger,
		Clock:        rc.clock,
		OnWrite:      rc.onWrite,
		OnSync:       rc.onSync,
	}
}

// openLog opens the raft log, starting at the checkpoint.
func (rc *recoverer) openLog(r *recovered, ck *checkpoint.Checkpoint) (err error) {
	from := wal.Position{Index: r.applied, Term: r.appliedTerm}
	if ck != nil {
		from.ConfState = &raftpb.ConfState{}
		if err := proto.Unmarshal(ck.ConfState, from.ConfState); err != nil {
			return fmt.Errorf("checkpoint %d: configuration: %w", ck.Applied, err)
		}
	}
	// Without syncs the state may be newer than the log after a power cut.
	if !rc.cfg.Storage.UnsafeNoFsync {
		from.Followed = !r.justReceived() && !r.lostDB
		if from.Mark, err = wal.ReadMark(rc.fs, path.Join(r.snapDir, wal.MarkName)); err != nil {
			rc.logger.Warn(
				"cannot tell how far the raft log was applied; checking less strictly that it matches the checkpoint",
				zap.Error(err),
			)
		}
	}
	if r.wal, r.replay, err = wal.Open(rc.walOptions(r), from); err != nil {
		return err
	}
	if term, stored := uint64(r.appliedTerm), r.replay.HardState; stored.GetTerm() < term {
		// A repair has fetched a snapshot from a later term, in which this member has not voted.
		r.replay.HardState = &raftpb.HardState{Term: &term, Vote: proto.Uint64(0), Commit: proto.Uint64(stored.GetCommit())}
	}
	var meta pb.Metadata
	if err := proto.Unmarshal(r.replay.Metadata, &meta); err != nil {
		return fmt.Errorf("raft log in %s: metadata: %w", r.walDir, err)
	}
	r.memberID, r.clusterID = base.MemberID(meta.GetNodeID()), base.ClusterID(meta.GetClusterID())
	if r.origin, err = wal.ParseOrigin(r.replay.Metadata); err != nil {
		return err
	}
	r.firstRevision, err = wal.ParseFirstRevision(r.replay.Metadata)
	return err
}
