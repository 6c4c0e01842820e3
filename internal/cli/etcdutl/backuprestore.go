package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"path"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"keelson/internal/consensus/bootstrap"
	"keelson/internal/ops/backup"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/datadir"
)

// revisionBump is added to the revision of a restored cluster, so that clients that watch or cache never see the
// revision go backward.
const revisionBump = 1_000_000_000

func (u *utl) backupRestoreCommand() *cobra.Command {
	var w wanted
	var r restoration
	var dryRun, keepRevisions bool
	cmd := &cobra.Command{
		Use:   "restore <url> --data-dir {output dir} [options]",
		Short: "Restores a backup to a new data directory",
		Long: `Creates the data directory for a member of a new cluster from a backup, as of a
given time or revision. Restore all members from the same revision.`,
		Example: `  etcdutl backup restore s3://backups/prod-etcd --identity key.txt \
    --at 2026-12-18T20:00:00Z --name m1 --data-dir /var/lib/etcd`,
		Args: cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error {
			from, m, err := u.openBackup(ctx, args[0], w)
			if err != nil {
				return err
			}
			fmt.Fprintf(u.Stdout, "will restore revision %d, written %s; %s later revisions are left out\n",
				m.Revision, momentText(m.Time), humanize.Comma(m.Newer))
			if !keepRevisions {
				r.bump = revisionBump
				fmt.Fprintf(u.Stdout, "revisions are raised by %s, the old ones count as compacted\n", humanize.Comma(revisionBump))
			}
			if r.token == "" {
				// Members that were restored from different revisions must not form a cluster.
				r.token = fmt.Sprintf("restored-r%d", m.Revision)
			}
			fmt.Fprintf(u.Stdout, "on the other members use --revision %d\n", m.Revision)
			if dryRun {
				return nil
			}
			return u.restore(
				ctx,
				args[0],
				r,
				func(ctx context.Context, p datadir.Dirs, plan bootstrap.Plan) (*transfer.Incoming, error) {
					return u.importBackup(ctx, from, m, p, r, plan)
				},
			)
		}),
	}
	w.flags(cmd)
	r.memberFlags(cmd, "")
	f := cmd.Flags()
	f.BoolVar(&dryRun, "dry-run", false, "Show what would be restored without restoring it")
	f.BoolVar(
		&keepRevisions,
		"keep-revisions",
		false,
		"Do not bump the revisions. Clients that watch or cache keys may then miss changes",
	)
	f.Lookup("initial-cluster-token").Usage = "Initial cluster token. The default includes the revision, so that " +
		"members restored from different revisions cannot form a cluster"
	return cmd
}

// importBackup builds the state of a new member from a point in time in a backup repository.
func (u *utl) importBackup(
	ctx context.Context,
	from *backup.Reader,
	m backup.Moment,
	p datadir.Dirs,
	r restoration,
	plan bootstrap.Plan,
) (*transfer.Incoming, error) {
	s, _, err := u.fetchBackup(ctx, from, m, path.Join(p.Member, "backup"))
	if err != nil {
		return nil, err
	}
	in, err := u.importContent(ctx, p, &s.Content, s.Bytes(), r, plan)
	if failed := s.Close(); failed != nil && err == nil {
		return nil, errors.Join(failed, in.Discard())
	}
	return in, err
}
