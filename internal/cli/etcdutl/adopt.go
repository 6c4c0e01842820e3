package etcdutl

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"keelson/internal/base/vfs"
	"keelson/internal/ops/adopt"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
)

func (u *utl) adoptCommand() *cobra.Command {
	var walDir, to string
	var undo bool
	cmd := &cobra.Command{
		Use:   "adopt <data-dir>",
		Short: "Makes a data directory of etcd one of Keelson",
		Long: "Makes the data directory of a stopped member of etcd 3.5 to 3.7 one of Keelson: the same member of the same cluster,\n" +
			"with everything it had promised to the others. The server does the same when it is started on such a directory. The\n" +
			"original is kept in the directory etcd of member/snap and of the raft log, or, with --to, where it is. Never start etcd\n" +
			"on it again after the member has run: it would vote and answer for the same member twice.",
		Args: cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error {
			source := datadir.Of(args[0], walDir)
			o := adopt.Options{
				FS:       vfs.WithOwnerOf(u.FS, source.DB()),
				Clock:    u.Clock,
				Logger:   u.logger(),
				Source:   source,
				To:       to,
				LockDB:   u.LockDB,
				Patience: u.timeout,
			}
			o.HoldSignals = u.HoldSignals
			if undo {
				return adopt.Undo(o)
			}
			return u.adopt(ctx, o)
		}),
	}
	cmd.Flags().StringVar(&walDir, "wal-dir", "", "Raft log outside of the data directory")
	cmd.Flags().StringVar(&to, "to", "", "Empty or new directory for the adopted member; the original is left alone")
	cmd.Flags().BoolVar(&undo, "undo", false, "Give the directory back to etcd, as long as the adopted member has not run")
	cmd.MarkFlagsMutuallyExclusive("to", "undo")
	for _, name := range []string{"wal-dir", "to"} {
		if err := cmd.MarkFlagDirname(name); err != nil {
			panic(err) // the flag is defined above
		}
	}
	return cmd
}

func (u *utl) adopt(ctx context.Context, o adopt.Options) error {
	target := o.Source
	if o.To != "" {
		target = datadir.Of(o.To, "")
	}
	u.FS = o.FS
	o.Keys = func(ctx context.Context, _ string) (*encryption.Keys, error) { return u.newKeys(ctx, target) }
	o.Step = func(what string, bytes int64) (func(int), func()) {
		bar := u.progress(what, bytes)
		return bar.add, bar.end
	}
	got, err := adopt.Run(ctx, o)
	if err != nil {
		return err
	}
	compacted := ""
	if got.Compacted >= 0 {
		compacted = fmt.Sprintf(", compacted %d", got.Compacted)
	}
	_, err = fmt.Fprintf(
		u.Stdout,
		"adopted %s: member %s of cluster %s, term %d, revision %d%s\nthe original is in %s and %s\n",
		target.Data,
		got.Member,
		got.Cluster,
		got.Term,
		got.Revision,
		compacted,
		got.Original.Checkpoints,
		got.Original.WAL,
	)
	if err == nil && o.To != "" && !o.Source.WALInside() {
		_, err = fmt.Fprintf(u.Stdout, "the new raft log is in %s: start Keelson without --wal-dir\n", target.WAL)
	}
	return err
}
