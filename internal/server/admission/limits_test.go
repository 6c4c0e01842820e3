package admission

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"

	"keelson/internal/base"
)

func TestMistakesNameTheLine(t *testing.T) {
	const rule = "limits:\n- name: a\n"
	for text, want := range map[string]string{
		"":                                     "empty",
		"limit: []":                            "line 1: limit: expected 'limits'",
		rule:                                   "line 2: each rule needs 'match'",
		rule + "\tsize: 1":                     "line ",
		rule + "  name: b":                     "line 3: name: given twice",
		rule + "  requests: 500":               "line 3: requests: expected an amount above 0, such as 500/s",
		rule + "  written: 0/s":                "line 3: written",
		rule + "  priority: high":              "line 3: priority",
		rule + "  match:\n    usr: b":          "line 4: usr: expected user",
		rule + "  match: {prefix: [a, b]}":     "line 3: prefix: expected one text",
		rule + "  match: {address: 10.0.0/33}": "line 3: address",
		rule + "  match: {}\n  size: 1GB":      "line 2: 'size' needs a prefix",
		rule + "  match: {}\n- name: a":        "line 4: each rule needs a name of its own",
	} {
		if _, err := ParseLimits([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("ParseLimits(%q): got error %v, want %q", text, err, want)
		}
	}
}

func TestFirstMatchCounts(t *testing.T) {
	c := newController()
	c.SetRules(ParseLimits([]byte(`limits:
- {name: user, match: {user: "b.-*", prefix: /jobs/}}
- {name: cn, match: {cn: "*"}}
- {name: net, match: {address: 10.0.1.0/24}}
- {name: rest, match: {}, priority: bulk}`)))
	certified := connect(1)
	certified.Peer.AuthInfo = credentials.TLSInfo{
		State: tls.ConnectionState{PeerCertificates: []*x509.Certificate{{Subject: pkix.Name{CommonName: "x"}}}},
	}
	for i, k := range []struct {
		from      Origin
		key, want string
	}{
		{Origin{connect(256).Peer, "b.-1"}, "/jobs/1", "user"},
		{Origin{connect(256).Peer, "b.-1"}, "/job", "net"},
		{Origin{connect(1).Peer, "bx-1"}, "/jobs/1", "rest"},
		{certified, "", "cn"},
	} {
		got := ruleNames(c, k.from, base.KeyRange{Key: []byte(k.key)})
		if got != k.want {
			t.Errorf("case %d: %s, want %s", i, got, k.want)
		}
	}
	var noKey base.KeyRange
	if c.LaneOf(connect(1), noKey, Vital) != Bulk || c.LaneOf(certified, noKey, Vital) != Vital ||
		ruleNames(c, Origin{}, noKey) != "" {
		t.Error("only a priority changes the lane, and no rule is for the member itself")
	}
}

// ruleNames returns the names of the rules for a range, separated by spaces.
func ruleNames(c *Controller, from Origin, keys base.KeyRange) string {
	rules, _ := c.rulesFor(nil, from, keys)
	var names []string
	for _, r := range rules {
		names = append(names, r.name)
	}
	return strings.Join(names, " ")
}

func TestRangeMatchesEveryPrefixThatItOverlaps(t *testing.T) {
	c := newController()
	c.SetRules(ParseLimits([]byte(`limits:
- {name: jobs, match: {prefix: /jobs/}, priority: bulk}
- {name: shadowed, match: {prefix: /jobs/old/}}
- {name: locks, match: {prefix: /locks/}, priority: vital}
- {name: rest, match: {}}`)))
	for _, test := range []struct {
		key, end, rules string
		lane            Lane
	}{
		{"/jobs/", "/jobs0", "jobs", Bulk},
		{"/jobs", "/jobs0", "jobs rest", Bulk},
		{"/jobs", "/jobs/", "rest", Normal},
		{"/jobs", "/jobs/\x00", "jobs rest", Bulk},
		{"/jobs", "", "rest", Normal},
		{"/jobs0", "/k", "rest", Normal},
		{"/z", "/a", "rest", Normal},
		{"/locks/", "/locks0", "locks", Vital},
		{"/locks/", "\x00", "locks rest", Normal},
		{"\x00", "\x00", "jobs locks rest", Bulk},
	} {
		keys := base.KeyRange{Key: []byte(test.key), End: []byte(test.end)}
		rules, lane := ruleNames(c, connect(1), keys), c.LaneOf(connect(1), keys, Normal)
		if rules != test.rules || lane != test.lane {
			t.Errorf("range %q: got rules %q and lane %v, want %q and %v", keys, rules, lane, test.rules, test.lane)
		}
	}
}

func TestWideWatcherCountsForEveryRule(t *testing.T) {
	c := newController()
	c.SetRules(ParseLimits([]byte(`limits:
- {name: a, match: {prefix: a/}, watchers: 2}
- {name: b, match: {prefix: b/}, watchers: 1}`)))
	wantWatchers := func(when string, want ...int64) {
		t.Helper()
		got := []int64{c.Rules()[0].use.watchers, c.Rules()[1].use.watchers}
		if !slices.Equal(got, want) {
			t.Errorf("watchers of the rules %s: got %v, want %v", when, got, want)
		}
	}
	both := base.KeyRange{Key: []byte("a"), End: []byte("c")}
	release, err := c.Watch(connect(1), both, epoch)
	if err != nil || release == nil {
		t.Fatalf("first watcher: got error %v, counted %v; want it counted", err, release != nil)
	}
	_, err = c.Watch(connect(1), both, epoch)
	if err == nil {
		t.Error("second watcher: got no error, want the limit of rule b")
	}
	wantWatchers("after the rejection", 1, 1)
	release()
	wantWatchers("after the release", 0, 0)
}

func TestCharge(t *testing.T) {
	file := []byte(`limits:
- {name: r, match: {prefix: r}, requests: 2/s}
- {name: w, match: {prefix: w}, written: 100B/s}
- {name: s, match: {prefix: s}, size: 100B}`)
	c := newController()
	for i, step := range []struct {
		ms, bytes  int
		keys, want string
	}{
		{0, 0, "r r r", "nil"},
		{0, 200, "r s", `limit "s": size of 100 B`}, // not counted against rule r
		{0, 0, "r", "nil"},
		{0, 0, "r", `limit "r": 2 requests/s`},
		{500, 0, "r", "nil"},
		{500, 0, "x r", "requests/s"},
		{500, 300, "w", "nil"},
		{2000, 1, "w", "100 B/s written"},
		{2000, 0, "w", "nil"},
		{3000, 1, "w", "nil"},
		{3000, 110, "s", "nil"},
		{3000, 11, "s", "size"},
		{3000, 10, "s", "nil"},
	} {
		c.SetRules(ParseLimits(file)) // keeps the usage counted so far
		c.SetRules(ParseLimits(nil))  // keeps the rules
		var ops []Op
		for key := range strings.FieldsSeq(step.keys) {
			ops = append(ops, Op{Key: []byte(key), Written: step.bytes})
		}
		err := c.Charge(
			connect(1),
			"Txn",
			ops,
			func([]byte) int { return 10 },
			epoch.Add(time.Duration(step.ms)*time.Millisecond),
		)
		if !strings.Contains(fmt.Sprint(err), step.want) {
			t.Errorf("step %d: %v, want %s", i, err, step.want)
		}
	}
}

func TestRateIsCheckedBeforeValuesAreRead(t *testing.T) {
	c, read := newController(), 0
	c.SetRules(ParseLimits([]byte("limits: [{name: s, match: {prefix: s}, size: 1MB, requests: 1/s}]")))
	for i := range 2 {
		err := c.Charge(connect(1), "Put", []Op{{Key: []byte("s"), Written: 1}}, func([]byte) int { read++; return 0 }, epoch)
		if isRejection(err, Limit) != (i == 1) || read != 1 {
			t.Errorf("put %d: Charge = %v after %d reads, want 1 read and only put 1 rejected", i, err, read)
		}
	}
}
