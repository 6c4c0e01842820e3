package app

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/ops/repair"
	"keelson/internal/storage/datadir"
	"keelson/internal/testing/fakeclock"
)

// fakeMember implements Running. The test decides when it stops.
type fakeMember struct {
	ready, done chan struct{}
	err         error
	closed      bool
}

func (m *fakeMember) Ready() <-chan struct{} { return m.ready }
func (m *fakeMember) Done() <-chan struct{}  { return m.done }
func (m *fakeMember) Err() error             { return m.err }
func (m *fakeMember) Close()                 { m.closed = true }

func closedChan() chan struct{} { c := make(chan struct{}); close(c); return c }

// lockedBuffer stands in for stdout or stderr.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// proc is a process under test.
type proc struct {
	sys            System
	stdout, stderr lockedBuffer
	signals        chan syscall.Signal
	notified       []string
	member         *fakeMember
	startErr       error
	started        *config.Config
	args           []string // in the log of the member
}

func newProc(args ...string) *proc {
	p := &proc{
		signals: make(chan syscall.Signal, 1),
		member:  &fakeMember{ready: closedChan(), done: make(chan struct{})},
	}
	p.sys = System{
		Args: append([]string{"etcd"}, args...), PID: 4711,
		Stdout: &p.stdout, Stderr: &p.stderr,
		Build:    config.Build{GitSHA: "abc", GoVersion: "go1.26", OS: "linux", Arch: "amd64"},
		ReadFile: func(string) ([]byte, error) { return nil, errors.New("no file") },
		Signals:  func() <-chan syscall.Signal { return p.signals },
		Notify:   func(s string) error { p.notified = append(p.notified, s); return nil },
		FS:       memfs.NewMem(),
		Clock:    fakeclock.New(time.Unix(1700000000, 0)),
		Proxy:    func(context.Context) int { return 7 },
	}
	return p
}

func (p *proc) run() Exit {
	return Main(context.Background(), p.sys, func(_ context.Context, cfg *config.Config, out Outside) (Running, error) {
		p.started, p.args = cfg, out.Args
		if out.FS == nil || out.Clock == nil || out.Logger == nil || out.Metrics == nil || out.Rand == nil {
			return nil, errors.New("something of the outside is missing")
		}
		if p.startErr != nil {
			return nil, p.startErr
		}
		return p.member, nil
	})
}

// messages returns "level message" for each line of the log.
func (p *proc) messages(t *testing.T) []string {
	t.Helper()
	var out []string
	for line := range strings.Lines(p.stderr.String()) {
		if strings.HasPrefix(line, "etcd: ") {
			continue // see TestFailedStart
		}
		var l struct{ Level, Ts, Caller, Msg string }
		if err := json.Unmarshal(
			[]byte(line),
			&l,
		); err != nil || l.Level == "" || l.Ts == "" || l.Caller == "" ||
			l.Msg == "" {
			t.Fatalf("not a line of the log: %q", line)
		}
		out = append(out, l.Level+" "+l.Msg)
	}
	return out
}

func has(list []string, want string) bool {
	for _, s := range list {
		if s == want {
			return true
		}
	}
	return false
}

func TestExitsBeforeLogging(t *testing.T) {
	for _, row := range []struct {
		args           []string
		arch           string
		code           int
		stdout, stderr string // prefixes
	}{
		{args: []string{"--version"}, stdout: "etcd Version: 3.7.5\nGit SHA: abc\nGo Version: go1.26\nGo OS/Arch: linux/amd64\n"},
		{args: []string{"--help"}, stdout: "This is Keelson", stderr: "Usage:\n"},
		{args: []string{"--nope"}, code: 2, stderr: "flag provided but not defined: -nope\nUsage:\n"},
		{args: []string{"--log-level=x"}, code: 2, stderr: "panic: unrecognized level: \"x\"\n"},
		{args: []string{"gateway", "start"}, code: 7},
		{args: []string{"grpc-proxy"}, code: 7},
		{arch: "mips", code: 1, stdout: "etcd on unsupported platform without ETCD_UNSUPPORTED_ARCH=mips set\n"},
	} {
		p := newProc(row.args...)
		if row.arch != "" {
			p.sys.Build.Arch = row.arch
		}
		if exit := p.run(); exit != (Exit{Code: row.code}) {
			t.Errorf("%v: got %+v, want exit code %d", row.args, exit, row.code)
		}
		if !strings.HasPrefix(p.stdout.String(), row.stdout) || !strings.HasPrefix(p.stderr.String(), row.stderr) {
			t.Errorf("%v: stdout %q, stderr %q; want prefixes %q and %q",
				row.args, p.stdout.String(), p.stderr.String(), row.stdout, row.stderr)
		}
		if p.started != nil {
			t.Errorf("%v: the member started, want an exit before startup", row.args)
		}
	}
}

func TestRejectedConfiguration(t *testing.T) {
	p := newProc("--listen-client-urls=http://127.0.0.1:1")
	if exit := p.run(); exit.Code != 1 {
		t.Errorf("got %+v, want exit code 1", exit)
	}
	got := p.messages(t)
	if got[0] != "info Running: " || !has(got, "warn failed to verify flags") ||
		!has(got, "warn advertise client URLs are not set") {
		t.Errorf("the log lacks the warnings about the flags: %q", got)
	}
	if !strings.Contains(
		p.stderr.String(),
		`"msg":"Running: ","args":["etcd","--listen-client-urls=http://127.0.0.1:1"]}`,
	) {
		t.Errorf("the log lacks the command line:\n%s", p.stderr.String())
	}

	p = newProc("--name=x")
	p.sys.Environ = []string{"ETCD_NAME=y"}
	if exit := p.run(); exit.Code != 1 {
		t.Errorf("got %+v, want exit code 1", exit)
	}
	if got := p.messages(t); !strings.HasPrefix(got[len(got)-1], "fatal conflicting environment variable") {
		t.Errorf("the log does not end with the conflicting variable: %q", got)
	}

	p = newProc("--log-outputs=/no/such/dir/x.log")
	if exit := p.run(); exit.Code != 1 || !has(p.messages(t), "warn failed to verify flags") {
		t.Errorf("got %+v, want exit code 1 and a warning; log:\n%s", exit, p.stderr.String())
	}
}

// TestSignalDuringRepair checks that a signal ends a startup that was triggered by a repair.
func TestSignalDuringRepair(t *testing.T) {
	p := newProc("--name=n")
	p.member.err = repair.ErrRestart
	p.sys.Notify = func(string) error { close(p.member.done); return nil }
	exit := Main(t.Context(), p.sys, func(ctx context.Context, _ *config.Config, _ Outside) (Running, error) {
		if !p.member.closed {
			return p.member, nil
		}
		p.signals <- syscall.SIGTERM
		<-ctx.Done()
		return nil, ctx.Err()
	})
	if exit != (Exit{Signal: syscall.SIGTERM}) || strings.Contains(p.stderr.String(), "fatal") {
		t.Errorf("exit = %+v, want SIGTERM and no fatal log line; stderr:\n%s", exit, p.stderr.String())
	}
}

// An existing member waits out a full disk, whether the lack of space fails its recovery or the replay afterward.
func TestStartWaitsForSpace(t *testing.T) {
	const segment = "member/wal/0000000000000000-0000000000000000.wal"
	for _, row := range []struct {
		name   string
		files  []string
		starts int
		want   Exit
	}{
		{"existing member", []string{segment}, 3, Exit{Signal: syscall.SIGTERM}},
		{"new member", nil, 1, Exit{Code: 1}},
		{"etcd's directory", []string{segment, "member/snap/db"}, 1, Exit{Code: 1}},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := newProc("--data-dir=data")
			p.sys.Clock = clock.Real{}
			for _, name := range row.files {
				must(t, p.sys.FS.MkdirAll(path.Dir("data/"+name)))
				must(t, vfs.WriteFile(p.sys.FS, "data/"+name, []byte("x")))
			}
			starts := 0
			exit := Main(t.Context(), p.sys, func(context.Context, *config.Config, Outside) (Running, error) {
				starts++
				switch starts {
				case 1:
					return nil, vfs.ErrNoSpace
				case 2:
					return &fakeMember{done: closedChan(), err: vfs.ErrNoSpace}, nil
				}
				p.signals <- syscall.SIGTERM
				return p.member, nil
			})
			if exit != row.want || starts != row.starts {
				t.Errorf("%s: got %+v after %d starts, want %+v after %d", row.name, exit, starts, row.want, row.starts)
			}
			for _, text := range []string{`"fatal"`, "free some space on that disk"} {
				if got, want := strings.Contains(p.stderr.String(), text), exit.Code != 0; got != want {
					t.Errorf("%s: the log contains %s: got %v, want %v", row.name, text, got, want)
				}
			}
		})
	}
}

// TestSecretsAreHidden checks that the first line of the log and /debug/vars have the command line without
// secrets.
func TestSecretsAreHidden(t *testing.T) {
	p := newProc("--name=n", "--discovery-password", "s3cret")
	p.signals <- syscall.SIGTERM
	p.run()
	if p.started == nil || p.started.Discovery.Password != "s3cret" {
		t.Fatal("the member has no password")
	}
	if strings.Contains(p.stderr.String(), "s3cret") || slices.Contains(p.args, "s3cret") {
		t.Errorf("the secret is visible in the arguments %q or in stderr:\n%s", p.args, p.stderr.String())
	}
}

// TestOpenDataDir checks etcd's warning about a data directory that other users can read.
func TestOpenDataDir(t *testing.T) {
	for mode, warns := range map[fs.FileMode]bool{0o700: false, 0o755: true} {
		dir := filepath.Join(t.TempDir(), "data")
		must(t, os.Mkdir(dir, mode))
		p := newProc("--data-dir=" + dir)
		p.sys.FS = vfs.OS{}
		p.signals <- syscall.SIGTERM
		p.run()
		if got := strings.Contains(
			p.stderr.String(),
			`recommended permission is \"-rwx------\"`,
		); got != warns &&
			runtime.GOOS != "windows" {
			t.Errorf("mode %v: permission warning logged = %v, want %v; stderr:\n%s",
				mode, got, warns, p.stderr.String())
		}
	}
}

func TestSignal(t *testing.T) {
	for _, row := range []struct {
		pid  int
		want Exit
	}{
		{4711, Exit{Signal: syscall.SIGTERM}},
		{1, Exit{}},
	} {
		p := newProc("--name=n")
		p.sys.PID = row.pid
		p.signals <- syscall.SIGTERM
		if exit := p.run(); exit != row.want {
			t.Errorf("pid %d: exit = %+v, want %+v", row.pid, exit, row.want)
		}
		got := p.messages(t)
		if !p.member.closed || !has(got, "info received signal; shutting down") ||
			!has(got, "info successfully notified init daemon") ||
			!has(got, "info Initialize and start etcd server") {
			t.Errorf("member closed = %v, log = %q; want true and the startup, notify and shutdown lines",
				p.member.closed, got)
		}
		if !strings.Contains(p.stderr.String(), `"signal":"terminated"`) {
			t.Errorf("the log does not name the signal \"terminated\":\n%s", p.stderr.String())
		}
		if len(p.notified) != 1 || p.notified[0] != "READY=1" {
			t.Errorf("notifications = %v, want [READY=1]", p.notified)
		}
		if p.started.DataDir != "n.etcd" {
			t.Errorf("data directory = %q, want n.etcd", p.started.DataDir)
		}
	}
}

// TestWelcome checks that the first startup prints a short introduction and no warnings.
func TestWelcome(t *testing.T) {
	p := newProc(
		"--welcome",
		"--log-format=console",
		"--log-level=warn",
		"--name=first",
		"--data-dir="+filepath.Join(t.TempDir(), "d"),
		"--listen-client-urls=http://127.0.0.1:0",
		"--advertise-client-urls=http://127.0.0.1:2379",
		"--listen-peer-urls=http://127.0.0.1:0",
	)
	p.sys.Args[0] = filepath.Join("bin", "etcd")
	p.sys.FS, p.sys.Clock = vfs.OS{}, clock.Real{}
	p.signals <- syscall.SIGTERM
	exit := Main(t.Context(), p.sys, Start)
	want := "Keelson serves clients on http://127.0.0.1:2379 until you press Ctrl-C.\n" +
		"Try in another terminal: " + filepath.Join("bin", "etcdctl") + " put greeting hello\n" +
		"Read on: docs/reference/etcdctl.md\n"
	if got := p.stderr.String(); exit.Signal != syscall.SIGTERM || got != want {
		t.Errorf("exit = %+v, stderr:\n%s\nwant SIGTERM and:\n%s", exit, got, want)
	}
}

func TestNoHandlerBeforeReady(t *testing.T) {
	p := newProc()
	p.member.ready = nil
	p.member.done = closedChan()
	p.sys.Signals = func() <-chan syscall.Signal { t.Error("signal handler installed too early"); return nil }
	if exit := p.run(); exit != (Exit{Code: 1}) || len(p.notified) != 0 {
		t.Errorf("got %+v and notifications %v, want exit code 1 and none", exit, p.notified)
	}
}

func TestStoppedItself(t *testing.T) {
	p := newProc()
	p.member.done = make(chan struct{})
	p.sys.Notify = func(string) error { close(p.member.done); return errors.New("no daemon") }
	if exit := p.run(); exit != (Exit{}) {
		t.Errorf("exit of a removed member = %+v, want a clean exit", exit)
	}
	if got := p.messages(t); !has(got, "error failed to notify systemd for readiness") {
		t.Errorf("the log lacks the failed notification: %q", got)
	}

	boom := errors.New("boom")
	for want, err := range map[string]error{
		"fatal listener failed":             listenerError{boom},
		"fatal this member cannot continue": boom,
	} {
		p = newProc()
		p.member.err = err
		p.member.ready, p.member.done = nil, closedChan()
		if exit := p.run(); exit != (Exit{Code: 1}) || !has(p.messages(t), want) || !p.member.closed {
			t.Errorf("got %+v, want exit code 1, a closed member and %q; log:\n%s", exit, want, p.stderr.String())
		}
	}

	p = newProc()
	p.startErr = errors.New("bind: address already in use")
	if exit := p.run(); exit != (Exit{Code: 1}) || !has(p.messages(t), "fatal discovery failed") {
		t.Errorf("got %+v, want exit code 1 and a fatal line; log:\n%s", exit, p.stderr.String())
	}
}

func TestDataDir(t *testing.T) {
	for _, row := range []struct {
		dirs string
		code int
		want string
	}{
		{"member", 0, "info server has already been initialized"},
		{"proxy", 2, "error v2 http proxy has already been deprecated in 3.6"},
		{"member proxy", 1, "fatal invalid datadir; both member and proxy directories exist"},
		{"lost+found", 0, "warn found invalid file under data directory"},
	} {
		p := newProc("--data-dir=d")
		for _, dir := range strings.Fields(row.dirs) {
			must(t, p.sys.FS.MkdirAll("d/"+dir))
		}
		p.member.ready, p.member.done = closedChan(), make(chan struct{})
		p.sys.Notify = func(string) error { close(p.member.done); return nil }
		if exit := p.run(); exit.Code != row.code || !has(p.messages(t), row.want) {
			t.Errorf("%s: got %+v, want exit code %d and %q; log:\n%s", row.dirs, exit, row.code, row.want, p.stderr.String())
		}
	}
}

// TestDataDirWithFence checks that the fence of an interrupted adoption is not taken for a v2 proxy.
func TestDataDirWithFence(t *testing.T) {
	disk := memfs.NewMem()
	must(t, disk.MkdirAll("d/member"))
	must(t, datadir.Of("d", "").Fence(disk))
	if _, err := checkDataDir(disk, "d", zap.NewNop()); err != nil {
		t.Errorf("checkDataDir returned %v, want nil", err)
	}
}

// TestDefaultHost checks that one of the two log lines about the default host appears, with the matching
// URL. Which one depends on whether the machine has a default route.
func TestDefaultHost(t *testing.T) {
	p := newProc("--name=n", "--listen-peer-urls=http://0.0.0.0:2380")
	p.signals <- syscall.SIGINT
	p.run()
	got := p.messages(t)
	followed := !strings.Contains(p.started.Cluster.Initial, "localhost")
	if has(got, "info detected default host for advertise") != followed ||
		has(got, "info failed to detect default host") == followed {
		t.Errorf("initial cluster %s does not agree with the default host log lines in %q",
			p.started.Cluster.Initial, got)
	}
}
