package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"strings"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state"
	"keelson/internal/state/membership"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
)

// restoration holds the flags of `snapshot restore`.
type restoration struct {
	dataDir, walDir                  string
	name, cluster, token, advertised string
	skipHash, markCompacted          bool
	bump, mapSize                    uint64
	// start, if positive, is the revision at which the new cluster starts. It is used instead of the bump.
	start int64
	// origin says why the new generation begins. Callers set its Reason, Parent and BranchRevision.
	origin base.Origin
}

func restoreCommand(u *utl) *cobra.Command {
	r := restoration{origin: base.Origin{Reason: base.ReasonSnapshotRestore}}
	cmd := &cobra.Command{
		Use:   "restore <filename> --data-dir {output dir} [options]",
		Short: "Restores a snapshot to a new data directory",
		Long: `Creates the data directory for a member of a new cluster from a Keelson or etcd
snapshot.`,
		RunE: u.body(func(ctx context.Context, args []string) error {
			if len(args) != 1 {
				return failf(exitArguments, "snapshot restore requires exactly one argument")
			}
			if r.markCompacted != (r.bump > 0) {
				return failf(exitArguments, "--mark-compacted required if --revision-bump > 0") // etcd's name for the flag
			}
			return u.restore(
				ctx,
				args[0],
				r,
				func(ctx context.Context, p datadir.Dirs, plan bootstrap.Plan) (*transfer.Incoming, error) {
					return u.checkAndImport(ctx, p, args[0], r, plan)
				},
			)
		}),
	}
	r.memberFlags(cmd)
	f := cmd.Flags()
	f.BoolVar(
		&r.skipHash,
		"skip-hash-check",
		false,
		"Skip the snapshot's integrity check (required for a db file copied from a data directory)",
	)
	f.Uint64Var(
		&r.mapSize,
		"initial-memory-map-size",
		10<<30,
		"Ignored; accepted for compatibility with etcd",
	)
	f.Uint64Var(&r.bump, "bump-revision", 0, "How much to increase the latest revision after restore")
	f.BoolVar(
		&r.markCompacted,
		"mark-compacted",
		false,
		"Mark the bumped revision as compacted (required if --bump-revision > 0, and not allowed otherwise)",
	)
	return cmd
}

// memberFlags adds the flags that describe the new member.
func (r *restoration) memberFlags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&r.dataDir, "data-dir", "", "Path to the output data directory")
	f.StringVar(&r.walDir, "wal-dir", "", "Path to the WAL directory (default: inside --data-dir)")
	f.StringVar(
		&r.cluster,
		"initial-cluster",
		"default=http://localhost:2380",
		"Members of the restored cluster, as name=url,name=url",
	)
	f.StringVar(
		&r.token,
		"initial-cluster-token",
		"etcd-cluster",
		"Initial cluster token of the restored cluster",
	)
	f.StringVar(
		&r.advertised,
		"initial-advertise-peer-urls",
		"http://localhost:2380",
		"List of this member's peer URLs to advertise to the rest of the cluster",
	)
	f.StringVar(&r.name, "name", "default", "Human-readable name for this member")
	for _, name := range []string{"data-dir", "wal-dir"} {
		if err := cmd.MarkFlagDirname(name); err != nil {
			panic(err) // the flag is defined above
		}
	}
}

// importer builds the state of a new member.
type importer func(ctx context.Context, p datadir.Dirs, plan bootstrap.Plan) (*transfer.Incoming, error)

// restore creates the directory of a member from a snapshot:
//
//	<data-dir>/member.restoring/   while the member is being built
//	<data-dir>/member/             its final name, once all files are durable
//
// A separate raft log is renamed last, because the server would mistake a raft log without a checkpoint for a
// new member. Incomplete files are removed by this run or the next.
func (u *utl) restore(ctx context.Context, source string, r restoration, load importer) error {
	plan, err := u.restorePlan(ctx, r)
	if err != nil {
		return err
	}
	if r.dataDir == "" {
		r.dataDir = r.name + ".etcd"
	}
	u.FS = vfs.WithOwnerOf(u.FS, r.dataDir)
	final := datadir.Of(r.dataDir, r.walDir)
	if err := u.restoreTarget(final); err != nil {
		return err
	}
	lg := u.logger()
	where := []zap.Field{
		zap.String("path", source),
		zap.String("wal-dir", final.WAL),
		zap.String("data-dir", r.dataDir),
		zap.String("snap-dir", final.Checkpoints),
		zap.Uint64("initial-memory-map-size", r.mapSize),
	}
	lg.Info("restoring snapshot", where...)
	err = u.buildMember(final, func(building datadir.Dirs) error { return u.restoreInto(ctx, building, r, plan, load) })
	if err != nil {
		return err
	}
	lg.Info("restored snapshot", where...)
	return nil
}

// buildMember lets the given function build a member under a temporary name, and then renames the member. If the
// function fails, its files are removed.
func (u *utl) buildMember(final datadir.Dirs, build func(building datadir.Dirs) error) error {
	_, statErr := u.FS.Stat(final.Data)
	building := final.WithSuffix(restoringSuffix)
	if err := build(building); err != nil {
		err = errors.Join(err, u.FS.RemoveAll(building.Member), u.FS.RemoveAll(building.WAL))
		if errors.Is(statErr, fs.ErrNotExist) {
			err = errors.Join(err, u.FS.RemoveAll(final.Data))
		}
		return err
	}
	return u.putInPlace(building, final)
}

// restoringSuffix marks an incomplete directory.
const restoringSuffix = datadir.RestoringSuffix

// restorePlan determines the members of the new cluster, with the same checks in the same order as when a
// member bootstraps.
func (u *utl) restorePlan(ctx context.Context, r restoration) (bootstrap.Plan, error) {
	cfg := config.Config{Name: r.name}
	var err error
	if cfg.Advertise.Peer, err = config.ParseURLs(strings.Split(r.advertised, ",")); err != nil {
		return bootstrap.Plan{}, err
	}
	if _, err := config.ParseInitialCluster(r.cluster); err != nil {
		return bootstrap.Plan{}, err
	}
	cfg.Cluster = config.Cluster{Initial: r.cluster, Token: r.token, State: config.StateNew}
	return bootstrap.Decide(
		ctx,
		&cfg,
		bootstrap.Deps{Peers: noPeers{}, Lookup: u.Lookup, Clock: u.Clock, Logger: zap.NewNop()},
	)
}

// noPeers stands in for the other members, which are not running yet.
type noPeers struct{}

var errNotAsked = errors.New("not asked")

func (noPeers) Members(context.Context, string) ([]membership.Member, base.ClusterID, error) {
	return nil, 0, errNotAsked
}
func (noPeers) Version(context.Context, string) (v peerapi.Versions, err error) {
	return v, errNotAsked
}
func (noPeers) DowngradeEnabled(context.Context, string) (bool, error) { return false, errNotAsked }

// restoreTarget checks that the target directories are unused, after removing any files left by a killed run.
func (u *utl) restoreTarget(p datadir.Dirs) error {
	names, err := u.FS.List(p.Data)
	if len(names) == 1 && names[0] == "member"+restoringSuffix {
		err = u.FS.RemoveAll(path.Join(p.Data, names[0]))
		names = nil
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	if err != nil || len(names) > 0 {
		return fmt.Errorf("data-dir %q not empty or could not be read", p.Data)
	}
	if _, err := u.FS.Stat(p.WAL); err == nil {
		return fmt.Errorf("wal-dir %q exists", p.WAL)
	}
	return u.FS.RemoveAll(p.WithSuffix(restoringSuffix).WAL)
}

func (u *utl) restoreInto(
	ctx context.Context,
	p datadir.Dirs,
	r restoration,
	plan bootstrap.Plan,
	load importer,
) error {
	if r.bump > math.MaxInt64 {
		return fmt.Errorf("a revision cannot be raised by %d", r.bump)
	}
	in, err := load(ctx, p, plan)
	if err != nil {
		return err
	}
	lg := u.logger()
	// Use a revision of at least 2, because 1 would mean that no state, not even users, precedes the log.
	plan.FirstRevision = max(in.Checkpoint.Revision, 2)
	plan.Origin = r.origin
	plan.Origin.Digest = in.Digest
	// The section tells the member that no entry before its checkpoint has claimed a generation.
	generation, err := new(state.GenerationStore).Section()
	if err != nil {
		return errors.Join(err, in.Discard())
	}
	in.Checkpoint.Sections = append(in.Checkpoint.Sections, generation)
	if r.bump > 0 {
		latest := in.Checkpoint.ScheduledCompact
		lg.Info("bumping latest revision", zap.Int64("latest-revision", latest-int64(r.bump)),
			zap.Uint64("bump-amount", r.bump), zap.Int64("new-latest-revision", latest))
		lg.Info("marking revision compacted", zap.Int64("revision", latest))
	}
	for _, m := range plan.Members {
		lg.Info(
			"added member",
			zap.Stringer("cluster-id", plan.ClusterID),
			zap.String("local-member-id", "0"),
			zap.Stringer("added-peer-id", m.ID),
			zap.Strings("added-peer-peer-urls", m.PeerURLs),
			zap.Bool("added-peer-is-learner", false),
		)
	}
	if err := errors.Join(in.Log.Close(), in.Commit(p.Checkpoints)); err != nil {
		return err
	}
	if err := p.Guard(u.FS); err != nil {
		return err
	}
	return u.createRaftLog(p, plan)
}

// checkAndImport imports a snapshot and verifies its digest concurrently, because both take about as long. If
// the digest is wrong, it discards the imported state.
func (u *utl) checkAndImport(
	ctx context.Context,
	p datadir.Dirs,
	file string,
	r restoration,
	plan bootstrap.Plan,
) (in *transfer.Incoming, err error) {
	if err := u.hasDigest(file, r.skipHash); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	digest := make(chan error, 1)
	go func() {
		var err error
		if !r.skipHash {
			err = u.checkDigest(ctx, file)
		}
		if err != nil {
			cancel()
		}
		digest <- err
	}()
	in, err = u.importSnapshot(ctx, p, file, r, plan)
	if wrong := <-digest; wrong != nil { // a wrong digest also explains any import error
		if in != nil {
			wrong = errors.Join(wrong, in.Discard())
		}
		return nil, wrong
	}
	return in, err
}

func (u *utl) importSnapshot(
	ctx context.Context,
	p datadir.Dirs,
	file string,
	r restoration,
	plan bootstrap.Plan,
) (*transfer.Incoming, error) {
	f, err := etcddb.Read(u.FS, file)
	if errors.Is(err, etcddb.ErrNoDatabase) {
		return nil, errors.New("invalid database")
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return u.importContent(ctx, p, &f.Content, u.sizeOf(file), r, plan)
}

// importContent builds the state of a new member from the contents of a database. The bytes argument is the
// approximate size, which is used for the progress bar.
func (u *utl) importContent(
	ctx context.Context,
	p datadir.Dirs,
	c *etcddb.Content,
	bytes int64,
	r restoration,
	plan bootstrap.Plan,
) (*transfer.Incoming, error) {
	if err := c.CheckVersions(config.Version); err != nil {
		return nil, err
	}
	var err error
	if err := u.FS.MkdirAll(p.Checkpoints); err != nil {
		return nil, err
	}
	if u.keys, err = u.newKeys(ctx, p, true); err != nil {
		return nil, err
	}
	if r.start > 0 {
		c = new(startingAt(*c, r.start))
	}
	u.logger().Info("Trimming membership information from the backend...")
	bar := u.progress("restoring", bytes)
	defer bar.end()
	return transfer.Import(ctx, transfer.Options{FS: u.FS, Keys: u.keys, StateDir: p.Member}, c, transfer.Edit{
		Applied: base.Index(len(plan.Members)), Term: restoredTerm, Members: plan.Members, Bump: int64(r.bump),
	}, bar.add)
}

// startingAt returns the content with its revision raised to the given one, and all earlier revisions marked as
// compacted. It adds the same record as transfer.Edit.Bump. A bump would not do, because it counts from the last
// record, which a compaction may have removed.
func startingAt(c etcddb.Content, revision int64) etcddb.Content {
	records := c.Records
	c.ScheduledRev = revision
	c.Records = func(yield func(base.Revision, bool, []byte) bool) error {
		more := true
		err := records(func(rev base.Revision, tombstone bool, payload []byte) bool {
			more = yield(rev, tombstone, payload)
			return more
		})
		if err == nil && more {
			yield(base.Revision{Main: revision}, false, nil)
		}
		return err
	}
	return c
}

// hasDigest uses a snapshot's length to check that the file ends with a digest. If the skip argument is true,
// a missing digest is not an error.
func (u *utl) hasDigest(file string, skip bool) error {
	f, err := u.FS.Open(file)
	if err != nil {
		return err
	}
	size, err := f.Size()
	if err == nil && size >= etcddb.DigestBytes { // a directory fails here
		_, err = f.ReadAt(make([]byte, etcddb.DigestBytes), size-etcddb.DigestBytes)
	}
	switch err = errors.Join(err, f.Close()); {
	case err != nil:
		return err
	case size < etcddb.DigestBytes:
		return &os.PathError{Op: "seek", Path: file, Err: errInvalid}
	case !skip && !etcddb.HasDigest(size):
		return errors.New("snapshot missing hash but --skip-hash-check=false")
	}
	return nil
}

// errInvalid has the text of the system's EINVAL.
var errInvalid = errors.New("invalid argument")

// putInPlace syncs a completely built member and renames it to its final location.
func (u *utl) putInPlace(built, final datadir.Dirs) error {
	for _, dir := range []string{built.Member, built.Checkpoints} {
		if err := u.FS.SyncDir(dir); err != nil {
			return err
		}
	}
	if err := vfs.SyncParents(u.FS, final.Data); err != nil {
		return err
	}
	if err := vfs.Move(u.FS, built.Member, final.Member); err != nil {
		return err
	}
	if built.WALInside() {
		return nil
	}
	if err := vfs.SyncParents(u.FS, final.WAL); err != nil {
		return err
	}
	return vfs.Move(u.FS, built.WAL, final.WAL)
}
