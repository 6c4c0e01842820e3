package consistency

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// sec converts a number of seconds to a time as stored in a Record.
func sec(s float64) int64 { return int64(s * float64(time.Second)) }

// goodRecord returns a small correct history, which tests change:
//
//	revision 2: put r/1 = a      client 0, 1.0 - 1.1
//	revision 3: put r/1 = b      client 0, 2.0 - 2.1
//	revision 4: put r/2 = c, r/3 = d, one txn, client 1, 3.0 - 3.1
//	revision 5: put l/1 = e with lease 7, client 1, 4.0 - 4.1
//	revision 6: l/1 expires, seen at 9.0
//
// Lease 7 was granted at 3.5 for 2 s and renewed at 6.0 for 2 s. Member 0 has a serializable read
// at 5.0.
func goodRecord() *Record {
	at := func(from float64, op Operation) Operation {
		op.Call, op.Return, op.Outcome, op.Life = sec(from), sec(from+.1), OK, 1
		return op
	}
	a := Pair{Value: "a", Create: 2, Mod: 2, Version: 1}
	b := Pair{Value: "b", Create: 2, Mod: 3, Version: 2}
	c := Pair{Value: "c", Create: 4, Mod: 4, Version: 1}
	d := Pair{Value: "d", Create: 4, Mod: 4, Version: 1}
	e := Pair{Value: "e", Create: 5, Mod: 5, Version: 1, Lease: 7}
	final := []Event{
		{Key: "register/1", Pair: a},
		{Key: "register/1", Pair: b, Prev: &a},
		{Key: "register/2", Pair: c}, {Key: "register/3", Pair: d},
		{Key: "l/1", Pair: e},
		{Key: "l/1", Delete: true, Pair: Pair{Mod: 6}, Prev: &e},
	}
	seen := slices.Clone(final) // changed by some violations
	put := func(key, value string, lease int64) Step {
		return Step{Kind: Put, Key: key, Value: value, Lease: lease}
	}
	get := []Step{{Kind: Get, Key: "register/1"}}
	return &Record{
		Name: "hand-made", Final: final, FinalRev: 6,
		Operations: []Operation{
			at(1, Operation{Kind: Put, Then: []Step{put("register/1", "a", 0)}, Revision: 2, Results: []Result{{}}}),
			at(2, Operation{Kind: Put, Then: []Step{put("register/1", "b", 0)}, Revision: 3, Results: []Result{{KV: &a}}}),
			at(2.5, Operation{Kind: Get, Client: 1, Then: get, Revision: 3, Results: []Result{{KV: &b}}}),
			at(
				3,
				Operation{
					Kind:      Txn,
					Client:    1,
					Then:      []Step{put("register/2", "c", 0), put("register/3", "d", 0)},
					Succeeded: true,
					Revision:  4,
					Results:   []Result{{}, {}},
				},
			),
			at(3.5, Operation{Kind: Grant, Client: 1, Lease: 7, TTL: 2}),
			at(4, Operation{Kind: Put, Client: 1, Then: []Step{put("l/1", "e", 7)}, Revision: 5, Results: []Result{{}}}),
			at(5, Operation{Kind: Get, Serializable: true, Then: get, Revision: 5, Results: []Result{{KV: &b}}}),
			at(6, Operation{Kind: KeepAlive, Client: 1, Lease: 7, TTL: 2}),
			at(9, Operation{Kind: Get, Then: get, Revision: 6, Results: []Result{{KV: &b}}}),
		},
		Watches: []WatchSession{{Start: 1, Prev: true, Responses: []WatchResponse{
			{At: sec(1.1), Revision: 2, Events: seen[:1]},
			{At: sec(2.1), Revision: 3, Events: seen[1:2]},
			{At: sec(2.2), Revision: 3, Progress: true},
			{At: sec(3.1), Revision: 4, Events: seen[2:4]},
			{At: sec(4.1), Revision: 5, Events: seen[4:5]},
			{At: sec(9), Revision: 6, Events: seen[5:6]},
		}}},
	}
}

// verdictOn returns the problems of all checks except CheckEnd.
func verdictOn(r *Record) (problems []string) {
	problems = append(problems, checkLedger(r)...)
	problems = append(problems, checkWatches(r)...)
	problems = append(problems, checkLeases(r)...)
	if p, Undecided := checkRegisters(r, 10*time.Second, ""); p != "" {
		problems = append(problems, p)
	} else if Undecided {
		problems = append(problems, "undecided")
	}
	return problems
}

// violations lists modifications of the good record. Each introduces one error, and names the problems that
// the checks must find.
var violations = []struct {
	name   string
	change func(*Record)
	want   []string
}{
	{"stale read", func(r *Record) { r.Operations[2].Revision, r.Operations[2].Results[0].KV = 2, &r.Final[0].Pair },
		[]string{"stale: revision 2, but 3 had been returned", "not linearizable"}},
	{"stale read with a fresh header", func(r *Record) { r.Operations[2].Results[0].KV = &r.Final[0].Pair },
		[]string{"at revision 3 it was", "not linearizable"}},
	{
		"stale serializable read without a restart",
		func(r *Record) { r.Operations[6].Revision, r.Operations[6].Results[0].KV = 2, &r.Final[0].Pair },
		[]string{"member 0 had returned 5 before"},
	},
	{"serializable read of a value that was never written", func(r *Record) {
		r.Operations[6].Results[0].KV = &Pair{Value: "x", Create: 2, Mod: 4, Version: 3}
	}, []string{"returned {Value:x"}},
	{"lost write", func(r *Record) { r.Operations[1].Then[0].Value = "lost" },
		[]string{"revision 3 should be", "not linearizable"}},
	{"lost write of another revision", func(r *Record) { r.Operations[1].Revision = 9 },
		[]string{"beyond the last one", "revision 3: no operation did"}},
	{"incomplete txn", func(r *Record) { r.Final = slices.Delete(r.Final, 3, 4) },
		[]string{"revision 4 should be", "instead of"}},
	{"write executed twice", func(r *Record) { r.Operations[3] = r.Operations[1] },
		[]string{"belongs to the call"}},
	{"refused but executed", func(r *Record) { r.Operations[1].Outcome = Rejected }, []string{"refused"}},
	{"condition ignored", func(r *Record) { r.Operations[3].If = []Compare{{"register/1", 2}} },
		[]string{"conditions", "not linearizable"}},
	{"gap in the final history", func(r *Record) { r.Final, r.FinalRev = r.Final[:4], 5 },
		[]string{"revision 5 has no events"}},
	{"watch gap", func(r *Record) { r.Watches[0].Responses = slices.Delete(r.Watches[0].Responses, 1, 3) },
		[]string{"a gap, a repetition"}},
	{"watch duplicate", func(r *Record) {
		r.Watches[0].Responses = slices.Insert(r.Watches[0].Responses, 2, r.Watches[0].Responses[1])
	}, []string{"a gap, a repetition"}},
	{"watch reorder", func(r *Record) {
		a := r.Watches[0].Responses
		a[3].Events, a[4].Events = a[4].Events, a[3].Events
	}, []string{"a gap, a repetition"}},
	{"watch divides a revision", func(r *Record) {
		a := r.Watches[0].Responses
		first := WatchResponse{At: a[3].At, Revision: 4, Events: a[3].Events[:1]}
		a[3].Events = a[3].Events[1:]
		r.Watches[0].Responses = slices.Insert(a, 3, first)
	}, []string{"in two responses"}},
	{"progress ahead of events", func(r *Record) { r.Watches[0].Responses[2].Revision = 4 },
		[]string{"progress says 4, but revision 4 was not sent"}},
	{"wrong state before", func(r *Record) {
		r.Watches[0].Responses[1].Events = []Event{{Key: "register/1", Pair: r.Final[1].Pair, Prev: nil}}
	}, []string{"state before register/1"}},
	{"no previous value, although it is not compacted", func(r *Record) {
		r.Compacted = []Compaction{{At: sec(3), Revision: 3}, {At: sec(1), Revision: 2}}
		r.Watches[0].Responses[1].Events = []Event{{Key: "register/1", Pair: r.Final[1].Pair, Prev: nil}}
	}, []string{"state before register/1"}},
	{"early lease expiry", func(r *Record) { r.Watches[0].Responses[5].At = sec(7.5) }, []string{"lease 7: l/1 is gone"}},
	{"keepalive refused early", func(r *Record) {
		op := r.Operations[7]
		op.Call, op.Return, op.Outcome = sec(7), sec(7.1), Rejected
		r.Operations = append(r.Operations, op)
	}, []string{"keepalive refused"}},
	{"renewal shorter than its TTL", func(r *Record) {
		op := r.Operations[7]
		op.Kind, op.TTL = TimeToLive, 0
		op.Call, op.Return = sec(6.2), sec(6.3)
		r.Operations = append(r.Operations, op)
	}, []string{"0 s are left"}},
	{"lease takes another's key", func(r *Record) {
		r.Final = append(r.Final, Event{Key: "register/1", Delete: true, Pair: Pair{Mod: 6}})
	}, []string{"has l/1"}},
	{"a delete without an operation", func(r *Record) {
		r.Final, r.FinalRev = append(r.Final, Event{Key: "register/1", Delete: true, Pair: Pair{Mod: 7}}), 7
	}, []string{"revision 7: no operation did"}},
}

// TestCheckersFind checks that each checker finds its violations, and that a good record has none.
func TestCheckersFind(t *testing.T) {
	if p := verdictOn(goodRecord()); len(p) > 0 {
		t.Fatalf("got violations in a correct history, want none:\n%s", strings.Join(p, "\n"))
	}
	for _, v := range violations {
		t.Run(v.name, func(t *testing.T) {
			r := goodRecord()
			v.change(r)
			// A stored record must have the same result.
			b, err := json.Marshal(r)
			if err != nil {
				t.Fatal(err)
			}
			again := new(Record)
			if err := json.Unmarshal(b, again); err != nil {
				t.Fatal(err)
			}
			said := strings.Join(verdictOn(again), "\n")
			for _, want := range v.want {
				if !strings.Contains(said, want) {
					t.Errorf("want %q, got:\n%s", want, said)
				}
			}
		})
	}
}

// TestUnknownOutcomes checks that an operation without a response is judged by its effect.
func TestUnknownOutcomes(t *testing.T) {
	good := map[string]func(*Record){
		"a put that worked": func(r *Record) { r.Operations[1].Outcome, r.Operations[1].Results = Unknown, nil },
		"a put that never did": func(r *Record) {
			r.Operations = append(r.Operations, Operation{Kind: Put, Then: []Step{{Kind: Put, Key: "register/1", Value: "z"}},
				Call: sec(1), Return: sec(2), Outcome: Unknown})
		},
		"a delete that worked much later": func(r *Record) {
			r.Operations = append(r.Operations, Operation{Kind: Delete, Then: []Step{{Kind: Delete, Key: "register/1"}},
				Call: sec(1), Return: sec(2), Outcome: Unknown})
			r.Final, r.FinalRev = append(r.Final, Event{Key: "register/1", Delete: true, Pair: Pair{Mod: 7}}), 7
		},
	}
	good["a state before that was compacted"] = func(r *Record) {
		r.Compacted = []Compaction{{At: sec(2), Revision: 3}}
		r.Watches[0].Responses[1].Events = []Event{{Key: "register/1", Pair: r.Final[1].Pair}}
	}
	for name, change := range good {
		r := goodRecord()
		change(r)
		if p := verdictOn(r); len(p) > 0 {
			t.Errorf("%s: got violations, want none:\n%s", name, strings.Join(p, "\n"))
		}
	}
	r := goodRecord()
	late := &r.Operations[1] // the request was sent after its revision had been read
	late.Outcome, late.Results, late.Call, late.Return = Unknown, nil, sec(2.7), sec(2.8)
	if p := strings.Join(
		verdictOn(r),
		"\n",
	); !strings.Contains(p, "before the call") ||
		!strings.Contains(p, "not linearizable") {
		t.Errorf("verdict on a write observed before its call = %q, want \"not linearizable\"", p)
	}
}

// TestPicture checks that a visualization is written for a history that is not linearizable.
func TestPicture(t *testing.T) {
	r, dir := goodRecord(), t.TempDir()
	violations[0].change(r)
	if p, _ := checkRegisters(r, 10*time.Second, dir); p == "" {
		t.Error("checkRegisters found no violation, want one")
	}
	if _, err := os.Stat(filepath.Join(dir, "porcupine.html")); err != nil {
		t.Error(err)
	}
}

func TestMembersThatDiffer(t *testing.T) {
	r := goodRecord()
	for range Enough {
		r.Operations = append(r.Operations, Operation{Kind: Grant, Outcome: OK})
	}
	r.End.Members = []MemberEnd{{Name: "m0", Hash: 1}, {Name: "m1", Hash: 1}}
	if p := CheckEnd(r); len(p) > 0 {
		t.Errorf("CheckEnd with equal hashes = %q, want no violations", p)
	}
	r.End.Members[1].Hash = 2
	if p := CheckEnd(r); len(p) != 1 {
		t.Errorf("CheckEnd with different hashes = %q, want 1 violation", p)
	}
}
