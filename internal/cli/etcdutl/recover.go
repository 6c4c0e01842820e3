package etcdutl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/texttable"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/adopt"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/state/membership"
	"keelson/internal/storage/datadir"
)

// The recovering type holds the flags that all `recover` subcommands share.
type recovering struct {
	*utl
	walDir, member, certFile, keyFile string
}

func recoverCommand(u *utl) *cobra.Command {
	r := &recovering{utl: u}
	cmd := &cobra.Command{
		Use:   "recover <data-dir>",
		Short: "Rebuilds a cluster from its surviving members after quorum loss",
		Long: `Reports whether a cluster needs to be recovered and what to do next, without
changing anything. Exit code 3 means that no recovery is needed. Also accepts
the data directories of stopped etcd 3.5 to 3.7 members.`,
		Args: cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error { return r.look(ctx, args[0]) }),
	}
	f := cmd.PersistentFlags()
	f.StringVar(&r.walDir, "wal-dir", "", "Path to the WAL directory, if it is outside the data directory")
	f.StringVar(&r.member, "member", "", "Name or ID of this member, if its raft log is lost")
	f.StringVar(&r.certFile, "cert", "", "This member's peer certificate, if the other members require one")
	f.StringVar(&r.keyFile, "key", "", "Private key for --cert")
	report := &cobra.Command{
		Use:   "report <data-dir>",
		Short: "Prints a JSON report on a member's data, for `recover plan`",
		Long: `Reads all of a member's files, without changing them, and prints a small report
for "recover plan". The report contains no keys or values.`,
		Args: cobra.ExactArgs(1),
		RunE: u.body(func(ctx context.Context, args []string) error {
			s, err := r.read(ctx, datadir.Of(args[0], r.walDir))
			if err != nil {
				return err
			}
			return errors.Join(u.printJSON(s.Report), s.close())
		}),
	}
	cmd.AddCommand(report, r.planCommand(), r.applyCommand())
	return cmd
}

func (u *utl) printJSON(v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(u.Stdout, "%s\n", b)
	return err
}

// survivor is a lostquorum.Survivor whose files may be a temporary copy, which the close method removes.
type survivor struct {
	*lostquorum.Survivor
	close func() error
}

// copyDir holds a converted copy of an etcd data directory while it is being read.
const copyDir = "recover.tmp"

// read reads a data directory. An etcd directory is first converted into a temporary copy.
func (r *recovering) read(ctx context.Context, p datadir.Dirs) (s survivor, err error) {
	if err := r.checkLog(p); err != nil {
		return s, err
	}
	walDir := ""
	if !p.WALInside() {
		walDir, err = filepath.Abs(p.WAL)
		if err != nil {
			return s, err
		}
	}
	remove := func() error { return nil }
	if p.HasDB(r.FS) && !p.HasCheckpoint(r.FS) {
		to := path.Join(p.Data, copyDir)
		remove = func() error { return r.FS.RemoveAll(to) }
		if err := remove(); err != nil { // left by a run that was killed
			return s, err
		}
		_, err := adopt.Run(ctx, adopt.Options{
			FS:       vfs.WithOwnerOf(r.FS, p.Data),
			Clock:    r.Clock,
			Logger:   zap.NewNop(),
			Source:   p,
			To:       to,
			LockDB:   r.LockDB,
			Patience: r.timeout,
			Step: func(what string, bytes int64) (func(int), func()) {
				bar := r.progress(what, bytes)
				return bar.add, bar.end
			},
		})
		if err != nil {
			return s, errors.Join(err, remove())
		}
		p = datadir.Of(to, "")
	} else if err := r.unlock(ctx, p); err != nil {
		return s, err
	}
	src := lostquorum.Source{FS: r.FS, Dirs: p, Keys: r.keys, Clock: r.Clock}
	src.Member, err = r.namedMember(src)
	if err != nil {
		return s, errors.Join(err, remove())
	}
	bar := r.progress("reading", r.sizeOfLog(p))
	src.Progress = bar.add
	s.Survivor, err = lostquorum.Read(ctx, src)
	bar.end()
	if err != nil {
		return s, errors.Join(explainMismatch(err), remove())
	}
	s.Report.WALDir = filepath.ToSlash(walDir)
	s.close = func() error { return errors.Join(s.Survivor.Close(), remove()) }
	return s, nil
}

// sizeOfLog returns the total size of the revision logs, for the progress bar.
func (u *utl) sizeOfLog(p datadir.Dirs) (bytes int64) {
	dirs, _ := u.FS.List(p.Member) // an error resurfaces when the files are read
	for _, dir := range dirs {
		if !strings.HasPrefix(dir, "revlog") {
			continue
		}
		names, _ := u.FS.List(path.Join(p.Member, dir))
		for _, name := range names {
			bytes += u.sizeOf(path.Join(p.Member, dir, name))
		}
	}
	return bytes
}

// outlook is the result of `recover DIR`.
type outlook struct {
	Report  lostquorum.Report `json:"report"`
	Others  []otherMember     `json:"others"`
	Missing int               `json:"missing"` // how many more voters a quorum needs; 0 if there is a quorum
	dir     string            // the directory and the flags that are needed to read it
}

type otherMember struct {
	ID        string   `json:"id"`
	Name      string   `json:"name"`
	URLs      []string `json:"peer_urls"`
	Learner   bool     `json:"learner,omitempty"`
	Reachable bool     `json:"answers"`
	// Generation is set if the member is running but belongs to another generation.
	Generation base.GenerationID `json:"other_generation,omitzero"`
}

func (r *recovering) look(ctx context.Context, dir string) error {
	show, err := r.printer()
	if err != nil {
		return err
	}
	s, err := r.read(ctx, datadir.Of(dir, r.walDir))
	if err != nil {
		return err
	}
	o := outlook{Report: s.Report, dir: r.dirArguments(dir)}
	if err := s.close(); err != nil {
		return err
	}
	if o.Others, err = r.ask(ctx, o.Report.Cluster, o.Report.Lineage, o.Report.Members, o.Report.Member); err != nil {
		return err
	}
	start := o.running()
	if err := show(o); err != nil || o.Missing > 0 {
		return err
	}
	return &failure{exitNotNeeded, &lostquorum.NotNeededError{Start: start}}
}

// The running method sets o.Missing and returns the names of the voters that can run: this member, if its data
// is intact, and the voters that responded.
func (o *outlook) running() (names []string) {
	voters := 0
	for _, m := range o.Report.Members {
		if m.IsLearner {
			continue
		}
		voters++
		own := m.ID.String() == o.Report.Member && o.Report.Data == lostquorum.Whole && o.Report.Log
		if own || slices.ContainsFunc(o.Others, func(a otherMember) bool { return a.Reachable && a.ID == m.ID.String() }) {
			names = append(names, nameOf(m))
		}
	}
	o.Missing = max(0, membership.Quorum(voters)-len(names))
	return names
}

func nameOf(m membership.Member) string {
	if m.Name == "" {
		return m.ID.String()
	}
	return m.Name
}

func (o outlook) table() (header, row []string) {
	r := o.Report
	return []string{"MEMBER", "TERM", "INDEX", "REVISION", "DATA", "MISSING VOTERS"},
		[]string{r.Name, fmt.Sprint(r.Term), fmt.Sprint(r.Index), fmt.Sprint(r.Revision), r.Data, fmt.Sprint(o.Missing)}
}

func (o outlook) fields() []field {
	r := o.Report
	all := []field{{"Member", r.Member}, {"Name", r.Name}, {"Cluster", r.Cluster}, {"Term", r.Term}, {"Index", r.Index},
		{"Revision", r.Revision}, {"Data", r.Data}, {"MissingVoters", o.Missing}, {"Generation", r.Generation()}}
	for _, m := range o.Others {
		all = append(all, field{"Other", m.Name}, field{"Answers", m.Reachable})
	}
	return all
}

func (o outlook) lines() string {
	var b strings.Builder
	r := o.Report
	if r.Data == lostquorum.Damaged {
		return fmt.Sprintf("Member %s of cluster %s: its data cannot be used.\n  %s\n"+
			"Check the other members for usable data. If there is none, restore a backup: "+
			"etcdutl backup restore, or etcdutl snapshot restore.\n", r.Member, cmp.Or(r.Cluster, "unknown"), r.Damage)
	}
	var voters, silent []string
	for _, m := range r.Members {
		if !m.IsLearner {
			voters = append(voters, nameOf(m))
		}
	}
	fmt.Fprintf(
		&b,
		"Member %s (%s) of a cluster of %d voters: %s.\n",
		r.Name,
		r.Member,
		len(voters),
		strings.Join(voters, " "),
	)
	data := "intact: all files verified"
	if r.Damage != "" {
		data = r.Data + ": " + r.Damage
	}
	fmt.Fprintf(
		&b,
		"  data     %s\n  newest   revision %s; raft term %d, index %s\n",
		data,
		humanize.Comma(r.Revision),
		r.Term,
		humanize.Comma(int64(r.Index)),
	)
	fmt.Fprintf(&b, "  history  generation %s\n", r.Generation())
	for i, m := range o.Others {
		title, state := "others", "responding"
		if i > 0 {
			title = ""
		}
		if m.Generation != 0 {
			state = fmt.Sprintf("running with other data, of generation %s; stop it before a recovery", m.Generation)
		} else if !m.Reachable {
			state = "not responding"
			if !m.Learner {
				silent = append(silent, m.Name)
			}
		}
		fmt.Fprintf(&b, "  %-8s %s %s %s\n", title, m.Name, strings.Join(m.URLs, ","), state)
	}
	if r.Removed {
		fmt.Fprintf(&b, "%s was removed from the cluster and has no later data.\n", r.Name)
	}
	if o.Missing == 0 {
		return b.String()
	}
	back := "the missing members"
	if len(silent) > 1 {
		back = fmt.Sprintf("%d of %s", o.Missing, strings.Join(silent, ", "))
	} else if len(silent) == 1 {
		back = silent[0]
	}
	fmt.Fprintf(&b, "The cluster has lost quorum. If you can restart %s, do so, and nothing will be lost. Otherwise:\n"+
		"  1. on each machine that still has data:   etcdutl recover report %s > %s.json\n"+
		"  2. on any machine, with all the reports:  etcdutl recover plan *.json -o recovery.plan\n", back, o.dir, r.Name)
	return b.String()
}

func (r *recovering) planCommand() *cobra.Command {
	var out, backupURL string
	var identity keyPath
	var oldData bool
	cmd := &cobra.Command{
		Use:   "plan <report>...",
		Short: "Chooses the survivor to recover from, and shows what may be lost",
		Args:  cobra.MinimumNArgs(1),
		RunE: r.body(func(ctx context.Context, args []string) error {
			show, err := r.printer()
			if err != nil {
				return err
			}
			reports := make([]lostquorum.Report, len(args))
			for i, name := range args {
				if err := r.readJSON(name, &reports[i]); err != nil {
					return err
				}
			}
			o := lostquorum.Options{Now: r.Clock.Now(), AcceptOldData: oldData}
			p, err := lostquorum.Make(reports, o)
			if err == nil && backupURL != "" {
				if err := r.addBackup(ctx, &o, p, backupURL, identity); err != nil {
					return err
				}
				p, err = lostquorum.Make(reports, o)
			}
			var unneeded *lostquorum.NotNeededError
			switch {
			case errors.As(err, &unneeded):
				return &failure{exitNotNeeded, err}
			case errors.Is(err, lostquorum.ErrNoData) && backupURL != "":
				return fmt.Errorf("%w\n  etcdutl backup restore %s --name NAME --data-dir DIR", err,
					shellLine([]string{backupURL}))
			case err != nil:
				return err
			}
			if out != "" {
				b, err := json.MarshalIndent(p, "", "  ")
				if err == nil {
					err = vfs.WriteFile(r.FS, vfs.FollowLinks(r.FS, out), append(b, '\n'))
				}
				if err != nil {
					return err
				}
			}
			return show(planResult{p, out, o.Backup})
		}),
	}
	f := cmd.Flags()
	f.StringVarP(&out, "output", "o", "", "File to write the plan to")
	f.StringVar(
		&backupURL,
		"with-backup",
		"",
		"URL of the cluster's backup repository, which is used if it is newer than all survivors",
	)
	identityFlag(cmd, &identity)
	f.BoolVar(
		&oldData,
		"accept-old-data",
		false,
		"Allow recovery from a member that had been removed from the cluster",
	)
	return cmd
}

// maxPlanBytes limits the size of a report or plan file.
const maxPlanBytes = 16 << 20

func (u *utl) readJSON(name string, to any) error {
	b, err := vfs.ReadFile(u.FS, name, maxPlanBytes)
	if err == nil {
		err = json.Unmarshal(b, to)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// planResult prints a plan.
type planResult struct {
	*lostquorum.Plan
	file  string
	asked *lostquorum.Backup // the backup given by --with-backup
}

func (a planResult) survivors() []lostquorum.Survived {
	return append([]lostquorum.Survived{a.Survivor}, a.Others...)
}

func (a planResult) table() (header, row []string) {
	return []string{"SURVIVOR", "TERM", "INDEX", "REVISION", "NOTHING LOST", "KEPT REVISION", "NEW REVISION"}, []string{
		a.Survivor.Name, fmt.Sprint(a.Survivor.Term), fmt.Sprint(a.Survivor.Index), fmt.Sprint(a.Survivor.Revision),
		fmt.Sprint(a.NothingLost), fmt.Sprint(a.KeptRevision), fmt.Sprint(a.NewRevision),
	}
}

func (a planResult) fields() []field {
	return []field{
		{"Survivor", a.Survivor.Name},
		{"Term", a.Survivor.Term},
		{"Index", a.Survivor.Index},
		{"Revision", a.Survivor.Revision},
		{"NothingLost", a.NothingLost},
		{"KeptRevision", a.KeptRevision},
		{"NewRevision", a.NewRevision},
		{"NewCluster", a.NewCluster},
	}
}

func (a planResult) lines() string {
	var rows [][]string
	for i, s := range a.survivors() {
		data := s.Data
		switch {
		case i == 0:
			data += "  <- the new cluster starts from this member"
		case s.Removed:
			data += ", removed earlier"
		case slices.Contains(a.Differ, s.Name):
			data += ", differs at the same revision"
		}
		rows = append(
			rows,
			[]string{s.Name, fmt.Sprint(s.Term), humanize.Comma(int64(s.Index)), humanize.Comma(s.Revision), data},
		)
	}
	backups := ""
	switch {
	case a.NothingLost || a.Backup != nil:
	case a.asked == nil:
		backups = " To check whether a backup has them, pass --with-backup URL."
	default:
		backups = fmt.Sprintf(" The backup does not have them: it ends at revision %s.", humanize.Comma(a.asked.Revision))
	}
	text := texttable.Draw([]string{"SURVIVOR", "TERM", "INDEX", "REVISION", "DATA"}, rows) +
		"WHAT MAY BE LOST\n  " + a.MayBeLost() + backups + "\nWHAT WILL HAPPEN\n  " + a.WillHappen() + "\n"
	if a.file != "" {
		command := "etcdutl recover apply " + a.file + " DATA-DIR"
		if a.Backup != nil && a.Backup.Signed {
			command += " --identity RESTORE-KEY"
		}
		text += a.nextCommands(command)
		for _, s := range a.survivors() {
			if s.LogMissing {
				text += fmt.Sprintf("On %s, whose raft log is missing, add --member %s.\n", s.Name, s.ID)
			}
		}
	}
	return text
}

// nextCommands says how to run the given command on the survivors, each with the --wal-dir of its report.
func (a planResult) nextCommands(command string) string {
	commandFor := func(s lostquorum.Survived) string {
		if s.WALDir == "" {
			return command
		}
		return command + " " + shellLine([]string{"--wal-dir", s.WALDir})
	}
	if !slices.ContainsFunc(a.Others, func(s lostquorum.Survived) bool { return s.WALDir != a.Survivor.WALDir }) {
		return fmt.Sprintf("Next, run this command on each survivor's machine, starting with %s:\n  %s\n",
			a.Survivor.Name, commandFor(a.Survivor))
	}
	var b strings.Builder
	b.WriteString("Next, run these commands in order:\n")
	for _, s := range a.survivors() {
		fmt.Fprintf(&b, "  on %s: %s\n", s.Name, commandFor(s))
	}
	return b.String()
}

// clusterID parses the cluster ID of a report or a plan. It returns 0 if the ID is unknown.
func (u *utl) clusterID(hex string) (id base.ClusterID, err error) {
	if hex == "" {
		return 0, nil
	}
	_, err = fmt.Sscanf(hex, "%x", &id)
	return id, err
}
