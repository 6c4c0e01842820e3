package consistency

import (
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

// register is the state of one key in the model for porcupine.
type register struct {
	value string
	mod   int64 // modification revision; 0 if the key does not exist
	last  int64 // revision of the newest change, even if it was a delete
}

// access is what one operation does to one key. An operation on several keys has one access for
// each key. checkLedger checks that these accesses were atomic.
type access struct {
	kind  string // Get, Put, Delete, or "holds" for an access that is only a compare
	key   string
	value string
	cond  bool  // the access is conditional on the key's modification revision
	mod   int64 // the revision that the condition expects
}

// KeyPrefix is the prefix of the keys that checkRegisters checks.
const KeyPrefix = "register/"

const holds = "holds"

// sight is the result of an access.
type sight struct {
	value   string // set for a get
	mod     int64  // set for a get
	rev     int64  // 0 if unknown
	held    bool   // the compare was true
	deleted bool
	open    bool // a delete without a response
}

// registerModel checks each key separately. Reads return the newest write. Writes get revisions in
// the order in which they take effect.
var registerModel = porcupine.Model{
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		byKey := map[string][]porcupine.Operation{}
		for _, op := range history {
			k := op.Input.(access).key
			byKey[k] = append(byKey[k], op)
		}
		var parts [][]porcupine.Operation
		for _, ops := range byKey {
			parts = append(parts, ops)
		}
		return parts
	},
	Init:  func() any { return register{} },
	Step:  func(state, in, out any) (bool, any) { return state.(register).Step(in.(access), out.(sight)) },
	Equal: func(a, b any) bool { return a == b },
	DescribeOperation: func(in, out any) string {
		return fmt.Sprintf("%+v -> %+v", in.(access), out.(sight))
	},
	DescribeState: func(s any) string { return fmt.Sprintf("%+v", s.(register)) },
}

func (r register) Step(a access, s sight) (bool, any) {
	if s.open {
		return true, register{last: r.last}
	}
	if s.rev < r.last || a.cond && s.held != (r.mod == a.mod) {
		return false, r
	}
	changes := a.kind == Put || a.kind == Delete && s.deleted
	if changes && (!a.cond || s.held) && s.rev == r.last {
		return false, r
	}
	switch {
	case a.kind == Get:
		return s.value == r.value && s.mod == r.mod, r
	case a.cond && !s.held || a.kind == holds:
		return true, r
	case a.kind == Put:
		return true, register{a.value, s.rev, s.rev}
	default:
		if s.deleted != (r.mod != 0) {
			return false, r
		}
		if s.deleted {
			r = register{last: s.rev}
		}
		return true, r
	}
}

// checkRegisters checks that each key is a linearizable register. It must run after checkLedger, which finds
// the revisions of operations that got no response. The second result is true if the time limit was reached,
// in which case the check has not passed.
func checkRegisters(r *Record, limit time.Duration, dir string) (problem string, undecided bool) {
	history := accesses(r)
	result, info := porcupine.CheckOperationsVerbose(registerModel, history, limit)
	switch result {
	case porcupine.Ok:
		return "", false
	case porcupine.Unknown:
		return "", true
	}
	problem = fmt.Sprintf("the history of %d accesses is not linearizable", len(history))
	if dir != "" {
		page := filepath.Join(dir, "porcupine.html")
		if err := porcupine.VisualizePath(registerModel, info, page); err != nil {
			problem += fmt.Sprintf(" (no picture: %v)", err)
		}
	}
	return problem, false
}

// accesses returns all accesses to the keys with KeyPrefix.
func accesses(r *Record) []porcupine.Operation {
	var all []porcupine.Operation
	known := newSightings(r)
	for i := range r.Operations {
		op := &r.Operations[i]
		if op.Serializable || len(op.Then) == 0 || !strings.HasPrefix(op.Then[0].Key, KeyPrefix) {
			continue
		}
		p := porcupine.Operation{ClientId: op.Client, Call: op.Call, Return: op.Return}
		if op.Outcome != OK {
			// The operation may take effect at any time until a client has seen its revision.
			p.Return = math.MaxInt64
			if t, ok := known.of(op.Revision); ok && op.Revision != 0 {
				p.Return = max(t, op.Call)
			} else if op.Revision == 0 && (op.Kind != Delete || op.Outcome == Rejected) {
				continue // it had no effect, and no client has seen its result
			}
		}
		all = append(all, op.accesses(p)...)
	}
	return all
}

// accesses returns the access of the operation to each of its keys.
func (op *Operation) accesses(p porcupine.Operation) []porcupine.Operation {
	var all []porcupine.Operation
	conds := map[string]int64{}
	// If one of several compares was false, the result does not say which.
	if op.Succeeded || len(op.If) == 1 {
		for _, c := range op.If {
			conds[c.Key] = c.Mod
		}
	}
	put := map[string]bool{} // keys that the branch changes
	for i, s := range op.Taken() {
		a := access{kind: s.Kind, key: s.Key, value: s.Value}
		out := sight{rev: op.Revision, held: op.Succeeded}
		a.mod, a.cond = conds[s.Key]
		switch {
		case op.Outcome != OK && s.Kind == Get:
			continue
		case op.Outcome != OK && op.Kind == Delete:
			out.open = true
		case op.Outcome != OK && s.Kind == Delete:
			out.deleted = a.mod != 0 // it took effect, so the compare was true
		case s.Kind == Get && op.Results[i].KV != nil:
			out.value, out.mod = op.Results[i].KV.Value, op.Results[i].KV.Mod
		case s.Kind == Delete:
			out.deleted = op.Results[i].Deleted > 0
		}
		if s.Kind == Get {
			// Gets of a txn with several steps read the state before its writes.
			if op.Outcome == OK && wrote(op) {
				out.rev--
			}
			a.cond = a.cond && !op.Succeeded
		}
		put[s.Key] = put[s.Key] || s.Kind != Get
		p.Input, p.Output = a, out
		all = append(all, p)
	}
	for k, mod := range conds {
		if !put[k] {
			p.Input, p.Output = access{kind: holds, key: k, cond: true, mod: mod}, sight{rev: op.Revision, held: op.Succeeded}
			all = append(all, p)
		}
	}
	return all
}
