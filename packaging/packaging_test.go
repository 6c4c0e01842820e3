package packaging

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"keelson/internal/config"
)

// parse parses a command line and an environment with the server's parser. It fails the test if a flag does
// not exist or a value is rejected.
func parse(t *testing.T, args, environ []string) config.Config {
	t.Helper()
	c, out := config.Parse(config.Input{Args: args, Environ: environ, ReadFile: os.ReadFile})
	if out.Done || out.Err != nil || out.Fatal != nil {
		t.Fatalf("etcd refuses %q with %q: code %d, %v, %v\n%s", args, environ, out.Code, out.Err, out.Fatal, out.Stderr)
	}
	for _, n := range out.Notes {
		if n.Msg == "unrecognized environment variable" {
			t.Errorf("%s: %v", n.Msg, n.Fields)
		}
	}
	return c
}

func read(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.FromSlash(name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// unit parses a systemd unit file and returns its values, keyed by "Section/Key".
func unit(t *testing.T, name string) map[string][]string {
	t.Helper()
	settings, section := map[string][]string{}, ""
	for line := range strings.Lines(read(t, name)) {
		line = strings.TrimSpace(line)
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}
		if inner, ok := strings.CutPrefix(line, "["); ok {
			section = strings.TrimSuffix(inner, "]")
			continue
		}
		key, value, ok := strings.Cut(line, "=")
		if !ok || section == "" {
			t.Fatalf("%s: %q is neither a section nor a setting", name, line)
		}
		settings[section+"/"+key] = append(settings[section+"/"+key], value)
	}
	return settings
}

// variables returns the KEY=VALUE lines of an environment file. If uncomment is set, it includes lines that
// are commented out.
func variables(t *testing.T, name string, uncomment bool) []string {
	t.Helper()
	var env []string
	for line := range strings.Lines(read(t, name)) {
		line = strings.TrimSpace(line)
		if uncomment && strings.HasPrefix(line, "#ETCD_") {
			line = line[1:]
		}
		if strings.HasPrefix(line, "ETCD_") {
			env = append(env, line)
		} else if line != "" && !strings.HasPrefix(line, "#") {
			t.Errorf("%s: line %q is neither a variable nor a comment", name, line)
		}
	}
	return env
}

func TestUnit(t *testing.T) {
	u := unit(t, "systemd/etcd.service")
	for key, want := range map[string]string{
		"Service/Type":            "notify", // the server reports when it is ready
		"Service/ExecStart":       "/usr/bin/etcd",
		"Service/EnvironmentFile": "-/etc/etcd/etcd.env",
		"Service/Restart":         "on-failure", // a removed member exits with 0, and must not be restarted
		"Install/WantedBy":        "multi-user.target",
	} {
		if got := u[key]; len(got) != 1 || got[0] != want {
			t.Errorf("%s is %q, want %q", key, got, want)
		}
	}
	// The file overrides Environment=.
	env := variables(t, "systemd/etcd.env", false)
	c := parse(
		t,
		strings.Fields(u["Service/ExecStart"][0])[1:],
		append(slices.Clone(env), "NOTIFY_SOCKET=/run/systemd/notify"),
	)
	if c.Name != "m1" || c.DataDir != "/var/lib/"+u["Service/StateDirectory"][0] {
		t.Errorf("the file configures member %q in %q", c.Name, c.DataDir)
	}
	if mounts := strings.Join(u["Unit/RequiresMountsFor"], " "); !slices.Contains(strings.Fields(mounts), c.DataDir) {
		t.Errorf("RequiresMountsFor is %q, want it to include the data directory %s", mounts, c.DataDir)
	}
	// The member listens on loopback only, so the file works unchanged on every machine.
	for _, at := range slices.Concat(c.Listen.Peer, c.Listen.Client, c.Listen.Metrics) {
		if !strings.HasPrefix(at.Host, "127.0.0.1:") {
			t.Errorf("the member listens on %s, want 127.0.0.1 only", at.Host)
		}
	}
	for _, kv := range u["Service/Environment"] {
		parse(t, nil, []string{strings.ReplaceAll(kv, "%m", "0123456789abcdef")})
	}
	// The commented-out settings must be valid too. If a variable is repeated, systemd uses the last value,
	// whereas the parser uses the first.
	env = variables(t, "systemd/etcd.env", true)
	slices.Reverse(env)
	if c := parse(
		t,
		nil,
		env,
	); strings.Count(c.Cluster.Initial, ",") != 2 ||
		!strings.Contains(c.Cluster.Initial, c.Advertise.Peer.String()) {
		t.Errorf("the lines for three members make the cluster %s", c.Cluster.Initial)
	}
}

// TestUnitVerified runs systemd-analyze if it is installed. TestUnit covers the most important checks on
// machines that lack the tool.
func TestUnitVerified(t *testing.T) {
	tool, err := exec.LookPath("systemd-analyze")
	if err != nil {
		t.Skip("systemd-analyze is not installed here")
	}
	// The ExecStart program must exist, so use the test binary.
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	text := strings.Replace(read(t, "systemd/etcd.service"), "ExecStart=/usr/bin/etcd", "ExecStart="+self, 1)
	file := filepath.Join(t.TempDir(), "etcd.service")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command(tool, "verify", "--man=no", file).CombinedOutput()
	if err != nil {
		t.Errorf("systemd-analyze verify: %v\n%s", err, out)
	}
	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, "etcd.service") { // ignore messages about other units of this machine
			t.Errorf("systemd-analyze verify: %s", line)
		}
	}
}
