package console

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"keelson/internal/testing/k8sdata"

	// The programs are built from these packages. The imports make `go test` notice changes there.
	_ "keelson/internal/app"
	_ "keelson/internal/cli/etcdctl"
	"keelson/test/harness"
)

// patience is how long a test waits for something that must happen.
const patience = 2 * time.Minute

func TestMain(m *testing.M) { os.Exit(harness.Main(m, "etcd", "etcdctl", "etcdutl")) }

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		check(t, err)
		return v
	}
}

// eventually calls the given function until it succeeds.
func eventually(t testing.TB, try func(context.Context) error) {
	t.Helper()
	start := time.Now()
	for tick := time.Tick(100 * time.Millisecond); ; <-tick {
		ctx, cancel := context.WithTimeout(t.Context(), patience/4)
		err := try(ctx)
		cancel()
		if err == nil {
			return
		}
		if time.Since(start) > patience {
			t.Fatal(err)
		}
	}
}

type settings = map[string]any

// plan describes a cluster. The zero value is one empty member with a console.
type plan struct {
	members    int
	program    string
	kubernetes bool   // begin with the snapshot of a real control plane
	scheme     string // of client and console URLs
	ctl        []string
	settings   settings
}

type member struct {
	*clientv3.Client // uses neither TLS nor authentication
	t                testing.TB
	url, console     string
	ctlFlags         []string
	process          *harness.Process
}

func startCluster(t testing.TB, p plan) []*member {
	dir, members := t.TempDir(), make([]*member, cmp.Or(p.members, 1))
	var peers []string
	for i := range members {
		peers = append(peers, fmt.Sprintf("m%d=http://%s", i+1, harness.FreeAddr(t)))
	}
	snapshot, all, scheme := filepath.Join(dir, "k8s.db"), strings.Join(peers, ","), cmp.Or(p.scheme, "http")+"://"
	if p.kubernetes {
		check(t, os.WriteFile(snapshot, must(io.ReadAll(k8sdata.Snapshot(t)))(t), 0o600))
	}
	commands := make([]*exec.Cmd, len(members))
	for i := range members {
		name, peer, _ := strings.Cut(peers[i], "=")
		m, data := &member{t: t, url: scheme + harness.FreeAddr(t), console: scheme + harness.FreeAddr(t)}, filepath.Join(dir, name)
		m.ctlFlags = append([]string{"--endpoints", m.url, "--command-timeout=1m", "--dial-timeout=1m"}, p.ctl...)
		if p.kubernetes {
			harness.Run(t, "etcdutl", "snapshot", "restore", snapshot, "--name", name, "--data-dir", data,
				"--initial-cluster", all, "--initial-advertise-peer-urls", peer)
		}
		s := settings{
			"name":                        name,
			"data-dir":                    data,
			"initial-cluster":             all,
			"initial-cluster-token":       "north-1",
			"listen-peer-urls":            peer,
			"initial-advertise-peer-urls": peer,
			"listen-client-urls":          m.url,
			"advertise-client-urls":       m.url,
			"listen-console-urls":         m.console,
			"unsafe-no-fsync":             true,
			"bcrypt-cost":                 4,
			"log-level":                   "warn",
		}
		maps.Copy(s, p.settings)
		check(t, os.WriteFile(data+".json", must(json.Marshal(s))(t), 0o600))
		members[i], commands[i] = m, harness.Command(t, cmp.Or(p.program, "etcd"), "--config-file", data+".json")
	}
	for i, m := range members {
		m.process = harness.Start(t, commands[i])
	}
	for _, m := range members {
		eventually(t, func(context.Context) error {
			return harness.Command(t, "etcdctl", append([]string{"get", "x"}, m.ctlFlags...)...).Run()
		})
		if p.scheme == "" {
			m.Client = must(clientv3.New(clientv3.Config{Endpoints: []string{m.url}, Logger: zap.NewNop()}))(t)
			t.Cleanup(func() { m.Close() })
		}
	}
	return members
}

func (m *member) kill() { m.process.Kill() }

// ctl runs the given etcdctl command lines and returns the output of the last command.
func (m *member) ctl(lines ...string) (out string) {
	m.t.Helper()
	for _, line := range lines {
		out = harness.Run(m.t, "etcdctl", append(strings.Fields(line), m.ctlFlags...)...)
	}
	return out
}

func (m *member) put(key, value string, options ...clientv3.OpOption) (revision int64) {
	m.t.Helper()
	return must(m.Put(m.t.Context(), key, value, options...))(m.t).Header.Revision
}

// enableAuth adds the users "root" and "ann", both with the password "pw". User ann may read the prefix
// "shop/" and the key "motd".
func (m *member) enableAuth() {
	m.ctl(
		"user add root:pw",
		"user add ann:pw",
		"role add shop",
		"role grant-permission shop read shop/ --prefix",
		"role grant-permission shop read motd",
		"user grant-role ann shop",
		"auth enable",
	)
}

var linkPattern = regexp.MustCompile(`https?://\S+#c=\S+`)

// ctlConsole starts `etcdctl console`, and returns its link.
func (m *member) ctlConsole(flags ...string) string {
	cmd := harness.Command(m.t, "etcdctl", append(append([]string{"console"}, flags...), m.ctlFlags...)...)
	out := must(cmd.StdoutPipe())(m.t)
	cmd.Stderr = os.Stderr
	check(m.t, cmd.Start())
	m.t.Cleanup(func() { _ = cmd.Wait() })
	return linkPattern.FindString(must(bufio.NewReader(out).ReadString('\n'))(m.t))
}
