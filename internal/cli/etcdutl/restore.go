package etcdutl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/restore"
	"keelson/internal/state/membership"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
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
			return u.restore(ctx, args[0], r)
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

// restore creates the directory of a member from a snapshot:
//
//	<data-dir>/member.restoring/   while the member is being built
//	<data-dir>/member/             its final name, once all files are durable
//
// A separate raft log is renamed last, because the server would mistake a raft log without a checkpoint for a
// new member. Incomplete files are removed by this run or the next.
func (u *utl) restore(ctx context.Context, source string, r restoration) error {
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
	err = u.buildMember(final, func(building datadir.Dirs) error {
		return u.restoreSnapshot(ctx, building, source, r, plan)
	})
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

// target describes the new member to package restore.
func (u *utl) target(p datadir.Dirs, r restoration, plan bootstrap.Plan) restore.Target {
	plan.Origin = r.origin
	return restore.Target{
		FS: u.FS, Clock: u.Clock, Logger: u.logger(), Dirs: p, Plan: plan, StartRevision: r.start, Bump: int64(r.bump),
		Keys: func(ctx context.Context, p datadir.Dirs) (_ *encryption.Keys, err error) {
			u.keys, err = u.newKeys(ctx, p, true)
			return u.keys, err
		},
	}
}

// restoreContent builds a member from the contents of a database. The bytes argument is the approximate size,
// which is used for the progress bar.
func (u *utl) restoreContent(ctx context.Context, t restore.Target, c *etcddb.Content, bytes int64) error {
	bar := u.showProgress(&t, bytes)
	defer bar.end()
	return restore.FromContent(ctx, t, c)
}

// restoreState builds a member from the state in a backup.
func (u *utl) restoreState(ctx context.Context, t restore.Target, s *backup.State) error {
	bar := u.showProgress(&t, s.Bytes())
	defer bar.end()
	return restore.FromState(ctx, t, s)
}

// showProgress adds a progress bar to a target. The bar is erased before the members are logged.
func (u *utl) showProgress(t *restore.Target, bytes int64) *progress {
	bar, converted := u.progress("restoring", bytes), t.Converted
	t.Progress = bar.add
	t.Converted = func() error {
		bar.end()
		if converted == nil {
			return nil
		}
		return converted()
	}
	return bar
}

// restoreSnapshot converts a snapshot and verifies its digest concurrently, because both take about as long. If
// the digest is wrong, the member is not completed.
func (u *utl) restoreSnapshot(
	ctx context.Context,
	p datadir.Dirs,
	file string,
	r restoration,
	plan bootstrap.Plan,
) error {
	if r.bump > math.MaxInt64 {
		return fmt.Errorf("a revision cannot be raised by %d", r.bump)
	}
	if err := u.hasDigest(file, r.skipHash); err != nil {
		return err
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
	awaitDigest := sync.OnceValue(func() error { return <-digest })
	t := u.target(p, r, plan)
	t.Converted = awaitDigest
	err := u.restoreFile(ctx, t, file)
	return cmp.Or(awaitDigest(), err) // a wrong digest also explains any other error
}

func (u *utl) restoreFile(ctx context.Context, t restore.Target, file string) error {
	f, err := etcddb.Read(u.FS, file)
	if errors.Is(err, etcddb.ErrNoDatabase) {
		return errors.New("invalid database")
	}
	if err != nil {
		return err
	}
	defer f.Close()
	return u.restoreContent(ctx, t, &f.Content, u.sizeOf(file))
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
