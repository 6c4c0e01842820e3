package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/etcddb"
)

// replayer applies a base and log files to a Digester, and compares the digest at every position on the way.
// Restoring and verifying both use it, so they check the same things.
type replayer struct {
	repo     *Repository
	keys     *Digester
	revision int64

	// onRecord is called for each record from a log file, and onSegment after each verified segment. The stores
	// are nil if they have not changed, and have no records. Either function may be nil.
	onRecord  func(it item, kv *wire.KeyValueView) error
	onSegment func(s Segment, stores *etcddb.Content)
	// onRevision, if not nil, is called whenever all records of a revision have been applied.
	onRevision func()
}

// loadBase downloads a base into dir and checks it against its manifest. The caller must close the result.
func (p *replayer) loadBase(ctx context.Context, b *Base, files vfs.FS, dir string) (*etcddb.File, error) {
	name := path.Join(dir, "base.db")
	f, err := files.Create(name)
	if err != nil {
		return nil, err
	}
	err = p.repo.readSnapshot(ctx, b, localWriter{&fileWriter{ctx: ctx, f: f}})
	if err := errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	db, err := etcddb.Read(files, name)
	if err == nil {
		err = p.digestBase(ctx, b, db)
		if err != nil {
			err = errors.Join(err, db.Close())
		}
	}
	if err != nil && ctx.Err() == nil {
		err = p.repo.noteDamage(b.snapshot, &DamagedError{b.snapshot.Name, err})
	}
	return db, err
}

// localWriter marks its errors as the caller's, because a full local disk says nothing about the object.
type localWriter struct{ io.Writer }

func (w localWriter) Write(b []byte) (int, error) {
	n, err := w.Writer.Write(b)
	if err != nil {
		err = callerError{err}
	}
	return n, err
}

func (p *replayer) digestBase(ctx context.Context, b *Base, db *etcddb.File) error {
	p.keys, p.revision = p.repo.NewDigester(), b.Position.Revision
	var failed error
	var kv wire.KeyValueView
	err := db.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
		kv = wire.KeyValueView{}
		failed = kv.UnmarshalWire(payload)
		if rev.Main > p.revision {
			failed = fmt.Errorf("it has revision %d, but its manifest says %d", rev.Main, p.revision)
		}
		p.keys.Add(kv.Key, tombstone, payload)
		return failed == nil && ctx.Err() == nil
	})
	if err := errors.Join(err, failed, ctx.Err()); err != nil {
		return err
	}
	return p.reached(b.Position)
}

// reached checks that the replayed keys match the position's digest.
func (p *replayer) reached(at Position) error {
	if got := p.keys.Digest(); got != at.Digest {
		return fmt.Errorf("at revision %d the restored keys have the digest %s, but the cluster's had %s",
			at.Revision, got, at.Digest)
	}
	if p.onRevision != nil {
		p.onRevision()
	}
	return nil
}

// replayLog applies a whole log file, even if the caller needs only its beginning, because only the digest at the
// end of a segment proves that the segment belongs here.
func (p *replayer) replayLog(ctx context.Context, l *Log) error {
	err := p.repo.readSegments(ctx, l, func(s Segment, payload io.Reader) error {
		stores, err := p.repo.readPayload(s, payload, p.apply)
		if err != nil {
			return err
		}
		if err := p.reached(s.To); err != nil {
			return err
		}
		if p.onSegment != nil {
			p.onSegment(s, stores)
		}
		return nil
	})
	return p.repo.noteDamage(l.Object, err)
}

func (p *replayer) apply(it item, kv *wire.KeyValueView) error {
	if it.rev.Main != p.revision && p.onRevision != nil {
		p.onRevision()
	}
	p.revision = it.rev.Main
	p.keys.Add(kv.Key, it.kind == itemDelete, it.data)
	if p.onRecord == nil {
		return nil
	}
	return p.onRecord(it, kv)
}

// readPayload decodes the payload of a segment. It passes the records to the given function, and returns the
// stores, or nil if the segment has none.
func (r *Repository) readPayload(
	s Segment,
	payload io.Reader,
	record func(item, *wire.KeyValueView) error,
) (stores *etcddb.Content, err error) {
	sequence := newSequence(s)
	var kv wire.KeyValueView
	err = r.key.decode(payload, func(plaintext io.Reader) error {
		return readItems(plaintext, func(it item) (err error) {
			switch it.kind {
			case itemPut, itemDelete:
				kv = wire.KeyValueView{}
				if err := errors.Join(sequence.add(it.rev), kv.UnmarshalWire(it.data)); err != nil {
					return err
				}
				return record(it, &kv)
			case itemStores:
				stores, err = decodeStores(it.data)
				return err
			}
			return fmt.Errorf("it has an item of the unknown kind %d; use a newer release", it.kind)
		})
	})
	if err != nil {
		return nil, err
	}
	return stores, sequence.finish()
}

func decodeStores(b []byte) (*etcddb.Content, error) {
	ck, err := checkpoint.Decode(b)
	if err != nil {
		return nil, err
	}
	return transfer.ContentOf(&transfer.State{Checkpoint: *ck}, "")
}
