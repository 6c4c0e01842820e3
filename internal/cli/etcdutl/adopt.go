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

func adoptCommand(u *utl) *cobra.Command {
	var walDir, to string
	var undo bool
	cmd := &cobra.Command{
		Use:   "adopt <data-dir>",
		Short: "Converts an etcd data directory to Keelson's format",
		Long: `Converts the data directory of a stopped etcd 3.5 to 3.7 member to Keelson's
format. The member keeps its identity, its cluster and its raft state. The
server performs the same conversion when it starts on an etcd data directory.

The original files are moved to member/snap/etcd and <wal-dir>/etcd. With --to,
they stay where they are. Never start etcd on them once the converted member has
run: the same member could then vote twice.`,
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
	cmd.Flags().StringVar(&walDir, "wal-dir", "", "Path to the WAL directory, if it is outside the data directory")
	cmd.Flags().StringVar(&to, "to", "", "Write the converted member to this new or empty directory, leaving the "+
		"original unchanged")
	cmd.Flags().BoolVar(&undo, "undo", false, "Revert the directory to etcd's format (possible only until the "+
		"converted member first runs)")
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
	o.Keys = func(ctx context.Context, _ string) (*encryption.Keys, error) { return u.newKeys(ctx, target, false) }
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
