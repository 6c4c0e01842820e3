package mvcc

import (
	"context"
	"slices"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/revlog"
)

// Tx is a write transaction. It cannot be rolled back, so all checks must be done beforehand. Its changes
// share one main revision, which is the current revision plus one, and have ascending sub revisions.
// A transaction that changes nothing creates no revision. Reads see the transaction's own changes, as well
// as unpublished changes from earlier transactions.
//
// The values of unpublished changes are read from the events of the batch, which have the
// payloads in revision order (see reader.payload). Publishing the log for each transaction
// instead would cost an allocation and a reference count each time. The index is read directly,
// as nothing changes it during a read (keyindex.Tree.Peek).
//
// Any error returned by a method is a storage failure. The transaction is then incomplete, and the member
// must stop.
type Tx struct {
	s    *Store
	open bool
	base int64 // revision before the transaction
	subs int64 // changes made so far
	from int   // len(pending) at Begin
}

// Begin starts a transaction. Only one transaction may be open at a time; call End to finish it.
func (s *Store) Begin() *Tx {
	s.mustBeBetweenTxs("Begin")
	s.tx = Tx{s: s, open: true, base: s.rev, from: len(s.pending)}
	return &s.tx
}

// End ends the transaction and returns its events. The next Publish returns them too.
func (tx *Tx) End() []base.Event {
	s := tx.s
	tx.mustBeOpen()
	tx.open = false
	s.rev = tx.Rev()
	return s.pending[tx.from:len(s.pending):len(s.pending)]
}

// Changed reports whether the transaction has created a revision.
func (tx *Tx) Changed() bool { return tx.subs > 0 }

// Rev returns the current revision as seen by the transaction. This is the base revision until the
// transaction makes its first change, and the transaction's own revision after that.
func (tx *Tx) Rev() int64 {
	if tx.subs > 0 {
		return tx.base + 1
	}
	return tx.base
}

// BaseRev returns the revision before the transaction.
func (tx *Tx) BaseRev() int64 { return tx.base }

// CompactRevision returns the revision below which reads are rejected, or NeverCompacted.
func (tx *Tx) CompactRevision() int64 { return tx.s.compactRev }

// Put stores a value under a key. Key and value are copied.
func (tx *Tx) Put(key, value []byte, lease base.LeaseID) error {
	tx.mustBeOpen()
	s := tx.s
	cursor := s.locate(key)
	prev := &cursor.Entry
	m := revlog.Meta{
		Rev:     tx.next(),
		Prev:    prev.Mod,
		Create:  tx.base + 1,
		Version: 1,
		Lease:   lease,
		Key:     key,
	}
	if cursor.Found && !prev.Tombstone {
		m.Create = prev.Create
		m.Version = prev.Version + 1
	}
	s.buf = wire.AppendKeyValue(s.buf[:0], key, m.Create, m.Rev.Main, m.Version, value, lease)
	return tx.change(&m, cursor)
}

// Delete deletes a key and reports whether it was live. Deleting a missing key does not count as a change.
func (tx *Tx) Delete(key []byte) (bool, error) {
	tx.mustBeOpen()
	prev, ok := tx.Get(key)
	if !ok {
		return false, nil
	}
	return true, tx.tombstone(key, prev.Mod)
}

// DeleteRange deletes the live keys of a range in key order and returns how many it deleted. It calls the
// given function with every key and its last entry. The key is only valid during that call.
func (tx *Tx) DeleteRange(kr base.KeyRange, each func(key []byte, last Entry)) (n int64, err error) {
	tx.mustBeOpen()
	if kr.IsEmpty() {
		return 0, nil
	}
	s, before := tx.s, tx.subs
	lo, hi := kr.Bounds()
	tx.Expect(int(s.tree.Peek().Count(lo, hi)))
	err = s.tree.Delete(lo, hi, func(key []byte, last Entry) (base.Revision, error) {
		each(key, last)
		m := tx.ended(key, last.Mod)
		return m.Rev, tx.record(&m)
	})
	return tx.subs - before, err
}

// DeleteKeys deletes the given keys, which must be sorted. Keys that are not live are skipped.
func (tx *Tx) DeleteKeys(keys []string) error {
	tx.mustBeOpen()
	tx.Expect(len(keys))
	return tx.s.tree.DeleteKeys(keys, func(key []byte, last Entry) (base.Revision, error) {
		m := tx.ended(key, last.Mod)
		return m.Rev, tx.record(&m)
	})
}

// Expect preallocates memory for n changes. Growing the buffers step by step would allocate five times as much.
func (tx *Tx) Expect(n int) {
	tx.s.pending = slices.Grow(tx.s.pending, n)
	tx.s.log.Expect(n)
}

// ended returns the metadata of a tombstone and puts its payload into s.buf.
func (tx *Tx) ended(key []byte, prev base.Revision) revlog.Meta {
	tx.s.buf = wire.AppendKeyValue(tx.s.buf[:0], key, 0, 0, 0, nil, 0)
	return revlog.Meta{Rev: tx.next(), Prev: prev, Tombstone: true, Key: key}
}

// tombstone appends the record of a delete and updates the index.
func (tx *Tx) tombstone(key []byte, prev base.Revision) error {
	m := tx.ended(key, prev)
	return tx.change(&m, tx.s.locate(key))
}

func (tx *Tx) next() base.Revision {
	return base.Revision{Main: tx.base + 1, Sub: tx.subs}
}

// change appends the record in s.buf and makes it the latest version of its key in the index.
func (tx *Tx) change(m *revlog.Meta, cursor *keyindex.Cursor) error {
	if err := tx.record(m); err != nil {
		return err
	}
	tx.s.tree.PutAt(cursor, keyindex.Entry{
		Mod:       m.Rev,
		Create:    m.Create,
		Version:   m.Version,
		Lease:     m.Lease,
		Tombstone: m.Tombstone,
	})
	return nil
}

// record appends the payload in s.buf to the log, and an event to the batch. The change must not be in the
// index yet. The event aliases the log's copy of the bytes, not the caller's.
func (tx *Tx) record(m *revlog.Meta) error {
	s := tx.s
	stored, err := s.log.Append(m, s.buf)
	if err != nil {
		return err
	}
	s.pending = append(s.pending, base.Event{
		Delete: m.Tombstone, Rev: m.Rev, Prev: shownPrev(m, s.tree.Peek(), s.compactRev),
		Key: keyOf(stored), KV: stored,
	})
	s.held += eventBytes + len(stored)
	s.dirty = true
	s.digest += digestOf(m, s.buf)
	tx.subs++
	return nil
}

// Get returns the index entry of a live key. It reads no record.
func (tx *Tx) Get(key []byte) (Entry, bool) {
	cursor := tx.s.locate(key)
	if !cursor.Found || cursor.Entry.Tombstone {
		return Entry{}, false
	}
	return cursor.Entry, true
}

// KV returns the marshaled KeyValue of a live key, valid until the next Publish.
func (tx *Tx) KV(key []byte) (payload []byte, ok bool, err error) {
	e, ok := tx.Get(key)
	if !ok {
		return nil, false, nil
	}
	r := tx.reader()
	payload, err = r.payload(e.Mod)
	return payload, err == nil, err
}

// Entries yields the live keys of a range; see reader.Entries. The yield function must not change anything.
func (tx *Tx) Entries(kr base.KeyRange, yield func(key []byte, e Entry) bool) {
	r := tx.reader()
	r.Entries(kr, yield)
}

// AllCompare reports whether every live key in kr satisfies the comparison, and whether kr contains any
// live key. See reader.AllCompare.
func (tx *Tx) AllCompare(kr base.KeyRange, of Number, v int64, holds func(order int) bool) (all, found bool) {
	r := tx.reader()
	return r.AllCompare(kr, of, v, holds)
}

// Range reads a range, see reader.Range. The result is valid until the next Publish.
func (tx *Tx) Range(o RangeOptions) (RangeResult, error) {
	r := tx.reader()
	return r.Range(context.Background(), o)
}

// reader returns the current state of the transaction, valid until its next change.
func (tx *Tx) reader() reader {
	tx.mustBeOpen()
	s := tx.s
	return reader{
		log:        s.view.Load().log,
		root:       s.tree.Peek(),
		rev:        tx.Rev(),
		compactRev: s.compactRev,
		pending:    s.pending,
	}
}

func (tx *Tx) mustBeOpen() {
	if !tx.open {
		panic("mvcc: transaction used after End")
	}
}
