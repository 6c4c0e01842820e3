package etcdctl

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
	"keelson/internal/base/texttable"
	"keelson/internal/cli/backuplist"
	"keelson/internal/ops/backup"
)

type undoFlags struct {
	prefix                bool
	namespace, etcdPrefix string
	moment                backuplist.Flags
	from                  string
	repository            repositoryFlags
	deleteNew, keepLease  bool
	toPrefix              string
	yes, dryRun, every    bool
}

func undoCommand(c *ctl) *cobra.Command {
	var f undoFlags
	cmd := &cobra.Command{
		Use:   "undo (<key> | --prefix <prefix> | --namespace <name>)",
		Short: "Restores keys that were deleted or changed",
		Long: `Restores a key, a prefix or a Kubernetes namespace to an earlier state. It reads
the cluster's history if it can, and the automatic backups if it must. It shows
the changes first and asks for confirmation.

  etcdctl undo config/color                 # revert the last change
  etcdctl undo --prefix config/ --ago 10m
  etcdctl undo --namespace shop --at 2026-12-18T20:00:00Z

Choose a time before the mistake. If the keys changed so close to that time that
the order is unknown, undo changes nothing and names the revisions to choose
from. The restore is not atomic. Keys that another client modifies in the
meantime are skipped, and the exit code is then 1.`,
		RunE: c.run(func(cmd *cobra.Command, args []string) error { return c.undo(cmd, &f, args) }),
	}
	fs := cmd.Flags()
	fs.BoolVar(&f.prefix, "prefix", false, "Restore all keys that start with the argument")
	fs.StringVar(&f.namespace, "namespace", "", "Restore this Kubernetes namespace and its objects")
	fs.StringVar(&f.etcdPrefix, "etcd-prefix", "/registry", "The --etcd-prefix of the Kubernetes API server")
	f.moment.Register(fs)
	fs.StringVar(&f.from, "from", "", "Restore from this restore point of the backups, as shown by \"backup list\"")
	f.repository.add(fs)
	fs.BoolVar(&f.deleteNew, "delete-new", false, "Also delete keys that were created later (default true, except "+
		"with --prefix)")
	fs.StringVar(&f.toPrefix, "to-prefix", "", "Write copies under this prefix instead of changing the current keys")
	fs.BoolVar(&f.keepLease, "keep-lease", true, "Attach the keys to their old leases, if those still exist")
	fs.BoolVar(&f.every, "all", false, "List all affected keys in full, not just the first 20")
	fs.BoolVar(&f.dryRun, "dry-run", false, "Show the changes without making them")
	fs.BoolVar(&f.yes, "yes", false, "Do not ask for confirmation")
	return cmd
}

// selection is the set of keys that undo restores.
type selection struct {
	keys      base.KeyRange
	namespace *namespace // if not nil, only the namespace's keys within the range are selected
}

func (s selection) contains(key []byte) bool {
	return s.keys.Contains(key) && (s.namespace == nil || s.namespace.contains(key))
}

func prefixRange(prefix string) base.KeyRange {
	return base.KeyRange{Key: []byte(prefix), End: []byte(clientv3.GetPrefixRangeEnd(prefix))}
}

// selection validates the arguments that select the keys. An empty prefix is allowed and matches all keys.
func (f *undoFlags) selection(args []string) (selection, error) {
	switch {
	case f.toPrefix != "" && !f.prefix:
		return selection{}, badArguments("--to-prefix needs --prefix")
	case f.namespace != "" && len(args) == 0 && !f.prefix:
		n, err := newNamespace(f.etcdPrefix, f.namespace)
		return selection{prefixRange(n.root), &n}, err
	case f.namespace != "" || len(args) != 1 || args[0] == "" && !f.prefix:
		return selection{}, badArguments("undo needs one key, a prefix with --prefix, or a name with --namespace")
	case f.prefix:
		return selection{keys: prefixRange(args[0])}, nil
	}
	return selection{keys: base.KeyRange{Key: []byte(args[0])}}, nil
}

func (c *ctl) undo(cmd *cobra.Command, f *undoFlags, args []string) error {
	if c.StderrWidth != nil {
		c.Stderr = wrappingWriter{c.Stderr, c.StderrWidth()}
	}
	selected, err := f.selection(args)
	if err != nil {
		return err
	}
	now := c.Clock.Now()
	wanted, err := f.moment.Selector(f.from, now)
	lastChange := wanted == backup.Selector{} && f.from == ""
	switch {
	case err != nil:
		return fail(exitArguments, err)
	case cmd.Flags().Changed("from") && f.from == "":
		return badArguments("--from needs a restore point, as shown by \"etcdctl backup list\"")
	case wanted.Time.After(now):
		return badArguments("--at %s is in the future; check the time zone (Z means UTC)", backup.FormatTime(wanted.Time))
	case lastChange && selected.namespace != nil:
		return badArguments("--namespace needs a moment before the mistake: use --ago, --at, --rev or --from; "+
			"\"etcdctl history %s\" shows when the namespace changed", selected.namespace.key())
	case lastChange && f.prefix:
		return badArguments("--prefix needs a moment before the mistake: use --ago, --at, --rev or --from")
	}
	if !cmd.Flags().Changed("delete-new") {
		f.deleteNew = !f.prefix
	}
	if f.toPrefix != "" && !cmd.Flags().Changed("keep-lease") {
		f.keepLease = false // A copy should not disappear with the original.
	}

	client, err := c.connect(cmd)
	if err != nil {
		return err
	}
	// Like snapshots, backups have no default timeout.
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	p := &putBack{c: c, client: client, flags: f, selected: selected}
	if lastChange {
		err = p.planLastChange(ctx)
	} else {
		err = p.plan(ctx, wanted)
	}
	if err != nil {
		return err
	}
	if err := c.out.print(&undoResult{p}); err != nil || len(p.changes) == 0 || f.dryRun {
		return err
	}
	if !f.yes && !c.confirm("Put them back?") {
		return errors.New("nothing was changed")
	}
	return p.apply(ctx)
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
type undoResult struct{ *putBack }

type undoJSON struct {
	Revision int64        `json:"revision"`
	Source   string       `json:"source"`          // "history" or "backup"
	Point    string       `json:"point,omitempty"` // the restore point, if the source is a backup
	Deleted  int          `json:"deleted"`
	Changed  int          `json:"changed"`
	Created  int          `json:"created"`
	Keys     []undoneJSON `json:"keys"`
}

type undoneJSON struct {
	Key        string `json:"key"`
	Change     string `json:"change"`
	LosesLease bool   `json:"loses_lease,omitempty"`
}

func (a *undoResult) value() any {
	out := undoJSON{
		Revision: a.source.revision, Source: "history", Point: a.source.point,
		Deleted: a.deleted, Changed: a.changed, Created: a.created, Keys: []undoneJSON{},
	}
	if a.source.point != "" {
		out.Source = "backup"
	}
	for _, ch := range a.changes {
		out.Keys = append(out.Keys, undoneJSON{string(ch.key), ch.word(), ch.losesLease()})
	}
	return out
}

func (a *undoResult) simple(w *simpleWriter) {
	width := 0
	if a.c.onTerminal() {
		width = a.c.width()
	}
	a.preview(w, width)
}

// preview describes the changes for a terminal of the given width, or without breaking lines if the width is 0.
func (a *undoResult) preview(table *simpleWriter, width int) {
	w := table
	if width > 0 {
		w = &simpleWriter{out: wrappingWriter{table.out, width}}
	}
	switch {
	case len(a.changes) == 0 && a.created == 0:
		w.printf("nothing to undo: the values are the same as at %s\n", a.source)
		return
	case a.flags.toPrefix != "":
		w.printf("would copy %s to %s as of %s\n",
			countKeys(len(a.changes)), safetext.Key([]byte(a.flags.toPrefix)), a.source)
		return
	}
	summary := fmt.Sprintf("would put back %s as of %s: %d deleted since, %d changed since",
		countKeys(a.deleted+a.changed), a.source, a.deleted, a.changed)
	switch {
	case a.created > 0 && a.flags.deleteNew:
		summary += fmt.Sprintf("; %d created since would be deleted", a.created)
	case a.created > 0:
		summary += fmt.Sprintf("; %d created since stay (use --delete-new)", a.created)
	}
	w.printf("%s\n", summary)
	var rows [][]string
	permanent := 0
	for _, ch := range a.changes {
		note := ch.word()
		if ch.losesLease() {
			permanent++
			note += ", loses its lease"
		}
		if a.flags.every || len(rows) < shownChanges {
			rows = append(rows, []string{"  " + ch.sign(), safetext.Key(ch.key), note})
		}
	}
	if width > 0 && len(rows) > 0 && !a.flags.every { // --all shows the keys in full
		table.printf("%s", texttable.Fit(rows, nil, width, 0, 1, 2))
	} else {
		table.columns(rows)
	}
	if more := len(a.changes) - len(rows); more > 0 {
		w.printf("  and %s more (use --all)\n", humanize.Comma(int64(more)))
	}
	if permanent > 0 {
		w.printf("%s would be restored without a lease and would never expire.\n", countKeys(permanent))
	}
	switch {
	case a.selected.namespace != nil:
		w.printf("Events and cluster-scoped objects, such as PersistentVolumes, are not restored.\n")
		if a.removesNamespace() {
			w.printf("To keep controllers from replacing the pods, the Namespace object would be removed for several " +
				"seconds. Writes to the namespace fail meanwhile, and network plugins may interrupt its traffic.\n")
		}
	case strings.HasPrefix(string(a.selected.keys.Key), kubernetesRoot(a.flags.etcdPrefix)):
		w.printf("These are Kubernetes objects. Restoring them bypasses admission control, their owners may no longer " +
			"exist, and encrypted ones need the key that the API server used at the time.\n")
	}
}

func countKeys(n int) string {
	return humanize.Comma(int64(n)) + " " + english.PluralWord(n, "key", "")
}

func withinTimeout[T any](c *ctl, call func(context.Context) (T, error)) (T, error) {
	ctx, cancel := c.limited()
	defer cancel()
	return call(ctx)
}
