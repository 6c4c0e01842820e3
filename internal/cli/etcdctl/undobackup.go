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
	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
)

const (
	// backupPatience is how many seconds undo waits for recent changes to reach the backups. It is three times
	// the default log interval.
	backupPatience = 30
	// backupTimeStep is how long after a write the backups may date it.
	backupTimeStep = time.Second
)

// backupReader reads the backups for undo.
type backupReader struct {
	repo    *backup.Repository
	catalog *backup.Catalog
	own     base.GenerationID // the cluster's generation, or 0 if the repository is not the cluster's
}

// openBackups sets p.backups, unless it is set already.
func (p *putBack) openBackups(ctx context.Context) error {
	if p.backups != nil {
		return nil
	}
	f := &p.flags.repository
	member, err := p.c.findMemberStore()
	if err != nil && f.url == "" {
		return err
	}
	b := &backupReader{}
	b.repo, err = f.open(p.c, member)
	if err != nil {
		return err
	}
	b.catalog, err = b.repo.Catalog(ctx)
	if err != nil {
		return err
	}
	if member != nil && (f.url == "" || b.catalog.Find(member.generation) != nil) {
		b.own = member.generation
	}
	p.backups = b
	return nil
}

// awaitBackups waits for a while until the cluster's generation satisfies a condition, and reports whether it does.
func (p *putBack) awaitBackups(ctx context.Context, done func(*backup.Generation) bool) (bool, error) {
	b := p.backups
	for waited := 0; ; waited++ {
		g := b.catalog.Find(b.own)
		switch {
		case g != nil && g.Unverified:
			return false, backup.ErrKeyNeeded
		case g != nil && done(g):
			return true, nil
		case waited == backupPatience:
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
			return backup.Resolution{}, errors.New("the backups do not have that moment yet; " +
				"see \"etcdctl backup status\", or choose a restore point from \"etcdctl backup list\" with --from")
		}
	}
	res, err := b.repo.Resolve(ctx, b.catalog, s, p.c.Clock.Now())
	if err == nil && b.own != 0 && s.Generation == "" && s.Revision != 0 && s.Revision <= current {
		err = b.checkInherited(res.Point)
	}
	return res, err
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
	return saved, errors.Join(err, s.Close())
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
		if failed != nil || !selected.contains(kv.Key) {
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
