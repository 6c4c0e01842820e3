package etcdutl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/restore"
	"keelson/internal/state/membership"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
)

// backupRestore holds the state of one run of `backup restore`.
type backupRestore struct {
	*utl
	selection
	member restoration
	token  string // --initial-cluster-token
	dryRun bool
	flags  *pflag.FlagSet

	url      string
	repo     *repository
	found    backup.Resolution
	plan     bootstrap.Plan
	liveKeys int
}

func backupRestoreCommand(u *utl) *cobra.Command {
	b := &backupRestore{utl: u}
	cmd := &cobra.Command{
		Use:   "restore <url> [point] --name <member> --data-dir <directory>",
		Short: "Restores a backup to a new data directory",
		Long: `Creates the data directory for one member of a new cluster, and prints the
command for each of the other members. Then start the members with their usual
flags. The new cluster has the members that the backup names, a new cluster ID,
and revisions above all earlier ones.

` + pointHelp,
		Example: `  etcdutl backup restore s3://backups/prod --identity backup-restore.key \
    --at 2026-12-18T20:00:00Z --name m1 --data-dir /var/lib/etcd`,
		Args: cobra.RangeArgs(1, 2),
		RunE: u.interruptible(b.run),
	}
	b.register(cmd, "--data-dir, or $TMPDIR with --dry-run")
	f, m := cmd.Flags(), &b.member
	b.flags = f
	f.StringVar(&m.name, "name", "", "Name of the member on this machine; optional if there is only one member")
	f.StringVar(&m.dataDir, "data-dir", "", "Path to the new data directory")
	f.StringVar(&m.walDir, "wal-dir", "", "Path to the WAL directory (default: inside --data-dir)")
	f.StringVar(&m.cluster, "initial-cluster", "",
		"Members of the restored cluster, as name=url,name=url (default: the voters in the backup)")
	f.StringVar(&m.advertised, "initial-advertise-peer-urls", "",
		"This member's peer URLs (default: those in the member list)")
	f.StringVar(&b.token, "initial-cluster-token", "", "Text to mix into the cluster ID, which is new in any case")
	f.Int64Var(&m.start, "start-revision", 0,
		"Revision at which the new cluster starts; the first member's restore chooses it and prints it for the others")
	f.BoolVar(&b.dryRun, "dry-run", false, "Read, convert and check everything, but create no data directory")
	return cmd
}

func (b *backupRestore) run(ctx context.Context, args []string) error {
	asJSON, err := b.wantsJSON()
	if err != nil {
		return err
	}
	b.url, b.quiet = args[0], true
	m := &b.member
	final := datadir.Of(m.dataDir, m.walDir)
	if m.dataDir != "" {
		err = b.checkTarget(final)
	} else if !b.dryRun {
		err = failf(exitArguments, "name the member's data directory with --data-dir")
	}
	if err != nil {
		return err
	}
	var selector backup.Selector
	b.repo, selector, err = b.openSelection(ctx, &b.selection, args)
	if err != nil {
		return err
	}
	b.found, err = b.resolve(ctx, b.repo, selector)
	if err != nil {
		return err
	}
	if !b.flags.Changed("start-revision") {
		m.start = b.repo.catalog.StartRevision(b.Clock.Now())
	}
	// The token makes the cluster ID new, and keeps members apart that were restored differently.
	m.token = fmt.Sprintf("%s/%s/%d", b.token, b.found.Point, m.start)
	m.origin = base.Origin{
		Reason: base.ReasonBackupRestore, Parent: b.found.Generation, BranchRevision: b.found.Revision,
	}

	if b.dryRun {
		err = b.rehearse(ctx, final)
	} else {
		err = b.create(ctx, final)
	}
	if err != nil {
		return err
	}
	if asJSON {
		return b.printJSON(b.result())
	}
	_, err = fmt.Fprint(b.Stdout, b.result().text(b.found))
	return err
}

// create builds the member's directory.
func (b *backupRestore) create(ctx context.Context, final datadir.Dirs) error {
	b.FS = vfs.WithOwnerOf(b.FS, final.Data)
	if err := b.clearTarget(final); err != nil {
		return err
	}
	return b.buildMember(final, func(building datadir.Dirs) error {
		if err := b.FS.MkdirAll(building.Member); err != nil {
			return err
		}
		return b.withState(ctx, b.repo, b.found.Point, cmp.Or(b.tempDir, building.Member), func(s *backup.State) error {
			if err := b.prepare(ctx, s); err != nil {
				return err
			}
			return b.restoreState(ctx, b.target(building, b.member, b.plan), s)
		})
	})
}

// rehearse takes the same steps as the create method, but keeps nothing.
func (b *backupRestore) rehearse(ctx context.Context, final datadir.Dirs) error {
	if b.member.dataDir != "" {
		if err := errors.Join(b.checkWritable(final.Data), b.checkWritable(final.WAL)); err != nil {
			return err
		}
	}
	if err := b.tryEncryptionKey(ctx, final); err != nil {
		return err
	}
	return b.withState(ctx, b.repo, b.found.Point, b.tempDir, func(s *backup.State) error {
		if err := b.prepare(ctx, s); err != nil {
			return err
		}
		if err := s.Compact(ctx, s.Point.Revision); err != nil {
			return err
		}
		s.Content = restore.StartingAt(s.Content, b.member.start)
		return tryRestore(ctx, s)
	})
}

// tryEncryptionKey creates a keyring in a temporary directory, to check that --encryption-key works.
func (b *backupRestore) tryEncryptionKey(ctx context.Context, p datadir.Dirs) error {
	dir, err := b.tempName(b.tempDir)
	if err != nil {
		return err
	}
	if b.member.dataDir == "" {
		p = datadir.Of(dir, "")
	}
	p.Member = path.Join(dir, "member")
	err = b.FS.MkdirAll(p.Member)
	if err == nil {
		_, err = b.newKeys(ctx, p, true)
	}
	return errors.Join(err, b.FS.RemoveAll(dir))
}

// prepare determines the new cluster, and checks the arguments that depend on the backup.
func (b *backupRestore) prepare(ctx context.Context, s *backup.State) error {
	err := b.chooseMembers(s.Content.Members)
	if err != nil {
		return err
	}
	b.plan, err = b.restorePlan(ctx, b.member)
	if err != nil {
		return err
	}
	if err := b.checkStart(); err != nil {
		return err
	}
	for _, a := range s.Content.Alarms {
		b.warnf("the backup has a %s alarm from member %s, so the restored cluster will refuse requests; "+
			"once it is running and you have dealt with the cause, run `etcdctl alarm disarm`",
			etcdserverpb.AlarmType(a.Kind), a.Member)
	}
	b.liveKeys = s.Keys
	return nil
}

// chooseMembers fills in the member list, the name and the peer URLs, unless the command line gives them.
func (b *backupRestore) chooseMembers(saved []etcddb.Member) error {
	m := &b.member
	source := "--initial-cluster"
	if !b.flags.Changed("initial-cluster") {
		source = "the backup"
		list, err := b.votersOf(saved)
		if err != nil {
			return fmt.Errorf("%w; list the members with --initial-cluster", err)
		}
		m.cluster = list
	}
	members, err := config.ParseInitialCluster(m.cluster)
	if err != nil {
		return fmt.Errorf("the member list in %s: %w", source, err)
	}
	names := slices.Sorted(maps.Keys(members))
	// A dry run that is not about a particular machine may stand in for any member.
	if m.name == "" && (len(names) == 1 || m.dataDir == "" && len(names) > 0) {
		m.name = names[0]
	}
	urls, ok := members[m.name]
	if !ok {
		return failf(exitArguments, "--name must be one of the members in %s: %s; "+
			"to restore to other members, list them with --initial-cluster", source, strings.Join(names, ", "))
	}
	if m.advertised == "" {
		var all []string
		for _, u := range urls {
			all = append(all, u.String())
		}
		m.advertised = strings.Join(all, ",")
	}
	return nil
}

// votersOf returns the voters of a backup in the form of --initial-cluster.
func (b *backupRestore) votersOf(saved []etcddb.Member) (string, error) {
	var names, entries []string
	for _, encoded := range saved {
		var m membership.Member
		if err := json.Unmarshal(encoded.JSON, &m); err != nil {
			return "", fmt.Errorf("member %s in the backup cannot be decoded: %w", encoded.ID, err)
		}
		const advice = "so it is left out; add it with `etcdctl member add` once the cluster is running"
		fields := m.Name + strings.Join(m.PeerURLs, "")
		switch {
		case m.Name == "":
			b.warnf("member %s (%s) had never started, %s", encoded.ID, strings.Join(m.PeerURLs, ","), advice)
			continue
		case m.IsLearner:
			b.warnf("%s was a learner, %s", m.Name, advice)
			continue
		case slices.Contains(names, m.Name):
			return "", fmt.Errorf("the backup has several members named %q", m.Name)
		case strings.ContainsAny(fields, ",=") || !safetext.IsPrintable(fields):
			return "", fmt.Errorf("the name or a peer URL of member %q has unsupported characters", m.Name)
		}
		names = append(names, m.Name)
		for _, u := range m.PeerURLs {
			entries = append(entries, m.Name+"="+u)
		}
	}
	if len(entries) == 0 {
		return "", errors.New("the backup has no voters")
	}
	return strings.Join(entries, ","), nil
}

// checkStart checks that the new cluster will not hand out revisions that clients have already seen.
func (b *backupRestore) checkStart() error {
	start := b.member.start
	var highest int64
	for _, g := range b.repo.catalog.Generations {
		if g.Description != nil && g.Description.Cluster == b.plan.ClusterID.String() {
			// The cluster ID depends on the start revision, so the members that were restored first wrote this.
			b.warnf("the cluster from this restore has already started, as generation %s; use this directory only "+
				"for a member that has not yet run in that cluster. To restore anew, leave out --start-revision, "+
				"because revisions would otherwise go back", g.ID)
			return nil
		}
		highest = max(highest, g.Newest.Revision)
	}
	const advice = "leave it out on the first machine, and use the printed commands on the others"
	switch {
	case start <= highest:
		return failf(exitArguments, "--start-revision must be above %d, the highest revision in the backups; %s",
			highest, advice)
	case start < backup.MaxStartRevision:
	case b.repo.catalog.StartRevision(b.Clock.Now()) < backup.MaxStartRevision:
		return failf(exitArguments, "--start-revision must be below %d, because some clients round larger numbers; %s",
			int64(backup.MaxStartRevision), advice)
	default:
		b.warnf("the revisions in the backups are so high that clients written in Lua will round the new ones")
	}
	return nil
}

// restoreResult is the result of `backup restore`.
type restoreResult struct {
	DryRun        bool          `json:"dry_run"`
	Point         string        `json:"point"`
	Time          string        `json:"time"`
	LeftOut       int64         `json:"later_revisions"`
	Keys          int           `json:"keys"`
	Name          string        `json:"name"`
	DataDir       string        `json:"data_dir"`
	Members       string        `json:"initial_cluster"`
	Cluster       string        `json:"cluster"`
	StartRevision int64         `json:"start_revision"`
	Others        []nextRestore `json:"others"` // empty after a dry run

	first bool // whether this run chose the start revision
}

// nextRestore is the command line that restores another member of the same cluster.
type nextRestore struct {
	Name    string   `json:"name"`
	Command []string `json:"command"`
}

func (b *backupRestore) result() restoreResult {
	m := b.member
	r := restoreResult{
		DryRun: b.dryRun, Point: b.found.Point.String(), Time: b.found.Time.String(), LeftOut: b.found.Newer,
		Keys: b.liveKeys, Name: m.name, DataDir: m.dataDir, Members: m.cluster, Cluster: b.plan.ClusterID.String(),
		StartRevision: m.start, Others: []nextRestore{}, first: !b.flags.Changed("start-revision"),
	}
	shared := []string{"etcdutl", "backup", "restore", b.url, r.Point, "--start-revision", strconv.FormatInt(m.start, 10)}
	for _, name := range []string{"identity", "encryption-key", "initial-cluster", "initial-cluster-token", "wal-dir"} {
		if b.flags.Changed(name) {
			shared = append(shared, "--"+name, b.flags.Lookup(name).Value.String())
		}
	}
	for _, other := range b.plan.Members {
		if other.ID != b.plan.MemberID && !b.dryRun {
			command := slices.Concat(shared, []string{"--name", other.Name, "--data-dir", m.dataDir})
			r.Others = append(r.Others, nextRestore{other.Name, command})
		}
	}
	slices.SortFunc(r.Others, func(a, b nextRestore) int { return cmp.Compare(a.Name, b.Name) })
	return r
}

func (r restoreResult) text(found backup.Resolution) string {
	var b strings.Builder
	keys := english.Plural(r.Keys, "key", "")
	if r.DryRun {
		fmt.Fprintf(&b, "Dry run: %s can be restored, with %s. Nothing was changed.\n%s\nMembers: %s\n",
			r.Point, keys, describePoint(found), r.Members)
		return b.String()
	}
	fmt.Fprintf(&b, "Restored %s, with %s, to %s for member %s.\n%s\n", r.Point, keys, r.DataDir, r.Name,
		describePoint(found))
	fmt.Fprintf(&b, "The new cluster %s starts at revision %d, and older revisions count as compacted.\nMembers: %s\n\n",
		r.Cluster, r.StartRevision, r.Members)
	if !r.first || len(r.Others) == 0 {
		fmt.Fprintf(&b, "Start %s with its usual flags, including the same --backup-url.\n%s", r.Name, startsItself)
		return b.String()
	}
	b.WriteString("Restore the other members with these commands. Change only the paths, if they differ there;\n" +
		"a member with another point or start revision cannot join this cluster.\n")
	for _, other := range r.Others {
		fmt.Fprintf(&b, "  # on %s\n  %s\n", other.Name, shellLine(other.Command))
	}
	b.WriteString("Then start all members with their usual flags, including the same --backup-url.\n" + startsItself)
	return b.String()
}

const startsItself = "A member that is already waiting for the restore continues by itself.\n"

var plainWord = regexp.MustCompile(`^[\w@%+=:,./-]+$`)

// shellLine joins the words of a command, and quotes them as needed for a POSIX shell.
func shellLine(words []string) string {
	quoted := slices.Clone(words)
	for i, word := range words {
		if !plainWord.MatchString(word) {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}
