package state

import (
	"context"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/state/mvcc"
)

// The cost of requests against the space quota, in bytes. The numbers match etcd's, because all
// members of a cluster must reject the same entries.
const (
	putOverhead = 256
	LeaseCost   = 64 // cost of a LeaseGrant
)

// PutCost returns the cost of a put.
func PutCost(r *wire.PutRequest) int64 { return int64(putOverhead + len(r.Key) + len(r.Value)) }

// TxnCost returns the cost of a transaction, which is the sum of the puts in its more expensive
// branch, including nested transactions.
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

// Applying a transaction blocks all other writes, and a 1.5 MB request can hold about 70,000
// compares. Most compares cost O(log n) regardless of their range, but some visit every key or read
// values. A committed entry must always be applied, so the member that receives the request
// estimates this work before proposing it.
const (
	// maxVisits is how many keys a transaction may visit beyond one pass over the whole key space.
	maxVisits = 1 << 20
	// minVisits is the minimum charge for a range, because the range may grow before it is applied.
	minVisits = 4 << 10
	// fewValues is how many values a transaction may read without having their sizes checked.
	fewValues = 16
	// maxCopies limits the number of writes that copy index nodes repeatedly; see the copies type.
	maxCopies = 4 << 10
)

// IsLight reports whether a transaction is cheap to apply regardless of the stored data, in which
// case CheckWork is unnecessary.
func IsLight(r *wire.TxnRequest) bool {
	values := fewValues
	return isLight(r, &values) && !copiesTooMuch(r)
}

// copies counts the writes in nested transactions that copy index nodes repeatedly. A deferred range
// pins a version of the index until its response is sent, so the writes that follow it must copy their
// nodes. The first pinned version is free, because any view causes each node to be copied once. Both
// branches are counted.
type copies struct {
	listed         bool // a range was deferred since the last write
	states, writes int
}

func copiesTooMuch(r *wire.TxnRequest) bool {
	if len(r.Raw) <= maxCopies {
		return false
	}
	var c copies
	c.txn(r, false)
	return c.writes > maxCopies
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
// or to store them again. Values that are read only for the response do not count.
func ReadsValues(r *wire.TxnRequest) bool {
	values := fewValues
	return !isLight(r, &values) || values < fewValues
}

// manyValues is the flat charge for comparing the values of a range, whose sizes are not added up.
const manyValues = 16 << 20

// TxnReads estimates how many bytes of stored values a transaction reads while it is applied, counting
// both branches. A value that is stored again (ignore_value) counts as at least minBytes bytes.
func TxnReads(v *mvcc.View, r *wire.TxnRequest, minBytes int) (bytes int) {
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
				bytes += PutReads(v, op.Put, minBytes)
			case op.Txn != nil:
				bytes += TxnReads(v, op.Txn, minBytes)
			}
		}
	}
	return bytes
}

// PutReads is like TxnReads for a single put.
func PutReads(v *mvcc.View, r *wire.PutRequest, minBytes int) (bytes int) {
	if !r.IgnoreValue {
		return 0
	}
	return max(storedBytes(v, r.Key), minBytes)
}

// storedBytes returns the size of a key-value pair without reading it.
func storedBytes(v *mvcc.View, key []byte) int {
	l, err := v.List(context.Background(), mvcc.RangeOptions{KeyRange: base.KeyRange{Key: key}})
	if err != nil {
		return 0 // the error is reported when the value is read
	}
	return l.Bytes()
}

// visitsKeys reports whether a compare may have to look at every key of its range.
func visitsKeys(c *wire.Compare) bool {
	return !c.Range().IsSingle() && (c.Target == wire.CompareValue || c.Result == wire.CompareNotEqual)
}

// CheckWork rejects a transaction that would visit too many keys while it is applied, copy too much
// of the index, or read more than the given number of bytes of values. Both branches count.
func CheckWork(ctx context.Context, v *mvcc.View, r *wire.TxnRequest, bytes int64) error {
	if copiesTooMuch(r) {
		return errs.ErrTooManyOps
	}
	w := work{ctx: ctx, view: v, visits: v.Keys() + maxVisits, bytes: bytes}
	return w.txn(r)
}

// storeWeight multiplies the size of a value that is stored again (ignore_value), because writing a
// value takes about this many times as long as comparing it.
const storeWeight = 16

// work is the remaining budget of a transaction.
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
	w.visits -= max(res.Count, minVisits)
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
