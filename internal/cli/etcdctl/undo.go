package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	keelsonv1 "keelson/api/keelson/v1"
)

type undoFlags struct {
	prefix             bool
	revision           int64
	ago                time.Duration
	at                 string
	deleteNew          bool
	toPrefix           string
	keepLease          bool
	yes, dryRun, every bool
}

func (c *ctl) undoCommand() *cobra.Command {
	var f undoFlags
	cmd := &cobra.Command{
		Use:   "undo [options] <key>",
		Short: "Restores keys that were deleted or changed",
		Long: `Restores keys to their values at an earlier time or revision, using history that
has not been compacted yet. It shows the changes first and asks for
confirmation.

  etcdctl undo --prefix /registry/configmaps/shop/ --ago 10m

Keys that another client modifies in the meantime are skipped. The restore is
not atomic: it uses transactions of up to 100 keys.

Times are mapped to revisions at 10-second intervals, so --ago and --at may
select a point up to 10 seconds earlier than requested.`,
		RunE: c.run(func(cmd *cobra.Command, args []string) error {
			if err := f.check("undo", args); err != nil {
				return err
			}
			return c.undo(cmd, &f, args[0])
		}),
	}
	f.add(cmd)
	fs := cmd.Flags()
	fs.DurationVar(&f.ago, "ago", 0, "how far back to go, such as 10m")
	fs.StringVar(&f.at, "at", "", "time to restore to, such as 2026-12-18T20:00:00Z")
	fs.Int64Var(&f.revision, "rev", 0, "revision to restore to")
	return cmd
}

// add registers the flags that undo and restore-keys share. They select what to restore, but not the point in time.
func (f *undoFlags) add(cmd *cobra.Command) {
	fs := cmd.Flags()
	fs.BoolVar(&f.prefix, "prefix", false, "restore all keys with this prefix")
	fs.BoolVar(&f.deleteNew, "delete-new", false, "also delete keys that were created after that point")
	fs.StringVar(&f.toPrefix, "to-prefix", "", "write the restored keys to this prefix instead of overwriting "+
		"the current keys")
	fs.BoolVar(&f.keepLease, "keep-lease", false, "reattach the keys to their leases, if those have not expired")
	fs.BoolVar(&f.every, "all", false, "list all affected keys, not just the first 20")
	fs.BoolVar(&f.dryRun, "dry-run", false, "show the changes without making them")
	fs.BoolVar(&f.yes, "yes", false, "do not ask for confirmation")
}

// check validates the arguments. An empty prefix is allowed and matches all keys.
func (f *undoFlags) check(command string, args []string) error {
	switch {
	case len(args) != 1 || args[0] == "" && !f.prefix:
		return badArguments("%s needs one key, or a prefix with --prefix", command)
	case f.toPrefix != "" && !f.prefix:
		return badArguments("--to-prefix needs --prefix")
	}
	return nil
}

func (c *ctl) undo(cmd *cobra.Command, f *undoFlags, key string) error {
	client, err := c.connect(cmd)
	if err != nil {
		return err
	}
	times := keelsonv1.NewOperationsClient(client.ActiveConnection())
	p := &putBack{c: c, client: client, flags: f, key: key}
	if p.revision, p.when, err = c.targetRevision(times, f); err != nil {
		return err
	}
	p.past = history{p}
	return c.explainCompacted(times, p.run(times))
}

// run shows the changes, asks for confirmation and applies them.
func (p *putBack) run(times keelsonv1.OperationsClient) error {
	c, f := p.c, p.flags
	if err := p.compare(); err != nil {
		return err
	}
	if err := c.out.print(&undoResult{putBack: p, times: times}); err != nil || len(p.changes) == 0 || f.dryRun {
		return err
	}
	if !f.yes && !c.confirm("Put them back?") {
		return errors.New("nothing was changed")
	}
	return p.apply()
}

// targetRevision returns the revision that the flags select. If they specify a time, it also returns the time
// of that revision.
func (c *ctl) targetRevision(times keelsonv1.OperationsClient, f *undoFlags) (revision int64, at time.Time, err error) {
	given := 0
	for _, is := range []bool{f.revision != 0, f.ago != 0, f.at != ""} {
		if is {
			given++
		}
	}
	if given != 1 || f.revision < 0 || f.ago < 0 {
		return 0, at, badArguments("undo needs exactly one of --ago, --at and --rev, and its value must be positive")
	}
	if f.revision != 0 {
		return f.revision, at, nil
	}
	now := c.Clock.Now()
	when := now.Add(-f.ago)
	if f.at != "" {
		if when, err = time.Parse(time.RFC3339, f.at); err != nil {
			return 0, at, badArguments("--at needs a time like 2026-12-18T20:00:00Z")
		}
		if when.After(now) {
			return 0, at, badArguments("--at %s is in the future; check the time zone (Z means UTC)", f.at)
		}
	}
	ctx, cancel := c.limited()
	defer cancel()
	r, err := times.RevisionAt(ctx, &keelsonv1.RevisionAtRequest{UnixMs: when.UnixMilli()})
	switch {
	case isUnimplemented(err):
		return 0, at, errors.New(
			"this server runs etcd, which does not record the times of revisions; specify a revision with --rev",
		)
	case err != nil:
		return 0, at, err
	case r.Revision == 0 && r.OldestUnixMs == 0:
		return 0, at, errors.New("the member has not recorded the times of any revisions yet; specify a revision with" +
			" --rev")
	case r.Revision == 0:
		return 0, at, fmt.Errorf(
			"the member has recorded the times of revisions only since %s; specify a revision with --rev",
			clockTime(r.OldestUnixMs),
		)
	}
	return r.Revision, time.UnixMilli(r.UnixMs), nil
}

// explainCompacted annotates a compaction error with how far back the history goes. Other errors are returned
// unchanged.
func (c *ctl) explainCompacted(times keelsonv1.OperationsClient, err error) error {
	if !isCompacted(err) {
		return err
	}
	ctx, cancel := c.limited()
	defer cancel()
	r, timeErr := times.RevisionAt(ctx, &keelsonv1.RevisionAtRequest{})
	switch {
	case timeErr != nil:
		return err
	case r.CompactUnixMs == 0:
		return fmt.Errorf("%w: the history reaches back to revision %d; %s", err, r.CompactRevision, elsewhere)
	}
	return fmt.Errorf("%w: the history reaches back to revision %d, %v ago; %s", err, r.CompactRevision,
		c.Clock.Now().Sub(time.UnixMilli(r.CompactUnixMs)).Truncate(time.Second), elsewhere)
}

const elsewhere = "older values may be in a backup: etcdctl backup restore-keys"

func clockTime(unixMs int64) string {
	return time.UnixMilli(unixMs).UTC().Format("2006-01-02 15:04:05 UTC")
}

// confirm asks a question on stderr. Only "y" and "yes" mean yes.
func (c *ctl) confirm(question string) bool {
	fmt.Fprintf(c.Stderr, "%s [y/N] ", question)
	reply, _ := c.stdin.ReadString('\n') // at the end of the input the reply is no
	reply = strings.ToLower(strings.TrimSpace(reply))
	return reply == "y" || reply == "yes"
}

// shownChanges is how many changes are shown without --all.
const shownChanges = 20

// undoResult is the preview of the changes that undo would make.
type undoResult struct {
	*putBack
	times keelsonv1.OperationsClient
}

type undoJSON struct {
	Revision int64        `json:"revision"`
	Deleted  int          `json:"deleted"`
	Changed  int          `json:"changed"`
	Created  int          `json:"created"`
	Keys     []undoneJSON `json:"keys"`
}

type undoneJSON struct {
	Key    string `json:"key"`
	Change string `json:"change"`
}

func (a *undoResult) value() any {
	out := undoJSON{Revision: a.revision, Deleted: a.deleted, Changed: a.changed, Created: a.created, Keys: []undoneJSON{}}
	for _, ch := range a.changes {
		out.Keys = append(out.Keys, undoneJSON{string(ch.key), ch.word()})
	}
	return out
}

func (a *undoResult) simple(w *simpleWriter) {
	if len(a.changes) == 0 && a.created == 0 {
		w.printf("all keys are as they were at %s\n", a.moment())
		return
	}
	if a.flags.toPrefix != "" {
		w.printf(
			"would put the %s of %s under %s\n",
			countKeys(len(a.changes)),
			a.moment(),
			shownKey([]byte(a.flags.toPrefix)),
		)
		return
	}
	w.printf("would put back %s as of %s: %d deleted since, %d changed since",
		countKeys(a.deleted+a.changed), a.moment(), a.deleted, a.changed)
	switch {
	case a.created > 0 && a.flags.deleteNew:
		w.printf("; %d created since would be deleted", a.created)
	case a.created > 0:
		w.printf("; %d created since stay (use --delete-new)", a.created)
	}
	w.printf("\n")
	shown := a.changes
	if !a.flags.every {
		shown = shown[:min(len(shown), shownChanges)]
	}
	var rows [][]string
	for _, ch := range shown {
		rows = append(rows, []string{"  " + ch.sign(), shownKey(ch.key), ch.word() + a.since(ch)})
	}
	w.columns(rows)
	if more := len(a.changes) - len(shown); more > 0 {
		w.printf("  and %s more (use --all)\n", humanize.Comma(int64(more)))
	}
	if strings.HasPrefix(a.key, "/registry/") {
		w.printf(
			"These are Kubernetes objects. Restoring them bypasses admission control, their owners may no longer exist," +
				" and encrypted ones need the key that the API server used at the time.\n",
		)
	}
}

// moment describes the target revision, including its time if known.
func (p *putBack) moment() string {
	if p.when.IsZero() {
		return fmt.Sprint("revision ", p.revision)
	}
	return fmt.Sprintf("revision %d (%s)", p.revision, clockTime(p.when.UnixMilli()))
}

func countKeys(n int) string {
	return humanize.Comma(int64(n)) + " " + english.PluralWord(n, "key", "")
}

// The since method returns the time at which a key was last modified, or "" if that time is unknown.
func (a *undoResult) since(ch change) string {
	if ch.is == 0 {
		return ""
	}
	ctx, cancel := a.c.limited()
	defer cancel()
	r, err := a.times.RevisionAt(ctx, &keelsonv1.RevisionAtRequest{Revision: ch.is})
	if err != nil || r.UnixMs == 0 {
		return ""
	}
	return " " + clockTime(r.UnixMs)
}

// shownKey returns a key for display, quoted if it contains special characters.
func shownKey(key []byte) string {
	quoted := fmt.Sprintf("%q", key)
	if plain := quoted[1 : len(quoted)-1]; plain == string(key) {
		return plain
	}
	return quoted
}

func withinTimeout[T any](c *ctl, call func(context.Context) (T, error)) (T, error) {
	ctx, cancel := c.limited()
	defer cancel()
	return call(ctx)
}
