package backup

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
)

// State is a cluster state that was fetched from a repository into temporary files. The files are
// encrypted with a key that exists only in memory, so they are unreadable after a crash.
type State struct {
	// Content has every record since the last compaction before the base. Leases, members, alarms and
	// users come from the last log file before the restored moment.
	Content etcddb.Content
	// Hash is the last recorded HashKV that the state can be compared with. Its Revision is 0 if
	// there is none.
	Hash mvcc.KVHash

	fs      encryption.FS
	dir     string
	db      *etcddb.File
	changes vfs.File // records after the base
	bytes   int64
	last    int64 // revision
}

// Bytes returns the approximate number of bytes that reading all records involves.
func (s *State) Bytes() int64 { return s.bytes }

// Close deletes the files.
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

const (
	databaseFile = "base.db"
	changesFile  = "changes"
	// orphanTTL is the TTL in seconds for a lease that appears in no log file. Such a lease was granted
	// and ended between two log files, but had a key attached at the restored revision.
	orphanTTL = 60
)

// Open fetches the state at the given moment into a new directory, which State.Close deletes. A damaged object
// is reported as a *DamagedError. After passing its name to Skip, another call to Open may succeed.
func (r *Reader) Open(ctx context.Context, m Moment, fsys vfs.FS, dir string) (*State, error) {
	p, err := r.plan(ctx, m)
	if err != nil {
		return nil, err
	}
	key := encryption.DataKey{Number: 1}
	_, _ = rand.Read(key.Secret[:]) // never fails
	keys := &encryption.Keys{}
	keys.Set([]encryption.DataKey{key}, 1, 1, nil)
	s := &State{fs: encryption.FS{FS: fsys, Keys: keys}, dir: dir, last: m.Revision}
	if err = fsys.MkdirAll(dir); err == nil {
		err = r.open(ctx, s, p)
	}
	if err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

func (r *Reader) open(ctx context.Context, s *State, p plan) error {
	manifest, err := ReadManifest(ctx, r.store, p.base)
	if err != nil {
		return err
	}
	name := path.Join(s.dir, databaseFile)
	if err := r.fetchBase(ctx, manifest, p.base.object, s.fs, name); err != nil {
		return err
	}
	if s.db, err = etcddb.Read(s.fs, name); err != nil {
		return &DamagedError{p.base.object, err}
	}
	s.Content = s.db.Content
	s.bytes = manifest.Bytes
	if s.last >= manifest.Revision {
		s.Hash = mvcc.KVHash{Hash: manifest.HashKV, Revision: manifest.Revision, CompactRev: manifest.CompactRevision}
	}
	l := laterState{upTo: s.last, at: manifest.Revision, attached: map[base.LeaseID]int64{}, ttl: map[base.LeaseID]int64{}}
	if err := r.fetchChanges(ctx, s, &l, p.logs); err != nil {
		return err
	}
	s.Content.Records = s.records
	if s.last < manifest.Revision { // the base is later, and still has the history
		l.at = 0
		if err := s.records(l.attach); err != nil {
			return err
		}
	}
	return l.apply(s)
}

// fetchBase decrypts a base to a file.
func (r *Reader) fetchBase(ctx context.Context, m Manifest, object string, files vfs.FS, name string) error {
	return fetch(ctx, r.store, object, func(in io.Reader) error {
		sum := sha256.New()
		in = io.TeeReader(in, sum)
		text, err := unseal(in, object, r.ids)
		if err != nil {
			return err
		}
		defer text.Close()
		f, err := files.Create(name)
		if err != nil {
			return errUse{err}
		}
		out := &fileWriter{ctx: ctx, f: f}
		n, err := io.Copy(out, text)
		if out.failed != nil {
			err = errUse{out.failed}
		}
		if err = errors.Join(err, f.Close()); err != nil {
			return err
		}
		if _, err := io.Copy(io.Discard, in); err != nil {
			return err
		}
		if got := hex.EncodeToString(sum.Sum(nil)); got != m.SHA256 || n != m.Bytes {
			return fmt.Errorf("it has %d bytes and SHA-256 %s, its manifest says %d and %s", n, got, m.Bytes, m.SHA256)
		}
		return nil
	})
}

// fetchChanges copies the records of log files to one file.
func (r *Reader) fetchChanges(ctx context.Context, s *State, l *laterState, logs []Log) error {
	if len(logs) == 0 {
		return nil
	}
	name := path.Join(s.dir, changesFile)
	f, err := s.fs.Create(name)
	if err != nil {
		return err
	}
	file := &fileWriter{ctx: ctx, f: f}
	out := bufio.NewWriterSize(file, recordsPartBytes)
	last := base.Revision{Main: l.at, Sub: maxRevision} // files overlap
	var one []byte
	for _, log := range logs {
		err := readLog(ctx, r.store, r.ids, log, logReader{
			want: func(f LogFile) bool { return f.To > last.Main && f.From <= s.last },
			record: func(rec *revlog.Record) error {
				if !last.Less(rec.Rev) || rec.Rev.Main > s.last {
					return nil
				}
				last = rec.Rev
				if !rec.Tombstone && rec.Lease != 0 {
					l.attached[rec.Lease] = rec.Rev.Main
				}
				one = revlog.AppendRecord(one[:0], rec)
				if _, err := out.Write(one); err != nil {
					return errUse{err}
				}
				return nil
			},
			state: l.add,
		})
		if err != nil {
			return errors.Join(err, f.Close())
		}
	}
	if err := errors.Join(out.Flush(), f.Close()); err != nil {
		return err
	}
	s.bytes += file.off
	s.changes, err = s.fs.Open(name)
	return err
}

// laterState collects everything in the log files other than records: leases, members, alarms and users.
type laterState struct {
	upTo     int64                  // the revision that is restored
	at       int64                  // the revision of the latest field, or of the base if that is nil
	latest   *checkpoint.Checkpoint // the last checkpoint at or before upTo; nil means the base's state
	attached map[base.LeaseID]int64 // for each lease used by a record, the last revision that uses it
	ttl      map[base.LeaseID]int64 // TTLs of the leases in checkpoints after upTo
}

func (l *laterState) add(f LogFile, b []byte) error {
	ck, err := checkpoint.Decode(slices.Clone(b))
	if err != nil {
		return err
	}
	if f.To <= l.upTo {
		l.at, l.latest = f.To, ck
		return nil
	}
	c, err := transfer.ContentOf(&transfer.State{Checkpoint: *ck}, "")
	if err != nil {
		return err
	}
	for _, lease := range c.Leases {
		l.ttl[lease.ID] = lease.TTL
	}
	return nil
}

// attach notes the lease of a record of the base.
func (l *laterState) attach(rev base.Revision, tombstone bool, payload []byte) bool {
	var kv wire.KeyValueView
	if !tombstone && kv.UnmarshalWire(payload) == nil && kv.Lease != 0 {
		l.attached[kv.Lease] = rev.Main
	}
	return true
}

// apply changes the content of the base to the collected state. If a key has a lease that is not in
// that state, apply adds the lease: otherwise the key would never expire.
func (l *laterState) apply(s *State) error {
	c := &s.Content
	if l.latest != nil {
		later, err := transfer.ContentOf(&transfer.State{Checkpoint: *l.latest}, c.StorageVersion)
		if err != nil {
			return err
		}
		later.CompactRev, later.ScheduledRev, later.Records = c.CompactRev, c.ScheduledRev, c.Records
		*c = *later
		if err := s.findHash(l.latest); err != nil {
			return err
		}
	}
	exists := map[base.LeaseID]bool{}
	for _, lease := range c.Leases {
		exists[lease.ID] = true
	}
	for id, rev := range l.attached {
		if rev > l.at && !exists[id] {
			c.Leases = append(c.Leases, etcddb.Lease{ID: id, TTL: cmp.Or(l.ttl[id], orphanTTL)})
		}
	}
	slices.SortFunc(c.Leases, func(a, b etcddb.Lease) int { return cmp.Compare(a.ID, b.ID) })
	return nil
}

// findHash looks in ck for a recorded hash that is newer than s.Hash. A hash is only usable if the restored
// records reach back to its compaction revision.
func (s *State) findHash(ck *checkpoint.Checkpoint) error {
	b, _ := ck.Section(state.SectionHashes)
	all, err := mvcc.DecodeHashes(b)
	for _, h := range all {
		if h.Revision > s.Hash.Revision && h.Revision <= s.last && h.CompactRev >= s.Content.CompactRev {
			s.Hash = h
		}
	}
	return err
}

// records yields the records of the base and the changes after it.
func (s *State) records(yield func(base.Revision, bool, []byte) bool) error {
	more := true
	err := s.db.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
		more = rev.Main <= s.last && yield(rev, tombstone, payload)
		return more
	})
	if err != nil || !more || s.changes == nil {
		return err
	}
	in := bufio.NewReaderSize(io.NewSectionReader(s.changes, 0, maxRevision), recordsPartBytes)
	var one []byte
	var r revlog.Record
	for {
		head, err := in.Peek(revlog.MinRecordBytes)
		if errors.Is(err, io.EOF) && len(head) == 0 {
			return nil
		}
		if err != nil {
			return err
		}
		size := int(revlog.RecordBytes(head))
		one = slices.Grow(one[:0], size)[:size]
		if _, err := io.ReadFull(in, one); err != nil {
			return err
		}
		if err := revlog.DecodeRecord(one, &r); err != nil {
			return err
		}
		if !yield(r.Rev, r.Tombstone, r.KV) {
			return nil
		}
	}
}

// TryRestore restores the state as the data of a new member, and deletes the result.
func (s *State) TryRestore(ctx context.Context) error {
	o := transfer.Options{FS: s.fs.FS, Keys: s.fs.Keys, StateDir: path.Join(s.dir, "member")}
	in, err := transfer.Import(ctx, o, &s.Content, transfer.Edit{}, nil)
	if err != nil {
		return err
	}
	return in.Discard()
}

// WriteSnapshot writes the state like `etcdctl snapshot save`: etcd's database file and its SHA-256.
func (s *State) WriteSnapshot(ctx context.Context, w io.Writer) error {
	p, err := etcddb.NewPlan(ctx, &s.Content)
	if err != nil {
		return err
	}
	sum := sha256.New()
	out := bufio.NewWriterSize(io.MultiWriter(w, sum), recordsPartBytes)
	if err := errors.Join(p.Write(ctx, out), out.Flush()); err != nil {
		return err
	}
	_, err = w.Write(sum.Sum(nil))
	return err
}
