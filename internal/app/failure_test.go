package app

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"keelson/internal/base/vfs"
	"keelson/internal/config"
)

// TestFailedStart checks that the last line on stderr after a failed startup is plain text with the cause
// and the next step.
func TestFailedStart(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer taken.Close()
	_, port, _ := net.SplitHostPort(taken.Addr().String())
	locked := t.TempDir()
	must(t, vfs.OS{}.MkdirAll(filepath.ToSlash(locked)+"/member"))
	lock, err := vfs.OS{}.Lock(filepath.ToSlash(locked) + "/member/LOCK")
	must(t, err)
	defer lock.Close()
	broken := filepath.Join(t.TempDir(), "broken.crt")
	must(t, os.WriteFile(broken, []byte("no certificate"), 0o600))
	free := "http://127.0.0.1:0"
	self := "" // describes this process, which holds the port and the lock
	if runtime.GOOS == "linux" {
		name, err := os.ReadFile("/proc/self/comm")
		must(t, err)
		self = fmt.Sprintf(" (pid %d, %s)", os.Getpid(), strings.TrimSpace(string(name)))
	}

	for name, row := range map[string]struct {
		args []string
		want string // a regular expression
	}{
		"locked": {[]string{"--data-dir=" + locked},
			"data directory .* is in use by another process" + regexp.QuoteMeta(self) +
				": stop it, or choose another --data-dir"},
		"address": {[]string{"--listen-peer-urls=http://192.0.2.1:2380"},
			`this machine does not have the address 192\.0\.2\.1: correct --listen-peer-urls \(0\.0\.0\.0 is every address of the machine\)`},
		"name": {[]string{"--name=x", "--initial-cluster=b=http://127.0.0.1:1,a=http://127.0.0.1:2"},
			`.*couldn't find local name "x" in the initial cluster configuration: --name must be one of the names in --initial-cluster: a, b`},
		"no certificate": {[]string{
			"--cert-file=/no/such.crt", "--key-file=/no/such.key", "--listen-client-urls=https://127.0.0.1:0",
			"--advertise-client-urls=https://127.0.0.1:1",
		},
			"open /no/such.crt: .*: correct --cert-file and --key-file"},
		"no CA": {
			[]string{"--peer-trusted-ca-file=" + broken},
			"no certificate found in .*: correct --peer-trusted-ca-file",
		},
		"refused flag": {[]string{"--heartbeat-interval=0"}, "--heartbeat-interval must be >0 .*"},
		"unknown flag": {[]string{"--nope"}, "flag provided but not defined: -nope: etcd --help lists all flags"},
		"no flag":      {[]string{"nope"}, `"nope" is not a valid flag`},
		"no file":      {[]string{"--config-file=/no/such.yaml"}, "no file"},
		"log":          {[]string{"--log-outputs=/no/such/dir/x.log"}, ".*open /no/such/dir/x.log: .*"},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProc(
				append(
					[]string{
						"--data-dir=" + filepath.Join(t.TempDir(), "d"),
						"--listen-peer-urls=" + free,
						"--listen-client-urls=" + free,
						"--advertise-client-urls=" + free,
					},
					row.args...)...)
			p.sys.FS = vfs.OS{}
			expectLastLine(t, p, Main(t.Context(), p.sys, Start), row.want)
		})
	}

	t.Run("port", func(t *testing.T) {
		urls, err := config.ParseURLs([]string{"http://127.0.0.1:" + port})
		must(t, err)
		err = cannotListen(listenError(t, taken.Addr().String()), "--listen-peer-urls", urls[0])
		want := "port " + port + " is taken by another process: stop it, or choose other --listen-peer-urls"
		if self != "" { // this process holds the port
			want = "port " + port + " is configured for two listeners: choose another one for --listen-peer-urls"
		}
		if got := failureLine(err, "d"); got != "etcd: "+want+"\n" {
			t.Errorf("got %q, want %q", got, "etcd: "+want+"\n")
		}
		if !errors.Is(err, syscall.EADDRINUSE) && runtime.GOOS != "windows" {
			t.Errorf("the cause is lost: %v", err)
		}
	})
}

// TestFailedStartOfMember covers the startup errors that a test running as root cannot provoke.
func TestFailedStartOfMember(t *testing.T) {
	denied := &fs.PathError{Op: "mkdir", Path: "d/member/snap", Err: fs.ErrPermission}
	for _, row := range []struct {
		err  error
		want string
	}{
		{fmt.Errorf("cannot access data directory: %w", denied),
			"cannot access data directory: mkdir d/member/snap: permission denied: run etcd as the user who owns the files, or give them to this user: chown -R .* default.etcd"},
		{errors.Join(errors.New("a"), errors.New("b")), "a; b"},
		{fmt.Errorf("write: %w", syscall.ENOSPC), "write: .*: free some space on that disk; nothing is lost"},
	} {
		p := newProc()
		p.startErr = row.err
		expectLastLine(t, p, p.run(), row.want)
	}

	p := newProc()
	p.member.ready, p.member.done = nil, closedChan()
	expectLastLine(t, p, p.run(), `this member was removed from its cluster: to bring it back, .*`)

	p = newProc()
	must(t, p.sys.FS.MkdirAll("default.etcd/proxy"))
	expectLastLine(t, p, p.run(), "default.etcd is the data directory of a v2 proxy, .*")
}

func expectLastLine(t *testing.T, p *proc, exit Exit, want string) {
	t.Helper()
	all := p.stderr.String()
	lines := strings.Split(strings.TrimSuffix(all, "\n"), "\n")
	if exit.Code == 0 || !regexp.MustCompile("^etcd: "+want+"$").MatchString(lines[len(lines)-1]) ||
		strings.Count(all, "\netcd: ") > 1 {
		t.Errorf("exit = %+v, want a nonzero code and one final error line matching %q; output:\n%s", exit, want, all)
	}
}

func listenError(t *testing.T, address string) error {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", address)
	if err == nil {
		_ = l.Close()
		t.Fatal("the port was free")
	}
	return err
}
