package backup

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"io"
	"math"
	"path"
	"slices"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/etcddb"
)

// State is the data at a restore point, held in temporary files. The files are encrypted with a key that exists
// only in memory, so they are unreadable after a crash.
type State struct {
	Point Point
	// Content has the records that the cluster had at the point, and the stores that were saved at Point.Index.
	Content etcddb.Content
	Keys    int // the number of live keys
	// Base and Logs are the files that the state was built from.
	Base *Base
	Logs []*Log
	// Skipped lists the damaged objects that Open had to work around.
	Skipped []*DamagedError

	fs      encryption.FS
	dir     string
	db      *etcddb.File
	changes vfs.File // the records after the base
	bytes   int64
}

// Bytes returns the approximate number of bytes that reading all records involves.
func (s *State) Bytes() int64 { return s.bytes }

// Close deletes the temporary files.
func (s *State) Close() error {
	var err error
	if s.db != nil {
		err = s.db.Close()
	}
	if s.changes != nil {
		err = errors.Join(err, s.changes.Close())
	}
	return errors.Join(err, s.fs.RemoveAll(s.dir))
}

// TemporaryFS returns a view of fsys that encrypts files with a new random key, which exists only in memory.
func TemporaryFS(fsys vfs.FS) encryption.FS {
	key := encryption.DataKey{Number: 1}
	_, _ = rand.Read(key.Secret[:]) // It never fails.
	keys := &encryption.Keys{}
	keys.Set([]encryption.DataKey{key}, 1, 1, nil)
	return encryption.FS{FS: fsys, Keys: keys}
}

// maxAttempts limits how many damaged objects Open works around.
const maxAttempts = 10

// Open fetches the state at a restore point into the directory dir, which must not exist, and which State.Close
// deletes. If an object turns out to be damaged, Open tries to reach the same point with other objects. It never
// settles for another point.
func (r *Repository) Open(ctx context.Context, p Point, fsys vfs.FS, dir string) (*State, error) {
	var skipped []*DamagedError
	for attempt := 1; ; attempt++ {
		s := &State{Point: p, Skipped: skipped, fs: TemporaryFS(fsys), dir: dir}
		err := r.open(ctx, s)
		if err == nil {
			return s, nil
		}
		damage, damaged := errors.AsType[*DamagedError](err)
		_, unreachable := errors.AsType[unreachableError](err)
		if failed := s.Close(); failed != nil || !damaged || unreachable || attempt == maxAttempts {
			return nil, errors.Join(err, failed)
		}
		// An object that disappears during a restore has normally just been merged into another.
		if damage.Err != errMissing {
			skipped = append(skipped, damage)
		}
	}
}

// unreachableError means that the objects that are left do not lead to a restore point.
type unreachableError struct{ error }

func (e unreachableError) Unwrap() error { return e.error }

func (r *Repository) open(ctx context.Context, s *State) error {
	g, err := r.Generation(ctx, s.Point.Generation)
	if err != nil {
		return err
	}
	if g.Unverified {
		return ErrKeyNeeded
	}
	t, err := r.locate(ctx, g, s.Point)
	if err != nil {
		return err
	}
	s.Base, s.Logs = g.routeTo(t.start)
	if t.log != nil {
		s.Logs = append(s.Logs, t.log)
	}
	if err := s.fs.MkdirAll(s.dir); err != nil {
		return err
	}
	p := &replayer{repo: r}
	db, err := p.loadBase(ctx, s.Base, s.fs, s.dir)
	if err != nil {
		return err
	}
	s.db, s.Content, s.bytes, s.Keys = db, db.Content, s.Base.Bytes, p.keys.Keys()
	at, err := s.replayLogs(ctx, p)
	if err != nil {
		return err
	}
	s.Content.Applied, s.Content.AppliedTerm, s.Content.Records = at.Index, at.Term, s.records
	return s.Compact(ctx, at.CompactRevision)
}

// replayLogs copies the records up to the restore point to a temporary file, and updates the stores in s.Content.
// It returns the position at the point's index.
func (s *State) replayLogs(ctx context.Context, p *replayer) (Position, error) {
	at := s.Base.Position
	name := path.Join(s.dir, "changes")
	f, err := s.fs.Create(name)
	if err != nil {
		return at, err
	}
	file := &fileWriter{ctx: ctx, f: f}
	out := bufio.NewWriterSize(localWriter{file}, bufferBytes)
	leases := newLeaseTracker()
	p.onRecord = func(it item, kv *wire.KeyValueView) error {
		if it.rev.Main > s.Point.Revision {
			return nil
		}
		s.Keys = p.keys.Keys()
		leases.add(kv)
		return writeItem(out, it)
	}
	p.onSegment = func(segment Segment, stores *etcddb.Content) {
		switch {
		case segment.To.Index <= s.Point.Index:
			at = segment.To
			clear(leases.attached)
			s.replaceStores(stores)
		case segment.From.Index == s.Point.Index:
			s.Content.Leases = leases.complete(s.Content.Leases, stores)
		}
	}
	for _, l := range s.Logs {
		if err := p.replayLog(ctx, l); err != nil {
			return at, errors.Join(err, f.Close())
		}
	}
	if err := errors.Join(out.Flush(), f.Close()); err != nil {
		return at, err
	}
	s.bytes += file.off
	s.changes, err = s.fs.Open(name)
	return at, err
}

// replaceStores replaces the leases, members, alarms and users, unless stores is nil.
func (s *State) replaceStores(stores *etcddb.Content) {
	if stores != nil {
		s.Content = *stores
		s.Content.StorageVersion = s.db.StorageVersion
		s.Content.CompactRev, s.Content.ScheduledRev = s.db.CompactRev, s.db.ScheduledRev
	}
}

// leaseTracker finds the leases of the keys that were written after the stores were last saved.
type leaseTracker struct {
	hasher   keyHasher
	attached map[keyID]base.LeaseID
}

func newLeaseTracker() *leaseTracker {
	return &leaseTracker{newKeyHasher(), map[keyID]base.LeaseID{}}
}

func (t *leaseTracker) add(kv *wire.KeyValueView) {
	if kv.Lease != 0 {
		t.attached[t.hasher.id(kv.Key)] = kv.Lease
	} else if len(t.attached) > 0 {
		delete(t.attached, t.hasher.id(kv.Key))
	}
}

// unknownTTL is the TTL, in seconds, of a lease that was granted and ended within one segment.
const unknownTTL = 60

// complete adds the leases that keys are attached to but that were granted after the stores were saved. Such keys
// would otherwise never expire. The TTLs come from the next stores, which may be nil.
func (t *leaseTracker) complete(saved []etcddb.Lease, next *etcddb.Content) []etcddb.Lease {
	exists, ttl := map[base.LeaseID]bool{}, map[base.LeaseID]int64{}
	for _, l := range saved {
		exists[l.ID] = true
	}
	if next != nil {
		for _, l := range next.Leases {
			ttl[l.ID] = l.TTL
		}
	}
	for _, id := range t.attached {
		if !exists[id] {
			exists[id] = true
			saved = append(saved, etcddb.Lease{ID: id, TTL: cmp.Or(ttl[id], unknownTTL)})
		}
	}
	slices.SortFunc(saved, func(a, b etcddb.Lease) int { return cmp.Compare(a.ID, b.ID) })
	return saved
}

// errEnough ends readItems early.
var errEnough = errors.New("no more records are wanted")

// records yields the records of the base and the changes after it.
func (s *State) records(yield func(base.Revision, bool, []byte) bool) error {
	more := true
	err := s.db.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
		more = yield(rev, tombstone, payload)
		return more
	})
	if err != nil || !more {
		return err
	}
	err = readItems(io.NewSectionReader(s.changes, 0, math.MaxInt64), func(it item) error {
		if !yield(it.rev, it.kind == itemDelete, it.data) {
			return errEnough
		}
		return nil
	})
	if err == errEnough {
		return nil
	}
	return err
}

// Compact drops the records from s.Content that a compaction at the given revision drops. The revision must not
// exceed s.Point.Revision. Open has already applied the cluster's own compactions.
func (s *State) Compact(ctx context.Context, revision int64) error {
	if revision <= s.Content.CompactRev {
		return nil
	}
	// A compaction keeps the last record of each key up to its revision, unless that is an older tombstone.
	all, hasher := s.Content.Records, newKeyHasher()
	last := map[keyID]uint32{}
	var count uint32
	var failed error
	var kv wire.KeyValueView
	err := all(func(rev base.Revision, tombstone bool, payload []byte) bool {
		if rev.Main > revision {
			return false
		}
		kv = wire.KeyValueView{}
		failed = kv.UnmarshalWire(payload)
		if (tombstone || len(kv.Key) == 0) && rev.Main < revision {
			delete(last, hasher.id(kv.Key))
		} else {
			last[hasher.id(kv.Key)] = count
		}
		count++
		if count == math.MaxUint32 {
			failed = errors.New("the backup has too many records to compact")
		}
		return failed == nil && ctx.Err() == nil
	})
	if err := errors.Join(err, failed, ctx.Err()); err != nil {
		return err
	}
	kept := make([]uint64, count/64+1)
	for _, i := range last {
		kept[i/64] |= 1 << (i % 64)
	}
	s.Content.CompactRev, s.Content.ScheduledRev = revision, revision
	s.Content.Records = func(yield func(base.Revision, bool, []byte) bool) error {
		var i uint32
		return all(func(rev base.Revision, tombstone bool, payload []byte) bool {
			dropped := rev.Main <= revision && kept[i/64]&(1<<(i%64)) == 0
			i++
			return dropped || yield(rev, tombstone, payload)
		})
	}
	return nil
}

// TryRestore converts the state to the data of a member, as a restore would, and deletes the result.
func (s *State) TryRestore(ctx context.Context) error {
	o := transfer.Options{FS: s.fs.FS, Keys: s.fs.Keys, StateDir: path.Join(s.dir, "member")}
	in, err := transfer.Import(ctx, o, &s.Content, transfer.Edit{}, nil)
	if err != nil {
		return err
	}
	return in.Discard()
}

// WriteSnapshot writes the state like `etcdctl snapshot save`: etcd's database file, followed by its SHA-256.
func (s *State) WriteSnapshot(ctx context.Context, w io.Writer) error {
	p, err := etcddb.NewPlan(ctx, &s.Content)
	if err != nil {
		return err
	}
	sum := sha256.New()
	out := bufio.NewWriterSize(io.MultiWriter(w, sum), bufferBytes)
	if err := errors.Join(p.Write(ctx, out), out.Flush()); err != nil {
		return err
	}
	_, err = w.Write(sum.Sum(nil))
	return err
}
