package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	"keelson/internal/base/safetext"
	"keelson/internal/cli/backuplist"
	"keelson/internal/config"
	"keelson/internal/ops/backup"
)

func backupVerifyCommand(u *utl) *cobra.Command {
	var s selection
	cmd := &cobra.Command{
		Use:   "verify <url> [point]",
		Short: "Checks backups by reading, replaying and restoring them",
		Long: `Reads and replays every file in the repository, or in the given generation, and
compares the result with the digests that the cluster recorded. Given a point,
it reads only the files that a restore of that point reads. The exit code is 1
if anything is wrong, or if there are no backups. The temporary files need about
twice the size of the database.

` + pointHelp,
		Args: cobra.RangeArgs(1, 2),
		RunE: u.interruptible(func(ctx context.Context, args []string) error {
			r, selector, err := u.openSelection(ctx, &s, args)
			if err != nil {
				return err
			}
			noMoment := selector.Revision == 0 && selector.Time.IsZero()
			if noMoment && (len(args) == 1 || args[1] == selector.Generation) {
				return u.verifyGenerations(ctx, r, selector.Generation, s.tempDir)
			}
			return u.verifyPoint(ctx, r, selector, s.tempDir)
		}),
	}
	s.register(cmd, "$TMPDIR")
	return cmd
}

// verifyGenerations checks every file of the generations whose ID has the given prefix.
func (u *utl) verifyGenerations(ctx context.Context, r *repository, prefix, tempDir string) error {
	all := slices.DeleteFunc(slices.Clone(r.catalog.Generations), func(g *backup.Generation) bool {
		return !strings.HasPrefix(g.ID.String(), prefix)
	})
	switch {
	case len(r.catalog.Generations) == 0:
		return fmt.Errorf("%s has no backups", r)
	case len(all) == 0:
		return fmt.Errorf("%s has no generation %s; `etcdutl backup list` shows what it has", r, prefix)
	case slices.ContainsFunc(all, func(g *backup.Generation) bool { return g.Unverified }):
		return backup.ErrKeyNeeded
	}
	if !r.signed {
		u.warnf(backuplist.NotAuthenticated)
	}
	dir, err := u.tempName(tempDir)
	if err != nil {
		return err
	}
	var failures []error
	for _, g := range all {
		checked, err := r.Verify(ctx, g.ID, u.FS, dir)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		last, restorable := g.LastChain()
		if err == nil && !restorable {
			err = errors.New("its first base was still being written; try again")
		}
		verdict := "is intact"
		if err != nil {
			verdict = "FAILED the check"
			failures = append(failures, fmt.Errorf("generation %s:\n%s", g.ID, indent(err.Error())))
		}
		fmt.Fprintf(u.Stdout, "Generation %s %s.\n  Read %s (%s), and matched %s.\n", g.ID, verdict,
			countFiles(checked.Bases, checked.Logs), humanize.Bytes(uint64(checked.Bytes)),
			english.Plural(checked.Digests, "digest", ""))
		if err == nil {
			fmt.Fprintf(u.Stdout, "  Restored the newest state as a trial.\n  The backups end with %s at %s.\n",
				g.PointAt(last.End), g.Until())
		}
	}
	if len(failures) > 0 {
		return errors.Join(failures...)
	}
	if r.signed {
		fmt.Fprintln(u.Stdout, "Every file is signed with your key.")
	}
	_, err = fmt.Fprintln(u.Stdout, unknowable)
	return err
}

const unknowable = "A repository cannot show that it was reset to an earlier state, or that a whole generation was\n" +
	"removed. Check that the backups end when you expect them to."

func countFiles(bases, logs int) string {
	return english.Plural(bases, "base", "") + " and " + english.Plural(logs, "log file", "")
}

// indent escapes and indents every line of a text.
func indent(text string) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		lines[i] = "  " + safetext.Escape(line)
	}
	return strings.Join(lines, "\n")
}

// verifyPoint checks the files that a restore of one point reads.
func (u *utl) verifyPoint(ctx context.Context, r *repository, selector backup.Selector, tempDir string) error {
	found, err := u.resolve(ctx, r, selector)
	if err != nil {
		return err
	}
	g := r.catalog.Find(found.Generation)
	for _, gap := range g.Gaps {
		u.warnf("%s", gap)
	}
	return u.withState(ctx, r, found.Point, tempDir, func(s *backup.State) error {
		if err := tryRestore(ctx, s); err != nil {
			return err
		}
		fmt.Fprintf(u.Stdout, "%s can be restored, with %s.\n%s\n"+
			"Read %s, matched their digests, and restored the state as a trial.\n",
			found.Point, english.Plural(s.Keys, "key", ""), describePoint(found), countFiles(1, len(s.Logs)))
		if len(s.Skipped) > 0 || len(g.Problems) > 0 {
			return fmt.Errorf("generation %s has missing, damaged or foreign files; see the warnings above", g.ID)
		}
		_, err := fmt.Fprintf(u.Stdout, "To check the other files too, leave out the point.\n%s\n", unknowable)
		return err
	})
}

// tryRestore converts a state like a restore, and discards the result.
func tryRestore(ctx context.Context, s *backup.State) error {
	if err := s.Content.CheckVersions(config.Version); err != nil {
		return err
	}
	return s.TryRestore(ctx)
}
