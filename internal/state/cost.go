package state

import (
	"context"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/mvcc"
)

// How much requests count for the space quota, in bytes. The numbers are etcd's: all members of a
// cluster must refuse the same entries.
const (
	putOverhead = 256
	LeaseCost   = 64 // of a LeaseGrant
)

// PutCost returns the cost of a put.
func PutCost(r *wire.PutRequest) int64 { return int64(putOverhead + len(r.Key) + len(r.Value)) }

// TxnCost returns the cost of a transaction: all puts of its more expensive branch, with nested
// ones.
func TxnCost(r *wire.TxnRequest) int64 { return max(branchCost(r.Success), branchCost(r.Failure)) }

func branchCost(ops []wire.RequestOp) (sum int64) {
	for i := range ops {
		switch op := &ops[i]; {
		case op.Put != nil:
			sum += PutCost(op.Put)
		case op.Txn != nil:
			sum += TxnCost(op.Txn)
		}
	}
	return sum
}

func deletedByRange(body []byte) []base.KeyRange {
	var r wire.DeleteRangeRequest
	if r.UnmarshalWire(body) != nil {
		return nil
	}
	return []base.KeyRange{r.Range()}
}

func deletedByTxn(body []byte) []base.KeyRange {
	var r wire.TxnRequest
	if r.UnmarshalWire(body) != nil {
		return nil
	}
	return DeletedBy(&r)
}

// DeletedBy returns the ranges that the two branches of a transaction delete.
func DeletedBy(r *wire.TxnRequest) (ranges []base.KeyRange) {
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			switch op := &ops[i]; {
			case op.DeleteRange != nil:
				ranges = append(ranges, op.DeleteRange.Range())
			case op.Txn != nil:
				ranges = append(ranges, DeletedBy(op.Txn)...)
			}
		}
	}
	return ranges
}

// While a transaction is applied, no other write is. 1.5 MB can hold some 70,000 compares. Most
// cost O(log n), whatever their range. Some may visit every key or read values. The member that
// gets the request adds up their work before it proposes the transaction. A committed entry is
// always applied.
const (
	// mostVisits is the limit for visited keys, in addition to the number of all keys.
	mostVisits = 1 << 20
	// leastVisits is the least that a range counts, because it may grow until it is applied.
	leastVisits = 4 << 10
	// fewValues may be read without adding them up.
	fewValues = 16
	// mostCopies is the limit for writes that copy nodes of the index again, see copies.
	mostCopies = 4 << 10
)

// IsLight reports whether a transaction can only read little while it is applied, whatever is
// stored. Then CheckWork is not necessary.
func IsLight(r *wire.TxnRequest) bool {
	values := fewValues
	return isLight(r, &values) && !copiesTooMuch(r)
}

// copies counts the writes of nested transactions that copy nodes of the index again. A range that
// is read later keeps a state of the index until it is answered, so the writes after it copy their
// nodes. For the first state each node is copied once, as for any view. Both branches count.
type copies struct {
	listed         bool // since the last write
	states, writes int
}

func copiesTooMuch(r *wire.TxnRequest) bool {
	if len(r.Raw) <= mostCopies {
		return false
	}
	var c copies
	c.txn(r, false)
	return c.writes > mostCopies
}

func (c *copies) txn(r *wire.TxnRequest, nested bool) {
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			switch op := &ops[i]; {
			case op.Range != nil:
				c.listed = c.listed || !op.Range.Range().IsSingle() || op.Range.Revision > 0
			case op.Put != nil:
				c.write(nested)
			case op.DeleteRange != nil:
				c.listed = c.listed || op.DeleteRange.PrevKV && !op.DeleteRange.Range().IsSingle()
				c.write(nested)
			case op.Txn != nil:
				c.txn(op.Txn, true)
			}
		}
	}
}

func (c *copies) write(nested bool) {
	if c.listed {
		c.states, c.listed = c.states+1, false
	}
	if nested && c.states > 1 {
		c.writes++
	}
}

func isLight(r *wire.TxnRequest, values *int) bool {
	for i := range r.Compare {
		c := &r.Compare[i]
		if visitsKeys(c) {
			return false
		}
		if c.Target == wire.CompareValue {
			*values--
		}
	}
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			switch op := &ops[i]; {
			case op.Put != nil && op.Put.IgnoreValue:
				*values--
			case op.Txn != nil && !isLight(op.Txn, values):
				return false
			}
		}
	}
	return *values >= 0
}

// ReadsValues reports whether a transaction reads stored values while it is applied, to compare them
// or to store them again. What it answers does not count.
func ReadsValues(r *wire.TxnRequest) bool {
	values := fewValues
	return !isLight(r, &values) || values < fewValues
}

// manyValues is what a compare of the values of a range counts: they are not summed up.
const manyValues = 16 << 20

// TxnReads is about how many bytes of stored values a transaction reads while it is applied. least is
// what a value that is stored again counts at least. Both branches count.
func TxnReads(v *mvcc.View, r *wire.TxnRequest, least int) (bytes int) {
	for i := range r.Compare {
		switch c := &r.Compare[i]; {
		case c.Target != wire.CompareValue:
		case c.Range().IsSingle():
			bytes += storedBytes(v, c.Key)
		default:
			bytes += manyValues
		}
	}
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			switch op := &ops[i]; {
			case op.Put != nil:
				bytes += PutReads(v, op.Put, least)
			case op.Txn != nil:
				bytes += TxnReads(v, op.Txn, least)
			}
		}
	}
	return bytes
}

// PutReads is TxnReads for a put.
func PutReads(v *mvcc.View, r *wire.PutRequest, least int) (bytes int) {
	if !r.IgnoreValue {
		return 0
	}
	return max(storedBytes(v, r.Key), least)
}

// storedBytes is the size of a pair, which is not read.
func storedBytes(v *mvcc.View, key []byte) int {
	l, err := v.List(context.Background(), mvcc.RangeOptions{KeyRange: base.KeyRange{Key: key}})
	if err != nil {
		return 0 // reading the value reports the fault
	}
	return l.Bytes()
}

// visitsKeys reports whether a compare may have to look at every key of its range.
func visitsKeys(c *wire.Compare) bool {
	return !c.Range().IsSingle() && (c.Target == wire.CompareValue || c.Result == wire.CompareNotEqual)
}

// CheckWork refuses a transaction that would visit too many keys while it is applied, copy too much
// of the index, or read more than the given number of bytes of values. Both branches count.
func CheckWork(ctx context.Context, v *mvcc.View, r *wire.TxnRequest, bytes int64) error {
	if copiesTooMuch(r) {
		return errs.ErrTooManyOps
	}
	w := work{ctx: ctx, view: v, visits: v.Keys() + mostVisits, bytes: bytes}
	return w.txn(r)
}

// storeWeight is how many times a value counts that is stored again (ignore_value). Writing it takes
// about so many times as long as comparing it.
const storeWeight = 16

// work is what a transaction may still do.
type work struct {
	ctx           context.Context
	view          *mvcc.View
	visits, bytes int64
}

func (w *work) txn(r *wire.TxnRequest) error {
	for i := range r.Compare {
		c := &r.Compare[i]
		if visitsKeys(c) {
			if err := w.visit(c.Range()); err != nil {
				return err
			}
		}
		if c.Target == wire.CompareValue {
			if err := w.read(c.Range(), 1); err != nil {
				return err
			}
		}
	}
	for _, ops := range [...][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			var err error
			switch op := &ops[i]; {
			case op.Put != nil && op.Put.IgnoreValue:
				err = w.read(base.KeyRange{Key: op.Put.Key}, storeWeight)
			case op.Txn != nil:
				err = w.txn(op.Txn)
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *work) visit(kr base.KeyRange) error {
	res, err := w.view.Range(w.ctx, mvcc.RangeOptions{KeyRange: kr, CountOnly: true})
	w.visits -= max(res.Count, leastVisits)
	if w.visits < 0 {
		return errs.ErrTooManyOps
	}
	return err
}

func (w *work) read(kr base.KeyRange, weight int64) error {
	l, err := w.view.List(w.ctx, mvcc.RangeOptions{KeyRange: kr})
	if err != nil {
		return err
	}
	w.bytes -= weight * int64(l.Bytes())
	if w.bytes < 0 {
		return errs.ErrRequestTooLarge
	}
	return nil
}
