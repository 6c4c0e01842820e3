package config

import (
	"slices"
	"strings"
	"testing"

	"go.uber.org/zap"
)

// TestSettingsOfOlderEtcd checks that values with which etcd 3.5 or 3.6 starts are accepted with a
// warning as a flag, as a variable and in the file.
func TestSettingsOfOlderEtcd(t *testing.T) {
	for _, test := range []struct {
		name, value string
		needsData   bool
	}{
		{name: "discovery-fallback", value: "proxy"},
		{name: "v2-deprecation", value: "not-yet"},
		{name: "auto-compaction-mode", value: ""},
		{name: "max-request-bytes", value: "0"},
		{name: "discovery", value: "https://discovery.example/1", needsData: true},
		{name: "proxy", value: "readonly", needsData: true},
	} {
		for _, form := range []string{"flag", "variable", "file"} {
			var args, file string
			var env []string
			switch {
			case form == "flag":
				args = "--" + test.name + "=" + test.value
			case form == "variable" && test.value == "":
				continue // an empty variable counts as unset
			case form == "variable":
				env = []string{variableName(etcdPrefix, test.name) + "=" + test.value}
			case test.value == "":
				args, file = "--config-file=f", test.name+": ''"
			default:
				args, file = "--config-file=f", test.name+": "+test.value
			}
			c, out := parse(args, env, file)
			if out.Done || out.Err != nil || out.Fatal != nil {
				t.Errorf("%s as a %s: got %v %q, want it accepted", test.name, form, out.Err, out.Stderr)
				continue
			}
			warned := slices.ContainsFunc(out.Notes, func(n Note) bool {
				text := strings.ReplaceAll(strings.ToLower(n.Error()), "_", "-")
				return n.Level == zap.WarnLevel && strings.Contains(text, test.name)
			})
			if !warned {
				t.Errorf("%s as a %s: got notes %v, want a warning that names it", test.name, form, out.Notes)
			}
			// etcd 3.7 bootstraps with such a variable or key, so only the flag may prevent it.
			got, want := c.Cluster.Unsupported != "", test.needsData && form == "flag"
			if got != want {
				t.Errorf("%s as a %s: prevents a bootstrap = %t, want %t", test.name, form, got, want)
			}
			if c.Limits.MaxRequestBytes == 0 {
				t.Errorf("%s as a %s: the request limit is 0, want the default", test.name, form)
			}
		}
	}
}

func TestEmptyCompactionModeDoesNotCompact(t *testing.T) {
	c, out := parse("--auto-compaction-mode= --auto-compaction-retention=1", nil, "")
	if out.Err != nil || c.Compaction.Period != 0 || c.Compaction.Revisions != 0 {
		t.Errorf("got %+v and error %v, want no compaction and no error", c.Compaction, out.Err)
	}
}

func TestProxyFallbackNeedsNoAdvertisedURL(t *testing.T) {
	_, out := parse(
		"--discovery=https://d.example --discovery-fallback=proxy --listen-client-urls=http://127.0.0.1:1",
		nil,
		"",
	)
	if out.Done || out.Err != nil {
		t.Errorf("got %v %q, want the flags accepted as in etcd 3.5", out.Err, out.Stderr)
	}
}
