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

// raisedBy is added to revisions, so that they never go back for clients that watch or cache.
const raisedBy = 1_000_000_000

func (u *utl) backupRestoreCommand() *cobra.Command {
	var w wanted
	var r restoration
	var dryRun, keepRevisions bool
	cmd := &cobra.Command{
		Use:   "restore <url> --data-dir {output dir} [options]",
		Short: "Makes the data directory of a member of a new cluster from a backup",
		Long: "Makes the data directory of a member of a new cluster from the state at a time or a revision. " +
			"All members must be restored from the same revision.",
		Example: "  etcdutl backup restore s3://backups/prod-etcd --identity key.txt --at 2026-12-18T20:00:00Z --name m1 --data-dir /var/lib/etcd",
		Args:    cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error {
			from, m, err := u.openBackup(ctx, args[0], w)
			if err != nil {
				return err
			}
			fmt.Fprintf(u.Stdout, "will restore revision %d, written %s; %s later revisions are left out\n",
				m.Revision, momentText(m.Time), humanize.Comma(m.Newer))
			if !keepRevisions {
				r.bump = raisedBy
				fmt.Fprintf(u.Stdout, "revisions are raised by %s, the old ones count as compacted\n", humanize.Comma(raisedBy))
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
	f.BoolVar(&dryRun, "dry-run", false, "Only print what would be restored")
	f.BoolVar(
		&keepRevisions,
		"keep-revisions",
		false,
		"Do not raise the revisions. Clients that watch or cache can then miss changes",
	)
	f.Lookup("initial-cluster-token").Usage = "Initial cluster token. By default it has the revision: members with different ones refuse each other"
	return cmd
}

// importBackup builds the state of a new member from a moment of a repository.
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
