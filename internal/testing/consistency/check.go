package consistency

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
)

// checkLimit limits how long porcupine may run.
const checkLimit = 20 * time.Second

// Enough is the minimum number of successful operations that a history needs in order to be meaningful.
const Enough = 100

// Verdict is the result of Check.
type Verdict struct {
	Problems  []string
	Known     []string // violations that are known etcd behavior; see Check
	Undecided bool     // porcupine ran out of time, so linearizability is unknown
}

// Check runs all checks. If the history is not linearizable and dir is not empty, Check writes a
// visualization to dir. It modifies the record: an operation without a response is assigned the
// revision at which it appears in the final history.
func Check(r *Record, dir string) Verdict {
	v := Verdict{Problems: slices.Clone(r.End.Problems)}
	v.Problems = append(v.Problems, CheckEnd(r)...)
	v.Problems = append(v.Problems, checkRetriable(r)...)
	if len(r.Final) == 0 {
		// Every other check would fail. The reason is in the problems above.
		v.Problems = append(v.Problems, "the final history could not be read: no operation is checked")
		return v
	}
	v.Problems = append(v.Problems, checkLedger(r)...)
	v.Problems = append(v.Problems, checkWatches(r)...)
	// A deposed etcd leader keeps renewing leases until it learns of its successor, which may revoke them
	// in the meantime. That is the only acceptable reason for an early expiry; merely having etcd members is not.
	leases := checkLeases(r)
	if r.StaleEtcdLeader {
		v.Known = leases
	} else {
		v.Problems = append(v.Problems, leases...)
	}
	problem, undecided := checkRegisters(r, checkLimit, dir)
	if problem != "" {
		v.Problems = append(v.Problems, problem)
	}
	v.Undecided = undecided
	return v
}

// CheckEnd checks that all members have the same state at the end.
func CheckEnd(r *Record) (problems []string) {
	if n := r.count(func(op *Operation) bool { return op.Outcome == OK }); n < Enough {
		problems = append(problems, fmt.Sprintf("only %d operations worked: that proves nothing", n))
	}
	if len(r.End.Members) == 0 {
		return append(problems, "no member has returned its state")
	}
	want := r.End.Members[0]
	for _, m := range r.End.Members[1:] {
		m.Name = want.Name
		if m != want {
			problems = append(problems, fmt.Sprintf("the members differ at rest: %+v", r.End.Members))
			break
		}
	}
	return problems
}

// checkRetriable checks that every read that failed without being rejected has an error that clients retry.
func checkRetriable(r *Record) (problems []string) {
	for _, op := range r.Operations {
		if op.Kind == Get && op.Outcome == Unknown && op.Code != codes.Unavailable.String() &&
			op.Code != codes.DeadlineExceeded.String() {
			problems = append(
				problems,
				fmt.Sprintf("client %d, call at %d: get: %s: %s: no client tries again", op.Client, op.Call, op.Code, op.Error),
			)
		}
	}
	return problems
}

func (r *Record) count(which func(*Operation) bool) (n int) {
	for i := range r.Operations {
		if which(&r.Operations[i]) {
			n++
		}
	}
	return n
}

// String returns the first few problems.
func (v Verdict) String() string {
	const shown = 12
	lines := v.Problems[:min(shown, len(v.Problems))]
	text := strings.Join(lines, "\n")
	if more := len(v.Problems) - len(lines); more > 0 {
		text += fmt.Sprintf("\nand %d more", more)
	}
	return text
}

// Summary returns one line for the log.
func (v Verdict) Summary(r *Record) string {
	outcome := func(o string) int { return r.count(func(op *Operation) bool { return op.Outcome == o }) }
	responses := 0
	for _, s := range r.Watches {
		responses += len(s.Responses)
	}
	porcupine := "linearizable"
	if v.Undecided {
		porcupine = "INCONCLUSIVE (out of time)"
	} else if len(v.Problems) > 0 {
		porcupine = "see the problems"
	}
	line := fmt.Sprintf(
		"%s, seed %d, %d members on %s: %d operations worked, %d unknown, %d refused; %d revisions; "+
			"%d watches with %d responses; %d lines of journal; porcupine: %s; %d problems",
		r.Name,
		r.Seed,
		len(r.Members),
		r.Network,
		outcome(OK),
		outcome(Unknown),
		outcome(Rejected),
		r.FinalRev,
		len(r.Watches),
		responses,
		len(r.Journal),
		porcupine,
		len(v.Problems),
	)
	if len(v.Known) > 0 {
		line += fmt.Sprintf("; %d known of etcd:\n%s", len(v.Known), strings.Join(v.Known, "\n"))
	}
	return line
}
