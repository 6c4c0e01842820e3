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
		Short: "Puts back keys that were deleted or changed",
		Long: `Puts back keys as they were at an earlier time or revision, from the history
that the cluster still has. It shows first what it would do, and asks.

  etcdctl undo --prefix /registry/configmaps/shop/ --ago 10m

A key that is changed by others meanwhile is left alone. Keys are put back in
transactions of at most 100, not all at once.

Servers know the revisions of times 10 seconds apart. --ago and --at take the
last one before the time, so up to 10 seconds more are undone.`,
		RunE: c.run(func(cmd *cobra.Command, args []string) error {
			if err := f.check("undo", args); err != nil {
				return err
			}
			return c.undo(cmd, &f, args[0])
		}),
	}
	f.add(cmd)
	fs := cmd.Flags()
	fs.DurationVar(&f.ago, "ago", 0, "how long ago the keys were right, such as 10m")
	fs.StringVar(&f.at, "at", "", "time when the keys were right, such as 2026-12-18T20:00:00Z")
	fs.Int64Var(&f.revision, "rev", 0, "revision at which the keys were right")
	return cmd
}

// add adds the flags that say what to put back, not when it was right.
func (f *undoFlags) add(cmd *cobra.Command) {
	fs := cmd.Flags()
	fs.BoolVar(&f.prefix, "prefix", false, "put back all keys with this prefix")
	fs.BoolVar(&f.deleteNew, "delete-new", false, "delete keys that were created since")
	fs.StringVar(&f.toPrefix, "to-prefix", "", "put the keys under another prefix, and leave the current ones as they are")
	fs.BoolVar(&f.keepLease, "keep-lease", false, "attach the keys to their lease again if it still lives")
	fs.BoolVar(&f.every, "all", false, "show all keys, not only the first ones")
	fs.BoolVar(&f.dryRun, "dry-run", false, "only show what would be done")
	fs.BoolVar(&f.yes, "yes", false, "do not ask")
}

// check checks the arguments of a command. The prefix may be empty: it is that of all keys.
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
	if p.revision, p.when, err = c.rightRevision(times, f); err != nil {
		return err
	}
	p.past = history{p}
	return c.explainCompacted(times, p.run(times))
}

// run shows the changes, asks, and makes them.
func (p *putBack) run(times keelsonv1.OperationsClient) error {
	c, f := p.c, p.flags
	if err := p.compare(); err != nil {
		return err
	}
	if err := c.out.print(&undoAnswer{putBack: p, times: times}); err != nil || len(p.changes) == 0 || f.dryRun {
		return err
	}
	if !f.yes && !c.confirm("Put them back?") {
		return errors.New("nothing was changed")
	}
	return p.apply()
}

// rightRevision returns the revision that the flags name, and its time if they name one.
func (c *ctl) rightRevision(times keelsonv1.OperationsClient, f *undoFlags) (revision int64, at time.Time, err error) {
	given := 0
	for _, is := range []bool{f.revision != 0, f.ago != 0, f.at != ""} {
		if is {
			given++
		}
	}
	if given != 1 || f.revision < 0 || f.ago < 0 {
		return 0, at, badArguments("undo needs exactly one of --ago, --at and --rev, above 0")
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
			return 0, at, badArguments("--at %s is in the future; Z means UTC, +02:00 is two hours ahead of it", f.at)
		}
	}
	ctx, cancel := c.limited()
	defer cancel()
	r, err := times.RevisionAt(ctx, &keelsonv1.RevisionAtRequest{UnixMs: when.UnixMilli()})
	switch {
	case isUnimplemented(err):
		return 0, at, errors.New(
			"this server is etcd, which does not know the times of revisions; name a revision with --rev",
		)
	case err != nil:
		return 0, at, err
	case r.Revision == 0 && r.OldestUnixMs == 0:
		return 0, at, errors.New("the member does not know the times of revisions yet; name a revision with --rev")
	case r.Revision == 0:
		return 0, at, fmt.Errorf(
			"the member knows revisions since %s only; name a revision with --rev",
			clockTime(r.OldestUnixMs),
		)
	}
	return r.Revision, time.UnixMilli(r.UnixMs), nil
}

// explainCompacted says how far the history reaches back, if err is that it does not reach far
// enough.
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
	answer, _ := c.stdin.ReadString('\n') // at the end of the input the answer is no
	answer = strings.ToLower(strings.TrimSpace(answer))
	return answer == "y" || answer == "yes"
}

// shownChanges is how many changes are shown without --all.
const shownChanges = 20

// undoAnswer is what undo would do.
type undoAnswer struct {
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

func (a *undoAnswer) value() any {
	out := undoJSON{Revision: a.revision, Deleted: a.deleted, Changed: a.changed, Created: a.created, Keys: []undoneJSON{}}
	for _, ch := range a.changes {
		out.Keys = append(out.Keys, undoneJSON{string(ch.key), ch.word()})
	}
	return out
}

func (a *undoAnswer) simple(w *simpleWriter) {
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
			"These are objects of Kubernetes: no admission checks them, their owners may be gone, and encrypted ones need the API server's key of then.\n",
		)
	}
}

// moment names the revision, and its time if that was looked up.
func (p *putBack) moment() string {
	if p.when.IsZero() {
		return fmt.Sprint("revision ", p.revision)
	}
	return fmt.Sprintf("revision %d (%s)", p.revision, clockTime(p.when.UnixMilli()))
}

func countKeys(n int) string {
	return humanize.Comma(int64(n)) + " " + english.PluralWord(n, "key", "")
}

// since says when a key was changed, if that is known.
func (a *undoAnswer) since(ch change) string {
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

// shownKey returns a key for a terminal.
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
