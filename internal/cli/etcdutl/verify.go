package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"

	"github.com/spf13/cobra"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

func verifyCommand(u *utl) *cobra.Command {
	var walDir string
	cmd := &cobra.Command{
		Use:   "verify <data-dir or snapshot>",
		Short: "Checks a snapshot or the files of a stopped member for corruption",
		Long: `Reads and verifies every byte of a snapshot or of a stopped member's data
directory, without changing anything. If the directory is encrypted and no key
is given, only the checksums are verified.`,
		Args: cobra.ExactArgs(1),
	}
	cmd.Flags().StringVar(&walDir, "wal-dir", "", "Path to the WAL directory, if it is outside the data directory")
	cmd.RunE = u.body(func(ctx context.Context, args []string) error {
		info, err := u.FS.Stat(args[0])
		switch {
		case err != nil:
			return err
		case info.IsDir:
			return u.verify(ctx, datadir.Of(args[0], walDir))
		}
		if err := u.verifySnapshot(ctx, args[0]); err != nil {
			return fmt.Errorf("%s cannot be restored: %w", args[0], err)
		}
		return nil
	})
	return cmd
}

// verifySnapshot checks everything that a restore needs.
func (u *utl) verifySnapshot(ctx context.Context, name string) error {
	s, err := u.status(ctx, name)
	if err != nil {
		return err
	}
	f, err := etcddb.Read(u.FS, name)
	if err != nil {
		return err
	}
	if err := errors.Join(f.CheckVersions(config.Version), f.Close()); err != nil {
		return err
	}
	_, err = fmt.Fprintf(
		u.Stdout,
		"snapshot: revision %d, keys %d, database %d bytes\nthe snapshot is intact\n",
		s.Revision,
		s.TotalKey,
		s.TotalSize,
	)
	return err
}

// verify checks all files, even after finding a damaged one, because the choice of repair depends on which
// files are intact.
func (u *utl) verify(ctx context.Context, p datadir.Dirs) error {
	if p.HasDB(u.FS) && !p.HasCheckpoint(u.FS) {
		return fmt.Errorf("%s was written by etcd: check its database with `etcdutl snapshot status %s`; "+
			"Keelson checks the remaining files when it starts on the directory", p.Data, p.DB())
	}
	if !wal.Exist(u.FS, p.WAL) {
		if !p.HasCheckpoint(u.FS) {
			return fmt.Errorf(
				"%s is not a member's data directory: there is no raft log in %s and no checkpoint in %s",
				p.Data,
				p.WAL,
				p.Checkpoints,
			)
		}
		fmt.Fprintf(u.Stdout, "wal: none in %s; if it is elsewhere, specify --wal-dir\n", p.WAL)
	}
	if u.keySource() == "" {
		keys, err := keyring.Describe(u.FS, p.Member)
		if len(keys) > 0 || err != nil {
			return u.verifySums(p, keys, err)
		}
	}
	if err := u.unlock(ctx, p); err != nil {
		return err
	}
	log, walErr := u.verifyWAL(p.WAL)
	newest, snapErr := u.verifyCheckpoints(p)
	err := errors.Join(walErr, snapErr)
	if err == nil {
		err = complete(p, log, newest)
	}
	if err != nil {
		return fmt.Errorf("the member's files are damaged:\n%w", err)
	}
	fmt.Fprintln(u.Stdout, "all files are intact")
	return nil
}

// The complete function checks that the raft log continues where the newest checkpoint ends or, if there is no
// checkpoint, that the log starts at the first entry.
func complete(p datadir.Dirs, log wal.Summary, newest *checkpoint.Checkpoint) error {
	applied := base.Index(0)
	if newest != nil {
		applied = newest.Applied
	}
	if log.FirstIndex > applied+1 {
		return fmt.Errorf("raft log %s begins at entry %d, but the state of %s ends at %d",
			p.WAL, log.FirstIndex, p.Checkpoints, applied)
	}
	return nil
}

func (u *utl) verifyWAL(dir string) (wal.Summary, error) {
	sum, err := wal.Decrypt(u.FS, dir, u.keys, nil)
	if err != nil {
		return sum, err
	}
	member, cluster, err := wal.ParseMetadata(sum.Metadata)
	if err != nil {
		return sum, fmt.Errorf("raft log %s: %w", dir, err)
	}
	fmt.Fprintf(u.Stdout, "wal: member %s of cluster %s, files %d, records %d, entries %d to %d, commit %d\n",
		member, cluster, len(sum.Segments), sum.Records, sum.FirstIndex, sum.LastIndex, sum.HardState.GetCommit())
	if sum.Torn != "" {
		fmt.Fprintf(u.Stdout, "wal: an incomplete write at the end will be truncated at the next startup: %s\n", sum.Torn)
	}
	return sum, nil
}

// verifyCheckpoints verifies the checkpoints and returns the newest intact one, or nil. It also verifies the
// revision log, because only a checkpoint records its length.
func (u *utl) verifyCheckpoints(p datadir.Dirs) (newest *checkpoint.Checkpoint, err error) {
	all, err := u.checkpoints(p.Checkpoints)
	for _, c := range all {
		fmt.Fprintf(u.Stdout, "checkpoint: applied %d, revision %d\n", c.Applied, c.Revision)
	}
	if len(all) == 0 {
		fmt.Fprintln(u.Stdout, "checkpoint: none")
		return nil, err
	}
	err = errors.Join(err, u.verifyRevlog(p.Member, all[0]))
	u.verifyIndex(p)
	return all[0], err
}

// verifyIndex checks the index file. Corruption there is only a warning, because the member ignores a damaged
// index file at startup.
func (u *utl) verifyIndex(p datadir.Dirs) {
	info, err := mvcc.WalkIndexFile(u.files(), indexFile(p), func([]byte, []keyindex.Old, mvcc.Entry) error { return nil })
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		fmt.Fprintf(u.Stdout, "index: damaged, will be rebuilt at the next startup: %v\n", err)
	default:
		fmt.Fprintf(u.Stdout, "index: keys %d, records %d, up to revision %d\n", info.Keys, info.Versions, info.Revision)
	}
}

func indexFile(p datadir.Dirs) string { return path.Join(p.Checkpoints, mvcc.IndexFileName) }

// checkpoints returns the intact checkpoints, newest first. The returned error describes the damaged checkpoints.
func (u *utl) checkpoints(dir string) (good []*checkpoint.Checkpoint, err error) {
	indexes, err := checkpoint.List(u.FS, dir)
	if err != nil {
		return nil, err
	}
	for _, applied := range indexes {
		c, readErr := checkpoint.Read(u.files(), path.Join(dir, checkpoint.FileName(applied)))
		if readErr != nil {
			err = errors.Join(err, readErr)
			continue
		}
		good = append(good, c)
	}
	return good, err
}

func (u *utl) verifyRevlog(memberDir string, c *checkpoint.Checkpoint) error {
	manifest, err := revlog.ParseManifest(c.Log)
	if err != nil {
		return fmt.Errorf("checkpoint of applied index %d: %w", c.Applied, err)
	}
	var records, bytes int64
	var last base.Revision
	err = revlog.Walk(
		u.FS,
		u.keys,
		path.Join(memberDir, manifest.DirName()),
		manifest,
		func(_ string, _ int64, r revlog.Record) error {
			records++
			bytes += int64(len(r.KV))
			last = r.Rev
			return nil
		},
	)
	if err != nil {
		return err
	}
	fmt.Fprintf(u.Stdout, "revlog: segments %d, records %d, payload %d bytes, up to revision %s\n",
		len(manifest.Segments), records, bytes, last)
	return nil
}
