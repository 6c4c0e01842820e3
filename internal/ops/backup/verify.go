package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
)

// Checked counts what Verify or Recheck has read.
type Checked struct {
	Bases, Logs int
	Bytes       int64 // as stored
	Digests     int   // the number of positions at which the replayed keys had the recorded digest
}

// Verify reads, decrypts and replays every file of a generation, compares the digests, and converts the newest
// state to the data of a member. It needs the restore key, and temporary space in dir, which must not exist and is
// deleted afterward. It continues after damage, and the error lists every problem and gap.
func (r *Repository) Verify(ctx context.Context, id base.GenerationID, fsys vfs.FS, dir string) (Checked, error) {
	g, err := r.Generation(ctx, id)
	if err != nil {
		return Checked{}, err
	}
	if g.Unverified {
		return Checked{}, ErrKeyNeeded
	}
	v := &verifier{repo: r, files: TemporaryFS(fsys), dir: dir, read: map[string]bool{}}
	err = fsys.MkdirAll(dir)
	if err == nil {
		err = v.run(ctx, g)
	}
	if err := errors.Join(err, fsys.RemoveAll(dir)); err != nil {
		return v.Checked, err
	}
	// Reading the generation again turns the damage that was found into problems and gaps.
	g, err = r.Generation(ctx, id)
	if err != nil {
		return v.Checked, err
	}
	if err := errors.Join(g.Err(), joinSome(v.conflicts)); err != nil {
		return v.Checked, err
	}
	last, ok := g.LastChain()
	if !ok {
		return v.Checked, fmt.Errorf("generation %s has no complete base", id)
	}
	s, err := r.Open(ctx, g.PointAt(last.End), fsys, dir)
	if err != nil {
		return v.Checked, err
	}
	for _, damage := range s.Skipped {
		err = errors.Join(err, damage)
	}
	return v.Checked, errors.Join(err, s.TryRestore(ctx), s.Close())
}

type verifier struct {
	Checked
	repo  *Repository
	files vfs.FS
	dir   string
	read  map[string]bool // the log files that have been replayed

	// claims holds the digests that the files name for each revision, along with one such file for each digest.
	claims    map[int64]map[string]string
	conflicts []error
}

// run checks each file once. Damage is recorded in the Repository, so an error means that the check could not go on.
func (v *verifier) run(ctx context.Context, g *Generation) error {
	v.claims = map[int64]map[string]string{}
	for _, b := range g.Bases {
		v.claim(b.Position, b.Name)
	}
	for _, l := range g.Logs {
		v.claim(l.To, l.Name)
	}
	next := map[Position]*Log{}
	for _, c := range g.Chains {
		for _, l := range c.Logs {
			next[l.From] = l
		}
	}
	for _, b := range g.Bases {
		if err := v.replayFrom(ctx, g, b, next); !canContinue(err) {
			return err
		}
	}
	// The remaining log files are branches or lie beyond a gap. They can be decoded but not replayed.
	for _, l := range g.Logs {
		if v.read[l.Name] {
			continue
		}
		v.count(l)
		err := v.repo.readSegments(ctx, l, func(s Segment, payload io.Reader) error {
			_, err := v.repo.readPayload(s, payload, func(item, *wire.KeyValueView) error { return nil })
			return err
		})
		if err := v.repo.noteDamage(l.Object, err); !canContinue(err) {
			return err
		}
	}
	return nil
}

// canContinue reports whether err is nil or concerns only one object.
func canContinue(err error) bool {
	_, damaged := errors.AsType[*DamagedError](err)
	return damaged || err == nil
}

func (v *verifier) claim(p Position, name string) {
	if v.claims[p.Revision] == nil {
		v.claims[p.Revision] = map[string]string{}
	}
	v.claims[p.Revision][p.Digest] = name
}

func (v *verifier) count(l *Log) {
	v.read[l.Name] = true
	v.Logs++
	v.Bytes += l.Bytes
}

// replayFrom checks a base and the log files between it and the next base.
func (v *verifier) replayFrom(ctx context.Context, g *Generation, b *Base, next map[Position]*Log) error {
	p := &replayer{repo: v.repo}
	p.onRevision = func() { v.compare(p) }
	v.Bases++
	v.Bytes += b.StoredBytes
	db, err := p.loadBase(ctx, b, v.files, v.dir)
	if err != nil {
		return err
	}
	v.Digests++
	if err := db.Close(); err != nil {
		return err
	}
	for l := next[b.Position]; l != nil && !v.read[l.Name]; l = next[l.To] {
		v.count(l)
		if err := p.replayLog(ctx, l); err != nil {
			return err
		}
		v.Digests += l.Segments
		if g.baseAt[l.To] != nil {
			break
		}
	}
	return nil
}

// compare reports the files that disagree with the replayed keys. Overlapping files agree unless two copies of the
// cluster wrote them.
func (v *verifier) compare(p *replayer) {
	claims := v.claims[p.revision]
	if claims == nil {
		return
	}
	delete(v.claims, p.revision)
	delete(claims, p.keys.Digest())
	for _, name := range slices.Sorted(maps.Values(claims)) {
		v.conflicts = append(v.conflicts, &DamagedError{name, fmt.Errorf(
			"it has other keys at revision %d than the rest of the backups, so a copy of the cluster wrote it", p.revision)})
	}
}

// Recheck reads the generation's files in full and checks their signatures and hashes, which needs no restore key.
// It reads only the files for which the wanted function returns true, or all of them if that function is nil.
// Later catalogs report the damage that it finds, and no longer report damage that has been fixed. An error means
// that the store could not be read.
func (r *Repository) Recheck(ctx context.Context, id base.GenerationID, wanted func(Object) bool) (Checked, error) {
	// Damaged objects are left out of a Generation, so this reads the generation without the known damage.
	fresh := NewRepository(r.store, r.key)
	r.mu.Lock()
	fresh.logs = maps.Clone(r.logs)
	r.mu.Unlock()
	g, err := fresh.Generation(ctx, id)
	if err != nil {
		return Checked{}, err
	}
	var c Checked
	for _, b := range g.Bases {
		if wanted == nil || wanted(b.snapshot) {
			c.Bases++
			c.Bytes += b.StoredBytes
			if err := r.readSnapshot(ctx, b, nil); !canContinue(err) {
				return c, err
			}
		}
	}
	for _, l := range g.Logs {
		if wanted == nil || wanted(l.Object) {
			c.Logs++
			c.Bytes += l.Bytes
			if _, err := r.segmentsOf(ctx, l); !canContinue(err) {
				return c, err
			}
		}
	}
	return c, nil
}
