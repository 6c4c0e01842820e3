package config

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// etcdFacts returns the lines of one kind from testdata/etcd-flags.txt, without the leading kind.
func etcdFacts(t *testing.T, sort string) (rows [][]string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", "etcd-flags.txt"))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if rest, ok := strings.CutPrefix(strings.TrimSpace(line), sort+" "); ok {
			rows = append(rows, strings.SplitN(rest, " ", 3))
		}
	}
	if len(rows) == 0 {
		t.Fatalf("the recorded facts about etcd have no rows of kind %q", sort)
	}
	return rows
}

// badFor maps each kind of flag to an invalid value and to etcd's error message for it.
var badFor = map[string][2]string{
	"bool":     {"maybe", "parse error"},
	"uint":     {"-1", "parse error"},
	"int":      {"1h", "parse error"},
	"duration": {"5", "parse error"},
	"choice":   {"odd", "invalid value"},
	"urls":     {"http://h", `URL address does not have the form "host:port": http://h`},
	"gates":    {"Nope=true", "unrecognized feature gate: Nope"},
}

// TestFlagsAreEtcds checks that every etcd flag exists with the same default and kind.
func TestFlagsAreEtcds(t *testing.T) {
	c := Default()
	ours := map[string]string{"config-file": "", "version": "false"}
	for _, s := range settings(&c) {
		if s.name != "" {
			ours[s.name] = s.String()
		}
	}
	theirs := map[string]bool{}
	for _, s := range keelsonSettings(&c) {
		theirs[s.name] = true
	}
	for _, row := range etcdFacts(t, "flag") {
		name, kind, def := row[0], row[1], ""
		if len(row) == 3 {
			def = row[2]
		}
		theirs[name] = true
		got, ok := ours[name]
		// In both etcd and Keelson, 0 means "use the default", so there is nothing to compare.
		if !ok || got != def {
			t.Errorf("--%s: default %q, known %t, want %q", name, got, ok, def)
		}
		if bad, ok := badFor[kind]; ok {
			reason := bad[1]
			if name == "max-concurrent-streams" { // the only numeric flag whose parser has its own error messages
				reason = `strconv.ParseUint: parsing "-1": invalid syntax`
			}
			want := "invalid value \"" + bad[0] + "\" for flag -" + name + ": " + reason
			if kind == "bool" {
				want = "invalid boolean value \"" + bad[0] + "\" for -" + name + ": " + reason
			}
			if name == "v2-deprecation" {
				want += ` "odd"`
			}
			_, out := parse("--"+name+"="+bad[0], nil, "")
			if out.Code != 2 || !strings.HasPrefix(out.Stderr, want+"\n") {
				t.Errorf("--%s: got exit code %d and stderr %q, want 2 and %q", name, out.Code, out.Stderr, want)
			}
		}
		if kind == "bool" || kind == "ignored" { // no value is needed
			if _, out := parse("--"+name+" --version", nil, ""); out.Code != 0 {
				t.Errorf("--%s without a value: got %+v, want exit code 0", name, out)
			}
		}
	}
	for name := range ours {
		if !theirs[name] {
			t.Errorf("etcd has no flag --%s; list it in docs/reference/configuration.md and in this test", name)
		}
	}
}

// TestFlagsThatAreGone covers the flags that etcd 3.7 has removed. Those from 3.5 and 3.6 are accepted with a
// warning. Older ones are unknown, so they are rejected as flags and cause a warning as variables or in the
// file.
func TestFlagsThatAreGone(t *testing.T) {
	known := map[string]former{}
	for _, f := range formers() {
		known[f.name] = f
	}
	for _, row := range etcdFacts(t, "gone") {
		name := row[0]
		f, accepted := known[name]
		delete(known, name)
		value := "1"
		for _, v := range []string{"1s", "1", "false"} {
			if f.check(v) == nil {
				value = v
			}
		}
		if f.harmless != nil {
			value = ""
		}
		_, flag := parse("--"+name+"="+value, nil, "")
		_, env := parse("", []string{variableName(etcdPrefix, name) + "=" + value}, "")
		_, file := parse("--config-file=f", nil, name+": "+strings.Replace(value, "1s", "1000000000", 1)+"\n")
		if !accepted {
			if want := "flag provided but not defined: -" + name + "\n"; flag.Code != 2 ||
				!strings.HasPrefix(flag.Stderr, want) {
				t.Errorf("--%s: got exit code %d and stderr %q, want 2 and %q", name, flag.Code, flag.Stderr, want)
			}
			if !strings.Contains(notes(env), "unrecognized environment variable") ||
				!strings.Contains(notes(file), "unrecognized key") {
				t.Errorf("%s: got %+v from the environment and %+v from the file, want both to be unrecognized",
					name, env, file)
			}
			continue
		}
		for _, out := range []Outcome{flag, env, file} {
			if out.Err != nil || out.Fatal != nil || out.Done {
				t.Errorf("%s: got %+v, want the option to be accepted", name, out)
			}
			if said := notes(
				out,
			); value != "" && !strings.Contains(said, "was renamed") &&
				!strings.Contains(said, "has no effect") {
				t.Errorf("%s: notes = %q, want a warning that the option was renamed or has no effect", name, said)
			}
		}
	}
	if len(known) > 0 {
		t.Errorf("these flags are not among etcd's: %v", known)
	}
}

// TestFormerNames checks that a value given under a former name reaches the current setting, and that the
// current name wins if both are given.
func TestFormerNames(t *testing.T) {
	for _, row := range []struct {
		args, env, file string
		got             func(Config) any
		want            any
	}{
		{args: "--experimental-initial-corrupt-check=true --experimental-watch-progress-notify-interval=5s",
			got: func(c Config) any {
				return c.Gates.Enabled(GateInitialCorruptCheck) && c.Watch.ProgressNotifyInterval.String() == "5s"
			},
			want: true},
		{
			args: "--experimental-max-learners=3 --max-learners=2",
			got:  func(c Config) any { return c.Cluster.MaxLearners },
			want: 2,
		},
		{
			args: "--max-learners=2",
			env:  "ETCD_EXPERIMENTAL_MAX_LEARNERS=3",
			got:  func(c Config) any { return c.Cluster.MaxLearners },
			want: 2,
		},
		{args: "--feature-gates=CompactHashCheck=false --experimental-compact-hash-check-enabled",
			got: func(c Config) any { return c.Gates.Enabled(GateCompactHashCheck) }, want: false},
		{env: "ETCD_EXPERIMENTAL_WARNING_APPLY_DURATION=7s", got: func(c Config) any { return c.Warn.Apply.String() }, want: "7s"},
		{args: "--config-file=f", file: "experimental-watch-progress-notify-interval: 5000000000\nexperimental-compact-hash-check-enabled: true",
			got: func(c Config) any {
				return c.Gates.Enabled(GateCompactHashCheck) && c.Watch.ProgressNotifyInterval.String() == "5s"
			},
			want: true},
		{
			args: "--config-file=f --experimental-max-learners=7",
			file: "max-learners: 4",
			got:  func(c Config) any { return c.Cluster.MaxLearners },
			want: 4,
		},
		{args: "--config-file=f --experimental-max-learners=7",
			env: "ETCD_EXPERIMENTAL_WATCH_PROGRESS_NOTIFY_INTERVAL=5s", file: "name: x",
			got: func(c Config) any {
				return c.Cluster.MaxLearners == 7 || c.Watch.ProgressNotifyInterval.String() == "5s"
			},
			want: false},
	} {
		var env []string
		if row.env != "" {
			env = []string{row.env}
		}
		if got := row.got(ok(t, row.args, env, row.file)); got != row.want {
			t.Errorf("args %q, environment %q, file %q: got %v, want %v", row.args, row.env, row.file, got, row.want)
		}
	}
}

// TestUnknownKeys checks that a misspelled key causes a warning at any nesting level.
func TestUnknownKeys(t *testing.T) {
	_, out := parse(
		"--config-file=f",
		nil,
		"nmae: a\nName: b\nclient-transport-security: {cert-fiel: x, cert-file: ''}\nsocket-options: {reuse-port: true}",
	)
	var keys []string
	for _, n := range out.Notes {
		if n.Msg == "unrecognized key in the configuration file" {
			keys = append(keys, n.Fields[0].String)
		}
	}
	if want := []string{"client-transport-security.cert-fiel", "nmae"}; !slices.Equal(keys, want) {
		t.Errorf("unrecognized keys = %q, want %q", keys, want)
	}
}

// TestFileKeysAreEtcds checks that each of etcd's file keys is known, and accepts only values of its JSON type.
func TestFileKeysAreEtcds(t *testing.T) {
	c := Default()
	ours := map[string]option{}
	for _, s := range settings(&c) {
		if k := s.fileKey(); k != "" {
			ours[k] = s.option
		}
	}
	var theirs []string
	for _, s := range keelsonSettings(&c) {
		theirs = append(theirs, s.fileKey())
	}
	for _, row := range etcdFacts(t, "key") {
		name, kind := row[0], row[1]
		theirs = append(theirs, name)
		o, ok := ours[name]
		if !ok {
			t.Errorf("etcd's configuration key %s is not recognized", name)
			continue
		}
		wrong := map[string]string{"number": `"5"`, "bool": `"true"`, "list": `"a"`, "text": `{"a":1}`}[kind]
		if err := o.file(json.RawMessage(wrong)); err == nil && name != "v2-deprecation" {
			t.Errorf("key %s accepted %s, want a type error", name, wrong)
		}
	}
	for k := range ours {
		if !slices.Contains(theirs, k) {
			t.Errorf("key %s is recognized, but etcd has no such key", k)
		}
	}
}
