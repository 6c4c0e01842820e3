package state

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/mvcc"
)

// A transaction runs in three steps:
//
//  1. The decide method evaluates the compares against the state before the transaction, and chooses
//     the branches to execute, including the branches of nested transactions.
//  2. The check method looks for anything on those branches that could fail, so that the transaction
//     fails as a whole or not at all.
//  3. The run method executes the operations in order. Each sees the changes made by its predecessors.

func (a *apply) txn() error {
	tx := a.KV.Begin()
	defer tx.End()
	t := &a.Machine.eval
	atOnce := a.mayReadNow()
	*t = txn{
		Machine: a.Machine,
		want:    a.want,
		left:    atOnce,
		read:    tx,
		path:    t.path[:0],
		parts:   t.parts[:0],
		encoded: t.encoded,
	}
	if err := t.decide(&a.txnReq); err != nil {
		return err
	}
	err := t.check(&a.txnReq, tx.BaseRev())
	a.res.Done = t.done.together()
	if err != nil {
		return err
	}
	t.done = Operations{}
	t.ranges, t.write, t.rev = tx, tx, tx
	tx.Expect(t.puts)
	if t.want {
		t.parts = slices.Grow(t.parts, t.ops)
	}
	t.restart()
	if err := t.run(&a.txnReq); err != nil {
		return err
	}
	a.res.Done.Add(t.done.together())
	a.readInBatch += atOnce - t.left
	a.res.Succeeded = t.path[0]
	a.res.Responses, a.res.Unread, err = t.response()
	return err
}

// TxnResponse is the response to a transaction. If Unread is not nil, the responses have not been read yet.
type TxnResponse struct {
	Succeeded bool
	Responses []byte // encoded
	Unread    *Unread
}

// ReadTxn evaluates a read-only transaction on a view. It reads at most atOnce bytes of key-value pairs
// immediately and defers the rest. The done result counts the operations, even if the transaction fails.
func (m *Machine) ReadTxn(
	ctx context.Context,
	v *mvcc.View,
	r *wire.TxnRequest,
	atOnce int,
) (a TxnResponse, done Operations, err error) {
	t := txn{Machine: m, want: true, left: atOnce, read: v, ranges: viewReader{v, ctx}, rev: viewReader{v, ctx}}
	if err = t.decide(r); err == nil {
		err = t.check(r, v.Revision())
	}
	if err == nil {
		t.restart()
		err = t.run(r)
	}
	if err == nil {
		a.Succeeded = t.path[0]
		a.Responses, a.Unread, err = t.response()
	}
	return a, t.done.together(), err
}

// CheckTxn returns the error with which a transaction would fail in the state of a view. It executes
// no operation.
func (m *Machine) CheckTxn(v *mvcc.View, r *wire.TxnRequest) error {
	t := txn{Machine: m, read: v}
	if err := t.decide(r); err != nil {
		return err
	}
	return t.check(r, v.Revision())
}

// ReadsAtRevision reports whether any range in a transaction asks for a specific revision. It does not look
// at nested transactions.
func ReadsAtRevision(r *wire.TxnRequest) bool {
	atRevision := func(op wire.RequestOp) bool { return op.Range != nil && op.Range.Revision != 0 }
	return slices.ContainsFunc(r.Success, atRevision) || slices.ContainsFunc(r.Failure, atRevision)
}

// IsReadOnly reports whether all operations in both branches are ranges. As in etcd, a transaction that
// contains a nested transaction counts as a write.
func IsReadOnly(r *wire.TxnRequest) bool {
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			if ops[i].Range == nil {
				return false
			}
		}
	}
	return true
}

// IsSerializable reports whether all ranges of a read-only transaction are serializable.
func IsSerializable(r *wire.TxnRequest) bool {
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			if rr := ops[i].Range; rr == nil || !rr.Serializable {
				return false
			}
		}
	}
	return true
}

// txn holds the state of one evaluation of a transaction. The path field holds the outcome of each executed
// transaction, outer before inner, and txn.next is the current position in that path.
type txn struct {
	*Machine
	want   bool
	read   stateReader
	ranges ranger
	write  *mvcc.Tx // nil for a view
	rev    revisioner
	done   Operations

	path      []bool
	next      int
	ops, puts int // number of operations and puts on the path, counted by the check method

	parts   []part // the responses of the operations
	left    int    // bytes of key-value pairs that may still be read immediately
	unread  bool   // whether some pairs have been deferred
	encoded []byte // reusable buffer for the encoded responses
}

func (t *txn) restart() { t.next = 0 }

// branch returns the operations to execute, according to the next outcome in t.path.
func (t *txn) branch(r *wire.TxnRequest) (ops []wire.RequestOp, succeeded bool) {
	succeeded = t.path[t.next]
	t.next++
	if succeeded {
		return r.Success, true
	}
	return r.Failure, false
}

func (t *txn) decide(r *wire.TxnRequest) error {
	succeeded := true
	for i := range r.Compare {
		t.done.Ranges++
		ok, err := t.holds(&r.Compare[i])
		if err != nil {
			return err
		}
		if !ok {
			succeeded = false
			break
		}
	}
	t.path = append(t.path, succeeded)
	ops := r.Failure
	if succeeded {
		ops = r.Success
	}
	for i := range ops {
		if ops[i].Txn == nil {
			continue
		}
		if err := t.decide(ops[i].Txn); err != nil {
			return err
		}
	}
	return nil
}

// holds evaluates one compare. A compare over a range must be true for every key. If no key exists, a
// compare of values is false, and all other targets are treated as 0.
func (t *txn) holds(c *wire.Compare) (bool, error) {
	if c.Range().IsSingle() {
		e, ok := t.read.Get(c.Key)
		switch {
		case c.Target != wire.CompareValue:
			return compareNumber(c, e), nil
		case !ok:
			return false, nil
		}
		return t.valueHolds(c, c.Key)
	}
	if number, v, ok := numberOf(c); ok {
		all, found := t.read.AllCompare(c.Range(), number, v, func(order int) bool { return outcome(c.Result, order) })
		return found && all || !found && compareNumber(c, mvcc.Entry{}), nil
	} else if c.Target != wire.CompareValue {
		return compareNumber(c, mvcc.Entry{}), nil
	}
	found, holds := false, true
	var err error
	t.read.Entries(c.Range(), func(key []byte, _ mvcc.Entry) bool {
		found = true
		holds, err = t.valueHolds(c, key)
		return holds && err == nil
	})
	return found && holds && err == nil, err
}

func (t *txn) valueHolds(c *wire.Compare, key []byte) (bool, error) {
	payload, _, err := t.read.KV(key)
	if err != nil {
		return false, err
	}
	var kv wire.KeyValueView
	if err := kv.UnmarshalWire(payload); err != nil {
		return false, err
	}
	return outcome(c.Result, bytes.Compare(kv.Value, c.Value)), nil
}

// compareNumber evaluates a compare of a numeric field against an entry. Unknown targets compare equal.
func compareNumber(c *wire.Compare, e mvcc.Entry) bool {
	number, v, ok := numberOf(c)
	if !ok {
		return outcome(c.Result, 0)
	}
	return outcome(c.Result, cmp.Compare(e.Number(number), v))
}

// numberOf returns the target of a compare and the number that the target is compared with. It returns false
// for value compares and unknown targets.
func numberOf(c *wire.Compare) (of mvcc.Number, v int64, ok bool) {
	switch c.Target {
	case wire.CompareVersion:
		return mvcc.Version, c.Version, true
	case wire.CompareCreate:
		return mvcc.Create, c.CreateRevision, true
	case wire.CompareMod:
		return mvcc.Mod, c.ModRevision, true
	case wire.CompareLease:
		return mvcc.Lease, int64(c.Lease), true
	}
	return 0, 0, false
}

// outcome applies a compare's operator to an ordering. Unknown operators yield true.
func outcome(result int32, order int) bool {
	switch result {
	case wire.CompareEqual:
		return order == 0
	case wire.CompareNotEqual:
		return order != 0
	case wire.CompareGreater:
		return order > 0
	case wire.CompareLess:
		return order < 0
	}
	return true
}

// check returns an error if any operation on the path would fail. The rev argument is the revision before the
// transaction, so a range at the next revision counts as being in the future.
func (t *txn) check(r *wire.TxnRequest, rev int64) error {
	t.restart()
	return t.checkBranch(r, rev)
}

func (t *txn) checkBranch(r *wire.TxnRequest, rev int64) error {
	ops, _ := t.branch(r)
	t.ops += len(ops)
	for i := range ops {
		var err error
		switch op := &ops[i]; {
		case op.Range != nil:
			switch at := op.Range.Revision; {
			case at == 0:
			case at > rev:
				err = errs.ErrFutureRev
			case at < t.read.CompactRevision():
				err = errs.ErrCompacted
			}
		case op.Put != nil:
			t.puts++
			err = t.checkPut(op.Put, t.read, &t.done)
		case op.Txn != nil:
			err = t.checkBranch(op.Txn, rev)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// run executes the operations on the path.
func (t *txn) run(r *wire.TxnRequest) error {
	ops, _ := t.branch(r)
	for i := range ops {
		var err error
		switch op := &ops[i]; {
		case op.Range != nil:
			err = t.runRange(op.Range)
		case op.Put != nil:
			err = t.runPut(op.Put)
		case op.DeleteRange != nil:
			var p part
			p, err = t.deleteTx(t.write, op.DeleteRange, t.want, t.mayRead(), &t.done)
			t.addPart(p)
		case op.Txn != nil:
			at := len(t.parts)
			t.addPart(part{op: opTxn, succeeded: t.path[t.next]})
			if err = t.run(op.Txn); err == nil && t.want {
				t.parts[at].inner = len(t.parts) - at - 1
			}
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (t *txn) runRange(r *wire.RangeRequest) error {
	if !t.want {
		return nil
	}
	t.done.Ranges++
	o, p := RangeOptions(r), part{op: opRange}
	now := o.IsSingle() && t.mayRead() || o.CountOnly && o.Revision <= 0
	if now {
		res, err := t.ranges.Range(o)
		if err != nil {
			return err
		}
		p.kvs, p.more, p.count = res.KVs, res.More, res.Count
		now = p.bytes() <= max(t.left, 0)
		if !now {
			p, t.left = part{op: opRange}, 0
		}
	}
	if !now {
		p.later = t.ranges.DeferRange(o)
	}
	t.addPart(p)
	return nil
}

func (t *txn) runPut(r *wire.PutRequest) error {
	p := part{op: opPut}
	if readsPrevious(r) {
		t.done.Ranges++
	}
	now := t.mayRead()
	if t.want && r.PrevKV && !now {
		p.later = t.write.DeferRange(mvcc.RangeOptions{KeyRange: base.KeyRange{Key: r.Key}})
	}
	prev, err := t.putTx(t.write, r, t.want && now, &t.done)
	if prev != nil {
		p.kvs = [][]byte{prev}
	}
	t.addPart(p)
	return err
}

// mayRead reports whether another key-value pair may be read immediately.
func (t *txn) mayRead() bool { return t.left > 0 }

// addPart records the response of an executed operation.
func (t *txn) addPart(p part) {
	if !t.want {
		return
	}
	t.left -= p.bytes()
	t.unread = t.unread || p.later != nil
	p.revision = t.rev.Rev()
	t.parts = append(t.parts, p)
}

// response encodes the responses if all pairs have been read, and otherwise returns them as an Unread.
// The encoded bytes are valid until the next transaction.
func (t *txn) response() (responses []byte, later *Unread, err error) {
	if t.unread {
		later = &Unread{kind: wire.KindTxn, succeeded: t.path[0], parts: t.parts}
		t.parts = nil
		return nil, later, nil
	}
	d := wire.Draft{Bytes: t.encoded[:0]}
	err = new(builder).append(&d, t.parts)
	clear(t.parts)
	t.encoded = d.Bytes
	if cap(t.encoded) > readAtOnce {
		t.encoded = nil
	}
	if cap(t.parts) > maxParts {
		t.parts = nil
	}
	return d.Bytes, nil, err
}

// maxParts is the largest number of parts whose memory is reused.
const maxParts = 256
