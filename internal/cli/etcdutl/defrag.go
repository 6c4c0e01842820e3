package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"keelson/internal/base/vfs"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/revlog"
)

func defragCommand(u *utl) *cobra.Command {
	var dataDir string
	cmd := &cobra.Command{
		Use:   "defrag",
		Short: "Defragments a data directory",
		Long: `Frees the disk space used by compacted revisions. The member must be stopped.
A running member reclaims this space automatically.`,
		RunE: u.body(func(ctx context.Context, _ []string) error {
			if err := u.defrag(ctx, dataDir); err != nil {
				//lint:ignore ST1005 etcd's text
				return fmt.Errorf("Failed to defragment etcd data[%s] (%w)", dataDir, err)
			}
			return nil
		}),
	}
	cmd.Flags().StringVar(&dataDir, "data-dir", "", "Path to the data directory of a stopped member (required)")
	requireDir(cmd, "data-dir")
	return cmd
}

// The missing method returns the error for a directory that has no checkpoint. If the directory has no member
// at all, the error is the same as etcd's.
func (u *utl) missing(p datadir.Dirs) error {
	if p.Guarded(u.FS) {
		return fmt.Errorf("%s holds no checkpoint", p.Checkpoints)
	}
	_, err := u.FS.Stat(p.DB())
	return err
}

func (u *utl) defrag(ctx context.Context, dataDir string) (err error) {
	u.FS = vfs.WithOwnerOf(u.FS, dataDir)
	p := datadir.Of(dataDir, "")
	if p.HasDB(u.FS) {
		return errors.New(
			"the directory was written by etcd: defragment it with that release's etcdutl, or start Keelson on it, " +
				"which drops the free space during the conversion",
		)
	}
	if !p.HasCheckpoint(u.FS) {
		return u.missing(p)
	}
	lock, err := u.lock(p)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	if err := u.unlock(ctx, p); err != nil {
		return err
	}
	lg := u.logger()
	ck, _, err := checkpoint.Load(u.files(), p.Checkpoints, lg)
	if err != nil {
		return err
	}
	manifest, err := revlog.ParseManifest(ck.Log)
	if err != nil {
		return err
	}
	dir := path.Join(p.Member, manifest.DirName())
	log, err := revlog.Open(
		revlog.Options{FS: u.FS, Keys: u.keys, Dir: dir, Logger: zap.NewNop(), Clock: u.Clock},
		manifest,
	)
	if err != nil {
		return err
	}
	return errors.Join(u.reclaim(ctx, p, ck, log, dir, lg), log.Close())
}

// reclaim rewrites all segments that contain dead records. The new checkpoint atomically replaces the
// checkpoint with the same index, so a crash leaves either the old state or the new state. Older
// checkpoints are removed, because they refer to the old segments.
func (u *utl) reclaim(
	ctx context.Context,
	p datadir.Dirs,
	ck *checkpoint.Checkpoint,
	log *revlog.Log,
	dir string,
	lg *zap.Logger,
) error {
	begin, before := u.Clock.Now(), log.Stats()
	lg.Info("defragmenting", append([]zap.Field{zap.String("path", dir)}, sizes(before.Bytes, before.LiveBytes)...)...)
	if err := finishCompaction(ck, log); err != nil {
		return err
	}
	if err := log.Rotate(); err != nil {
		return err
	}
	for more := true; more; {
		var err error
		if more, err = log.Reclaim(ctx, minDeadShare, nil); err != nil {
			return err
		}
	}
	manifest := log.Capture()
	if err := log.SyncTo(manifest); err != nil {
		return err
	}
	ck.Log = manifest.AppendTo(nil)
	if _, err := checkpoint.Write(u.files(), p.Checkpoints, ck); err != nil {
		return err
	}
	if err := checkpoint.Purge(u.FS, p.Checkpoints, 1); err != nil {
		return err
	}
	log.Publish().Release()
	log.Retain(manifest)
	after := log.Stats()
	lg.Info("finished defragmenting directory", append(append(append([]zap.Field{zap.String("path", dir)},
		zap.Int64("current-db-size-bytes-diff", after.Bytes-before.Bytes)), sizes(after.Bytes, after.LiveBytes)...),
		zap.Int64("current-db-size-in-use-bytes-diff", after.LiveBytes-before.LiveBytes),
		zap.Duration("took", u.Clock.Now().Sub(begin)))...)
	return nil
}

// minDeadShare is small enough to select every segment that has any dead records.
const minDeadShare = 1e-9

func sizes(bytes, inUse int64) []zap.Field {
	return []zap.Field{
		zap.Int64("current-db-size-bytes", bytes), zap.String("current-db-size", humanize.Bytes(uint64(bytes))),
		zap.Int64("current-db-size-in-use-bytes", inUse), zap.String("current-db-size-in-use", humanize.Bytes(uint64(inUse))),
	}
}

// compactSlice is the number of records in one step of a compaction.
const compactSlice = 10_000

// finishCompaction completes an interrupted compaction, so that the records it covers become dead. This is the
// only part of defrag that needs the key index.
func finishCompaction(ck *checkpoint.Checkpoint, log *revlog.Log) error {
	if ck.ScheduledCompact <= ck.CompactRev {
		return nil
	}
	hashes, _ := ck.Section(state.SectionHashes)
	store, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop(), HashMaxBytes: 1}, mvcc.Position{
		Revision: ck.Revision, CompactRev: ck.CompactRev, Scheduled: ck.ScheduledCompact, HashCache: hashes,
	})
	if err != nil {
		return err
	}
	defer store.Close()
	for store.CompactionPending() {
		if _, err := store.CompactStep(compactSlice); err != nil {
			return err
		}
	}
	at := store.Capture()
	ck.CompactRev, ck.ScheduledCompact = at.CompactRev, at.Scheduled
	return nil
}
