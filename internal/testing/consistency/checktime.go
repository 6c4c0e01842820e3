package consistency

import (
	"cmp"
	"slices"
)

// realTime checks revisions against real time. An operation's revision must be at least as new as every
// revision returned before the operation was called, and a write's must be newer. A serializable read
// may be stale, but a member's revisions must not go backward unless it restarts.
func (l *ledger) realTime(ops []Operation) {
	type life struct {
		member int
		life   int64
	}
	var calls, returns []*Operation
	for i := range ops {
		op := &ops[i]
		if op.Revision == 0 {
			continue
		}
		calls = append(calls, op)
		if op.Outcome == OK {
			returns = append(returns, op)
		}
	}
	slices.SortFunc(calls, func(a, b *Operation) int { return cmp.Compare(a.Call, b.Call) })
	slices.SortFunc(returns, func(a, b *Operation) int { return cmp.Compare(a.Return, b.Return) })
	newest, newestOf := int64(0), map[life]int64{}
	for _, op := range calls {
		for len(returns) > 0 && returns[0].Return < op.Call {
			done := returns[0]
			returns = returns[1:]
			newest = max(newest, done.Revision)
			if done.Life != 0 {
				at := life{done.Member, done.Life}
				newestOf[at] = max(newestOf[at], done.Revision)
			}
		}
		switch at := (life{op.Member, op.Life}); {
		case op.Serializable:
			if op.Life != 0 && op.Revision < newestOf[at] {
				l.problem(
					op,
					"serializable read at revision %d, but member %d had returned %d before",
					op.Revision,
					op.Member,
					newestOf[at],
				)
			}
		case op.Revision < newest:
			l.problem(op, "stale: revision %d, but %d had been returned before the call", op.Revision, newest)
		case op.Revision == newest && l.claimed[op.Revision] == op:
			l.problem(op, "wrote revision %d, which had been returned before the call", op.Revision)
		}
	}
}
