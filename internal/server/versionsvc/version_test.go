package versionsvc

import (
	"context"
	"errors"
	"testing"

	"github.com/coreos/go-semver/semver"
	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/state/membership"
)

func TestParse(t *testing.T) {
	for in, want := range map[string]string{
		"3.7.1": "3.7.0", "3.6.0": "3.6.0", "3.8.0-rc.0": "3.8.0", "3.5.9+git": "3.5.0", "10.20.30": "10.20.0",
		"":                         "",
		"3.7":                      "",
		"3.7.x":                    "",
		"3.7.1.2":                  "",
		"-3.7.1":                   "",
		"3.-7.1":                   "",
		"not_decided":              "",
		"3.7.99999999999999999999": "",
	} {
		v, err := parse(in)
		if (err == nil) != (want != "") || err == nil && v.String() != want {
			t.Errorf("parse(%q) = %v, %v; want %q", in, v, err, want)
		}
	}
	for in, want := range map[string]string{"3.6": "3.6.0", "3.6.5": "3.6.0", "3": "", "": "", "v3.6": "", "3.6.": ""} {
		v, err := parseTarget(in)
		if (err == nil) != (want != "") || err == nil && v.String() != want {
			t.Errorf("parseTarget(%q) = %v, %v; want %q", in, v, err, want)
		}
	}
}

// TestDecide is a table-driven test of the leader's version decisions.
func TestDecide(t *testing.T) {
	version := func(s string) *semver.Version {
		v, err := parse(s)
		if s != "" && err != nil {
			t.Fatal(err)
		}
		return v
	}
	for _, c := range []struct{ present, lowest, target, want, err string }{
		{"", "3.7.1", "", "3.7.0", ""},
		{"", "3.6.9", "", "3.6.0", ""},
		{"", "", "", "3.0.0", ""}, // a member is unreachable at first
		{"3.0.0", "", "", "", ""},
		{"3.0.0", "3.7.1", "", "3.7.0", ""},
		{"3.6.0", "3.7.0", "", "3.7.0", ""},
		{"3.7.0", "3.7.1", "", "", ""}, // patches do not count
		{"3.7.0", "3.6.1", "", "", ""}, // it only rises
		{"3.7.0", "4.0.0", "", "", ""},
		{"3.7.0", "", "3.6.0", "", ""},
		{"3.7.0", "3.7.1", "3.6.0", "3.6.0", ""},
		{"3.6.0", "3.7.1", "3.6.0", "", ""}, // done
		{"3.6.0", "3.6.4", "3.6.0", "", ""},
		{"3.7.0", "3.7.1", "3.5.0", "", "bad"},
		{"3.7.0", "3.6.4", "3.6.0", "", "bad"},
		{"3.7.0", "3.8.0", "3.6.0", "", "bad"},
	} {
		got, err := decide(version(c.present), version(c.lowest), version(c.target))
		s := ""
		if got != nil {
			s = got.String()
		}
		if s != c.want || (err != nil) != (c.err != "") {
			t.Errorf("%+v: decide = %q, %v; want %q and error %q", c, s, err, c.want, c.err)
		}
	}
}

// TestStorageFollows checks that the storage version is lowered only after a checkpoint.
func TestStorageFollows(t *testing.T) {
	members := membership.NewStore(1)
	members.SetVersion("3.7.0")
	taken, fails := 0, errors.New("the disk is full")
	m := New(Config{
		Server:     "3.7.1",
		Storage:    "3.7.0",
		Members:    members,
		Metrics:    noMetrics{},
		Logger:     zap.NewNop(),
		Life:       lifecycle.New(clock.Real{}),
		Checkpoint: func(context.Context) error { taken++; return fails },
	})
	for _, step := range []struct {
		cluster string
		fails   error
		want    string
		taken   int
	}{
		{"3.7.0", nil, "3.7.0", 0},
		{"3.6.0", fails, "3.7.0", 1},
		{"3.6.0", nil, "3.6.0", 2},
		{"3.7.0", fails, "3.7.0", 2}, // the version rises without a checkpoint
		{"3.0.0", nil, "3.7.0", 2},   // some member is not known yet
	} {
		members.SetVersion(step.cluster)
		fails = step.fails
		m.updateStorage()
		if m.Storage() != step.want || taken != step.taken {
			t.Errorf("%+v: Storage() = %s after %d checkpoints, want %s after %d",
				step, m.Storage(), taken, step.want, step.taken)
		}
	}
}

// TestChanged checks that a cluster version above the binary's stops the member, and that lowering the version
// triggers a checkpoint.
func TestChanged(t *testing.T) {
	members := membership.NewStore(1)
	requested := 0
	m := New(Config{
		Server: "3.7.1", Storage: "3.7.0", Members: members, Metrics: noMetrics{}, Logger: zap.NewNop(),
		RequestCheckpoint: func() { requested++ },
	})
	if !m.IsCapable() {
		t.Error("IsCapable() without a cluster version = false, want true")
	}
	for _, c := range []struct {
		before, now string
		ok          bool
		requested   int
	}{
		{"", "3.0.0", true, 0}, {"3.0.0", "3.7.0", true, 0}, {"3.7.0", "3.6.0", true, 1}, {"3.6.0", "3.7.0", true, 1},
		{"3.7.0", "3.8.0", false, 1}, {"3.7.0", "4.0.0", false, 1},
	} {
		members.SetVersion(c.now)
		if err := m.Changed(c.before, c.now); (err == nil) != c.ok || requested != c.requested {
			t.Errorf("%+v: Changed = %v with %d checkpoints requested, want success = %v and %d",
				c, err, requested, c.ok, c.requested)
		}
		if m.IsCapable() != c.ok || m.Understands(c.now) != c.ok {
			t.Errorf("%+v: IsCapable = %v and Understands = %v, want both %v",
				c, m.IsCapable(), m.Understands(c.now), c.ok)
		}
	}
}

// TestLowest checks that the lowest version is unknown while a member does not respond.
func TestLowest(t *testing.T) {
	m := New(Config{Server: "3.7.1", Members: membership.NewStore(1), Metrics: noMetrics{}, Logger: zap.NewNop()})
	for _, c := range []struct {
		servers []string
		want    string
	}{
		{[]string{"3.7.1", "3.6.4", "3.8.0"}, "3.6.0"}, {[]string{"3.7.1", ""}, ""}, {[]string{"3.7.1", "unknown"}, ""},
	} {
		var all []serverVersion
		for _, s := range c.servers {
			all = append(all, serverVersion{version: s})
		}
		got := ""
		if v := m.lowest(all); v != nil {
			got = v.String()
		}
		if got != c.want {
			t.Errorf("lowest(%q) = %q, want %q", c.servers, got, c.want)
		}
	}
}

type noMetrics struct{}

func (noMetrics) ClusterVersion(string, string) {}
