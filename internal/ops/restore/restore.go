package restore

import (
	"context"
	"errors"
	"fmt"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/state"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/etcddb"
)

// Target describes the member to build.
type Target struct {
	FS     vfs.FS
	Clock  clock.Clock
	Logger *zap.Logger
	// Dirs is where to build the member. Member, Checkpoints and WAL need not exist. The caller renames them
	// afterwards, and removes them after an error.
	Dirs datadir.Dirs
	// Keys creates the new member's keyring in Dirs.Member, which exists by then. It returns nil keys without
	// encryption.
	Keys func(ctx context.Context, dirs datadir.Dirs) (*encryption.Keys, error)
	// Plan describes the new cluster. The caller sets MemberID, ClusterID and Members, and the Reason, Parent and
	// BranchRevision of Origin.
	Plan bootstrap.Plan

	// At most one of the next three fields may be set. Each raises the revision, and older revisions then count as
	// compacted. Without them, the new cluster continues at the revision of the data.

	// Start returns the revision at which the new cluster starts. The result must be above the argument, which is
	// the highest revision of the data, including its compaction revision.
	Start func(revision int64) int64
	// StartRevision is for callers that already know that revision. It saves a pass over the records.
	StartRevision int64
	// Bump is added to the revision of the last record, like etcdutl's --bump-revision.
	Bump int64

	// Progress, if not nil, is called with the size of each converted record in bytes.
	Progress func(bytes int)
	// Converted, if not nil, is called after the last record. If it returns an error, the member is not completed.
	Converted func() error
}

// FromContent builds a member from the contents of a database. When it returns nil, all files and directories in
// t.Dirs are durable.
func FromContent(ctx context.Context, t Target, c *etcddb.Content) error {
	if t.Start == nil {
		return t.build(ctx, c)
	}
	revision, err := highestRevision(ctx, c)
	if err != nil {
		return err
	}
	return t.buildAfter(ctx, c, revision)
}

// highestRevision reads all records, and returns the revision that a member with this content would report.
func highestRevision(ctx context.Context, c *etcddb.Content) (int64, error) {
	// A compaction may have removed the last records, if they were deletions.
	highest := max(1, c.CompactRev, c.ScheduledRev)
	err := c.Records(func(rev base.Revision, _ bool, _ []byte) bool {
		highest = max(highest, rev.Main)
		return ctx.Err() == nil
	})
	return highest, errors.Join(err, ctx.Err())
}

// buildAfter builds a member from content whose highest revision is known.
func (t Target) buildAfter(ctx context.Context, c *etcddb.Content, revision int64) error {
	if t.Start != nil {
		t.StartRevision = t.Start(revision)
		if t.StartRevision <= revision {
			return fmt.Errorf("the new cluster cannot start at revision %d, because the data already has revision %d",
				t.StartRevision, revision)
		}
	}
	return t.build(ctx, c)
}

// build writes all files of the member. It ignores t.Start.
func (t Target) build(ctx context.Context, c *etcddb.Content) error {
	if err := c.CheckVersions(config.Version); err != nil {
		return err
	}
	if err := t.FS.MkdirAll(t.Dirs.Checkpoints); err != nil {
		return err
	}
	keys, err := t.Keys(ctx, t.Dirs)
	if err != nil {
		return err
	}
	in, err := t.convert(ctx, c, keys)
	if err != nil {
		return err
	}
	// Use a revision of at least 2, because 1 would mean that no state, not even users, precedes the log.
	t.Plan.FirstRevision = max(in.Checkpoint.Revision, 2)
	t.Plan.Origin.Digest = in.Digest
	t.logChanges(in.Checkpoint.ScheduledCompact)
	if err := errors.Join(in.Log.Close(), in.Commit(t.Dirs.Checkpoints)); err != nil {
		return err
	}
	if err := t.Dirs.Guard(t.FS); err != nil {
		return err
	}
	if err := t.createRaftLog(keys); err != nil {
		return err
	}
	return t.syncDirs()
}

// convert writes the revision log, and prepares the checkpoint.
func (t Target) convert(ctx context.Context, c *etcddb.Content, keys *encryption.Keys) (*transfer.Incoming, error) {
	// The section tells the member that no entry before its checkpoint has claimed a generation.
	generation, err := new(state.GenerationStore).Section()
	if err != nil {
		return nil, err
	}
	if t.StartRevision > 0 {
		c = new(StartingAt(*c, t.StartRevision))
	}
	t.Logger.Info("Trimming membership information from the backend...")
	members := t.Plan.Members
	edit := transfer.Edit{Applied: base.Index(len(members)), Term: restoredTerm, Members: members, Bump: t.Bump}
	in, err := transfer.Import(ctx, transfer.Options{FS: t.FS, Keys: keys, StateDir: t.Dirs.Member}, c, edit, t.Progress)
	if err != nil {
		return nil, err
	}
	if t.Converted != nil {
		if err := t.Converted(); err != nil {
			return nil, errors.Join(err, in.Discard())
		}
	}
	in.Checkpoint.Sections = append(in.Checkpoint.Sections, generation)
	return in, nil
}

// logChanges logs the new revision and the new members with the same lines as etcd's etcdutl.
func (t Target) logChanges(compacted int64) {
	if t.Bump > 0 {
		t.Logger.Info("bumping latest revision", zap.Int64("latest-revision", compacted-t.Bump),
			zap.Int64("bump-amount", t.Bump), zap.Int64("new-latest-revision", compacted))
		t.Logger.Info("marking revision compacted", zap.Int64("revision", compacted))
	}
	for _, m := range t.Plan.Members {
		t.Logger.Info(
			"added member",
			zap.Stringer("cluster-id", t.Plan.ClusterID),
			zap.String("local-member-id", "0"),
			zap.Stringer("added-peer-id", m.ID),
			zap.Strings("added-peer-peer-urls", m.PeerURLs),
			zap.Bool("added-peer-is-learner", false),
		)
	}
}

// syncDirs makes the member's directories durable, and the paths that lead to them.
func (t Target) syncDirs() error {
	for _, dir := range []string{t.Dirs.Checkpoints, t.Dirs.Member} {
		if err := t.FS.SyncDir(dir); err != nil {
			return err
		}
	}
	if !t.Dirs.WALInside() {
		if err := vfs.SyncParents(t.FS, t.Dirs.WAL); err != nil {
			return err
		}
	}
	return vfs.SyncParents(t.FS, t.Dirs.Member)
}

// StartingAt returns the content with its revision raised to the given one, and all earlier revisions marked as
// compacted. It adds the same record as transfer.Edit.Bump. A bump would not do, because it counts from the last
// record, which a compaction may have removed.
func StartingAt(c etcddb.Content, revision int64) etcddb.Content {
	records := c.Records
	c.ScheduledRev = revision
	c.Records = func(yield func(base.Revision, bool, []byte) bool) error {
		more := true
		err := records(func(rev base.Revision, tombstone bool, payload []byte) bool {
			more = yield(rev, tombstone, payload)
			return more
		})
		if err == nil && more {
			yield(base.Revision{Main: revision}, false, nil)
		}
		return err
	}
	return c
}
