package etcdutl

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"keelson/internal/base/safetext"
	"keelson/internal/base/vfs"
	"keelson/internal/cli/backuplist"
	"keelson/internal/ops/backup"
)

func backupCommand(u *utl) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup <subcommand>",
		Short: "Lists, verifies and restores automatic backups",
		Long: `Reads a repository of automatic backups. The URL is file:///DIRECTORY or
s3://BUCKET/PREFIX, as in the server's --backup-url. S3 credentials come from
the AWS_* environment variables, the shared credentials file or the instance
role.

` + pointHelp,
		// Without these two fields, a mistyped subcommand would print the help and succeed.
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		backupKeygenCommand(u),
		backupListCommand(u),
		backupVerifyCommand(u),
		backupRestoreCommand(u),
		backupExportCommand(u),
	)
	return cmd
}

const pointHelp = `A point is "latest", GENERATION, GENERATION:REVISION or, as "backup list" prints
it, GENERATION:REVISION@INDEX. --at, --ago and --rev select a point too, and can
be combined with a GENERATION.`

// keyPath is a flag that names a key file. It rejects the empty string, because an unset shell variable must not
// turn off the check of the signatures.
type keyPath string

func (p *keyPath) String() string { return string(*p) }
func (p *keyPath) Type() string   { return "string" }

func (p *keyPath) Set(name string) error {
	if name == "" {
		return errors.New("the path is empty")
	}
	*p = keyPath(name)
	return nil
}

func identityFlag(cmd *cobra.Command, p *keyPath) {
	cmd.Flags().Var(p, "identity", "Path to the restore key, which decrypts the backups and checks their signatures")
}

// repository is a backup repository together with its catalog.
type repository struct {
	*backup.Repository
	catalog *backup.Catalog
	signed  bool // whether a key checks the signatures
}

// openRepository reads the catalog of a repository. The identity is empty if there is no restore key.
func (u *utl) openRepository(ctx context.Context, url string, identity keyPath) (*repository, error) {
	store, err := backup.OpenStore(url, backup.Outside{FS: u.FS, Clock: u.Clock})
	if err != nil {
		return nil, err
	}
	var key *backup.Key
	if identity != "" {
		key, err = backup.ReadRestoreKey(u.FS, string(identity))
		if err != nil {
			return nil, err
		}
	}
	r := &repository{Repository: backup.NewRepository(store, key), signed: key != nil}
	r.catalog, err = r.Catalog(ctx)
	return r, err
}

// selection holds the flags of the commands that read the data at a restore point.
type selection struct {
	moment   backuplist.Flags
	identity keyPath
	tempDir  string
}

// register adds the flags to a command. The last argument describes the default of --temp-dir.
func (s *selection) register(cmd *cobra.Command, defaultTempDir string) {
	s.moment.Register(cmd.Flags())
	identityFlag(cmd, &s.identity)
	cmd.Flags().StringVar(&s.tempDir, "temp-dir", "",
		"Directory for temporary files, which are encrypted (default: "+defaultTempDir+")")
}

// openSelection opens the repository and parses the selector in the arguments URL [POINT].
func (u *utl) openSelection(ctx context.Context, s *selection, args []string) (*repository, backup.Selector, error) {
	point := ""
	if len(args) > 1 {
		point = args[1]
		if point == "" {
			return nil, backup.Selector{}, failf(exitArguments, "the restore point is empty; for the newest, use latest")
		}
	}
	selector, err := s.moment.Selector(point, u.Clock.Now())
	if err != nil {
		return nil, selector, &failure{exitArguments, err}
	}
	r, err := u.openRepository(ctx, args[0], s.identity)
	return r, selector, err
}

// resolve finds the restore point of a selector, and prints the warnings about it.
func (u *utl) resolve(ctx context.Context, r *repository, s backup.Selector) (backup.Resolution, error) {
	unverified := func(g *backup.Generation) bool { return g.Unverified }
	if s.Generation == "" && slices.ContainsFunc(r.catalog.Generations, unverified) {
		// Anyone who can write to the store could add a plaintext generation that claims to replace a signed one.
		return backup.Resolution{}, backup.ErrKeyNeeded
	}
	found, err := r.Resolve(ctx, r.catalog, s, u.Clock.Now())
	if err != nil {
		return found, err
	}
	for _, warning := range found.Warnings {
		u.warnf("%s", warning)
	}
	if !r.signed {
		u.warnf(backuplist.NotAuthenticated)
	}
	return found, nil
}

// warnf prints a warning. It escapes the text, which may come from a repository.
func (u *utl) warnf(format string, args ...any) {
	fmt.Fprintf(u.Stderr, "Warning: %s\n", safetext.Escape(fmt.Sprintf(format, args...)))
}

// interruptible is like u.body, but a signal cancels the context and takes effect only after the function has
// returned, so that the function can remove its temporary files.
func (u *utl) interruptible(run func(context.Context, []string) error) func(*cobra.Command, []string) error {
	return u.body(func(ctx context.Context, args []string) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if u.HoldSignals != nil {
			release := u.HoldSignals(cancel)
			defer release()
		}
		return run(ctx, args)
	})
}

// tempName returns an unpredictable name for a temporary directory. The parent defaults to TMPDIR.
func (u *utl) tempName(parent string) (string, error) {
	parent = filepath.ToSlash(cmp.Or(parent, os.TempDir()))
	if _, err := u.FS.Stat(parent); err != nil {
		return "", fmt.Errorf("the directory for temporary files cannot be used: %w", err)
	}
	return path.Join(parent, "etcdutl-"+rand.Text()), nil
}

// withState fetches the state at a restore point into a new directory below tempDir, passes it to the given
// function, and removes the directory.
func (u *utl) withState(
	ctx context.Context,
	r *repository,
	p backup.Point,
	tempDir string,
	use func(*backup.State) error,
) error {
	dir, err := u.tempName(tempDir)
	if err != nil {
		return err
	}
	s, err := r.Open(ctx, p, u.FS, dir)
	if err != nil {
		return err
	}
	for _, damage := range s.Skipped {
		u.warnf("%v; the same state was rebuilt from other files", damage)
	}
	next, err := r.UsersChangeAfter(ctx, s)
	if next != nil {
		later := backup.Point{Generation: p.Generation, Revision: next.To.Revision, Index: next.To.Index}
		u.warnf("users, roles or authentication changed between %s and %s, and this restore point has them as they "+
			"were before; check them in the restored cluster, or restore %s instead", next.From.Time, next.To.Time, later)
	}
	if err == nil {
		err = use(s)
	}
	return errors.Join(err, s.Close())
}

// wantsJSON interprets --write-out for the commands that print either text or JSON.
func (u *utl) wantsJSON() (bool, error) {
	if !slices.Contains([]string{"simple", "table", "json"}, u.format) {
		return false, failf(exitUnsupported, "unsupported output format; use simple or json")
	}
	return u.format == "json", nil
}

func backupListCommand(u *utl) *cobra.Command {
	var identity keyPath
	cmd := &cobra.Command{
		Use:   "list <url>",
		Short: "Lists the generations in a repository and what can be restored",
		Long: `Lists every generation with its bases, restorable periods, gaps and problems. It
reads only the headers of the files; "backup verify" reads everything. The exit
code is 1 if there are gaps or problems, or if there are no backups.`,
		Args: cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error {
			asJSON, err := u.wantsJSON()
			if err != nil {
				return err
			}
			r, err := u.openRepository(ctx, args[0], identity)
			if err != nil {
				return err
			}
			return backuplist.Write(u.Stdout, r.String(), r.catalog, asJSON)
		}),
	}
	identityFlag(cmd, &identity)
	return cmd
}

func backupExportCommand(u *utl) *cobra.Command {
	var s selection
	var output string
	cmd := &cobra.Command{
		Use:   "export <url> [point] -o <filename>",
		Short: "Exports a backup as a snapshot file that etcd's tools can read",
		Long: `Writes the state at a restore point as an ordinary, unencrypted snapshot, with
the cluster's own revisions.

` + pointHelp,
		Args: cobra.RangeArgs(1, 2),
		RunE: u.interruptible(func(ctx context.Context, args []string) error {
			if output == "" {
				return failf(exitArguments, "name the snapshot file with -o")
			}
			r, selector, err := u.openSelection(ctx, &s, args)
			if err != nil {
				return err
			}
			found, err := u.resolve(ctx, r, selector)
			if err != nil {
				return err
			}
			tempDir := cmp.Or(s.tempDir, filepath.Dir(output))
			err = u.withState(ctx, r, found.Point, tempDir, func(state *backup.State) error {
				return u.writeSnapshot(ctx, state, output)
			})
			if err != nil {
				return err
			}
			_, err = fmt.Fprintf(u.Stdout, "Exported %s to %s, which is not encrypted.\n%s\n",
				found.Point, output, describePoint(found))
			return err
		}),
	}
	s.register(cmd, "the snapshot file's directory")
	cmd.Flags().StringVarP(&output, "output", "o", "", "Path of the snapshot file to write")
	return cmd
}

// describePoint says when the cluster was at a restore point, and what came later.
func describePoint(found backup.Resolution) string {
	later := fmt.Sprintf("%d later revisions are left out", found.Newer)
	switch found.Newer {
	case 0:
		later = "no later revisions are known"
	case 1:
		later = "1 later revision is left out"
	}
	return fmt.Sprintf("The cluster had reached this state by %s; %s.", found.Time, later)
}

// writeSnapshot writes s to a file in the format of `etcdctl snapshot save`.
func (u *utl) writeSnapshot(ctx context.Context, s *backup.State, name string) error {
	f, err := u.FS.Create(name + ".part")
	if err != nil {
		return err
	}
	return vfs.Replace(u.FS, f, name, s.WriteSnapshot(ctx, io.NewOffsetWriter(f, 0)))
}
