package etcdutl

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/ops/restore"
	"keelson/internal/state/membership"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/wal"
)

func (r *recovering) applyCommand() *cobra.Command {
	var yes bool
	var identity keyPath
	cmd := &cobra.Command{
		Use:   "apply <plan> <data-dir>",
		Short: "Applies a recovery plan to the data directory of a stopped survivor",
		Long: `Applies a recovery plan to the data directory of a stopped survivor. The chosen
survivor becomes a single-member cluster. The directories of the others are
emptied so that they can join it. The old data is kept under a different name.
If the command is interrupted, run it again with the same plan to resume.`,
		Args: cobra.ExactArgs(2),
		RunE: r.body(func(ctx context.Context, args []string) error {
			show, err := r.printer()
			if err != nil {
				return err
			}
			a := application{recovering: r, identity: identity, final: datadir.Of(args[1], r.walDir)}
			if err := r.readJSON(args[0], &a.plan); err != nil {
				return err
			}
			if a.plan.Version != lostquorum.ReportVersion {
				return fmt.Errorf("%s is not a plan that this version of etcdutl supports; create the plan with the same "+
					"release", args[0])
			}
			if err := a.checkWALDir(planResult{Plan: &a.plan}.survivors()); err != nil {
				return err
			}
			if !yes {
				if err := a.confirm(); err != nil {
					return err
				}
			}
			if err := a.run(ctx); err != nil {
				return err
			}
			return show(a.result())
		}),
	}
	cmd.Flags().BoolVar(&yes, "yes", false, "Do not ask for confirmation")
	identityFlag(cmd, &identity)
	return cmd
}

// application holds the state of one run of `recover apply`.
type application struct {
	*recovering
	plan     lostquorum.Plan
	identity keyPath
	final    datadir.Dirs
	own      string // member ID of the directory
}

func (a *application) confirm() error {
	fmt.Fprintf(a.Stderr, "%s\n%s\nType yes to continue: ", a.plan.MayBeLost(), a.plan.WillHappen())
	line, err := bufio.NewReader(a.Stdin).ReadString('\n')
	if strings.TrimSpace(line) != "yes" {
		return errors.Join(errors.New("nothing was changed"), err)
	}
	return nil
}

// checkWALDir returns an error unless one of the candidates was reported with its raft log in the same kind of
// place, inside or outside the data directory. Otherwise the new log would be where the member does not look for it.
// The paths themselves may differ, because a disk may be mounted elsewhere.
func (a *application) checkWALDir(candidates []lostquorum.Survived) error {
	inside := a.final.WALInside()
	if slices.ContainsFunc(candidates, func(s lostquorum.Survived) bool { return (s.WALDir == "") == inside }) {
		return nil
	}
	s := candidates[0]
	if inside {
		return fmt.Errorf("the report for %s was made with --wal-dir %s; pass the member's --wal-dir here too",
			s.Name, shellLine([]string{s.WALDir}))
	}
	return fmt.Errorf("the report for %s was made without --wal-dir; leave it out, "+
		"or create a new report with it, and then a new plan", s.Name)
}

// formerSuffix returns the suffix that is appended to the names of the old directories.
func (a *application) formerSuffix() string { return ".before-" + a.plan.Stamp() }

// sideDirs returns the directories for the old or the new files. A separate raft log gets a subdirectory, because its
// own directory may be a mount point.
func (a *application) sideDirs(suffix string) datadir.Dirs {
	d := a.final.WithSuffix(suffix)
	if !a.final.WALInside() {
		d.WAL = path.Join(a.final.WAL, path.Base(d.Member))
	}
	return d
}

// run performs the following steps. Each step is durable before the next begins, so a second run can tell how
// far the first run got and resume there.
//
//	1  build the new member in member.recovering
//	2  move the old raft log aside, and then the old member
//	3  move the new raft log into place, and then the new member
//	4  write RECOVERED
//
// Between steps 2 and 3 the directory has no member. If the server is started then, it refuses to bootstrap a
// new member (see datadir.CutOff).
func (a *application) run(ctx context.Context) (err error) {
	a.FS = vfs.WithOwnerOf(a.FS, a.final.Data)
	former, building := a.sideDirs(a.formerSuffix()), a.sideDirs(datadir.RecoveringSuffix)
	_, err = a.FS.Stat(former.Member)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		// Until the old member has moved, any raft log in the final place is the old one.
		if !wal.Exist(a.FS, former.WAL) {
			if err := a.prepare(ctx, building); err != nil {
				return err
			}
		}
		if err := a.moveRaftLog(a.final.WAL, former.WAL); err != nil {
			return err
		}
	case err != nil:
		return err
	}
	if err := a.moveOnce(a.final.Member, former.Member); err != nil {
		return fmt.Errorf("%w; if it is a mounted disk, recover a copy of the directory", err)
	}
	if err := a.moveRaftLog(building.WAL, a.final.WAL); err != nil {
		return err
	}
	if err := a.moveOnce(building.Member, a.final.Member); err != nil {
		return err
	}
	if err := a.FS.RemoveAll(building.WAL); err != nil {
		return err
	}
	b, err := json.MarshalIndent(a.plan, "", "  ")
	if err != nil {
		return err
	}
	if err := vfs.WriteFile(a.FS, path.Join(a.final.Data, lostquorum.FileName), append(b, '\n')); err != nil {
		return err
	}
	return a.FS.SyncDir(a.final.Data)
}

// moveRaftLog moves the files of a separate raft log that an earlier run has not moved yet. A log inside the member's
// directory moves with that directory instead.
func (a *application) moveRaftLog(from, to string) error {
	if a.final.WALInside() {
		return nil
	}
	names, err := a.FS.List(from)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := a.FS.MkdirAll(to); err != nil {
		return err
	}
	if err := vfs.SyncParents(a.FS, to); err != nil {
		return err
	}
	// The oldest file goes first and each move is durable, so that a crash never leaves a log without its end.
	for _, name := range slices.Sorted(slices.Values(names)) {
		if !strings.Contains(name, ".wal") { // A disk has other entries too, such as lost+found.
			continue
		}
		if err := a.FS.Rename(path.Join(from, name), path.Join(to, name)); err != nil {
			return err
		}
		if err := errors.Join(a.FS.SyncDir(to), a.FS.SyncDir(from)); err != nil {
			return err
		}
	}
	// An earlier run may have been killed before it synced its last move.
	if err := a.FS.SyncDir(to); err != nil {
		return err
	}
	return a.FS.SyncDir(from)
}

// moveOnce renames a directory. It does nothing if an earlier run already did so, or if the source does not
// exist, as for a member that will join with an empty directory.
func (a *application) moveOnce(from, to string) error {
	switch _, err := a.FS.Stat(to); {
	case err == nil:
		return a.FS.SyncDir(path.Dir(to)) // that run may have been killed
	case !errors.Is(err, fs.ErrNotExist):
		return err
	}
	if _, err := a.FS.Stat(from); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return vfs.Move(a.FS, from, to)
}

// prepare checks that the plan fits the directory, and builds the new member.
func (a *application) prepare(ctx context.Context, building datadir.Dirs) (err error) {
	if wal.Exist(a.FS, a.final.WAL) {
		// An empty directory stands in for lost data, so that there is one to lock and to rename.
		if err := a.FS.MkdirAll(a.final.Member); err != nil {
			return err
		}
	}
	lock := io.Closer(nil)
	if a.final.HasDB(a.FS) {
		lock, err = a.LockDB(a.final.DB(), a.timeout)
	} else {
		lock, err = a.lock(a.final)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Close()) }()
	// Remove what a killed run may have left behind.
	if err := errors.Join(a.FS.RemoveAll(building.Member), a.FS.RemoveAll(building.WAL)); err != nil {
		return err
	}
	id, err := a.identify(ctx)
	if err != nil {
		return err
	}
	a.own = id.String()
	own := slices.DeleteFunc(planResult{Plan: &a.plan}.survivors(), func(s lostquorum.Survived) bool { return s.ID != id })
	if err := a.checkWALDir(own); err != nil {
		return err
	}
	if err := a.checkOthers(ctx); err != nil {
		return err
	}
	if id != a.plan.Survivor.ID {
		return a.FS.SyncDir(a.final.Data) // The member's directory may have been created above.
	}
	s, err := a.read(ctx, a.final)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close()) }()
	if s.Report.Term != a.plan.Survivor.Term || s.Report.Index != a.plan.Survivor.Index ||
		s.Report.Data == lostquorum.Damaged || s.Report.Lineage.Conflicts(a.plan.Lineage) {
		return fmt.Errorf("%s has changed since its report was made; create a new report and a new plan", a.final.Data)
	}
	first := a.plan.FirstMember()
	plan := bootstrap.Plan{
		MemberID:  first.ID,
		ClusterID: membership.NewClusterID([]base.MemberID{first.ID}),
		Members:   []membership.Member{first},
	}
	r := restoration{start: a.plan.NewRevision, origin: base.Origin{
		Reason: base.ReasonRecover, Parent: a.plan.Lineage.ID, BranchRevision: a.plan.NewRevision - a.plan.Raise,
	}}
	if err := a.build(ctx, a.target(building, r, plan), s); err != nil {
		return errors.Join(err, a.FS.RemoveAll(building.Member), a.FS.RemoveAll(building.WAL))
	}
	if err := vfs.SyncParents(a.FS, building.WAL); err != nil { // A lost --wal-dir has just been created.
		return err
	}
	for _, dir := range []string{building.Checkpoints, building.Member, a.final.Data, path.Dir(building.WAL)} {
		if err := a.FS.SyncDir(dir); err != nil {
			return err
		}
	}
	return nil
}

// identify returns the ID of the directory's member, and an error if the plan does not cover that member.
func (a *application) identify(ctx context.Context) (base.MemberID, error) {
	if err := a.checkLog(a.final); err != nil {
		return 0, err
	}
	if !wal.Exist(a.FS, a.final.WAL) {
		return a.identifyWithoutLog(ctx)
	}
	log, err := wal.Verify(a.FS, a.final.WAL, nil)
	id, cluster, metaErr := wal.ParseMetadata(log.Metadata)
	if metaErr != nil || len(log.Metadata) == 0 {
		return 0, errors.Join(err, metaErr, fmt.Errorf("there is no raft log in %s", a.final.WAL))
	}
	survivors := planResult{Plan: &a.plan}.survivors()
	if cluster.String() != a.plan.Cluster ||
		!slices.ContainsFunc(survivors, func(s lostquorum.Survived) bool { return s.ID == id }) {
		return 0, fmt.Errorf(
			"the plan does not cover member %s of cluster %s; create a report for %s, and then a new plan",
			id,
			cluster,
			a.final.Data,
		)
	}
	return id, nil
}

// identifyWithoutLog is like identify for a directory whose raft log is lost. There is no cluster ID to compare, so
// the directory must be of the plan's generation and be exactly as it was reported.
func (a *application) identifyWithoutLog(ctx context.Context) (base.MemberID, error) {
	s, err := a.read(ctx, a.final)
	if err != nil {
		return 0, err
	}
	r := s.Report
	if err := s.close(); err != nil {
		return 0, err
	}
	survivors := planResult{Plan: &a.plan}.survivors()
	for _, planned := range survivors {
		unchanged := planned.LogMissing && planned.Term == r.Term && planned.Index == r.Index
		if planned.ID.String() == r.Member && unchanged && !r.Lineage.Conflicts(a.plan.Lineage) {
			return planned.ID, nil
		}
	}
	return 0, fmt.Errorf("the plan does not cover member %s without its raft log; "+
		"create a report for %s, and then a new plan", a.member, a.final.Data)
}

// build creates the new member from the survivor's state, or from the backup that the plan names.
func (a *application) build(ctx context.Context, t restore.Target, s survivor) error {
	if a.plan.Backup != nil {
		return a.buildFromBackup(ctx, t)
	}
	c, bytes, err := s.Content(config.Version)
	if err != nil {
		return err
	}
	return a.restoreContent(ctx, t, c, bytes)
}

// checkOthers contacts the other members. It fails if a quorum can run, or if a member that the plan does not
// cover responds, because that member may have newer data.
func (a *application) checkOthers(ctx context.Context) error {
	survivors := planResult{Plan: &a.plan}.survivors()
	members := append([]membership.Member{a.plan.Survivor.Member}, a.plan.Join...)
	others, err := a.ask(ctx, a.plan.Cluster, a.plan.Lineage, members, a.own)
	if err != nil {
		return err
	}
	up, unknown := 0, []string{}
	if slices.ContainsFunc(survivors, func(s lostquorum.Survived) bool { return s.ID.String() == a.own && s.CanStart() }) {
		up = 1
	}
	for _, o := range others {
		if o.Generation != 0 {
			return fmt.Errorf("%s is running with the data of another generation, %s; "+
				"stop it first, so that clients do not see two clusters", o.Name, o.Generation)
		}
		if !o.Reachable {
			continue
		}
		if !o.Learner {
			up++
		}
		if !slices.ContainsFunc(survivors, func(s lostquorum.Survived) bool { return s.ID.String() == o.ID }) {
			unknown = append(unknown, o.Name)
		}
	}
	switch {
	case up >= membership.Quorum(a.plan.Voters):
		return failf(exitNotNeeded, "no recovery is needed: a majority of the members can run, so start this one normally")
	case len(unknown) > 0:
		return fmt.Errorf(
			"%s is running, but the plan does not include its data; create a report there, and then a new plan",
			strings.Join(unknown, ", "),
		)
	}
	return nil
}

// The applied type is the result of `recover apply`.
type applied struct {
	Member     string   `json:"member"`
	NewCluster string   `json:"new_cluster"`
	Former     string   `json:"former_data"`
	Next       []string `json:"next"` // the next steps: one instruction, followed by commands
}

func (a *application) result() applied {
	p := &a.plan
	out := applied{NewCluster: p.NewCluster, Former: a.final.WithSuffix(a.formerSuffix()).Member}
	if a.final.HasCheckpoint(a.FS) {
		out.Member = p.Survivor.Name
		out.Next = append(out.Next, "start "+p.Survivor.Name+" with its usual flags")
	} else {
		out.Next = append(out.Next, "wait until "+p.Survivor.Name+" is running")
	}
	endpoint := "http://127.0.0.1:2379"
	if urls := p.Survivor.ClientURLs; len(urls) > 0 {
		endpoint = urls[0]
	}
	initial := p.Survivor.Name + "=" + strings.Join(p.Survivor.PeerURLs, ","+p.Survivor.Name+"=")
	for _, m := range p.Join {
		name := nameOf(m)
		initial += "," + name + "=" + strings.Join(m.PeerURLs, ","+name+"=")
		out.Next = append(out.Next,
			fmt.Sprintf("etcdctl --endpoints %s member add %s --peer-urls=%s", endpoint, name, strings.Join(m.PeerURLs, ",")),
			fmt.Sprintf("etcd --name %s --initial-cluster-state existing --initial-cluster %s ...", name, initial))
	}
	return out
}

func (r applied) table() (header, row []string) {
	return []string{"MEMBER", "NEW CLUSTER", "FORMER DATA"}, []string{r.Member, r.NewCluster, r.Former}
}

func (r applied) fields() []field {
	all := []field{{"Member", r.Member}, {"NewCluster", r.NewCluster}, {"FormerData", r.Former}}
	for _, n := range r.Next {
		all = append(all, field{"Next", n})
	}
	return all
}

func (r applied) lines() string {
	text := "This directory is now empty, and the member can join the new cluster."
	if r.Member != "" {
		text = fmt.Sprintf("%s is the only member of the new cluster %s.", r.Member, r.NewCluster)
	}
	return fmt.Sprintf(
		"%s The old data is in %s.\nNext, add the members one at a time, each with an empty data directory and its "+
			"usual flags:\n  %s\nMembers that run with --peers join by themselves and need only be started.\n",
		text,
		r.Former,
		strings.Join(r.Next, "\n  "),
	)
}
