package main

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"keelson/test/harness"
)

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }

// A terminal is the input and output of one run.
type terminal struct {
	t    *testing.T
	in   io.Writer
	done chan error

	mu     sync.Mutex
	all    strings.Builder
	recent *harness.Log // the output since the last call to clear
}

func (term *terminal) Write(b []byte) (int, error) {
	term.mu.Lock()
	defer term.mu.Unlock()
	term.all.Write(b)
	return term.recent.Write(b)
}

func (term *terminal) clear() {
	term.mu.Lock()
	defer term.mu.Unlock()
	term.recent = harness.NewLog()
}

func (term *terminal) enter(command string) {
	term.clear()
	fmt.Fprintln(term.in, command)
}

func (term *terminal) await(text string) string {
	term.t.Helper()
	line, ok := term.recent.Await(term.t, text)
	if !ok {
		term.t.Fatalf("the program ended without printing %q", text)
	}
	return line
}

func open(t *testing.T, o options) *terminal {
	reader, writer := io.Pipe()
	term := &terminal{t: t, in: writer, done: make(chan error, 1), recent: harness.NewLog()}
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		err := run(ctx, o, reader, term)
		_ = reader.Close()
		term.mu.Lock()
		defer term.mu.Unlock()
		term.recent.End()
		term.done <- err
	})
	t.Cleanup(func() {
		cancel()
		wg.Wait()
		t.Logf("output:\n%s", &term.all)
	})
	return term
}

func testOptions(t *testing.T) options {
	if testing.Short() {
		t.Skip("starts real members")
	}
	t.Parallel()
	o := options{bin: filepath.Dir(harness.Program(t, "etcd")), dir: t.TempDir()}
	for range 3 {
		o.clients = append(o.clients, harness.FreeAddr(t))
		o.peers = append(o.peers, harness.FreeAddr(t))
	}
	return o
}

// TestFailures types each command, and checks that the data survives all of them.
func TestFailures(t *testing.T) {
	o := testOptions(t)
	etcdctl := harness.Program(t, "etcdctl")
	term := open(t, o)
	for _, name := range []string{"m1", "m2", "m3"} {
		term.await(name + " * serving clients")
	}
	harness.Run(t, etcdctl, "--command-timeout=1m", "--endpoints="+o.clients[0], "put", "greeting", "hello")

	term.enter("kill m3")
	term.await("m3 * killed")
	term.enter("s3")
	_, number, _ := strings.Cut(term.await("m3 * started"), "process ")
	term.await("m3 * serving clients")

	term.clear()
	pid, err := strconv.Atoi(strings.TrimSpace(number))
	if err != nil {
		t.Fatal(err)
	}
	process, err := os.FindProcess(pid)
	if err == nil {
		err = process.Kill()
	}
	if err != nil {
		t.Fatal(err)
	}
	term.await("m3 * serving clients")

	marker := filepath.Join(o.dir, "m2", "marker")
	if err := os.WriteFile(marker, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	term.enter("wipe m2")
	term.await("m2 | " + autopilotPrefix)
	term.await("m2 * serving clients")
	if _, err := os.Stat(marker); err == nil {
		t.Error("a file in the data directory survived the wipe")
	}
	got := harness.Run(t, etcdctl, "--command-timeout=1m", "--endpoints="+o.clients[1], "get", "greeting")
	if !strings.Contains(got, "hello") {
		t.Errorf("get from the wiped member printed %q, want the value hello", got)
	}

	term.enter("quit")
	if err := <-term.done; err != nil {
		t.Errorf("run = %v, want nil", err)
	}
	for _, addr := range o.clients {
		if conn, err := net.Dial("tcp", addr); err == nil {
			conn.Close()
			t.Errorf("%s still accepts connections after quit", addr)
		}
	}
}

func TestPortInUse(t *testing.T) {
	o := testOptions(t)
	l, err := net.Listen("tcp", o.peers[0])
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	term := open(t, o)
	term.await("m1 | etcd: ")
	if err := <-term.done; err == nil || !strings.Contains(err.Error(), "m1 could not start") {
		t.Errorf("run = %v, want an error that says that m1 could not start", err)
	}
}

func TestLogFilter(t *testing.T) {
	const warning = `{"level":"warn","msg":"slow","error":"disk","other":1}`
	var f logFilter
	for _, row := range []struct {
		after      time.Duration
		line, want string
	}{
		{0, `{"level":"info","msg":"starting"}`, ""},
		{0, `{"level":"info","ts":"x","msg":"autopilot: joined","address":"a"}`, "autopilot: joined address=a"},
		{0, `{"level":"warn","msg":"simple token is not cryptographically signed"}`, ""},
		{0, "panic: oops\n", "panic: oops"},
		{0, warning, "warn: slow error=disk"},
		{quietTime - 1, warning, ""},
		{quietTime, warning, "warn: slow error=disk"},
	} {
		if got, _ := f.show(parseEntry(row.line), time.Time{}.Add(row.after)); got != row.want {
			t.Errorf("show(%s) after %v = %q, want %q", row.line, row.after, got, row.want)
		}
	}
}
