package etcdutl

import (
	"context"
	"errors"
	"fmt"

	"keelson/internal/ops/backup"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/ops/restore"
)

// addBackup adds what a repository knows to the options of a recovery. The plan is the one without a backup. Only
// its own generation is a candidate, because other histories can have the same cluster ID and revisions.
func (u *utl) addBackup(
	ctx context.Context,
	o *lostquorum.Options,
	p *lostquorum.Plan,
	url string,
	identity keyPath,
) error {
	const advice = "leave out --with-backup to use the survivors' data, or use `etcdutl backup restore` instead"
	id := p.Lineage.ID
	if id == 0 {
		return errors.New("the survivors do not know their generation, so no backup can be matched with them; " + advice)
	}
	r, err := u.openRepository(ctx, url, identity)
	if err != nil {
		return err
	}
	if r.catalog.Find(id) == nil {
		return fmt.Errorf("%s has no backups of the survivors' generation, %s; %s", r, id, advice)
	}
	for _, g := range r.catalog.Generations {
		if g.Description != nil && g.Description.Parent == id {
			u.warnf("generation %s was started from the survivors' generation and has backups until %s. If it replaced "+
				"this cluster, the survivors are out of date; use `etcdutl backup restore` instead", g.ID, g.Until())
		}
	}
	found, err := u.resolve(ctx, r, backup.Selector{Generation: id.String()})
	if errors.Is(err, backup.ErrKeyNeeded) {
		return err
	}
	if err != nil {
		return fmt.Errorf("%w\nTo go on, %s", err, advice)
	}
	o.Backup = &lostquorum.Backup{URL: url, Generation: id, Revision: found.Revision, Index: found.Index, Signed: r.signed}
	o.MinRevision = r.catalog.StartRevision(o.Now)
	return nil
}

// buildFromBackup creates the new member from the backup that the plan names.
func (a *application) buildFromBackup(ctx context.Context, t restore.Target) error {
	from := a.plan.Backup
	if from.Signed && a.identity == "" {
		// Without the key, a forged backup in plaintext could take the place of the signed one.
		return backup.ErrKeyNeeded
	}
	repo, err := a.openRepository(ctx, from.URL, a.identity)
	if err != nil {
		return err
	}
	if err := a.FS.MkdirAll(t.Dirs.Member); err != nil {
		return err
	}
	point := backup.Point{Generation: from.Generation, Revision: from.Revision, Index: from.Index}
	return a.withState(ctx, repo, point, t.Dirs.Member, func(s *backup.State) error { return a.restoreState(ctx, t, s) })
}
