package etcdctl

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"keelson/internal/base"
	"keelson/internal/base/safetext"
	"keelson/internal/base/vfs"
	"keelson/internal/cli/backuplist"
	"keelson/internal/ops/backup"
)

const (
	// backupPatience is how many seconds undo waits for recent changes to reach the backups. It is three times
	// the default log interval.
	backupPatience = 30
	// confirmPatience is how many seconds undo waits for a member to confirm that the backups are its own history.
	confirmPatience = 10
	// backupTimeStep is how long after a write the backups may date it.
	backupTimeStep = time.Second
)

// backupReader reads the backups for undo.
type backupReader struct {
	repo    *backup.Repository
	catalog *backup.Catalog
	own     base.GenerationID // the cluster's generation, or 0 if the repository is not the cluster's
	member  *memberStore      // not nil if own is set
}

// openBackups sets p.backups, unless it is set already.
func (p *putBack) openBackups(ctx context.Context) error {
	if p.backups != nil {
		return nil
	}
	f := &p.flags.repository
	member, err := p.c.findMemberStore(false)
	_, noBackups := errors.AsType[noBackupsError](err)
	switch {
	case err != nil && f.url == "":
		return err
	case err != nil && !noBackups && (f.identity == "" || p.flags.from == ""):
		return fmt.Errorf("cannot find out whether the cluster signs its backups, and which generation it has: %w", err)
	case err == nil && member.signed() && f.identity == "":
		// The repository cannot be trusted to say this, because a forger would replace it with plaintext.
		return backup.ErrKeyNeeded
	}
	b := &backupReader{member: member}
	b.repo, err = f.open(p.c, member)
	if err != nil {
		return err
	}
	b.catalog, err = b.repo.Catalog(ctx)
	if err != nil {
		return err
	}
	if member != nil && (f.url == "" || b.catalog.Find(member.generation()) != nil) {
		b.own = member.generation()
	}
	p.backups = b
	return nil
}

const chooseAPoint = `see "etcdctl backup status", or choose a restore point from "etcdctl backup list" with --from`

// confirmOwn returns an error unless the member on duty confirms that the backups of the cluster's generation are
// the cluster's history. After a rollback of the disks, they hold other data under the same revision numbers until
// that member notices it and starts a new generation.
func (p *putBack) confirmOwn(ctx context.Context) error {
	b := p.backups
	for waited := 0; !b.member.status.Confirmed; waited++ {
		member, err := p.c.findMemberStore(true)
		if err == nil && member.status.Confirmed {
			b.member, b.own = member, member.generation()
			b.catalog, err = b.repo.Catalog(ctx)
			return err
		}
		if err == nil && len(member.status.Problems) > 0 {
			err = errors.New(safetext.Escape(member.status.Problems[0]))
		}
		damage := b.damage()
		if damage != nil || waited == confirmPatience {
			return errors.Join(errors.New("the cluster has not yet confirmed that the backups are its own history, "+
				"so their revisions may stand for other data; try again later, "+chooseAPoint), cmp.Or(damage, err))
		}
		if waited == 0 {
			fmt.Fprintln(p.c.Stderr, "waiting for the cluster to compare the backups with its own history")
		}
		p.c.sleep(time.Second)
	}
	return nil
}

// damage returns an error if the cluster's generation has files that are missing, damaged or forged.
func (b *backupReader) damage() error {
	g := b.catalog.Find(b.own)
	if g == nil || len(g.Problems) == 0 {
		return nil
	}
	return g.Err()
}

// awaitBackups waits for a while until the cluster's generation satisfies a condition, and reports whether it does.
// It does not wait if that is unlikely to help.
func (p *putBack) awaitBackups(ctx context.Context, done func(*backup.Generation) bool) (bool, error) {
	b := p.backups
	for waited := 0; ; waited++ {
		g := b.catalog.Find(b.own)
		switch {
		case g != nil && g.Unverified:
			return false, backup.ErrKeyNeeded
		case g != nil && done(g):
			return true, nil
		case b.damage() != nil:
			return false, fmt.Errorf("the backups do not have that moment, and they have problems:\n%w", b.damage())
		case waited == backupPatience || !b.member.status.LogsChanges:
			return false, nil
		case waited == 0:
			fmt.Fprintln(p.c.Stderr, "waiting for the latest changes to reach the backups")
		}
		p.c.sleep(time.Second)
		catalog, err := b.repo.Catalog(ctx)
		if err != nil {
			return false, err
		}
		b.catalog = catalog
	}
}

// resolve finds the restore point for a selector, preferring the cluster's own line of history.
func (p *putBack) resolve(ctx context.Context, s backup.Selector, unsure int64) (backup.Resolution, error) {
	b := p.backups
	if b.member != nil && s.Generation == "" && (b.own != 0 || p.flags.repository.url == "") {
		if err := p.confirmOwn(ctx); err != nil {
			return backup.Resolution{}, err
		}
	}
	current, err := p.currentRevision()
	if err != nil {
		return backup.Resolution{}, err
	}
	s.Within = b.own
	if b.own != 0 && s.Generation == "" && s.Revision <= current {
		needed := min(max(s.Revision, unsure), current)
		caughtUp, err := p.awaitBackups(ctx, func(g *backup.Generation) bool {
			if s.Time.IsZero() {
				return g.Newest.Revision >= needed
			}
			return g.Newest.Revision >= current || g.Until().Time().After(s.Time.Add(backupTimeStep))
		})
		if err != nil {
			return backup.Resolution{}, err
		}
		if !caughtUp {
			return backup.Resolution{}, errors.New("the backups do not have that moment yet; " + chooseAPoint)
		}
	}
	res, err := b.repo.Resolve(ctx, b.catalog, s, p.c.Clock.Now())
	if err == nil && b.own != 0 && s.Generation == "" && s.Revision != 0 && s.Revision <= current {
		err = b.checkInherited(res.Point)
	}
	if err == nil && !s.Time.IsZero() {
		err = b.checkCovered(res, s.Time, current)
	}
	return res, err
}

// checkCovered returns an error if the backups end before the requested time, unless the cluster's current revision
// shows that nothing has changed since.
func (b *backupReader) checkCovered(res backup.Resolution, when time.Time, current int64) error {
	g := b.catalog.Find(res.Generation)
	until := g.Until()
	idle := g.ID == b.own && b.member.status.Confirmed && g.Newest.Revision >= current
	if idle || when.UnixMilli() <= int64(until) {
		return nil
	}
	return fmt.Errorf("the backups of generation %s end at %s, so they may lack changes from before %s; "+
		"to restore their last state anyway, use --from %s", g.ID, until, backup.FormatTime(when), res.Point)
}

// checkInherited returns an error if the point is in an ancestor whose revision numbers the cluster has used again
// for other data, as happens after a rollback.
func (b *backupReader) checkInherited(point backup.Point) error {
	g := b.catalog.Find(b.own)
	for range b.catalog.Generations {
		if g == nil || g.ID == point.Generation || g.Description == nil {
			break
		}
		d := g.Description
		skipsRevisions := d.Reason == base.ReasonBackupRestore || d.Reason == base.ReasonRecover
		if point.Revision > d.BranchRevision && !skipsRevisions {
			return fmt.Errorf("only generation %s has revision %d, but the cluster was rolled back and has used that "+
				"number again; if you want the discarded state, pass --from %s", point.Generation, point.Revision, point)
		}
		g = b.catalog.Find(d.Parent)
	}
	return nil
}

// planFromBackup finds the changes that restore a state from the backups. For the meaning of unsure, see target.
func (p *putBack) planFromBackup(ctx context.Context, s backup.Selector, unsure int64) error {
	if err := p.openBackups(ctx); err != nil {
		return err
	}
	res, err := p.resolve(ctx, s, unsure)
	if err != nil {
		return err
	}
	for _, warning := range res.Warnings {
		fmt.Fprintln(p.c.Stderr, "Warning:", warning)
	}
	if p.flags.repository.identity == "" {
		fmt.Fprintln(p.c.Stderr, "Warning:", backuplist.NotAuthenticated)
	}
	p.source = source{res.Revision, res.String(), res.Time.Time()}
	g := p.backups.catalog.Find(res.Generation)
	if !s.Time.IsZero() {
		later := backup.Selector{Generation: g.ID.String(), Time: s.Time.Add(backupTimeStep)}
		next, err := p.backups.repo.Resolve(ctx, p.backups.catalog, later, p.c.Clock.Now())
		unsure = next.Revision
		if err != nil {
			unsure = g.Newest.Revision
		}
	}
	unsure = min(unsure, g.Newest.Revision)
	last, err := p.lastChangeBetween(ctx, g, res.Revision, unsure)
	if err != nil {
		return fmt.Errorf("cannot tell what changed around that time (%w); to restore %s anyway, use %s",
			err, p.source, p.source.flag())
	}
	if last != 0 {
		return unsureError{p.source, source{point: fmt.Sprintf("%s:%d", g.ID, last)}}
	}
	saved, err := p.readBackup(ctx, res.Point)
	if err != nil {
		return err
	}
	return p.compare(saved)
}

// lastChangeInBackup returns the last revision that changed a selected key, up to the cluster's current revision.
func (p *putBack) lastChangeInBackup(ctx context.Context, current int64) (int64, error) {
	if err := p.openBackups(ctx); err != nil {
		return 0, err
	}
	b := p.backups
	if b.own == 0 {
		return 0, errors.New("the backups are not this cluster's")
	}
	if err := p.confirmOwn(ctx); err != nil {
		return 0, err
	}
	if _, err := p.awaitBackups(ctx, func(g *backup.Generation) bool { return g.Newest.Revision >= current }); err != nil {
		return 0, err
	}
	g := b.catalog.Find(b.own)
	if g == nil || len(g.Chains) == 0 {
		return 0, errors.New("there are no backups yet")
	}
	chain, _ := g.LastChain()
	last, err := p.lastChangeBetween(ctx, g, chain.Start.Revision, current)
	if err == nil && last == 0 {
		err = fmt.Errorf("the backups were searched back to %s", chain.Start.Time)
		if g.Description != nil && g.Description.Parent != 0 {
			err = fmt.Errorf("%w, but not those of the earlier generation %s", err, g.Description.Parent)
		}
	}
	return last, err
}

// lastChangeBetween returns the last revision in (after, upTo] that changed a selected key, or 0 if there is none.
// It fails unless the backups have all of those revisions.
func (p *putBack) lastChangeBetween(ctx context.Context, g *backup.Generation, after, upTo int64) (int64, error) {
	if upTo <= after {
		return 0, nil
	}
	i := slices.IndexFunc(g.Chains, func(c backup.Chain) bool {
		return c.Start.Revision <= after && upTo <= c.End.Revision
	})
	if i < 0 {
		return 0, fmt.Errorf("the backups lack some of the revisions from %d to %d", after+1, upTo)
	}
	var last int64
	for _, l := range slices.Backward(g.Chains[i].Logs) {
		if l.To.Revision <= after || l.From.Revision >= upTo {
			continue
		}
		err := p.backups.repo.ScanKeys(ctx, l, func(revision int64, key []byte) {
			if after < revision && revision <= upTo && p.selected.contains(key) {
				last = revision
			}
		})
		if err != nil || last != 0 {
			return last, err
		}
	}
	return 0, nil
}

// readBackup returns the selected keys at a restore point.
func (p *putBack) readBackup(ctx context.Context, point backup.Point) (saved savedKeys, err error) {
	// The temporary directory holds decrypted data, so a signal must not leave it behind.
	ctx, stop := p.c.catchSignals(ctx)
	defer stop()
	dir, err := os.MkdirTemp("", "etcdctl-undo-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	s, err := p.backups.repo.Open(ctx, point, vfs.OS{}, path.Join(filepath.ToSlash(dir), "state"))
	if err != nil {
		return nil, err
	}
	for _, damage := range s.Skipped {
		fmt.Fprintln(p.c.Stderr, "Warning:", damage)
	}
	saved, err = collect(s, p.selected)
	return saved, errors.Join(err, s.Close(), context.Cause(ctx))
}

// savedKeys holds the key-value pairs loaded from a backup, sorted by key.
type savedKeys []*mvccpb.KeyValue

// collect reads the last version of each selected key.
func collect(s *backup.State, selected selection) (savedKeys, error) {
	last := map[string]*mvccpb.KeyValue{}
	var held memoryBudget
	var failed error
	err := s.Content.Records(func(_ base.Revision, tombstone bool, payload []byte) bool {
		kv := &mvccpb.KeyValue{}
		failed = proto.Unmarshal(payload, kv)
		// A restore writes a record without a key to raise the revision.
		if failed != nil || len(kv.Key) == 0 || !selected.contains(kv.Key) {
			return failed == nil
		}
		if old := last[string(kv.Key)]; old != nil {
			held.release(old)
			delete(last, string(kv.Key))
		}
		if !tombstone {
			last[string(kv.Key)] = kv
			failed = held.take(kv)
		}
		return failed == nil
	})
	byKey := func(a, b *mvccpb.KeyValue) int { return bytes.Compare(a.Key, b.Key) }
	return slices.SortedFunc(maps.Values(last), byKey), cmp.Or(failed, err)
}

func (s savedKeys) keys() keyList { return &s }

// unchanged is always false, because another line of history may have used the same revision for another value.
func (savedKeys) unchanged(_, _ *mvccpb.KeyValue) bool { return false }

func (s *savedKeys) first() (*mvccpb.KeyValue, error) {
	if len(*s) == 0 {
		return nil, nil
	}
	return (*s)[0], nil
}

func (s *savedKeys) next() { *s = (*s)[1:] }

func (s savedKeys) values(keys [][]byte) ([]*mvccpb.KeyValue, error) {
	values := make([]*mvccpb.KeyValue, len(keys))
	for i, key := range keys {
		at, ok := slices.BinarySearchFunc(s, key, func(kv *mvccpb.KeyValue, key []byte) int {
			return bytes.Compare(kv.Key, key)
		})
		if ok {
			values[i] = s[at]
		}
	}
	return values, nil
}
