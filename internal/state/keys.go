package state

import (
	"context"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/mvcc"
)

func (a *apply) put() error {
	var done Operations
	err := a.checkPut(&a.putReq, nil, &done)
	var prev []byte
	if err == nil {
		now := a.putReq.PrevKV && a.mayReadNow() > 0
		tx := a.KV.Begin()
		if a.want && a.putReq.PrevKV && !now {
			later := tx.DeferRange(mvcc.RangeOptions{KeyRange: base.KeyRange{Key: a.putReq.Key}})
			a.res.Unread = &Unread{kind: wire.KindPut, parts: []part{{op: opPut, later: later}}}
		}
		prev, err = a.putTx(tx, &a.putReq, a.want && now, &done)
		tx.End()
	}
	a.res.Done = done.together()
	if err != nil {
		return err
	}
	if prev != nil {
		a.res.PrevKVs = [][]byte{prev}
		a.readInBatch += len(prev)
	}
	return nil
}

// readsPrevious reports whether a put reads the previous key-value pair.
func readsPrevious(r *wire.PutRequest) bool { return r.PrevKV || r.IgnoreValue || r.IgnoreLease }

// checkPut performs every check that can reject a put, before anything is changed. It reads keys
// from the given stateReader, or from the latest state if the reader is nil. The read of the previous
// pair is counted here, even if the put turns out not to need that pair.
func (m *Machine) checkPut(r *wire.PutRequest, in stateReader, done *Operations) error {
	if r.Lease != 0 {
		if _, ok := m.Leases.Lookup(r.Lease); !ok {
			return errs.ErrLeaseNotFound
		}
	}
	if readsPrevious(r) {
		done.Ranges++
	}
	if !r.IgnoreValue && !r.IgnoreLease {
		return nil
	}
	if in == nil {
		tx := m.KV.Begin()
		defer tx.End()
		in = tx
	}
	if _, ok := in.Get(r.Key); !ok {
		return errs.ErrKeyNotFound
	}
	return nil
}

// putTx executes a put that has passed checkPut. It returns the previous pair if the request asks for it
// and the response is wanted.
func (m *Machine) putTx(tx *mvcc.Tx, r *wire.PutRequest, want bool, done *Operations) (prevKV []byte, err error) {
	want = want && r.PrevKV
	old, existed := tx.Get(r.Key)
	if existed && (want || r.IgnoreValue) {
		if prevKV, _, err = tx.KV(r.Key); err != nil {
			return nil, err
		}
	}
	value, lease := r.Value, r.Lease
	if r.IgnoreValue {
		var kv wire.KeyValueView
		if err := kv.UnmarshalWire(prevKV); err != nil {
			return nil, err
		}
		value = kv.Value
	}
	if r.IgnoreLease {
		lease = old.Lease
	}
	if err := tx.Put(r.Key, value, lease); err != nil {
		return nil, err
	}
	m.Leases.Move(r.Key, old.Lease, lease)
	done.Puts++
	done.PutBytes += int64(len(r.Key) + len(value))
	if !want {
		prevKV = nil
	}
	return prevKV, nil
}

func (a *apply) deleteRange() error {
	tx := a.KV.Begin()
	var done Operations
	now := a.deleteReq.PrevKV && a.mayReadNow() > 0
	p, err := a.deleteTx(tx, &a.deleteReq, a.want, now, &done)
	tx.End()
	a.readInBatch += p.bytes()
	a.res.Deleted, a.res.PrevKVs, a.res.Done = p.count, p.kvs, done.together()
	if p.later != nil {
		a.res.Unread = &Unread{kind: wire.KindDeleteRange, parts: []part{p}}
	}
	return err
}

// deleteTx deletes a range. The response has the previous pairs if the request asks for them and
// the response is wanted. If mayRead is set, a single key's pair is read immediately instead of deferred.
func (m *Machine) deleteTx(
	tx *mvcc.Tx,
	r *wire.DeleteRangeRequest,
	want, mayRead bool,
	done *Operations,
) (p part, err error) {
	p.op = opDelete
	done.Deletes++
	if r.PrevKV {
		done.Ranges++
	}
	held := mvcc.RangeOptions{KeyRange: r.Range()}
	switch {
	case !want || !r.PrevKV:
	case held.IsSingle() && mayRead:
		res, err := tx.Range(held)
		if err != nil {
			return p, err
		}
		p.kvs = res.KVs
	default:
		p.later = tx.DeferRange(held)
	}
	if !held.IsSingle() {
		detach := func(key []byte, last mvcc.Entry) { m.Leases.Move(key, last.Lease, 0) }
		p.count, err = tx.DeleteRange(held.KeyRange, detach)
	} else if last, ok := tx.Get(r.Key); ok {
		m.Leases.Move(r.Key, last.Lease, 0)
		p.count = 1
		_, err = tx.Delete(r.Key)
	}
	if p.count == 0 {
		p.later = nil
	}
	return p, err
}

// readRange applies a range request found in the raft log. Keelson itself never proposes range requests.
func (a *apply) readRange() error {
	var r wire.RangeRequest
	if err := a.unmarshalWire(r.UnmarshalWire); err != nil || !a.want {
		return err
	}
	if err := a.caller.CheckRead(r.Range()); err != nil {
		return err
	}
	tx := a.KV.Begin()
	defer tx.End()
	var err error
	a.res.Range, err = tx.Range(RangeOptions(&r))
	a.res.Done.Ranges++
	return err
}

// RangeOptions converts a range request to mvcc options.
func RangeOptions(r *wire.RangeRequest) mvcc.RangeOptions {
	return mvcc.RangeOptions{
		KeyRange: r.Range(), Limit: r.Limit, Revision: r.Revision,
		SortOrder: r.SortOrder, SortTarget: r.SortTarget,
		KeysOnly: r.KeysOnly, CountOnly: r.CountOnly,
		MinMod: r.MinModRevision, MaxMod: r.MaxModRevision,
		MinCreate: r.MinCreateRevision, MaxCreate: r.MaxCreateRevision,
	}
}

func (a *apply) compact() error {
	var r wire.CompactionRequest
	if err := a.unmarshalWire(r.UnmarshalWire); err != nil {
		return err
	}
	if err := a.KV.Compact(r.Revision); err != nil {
		return err
	}
	a.res.Done.Ranges = 1 // etcd reads a key to get the revision
	a.res.Compaction = Compaction{Accepted: true, Revision: r.Revision, Physical: r.Physical}
	return nil
}

// stateReader gives a transaction access to the key space, through an open write transaction or a view.
type stateReader interface {
	Get(key []byte) (mvcc.Entry, bool)
	KV(key []byte) (payload []byte, ok bool, err error)
	Entries(kr base.KeyRange, yield func(key []byte, e mvcc.Entry) bool)
	AllCompare(kr base.KeyRange, of mvcc.Number, v int64, holds func(order int) bool) (all, found bool)
	CompactRevision() int64
}

// ranger reads ranges. Write transactions and views implement this differently.
type ranger interface {
	Range(mvcc.RangeOptions) (mvcc.RangeResult, error)
	DeferRange(mvcc.RangeOptions) *mvcc.DeferredRange
}

// revisioner returns the revision to report in a transaction's responses. A write transaction
// advances to a new revision with its first change.
type revisioner interface{ Rev() int64 }

// viewReader adapts a view to the ranger interface.
type viewReader struct {
	*mvcc.View
	ctx context.Context
}

// Rev returns the revision of the view.
func (v viewReader) Rev() int64 { return v.Revision() }

func (v viewReader) Range(o mvcc.RangeOptions) (mvcc.RangeResult, error) {
	return v.View.Range(v.ctx, o)
}
