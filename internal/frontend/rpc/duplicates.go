package rpc

import (
	"cmp"
	"slices"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
)

// A transaction has one revision, and a key can change only once in a revision. So no branch may
// put a key twice, or put and delete the same key, not even in nested transactions. Deletes may
// overlap. The two branches of a transaction may change the same keys, because only one of them is
// executed. There are two exceptions, which come from etcd and which clients may rely on:
//
//   - A delete whose range end is the byte 0x00 ("from key on") conflicts with nothing: as an
//     interval it is empty.
//   - Nested transactions are checked in order. A put in a nested transaction conflicts with the deletes
//     of earlier nested transactions, but not with the deletes of later ones.

// checkDuplicates checks one branch of a transaction.
func checkDuplicates(ops []wire.RequestOp) error {
	if isSmallAndFlat(ops) {
		return checkPairs(ops)
	}
	_, err := changesOf(ops)
	return err
}

// smallOps is the number of operations up to which comparing all pairs is faster than building
// sets: 16 puts cost less than one map.
const smallOps = 16

func isSmallAndFlat(ops []wire.RequestOp) bool {
	if len(ops) > smallOps {
		return false
	}
	return !slices.ContainsFunc(ops, func(op wire.RequestOp) bool { return op.Txn != nil })
}

// checkPairs checks a short list without nested transactions. It does not allocate.
func checkPairs(ops []wire.RequestOp) error {
	for i := range ops {
		put := ops[i].Put
		if put == nil {
			continue
		}
		for j := range ops {
			switch other := &ops[j]; {
			case other.Put != nil && j > i && string(other.Put.Key) == string(put.Key):
				return errs.ErrDuplicateKey
			case other.DeleteRange != nil && spanOf(other.DeleteRange.Range()).contains(put.Key):
				return errs.ErrDuplicateKey
			}
		}
	}
	return nil
}

// changes are the keys that a list of operations writes.
type changes struct {
	puts    map[string]struct{}
	deletes spanSet
}

// changesOf collects the changes of ops and of their nested transactions. It returns an error if
// two changes conflict. The order decides what is a conflict: first the deletes of this level, then the
// nested transactions one by one, then the puts of this level.
func changesOf(ops []wire.RequestOp) (changes, error) {
	all := changes{puts: map[string]struct{}{}}
	var own []span
	for i := range ops {
		if d := ops[i].DeleteRange; d != nil {
			own = append(own, spanOf(d.Range()))
		}
	}
	all.deletes.add(own)

	for i := range ops {
		if ops[i].Txn == nil {
			continue
		}
		if err := all.addNested(ops[i].Txn); err != nil {
			return changes{}, err
		}
	}

	for i := range ops {
		if p := ops[i].Put; p != nil {
			if all.touches(string(p.Key)) {
				return changes{}, errs.ErrDuplicateKey
			}
			all.puts[string(p.Key)] = struct{}{}
		}
	}
	return all, nil
}

// addNested adds the changes of a nested transaction.
func (c *changes) addNested(txn *wire.TxnRequest) error {
	then, err := changesOf(txn.Success)
	if err != nil {
		return err
	}
	orElse, err := changesOf(txn.Failure)
	if err != nil {
		return err
	}
	// Both branches are compared with the changes before this transaction, not with each other.
	for _, branch := range [...]changes{then, orElse} {
		for key := range branch.puts {
			if c.touches(key) {
				return errs.ErrDuplicateKey
			}
		}
	}
	for _, branch := range [...]changes{then, orElse} {
		for key := range branch.puts {
			c.puts[key] = struct{}{}
		}
		for _, run := range branch.deletes.runs {
			c.deletes.add(run)
		}
	}
	return nil
}

func (c *changes) touches(key string) bool {
	_, isPut := c.puts[key]
	return isPut || c.deletes.contains(key)
}

// span is the range of keys [lo, hi).
type span struct {
	lo, hi string
	// reach is the largest hi of this span and those before it in its run.
	reach string
}

// spanOf returns the keys of a delete as etcd compares them. An open-ended range ("from key on") has an end
// that sorts below every key, so it covers nothing.
func spanOf(r base.KeyRange) span {
	if r.IsSingle() {
		return span{lo: string(r.Key), hi: string(r.Key) + "\x00"}
	}
	return span{lo: string(r.Key), hi: string(r.End)}
}

func (s span) contains(key []byte) bool { return s.lo <= string(key) && string(key) < s.hi }

// spanSet determines whether a key is in any of many spans. The spans are stored in runs, each sorted by the
// lo field. A new run is merged with the runs before it that are not much longer, so there are O(log n)
// runs. A malicious request with 100,000 nested deletes costs milliseconds.
type spanSet struct {
	runs [][]span
}

// add adds spans in any order. It does not change the slice.
func (s *spanSet) add(spans []span) {
	if len(spans) == 0 {
		return
	}
	run := slices.Clone(spans)
	for n := len(s.runs); n > 0 && len(s.runs[n-1]) <= 2*len(run); n-- {
		run = append(run, s.runs[n-1]...)
		s.runs = s.runs[:n-1]
	}
	slices.SortFunc(run, func(a, b span) int { return cmp.Compare(a.lo, b.lo) })
	reach := ""
	for i := range run {
		reach = max(reach, run[i].hi)
		run[i].reach = reach
	}
	s.runs = append(s.runs, run)
}

func (s *spanSet) contains(key string) bool {
	for _, run := range s.runs {
		// The spans before n start at or below key. One of them covers key if the largest hi is
		// above it.
		n, _ := slices.BinarySearchFunc(run, key, func(sp span, key string) int {
			if sp.lo <= key {
				return -1
			}
			return 1
		})
		if n > 0 && run[n-1].reach > key {
			return true
		}
	}
	return false
}
