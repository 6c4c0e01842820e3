package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"filippo.io/age"
	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
)

func (u *utl) backupCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "backup <subcommand>",
		Short: "Lists, verifies and restores automatic backups",
		Long: `Reads a repository of automatic backups. The URL is file:///DIRECTORY or
s3://BUCKET/PREFIX, as in the server's --backup-url. S3 credentials come from
the AWS_* environment variables, the shared credentials file or the instance
role.`,
	}
	cmd.AddCommand(u.backupListCommand(), u.backupVerifyCommand(), u.backupRestoreCommand(), u.backupExportCommand())
	return cmd
}

// The wanted type holds the flags that select a point in time in a backup repository.
type wanted struct {
	identity, at string
	revision     int64
}

func (w *wanted) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&w.identity, "identity", "", "Path to the age identity file that decrypts the backups")
	f.StringVar(&w.at, "at", "latest", "Time to restore to: a timestamp such as 2026-12-18T20:00:00Z, an offset "+
		"such as -15m, or latest")
	f.Int64Var(&w.revision, "revision", 0, "Revision to restore to, instead of --at")
	cmd.MarkFlagsMutuallyExclusive("at", "revision")
}

func (u *utl) openStore(address string) (backup.Store, error) {
	return backup.OpenStore(address, backup.Outside{FS: u.FS, Clock: u.Clock})
}

// openBackup lists a repository and finds the point in time that w selects.
func (u *utl) openBackup(ctx context.Context, address string, w wanted) (r *backup.Reader, m backup.Moment, err error) {
	store, err := u.openStore(address)
	if err != nil {
		return nil, m, err
	}
	var ids []age.Identity
	if w.identity != "" {
		if ids, err = backup.ReadIdentities(u.FS, w.identity); err != nil {
			return nil, m, err
		}
	}
	if r, err = backup.NewReader(ctx, store, ids); err != nil {
		return nil, m, err
	}
	switch {
	case w.revision < 0:
		err = failf(exitArguments, "--revision must be greater than 0")
	case w.revision > 0:
		m, err = r.AtRevision(ctx, w.revision)
	case w.at == "latest":
		m = r.Latest()
	default:
		var when time.Time
		if when, err = u.timeOf(w.at); err == nil {
			m, err = r.AtTime(ctx, when)
		}
	}
	return r, m, err
}

// timeOf reads the value of --at.
func (u *utl) timeOf(at string) (time.Time, error) {
	if ago, err := time.ParseDuration(at); err == nil && ago <= 0 {
		return u.Clock.Now().Add(ago), nil
	}
	when, err := time.Parse(time.RFC3339, at)
	if err != nil {
		return when, failf(exitArguments, "--at %q: it must be like 2026-12-18T20:00:00Z, -15m or latest", at)
	}
	return when, nil
}

// fetchBackup downloads the state at the moment m into dir. It reports and skips damaged objects, and tries to
// rebuild the same state from other objects.
func (u *utl) fetchBackup(
	ctx context.Context,
	r *backup.Reader,
	m backup.Moment,
	dir string,
) (s *backup.State, damaged []error, err error) {
	for {
		s, err := r.Open(ctx, m, u.FS, dir)
		var damage *backup.DamagedError
		if !errors.As(err, &damage) {
			return s, damaged, err
		}
		fmt.Fprintf(u.Stderr, "%v; trying to restore without it\n", damage)
		damaged = append(damaged, damage)
		r.Skip(damage.Name)
	}
}

func momentText(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05.000 UTC") }

func (u *utl) backupVerifyCommand() *cobra.Command {
	var w wanted
	cmd := &cobra.Command{
		Use:   "verify <url>",
		Short: "Checks a backup by restoring it to a temporary directory",
		Long: `Restores a backup to a temporary directory under TMPDIR, reads all of it,
compares its hash with the recorded hash, and then deletes the directory.`,
		Args: cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error {
			r, m, err := u.openBackup(ctx, args[0], w)
			if err != nil {
				return err
			}
			start := u.Clock.Now()
			dir := path.Join(filepath.ToSlash(os.TempDir()), fmt.Sprintf("etcdutl-verify-%d", os.Getpid()))
			s, damaged, err := u.fetchBackup(ctx, r, m, dir)
			if err != nil {
				return errors.Join(append(damaged, err)...)
			}
			text, err := verifyState(ctx, s)
			if err = errors.Join(append(damaged, err, s.Close())...); err != nil {
				return err
			}
			_, err = fmt.Fprintf(u.Stdout, "restored revision %d into a temporary directory in %.1f s: %s. Removed again.\n",
				m.Revision, u.Clock.Now().Sub(start).Seconds(), text)
			return err
		}),
	}
	w.flags(cmd)
	return cmd
}

// verifyState restores a state and compares its hash.
func verifyState(ctx context.Context, s *backup.State) (text string, err error) {
	if err := s.TryRestore(ctx); err != nil {
		return "", err
	}
	h, err := historyOf(&s.Content)
	if err != nil {
		return "", err
	}
	keys, err := h.keep(h.revision)
	if err != nil {
		return "", err
	}
	text = humanize.Comma(int64(keys.len())) + " keys"
	if s.Hash.Revision == 0 { // the history of a later base
		return text, nil
	}
	h.compacted = s.Hash.CompactRev
	sum, err := h.hash(s.Hash.Revision)
	if err != nil {
		return "", err
	}
	if sum.Hash != s.Hash.Hash {
		return "", fmt.Errorf(
			"HashKV of revision %d is %d, but the backup recorded %d",
			s.Hash.Revision,
			sum.Hash,
			s.Hash.Hash,
		)
	}
	return fmt.Sprintf("%s, HashKV %d of revision %d as recorded", text, sum.Hash, s.Hash.Revision), nil
}

func (u *utl) backupExportCommand() *cobra.Command {
	var w wanted
	var output string
	cmd := &cobra.Command{
		Use:   "export <url> -o <filename>",
		Short: "Exports a backup as a snapshot file that etcd's tools can read",
		Args:  cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error {
			r, m, err := u.openBackup(ctx, args[0], w)
			if err != nil {
				return err
			}
			s, _, err := u.fetchBackup(ctx, r, m, output+".parts")
			if err != nil {
				return err
			}
			if err := errors.Join(u.writeSnapshot(ctx, s, output), s.Close()); err != nil {
				return err
			}
			_, err = fmt.Fprintf(u.Stdout, "%s has revision %d, written %s\n", output, m.Revision, momentText(m.Time))
			return err
		}),
	}
	w.flags(cmd)
	cmd.Flags().StringVarP(&output, "output", "o", "", "Path of the snapshot file to write")
	if err := cmd.MarkFlagRequired("output"); err != nil {
		panic(err) // the flag is defined above
	}
	return cmd
}

// writeSnapshot writes s to a file in the format of `etcdctl snapshot save`.
func (u *utl) writeSnapshot(ctx context.Context, s *backup.State, name string) error {
	f, err := u.FS.Create(name + ".part")
	if err != nil {
		return err
	}
	return vfs.Replace(u.FS, f, name, s.WriteSnapshot(ctx, io.NewOffsetWriter(f, 0)))
}

func (u *utl) backupListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list <url>",
		Short: "Lists the backups and the time range they cover",
		Args:  cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error {
			show, err := u.printer()
			if err != nil {
				return err
			}
			l, err := u.listBackups(ctx, args[0])
			if err != nil {
				return err
			}
			return show(l)
		}),
	}
}

// backupList is the result of `backup list`.
type backupList struct {
	Repository string       `json:"repository"`
	Since      time.Time    `json:"since"` // any later moment can be restored, except in the gaps
	Until      time.Time    `json:"until"`
	Revision   int64        `json:"revision"` // at Until
	Gaps       []backupGap  `json:"gaps"`
	Bases      []backupBase `json:"bases"`
	LogFiles   int          `json:"log_files"`
	LogBytes   int64        `json:"log_bytes"`
}

type backupGap struct {
	Start time.Time `json:"start"`
	End   time.Time `json:"end"`
	From  int64     `json:"from"`
	To    int64     `json:"to"`
}

type backupBase struct {
	Name string `json:"name"`
	backup.Manifest
}

func (u *utl) listBackups(ctx context.Context, address string) (l backupList, err error) {
	store, err := u.openStore(address)
	if err != nil {
		return l, err
	}
	r, err := backup.NewReader(ctx, store, nil)
	if err != nil {
		return l, err
	}
	latest := r.Latest()
	l = backupList{
		Repository: store.String(),
		Since:      r.Oldest(),
		Until:      latest.Time,
		Revision:   latest.Revision,
		LogFiles:   len(r.Logs),
	}
	for _, g := range r.Gaps {
		l.Gaps = append(l.Gaps, backupGap{g.Start, g.End, g.From, g.To})
	}
	for _, f := range r.Logs {
		l.LogBytes += f.Bytes
	}
	for _, b := range r.Bases {
		m, err := backup.ReadManifest(ctx, store, b)
		if err != nil {
			return l, err
		}
		l.Bases = append(l.Bases, backupBase{b.Name, m})
	}
	return l, nil
}

func (l backupList) table() (header, row []string) {
	return []string{"REPOSITORY", "BASES", "LOG FILES", "SINCE", "UNTIL", "REVISION", "GAPS"}, []string{
		l.Repository,
		fmt.Sprint(len(l.Bases)),
		fmt.Sprint(l.LogFiles),
		momentText(l.Since),
		momentText(l.Until),
		fmt.Sprint(l.Revision),
		fmt.Sprint(len(l.Gaps)),
	}
}

// lines returns the list in the simple output format.
func (l backupList) lines() string {
	var b strings.Builder
	for _, m := range l.Bases {
		fmt.Fprintf(
			&b,
			"base  %s  revision %d  %s  verified: %s\n",
			momentText(m.Time),
			m.Revision,
			humanize.Bytes(uint64(m.StoredBytes)),
			strings.Join(m.Verified, ", "),
		)
	}
	fmt.Fprintf(&b, "%d log files, %s\n", l.LogFiles, humanize.Bytes(uint64(l.LogBytes)))
	if l.LogFiles == 0 {
		b.WriteString("only the states of the bases can be restored\n")
	} else {
		fmt.Fprintf(
			&b,
			"any moment since %s can be restored, up to %s, revision %d\n",
			momentText(l.Since),
			momentText(l.Until),
			l.Revision,
		)
	}
	for _, g := range l.Gaps {
		fmt.Fprintf(&b, "gap   %s to %s, revisions %d to %d\n", momentText(g.Start), momentText(g.End), g.From, g.To)
	}
	return b.String()
}

func (l backupList) fields() []field {
	all := []field{
		{
			"Repository",
			l.Repository,
		},
		{"Since", momentText(l.Since)},
		{"Until", momentText(l.Until)},
		{"Revision", l.Revision},
		{"LogFiles", l.LogFiles},
		{"LogBytes", l.LogBytes},
	}
	for _, m := range l.Bases {
		all = append(
			all,
			field{"Base", m.Name},
			field{"BaseRevision", m.Revision},
			field{"StoredBytes", m.StoredBytes},
			field{"HashKV", m.HashKV},
		)
	}
	for _, g := range l.Gaps {
		all = append(all, field{"GapStart", momentText(g.Start)}, field{"GapEnd", momentText(g.End)})
	}
	return all
}
