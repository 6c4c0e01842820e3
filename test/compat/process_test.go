package compat

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/server/v3/embed"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// roleVariable is the environment variable that tells a child process of the test binary which role to play.
// It is empty in the test process itself.
const roleVariable = "KEELSON_COMPAT_ROLE"

// startLimit is the timeout for startup. On two busy cores startup took three seconds.
const startLimit = 60 * time.Second

func TestMain(m *testing.M) {
	switch os.Getenv(roleVariable) {
	case "etcd":
		runEtcd()
	case "keeper":
		runKeeper()
	default:
		code := m.Run()
		if built.dir != "" {
			os.RemoveAll(built.dir)
		}
		os.Exit(code)
	}
}

// serverOptions are the settings that both kinds of server understand.
type serverOptions struct {
	dir           string
	name          string // default "m"
	clientURL     string
	peerURL       string
	noSync        bool
	snapshotCount int
	authToken     string // --auth-token, "" is the default
	bcryptCost    int    // 0 is the default
}

// server is one running member.
type server struct {
	kind      string // "etcd" or "keelson"
	clientURL string
	peerURL   string
	dir       string
	log       string // file with the output of the server

	cmd   *exec.Cmd
	stdin io.WriteCloser
	done  chan struct{}
}

// runEtcd is the main function of a child process with etcd. Its exit codes match etcd's: 0 if
// the member was removed, 1 if it cannot start.
func runEtcd() {
	cfg := etcdConfig()
	member, err := embed.StartEtcd(cfg)
	if err != nil {
		fmt.Fprintln(os.Stderr, "start etcd:", err)
		os.Exit(1)
	}
	commands := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(os.Stdin).ReadString('\n')
		commands <- line
	}()
	ready := member.Server.ReadyNotify()
	for {
		select {
		case <-ready:
			fmt.Println("ready")
			ready = nil
		case line := <-commands:
			if line == "stop\n" {
				member.Close()
			}
			os.Exit(0)
		case err := <-member.Err():
			fmt.Fprintln(os.Stderr, "etcd:", err)
			os.Exit(1)
		case <-member.Server.StopNotify():
			// A member that is removed before it is ready also exits with an error. Whether etcd reports the
			// removal or the error first is random.
			if ready != nil {
				select {
				case <-member.Err():
					os.Exit(1)
				case <-time.After(time.Second):
				}
			}
			os.Exit(0)
		}
	}
}

// etcdConfig returns the configuration from a file, or builds one for a single-member cluster from
// variables of the test.
func etcdConfig() *embed.Config {
	if path := os.Getenv("COMPAT_CONFIG"); path != "" {
		cfg, err := embed.ConfigFromFile(path)
		if err != nil {
			fmt.Fprintln(os.Stderr, "start etcd:", err)
			os.Exit(1)
		}
		return cfg
	}
	cfg := embed.NewConfig()
	cfg.Name = os.Getenv("COMPAT_NAME")
	cfg.Dir = os.Getenv("COMPAT_DIR")
	client := mustURL(os.Getenv("COMPAT_CLIENT_URL"))
	peer := mustURL(os.Getenv("COMPAT_PEER_URL"))
	cfg.ListenClientUrls, cfg.AdvertiseClientUrls = []url.URL{client}, []url.URL{client}
	cfg.ListenPeerUrls, cfg.AdvertisePeerUrls = []url.URL{peer}, []url.URL{peer}
	cfg.InitialCluster = cfg.InitialClusterFromName(cfg.Name)
	cfg.LogLevel = "error"
	cfg.LogOutputs = []string{"stderr"}
	cfg.UnsafeNoFsync = os.Getenv("COMPAT_NO_SYNC") == "true"
	if token := os.Getenv("COMPAT_AUTH_TOKEN"); token != "" {
		cfg.AuthToken = token
	}
	if cost := os.Getenv("COMPAT_BCRYPT_COST"); cost != "0" {
		fmt.Sscan(cost, &cfg.BcryptCost)
	}
	if count := os.Getenv("COMPAT_SNAPSHOT_COUNT"); count != "0" {
		fmt.Sscan(count, &cfg.SnapshotCount)
	}
	return cfg
}

// runKeeper runs the command given in the arguments that follow the role. It stops the command when the test
// asks it to, or when the test exits.
func runKeeper() {
	cmd := exec.Command(os.Args[1], os.Args[2:]...)
	cmd.Stdout, cmd.Stderr = os.Stderr, os.Stderr
	if err := cmd.Start(); err != nil {
		fmt.Fprintln(os.Stderr, "keeper:", err)
		os.Exit(1)
	}
	go func() {
		in := bufio.NewReader(os.Stdin)
		if line, _ := in.ReadString('\n'); line == "stop\n" {
			cmd.Process.Signal(syscall.SIGTERM)
			in.ReadString('\n') // waits until the test requests a kill, or ends
		}
		cmd.Process.Kill()
	}()
	err := cmd.Wait()
	var exit *exec.ExitError
	if errors.As(err, &exit) {
		os.Exit(max(exit.ExitCode(), 1))
	}
	os.Exit(0)
}

// startEtcd starts an etcd 3.7 member and waits until it serves.
func startEtcd(t testing.TB, opts serverOptions) *server {
	t.Helper()
	s, err := launch(t, "etcd", opts)
	must(t, err)
	return s
}

// startKeelson starts the real binary and waits until it serves.
func startKeelson(t testing.TB, opts serverOptions) *server {
	t.Helper()
	s, err := launch(t, keelsonKind(), opts)
	must(t, err)
	return s
}

// launch starts a server, which is killed at the end of the test.
func launch(t testing.TB, kind string, opts serverOptions) (*server, error) {
	if opts.name == "" {
		opts.name = "m"
	}
	if opts.clientURL == "" {
		opts.clientURL = freeURL(t)
	}
	if opts.peerURL == "" {
		opts.peerURL = freeURL(t)
	}
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	s := &server{kind: kind, clientURL: opts.clientURL, peerURL: opts.peerURL, dir: opts.dir, done: make(chan struct{})}
	ready := "ready\n"
	if kind == "etcd" {
		s.cmd = exec.Command(self)
		s.cmd.Env = append(cleanEnvironment(), roleVariable+"=etcd",
			"COMPAT_NAME="+opts.name, "COMPAT_DIR="+opts.dir,
			"COMPAT_CLIENT_URL="+opts.clientURL, "COMPAT_PEER_URL="+opts.peerURL,
			fmt.Sprintf("COMPAT_NO_SYNC=%t", opts.noSync), fmt.Sprintf("COMPAT_SNAPSHOT_COUNT=%d", opts.snapshotCount),
			"COMPAT_AUTH_TOKEN="+opts.authToken, fmt.Sprintf("COMPAT_BCRYPT_COST=%d", opts.bcryptCost))
	} else {
		args := []string{keelsonBinary(t), "--name=" + opts.name, "--data-dir=" + opts.dir,
			"--listen-client-urls=" + opts.clientURL, "--advertise-client-urls=" + opts.clientURL,
			"--listen-peer-urls=" + opts.peerURL, "--initial-advertise-peer-urls=" + opts.peerURL,
			"--initial-cluster=" + opts.name + "=" + opts.peerURL,
			"--log-outputs=stderr", fmt.Sprintf("--unsafe-no-fsync=%t", opts.noSync)}
		if opts.snapshotCount > 0 {
			args = append(args, fmt.Sprintf("--snapshot-count=%d", opts.snapshotCount))
		}
		if opts.authToken != "" {
			args = append(args, "--auth-token="+opts.authToken)
		}
		if opts.bcryptCost > 0 {
			args = append(args, fmt.Sprintf("--bcrypt-cost=%d", opts.bcryptCost))
		}
		s.cmd = exec.Command(self, args...)
		s.cmd.Env = append(cleanEnvironment(), roleVariable+"=keeper")
		ready = "ready to serve client requests"
	}
	if err := s.start(ready); err != nil {
		return nil, err
	}
	t.Cleanup(s.kill)
	return s, nil
}

// start starts the child process with its output redirected to a file, and returns once a line contains the
// given text.
func (s *server) start(ready string) error {
	s.stdin, _ = s.cmd.StdinPipe()
	if s.stdin == nil {
		return errors.New("no pipe to the child")
	}
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return err
	}
	s.log = filepath.Join(filepath.Dir(s.dir), filepath.Base(s.dir)+".log")
	file, err := os.OpenFile(s.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	watcher := &lineWatcher{file: file, want: ready, seen: make(chan struct{})}
	s.cmd.Stdout, s.cmd.Stderr = watcher, watcher
	if err := s.cmd.Start(); err != nil {
		return err
	}
	go func() {
		s.cmd.Wait()
		file.Close()
		close(s.done)
	}()
	select {
	case <-watcher.seen:
		return nil
	case <-s.done:
		return fmt.Errorf("%s ended during its start:\n%s", s.kind, s.said())
	case <-time.After(startLimit):
		s.kill()
		return fmt.Errorf("%s did not start within %v:\n%s", s.kind, startLimit, s.said())
	}
}

// stop stops the server gracefully.
func (s *server) stop() error {
	io.WriteString(s.stdin, "stop\n")
	select {
	case <-s.done:
		return nil
	case <-time.After(startLimit):
		s.kill()
		return fmt.Errorf("%s did not stop within %v:\n%s", s.kind, startLimit, s.said())
	}
}

// kill stops the server without a graceful shutdown. The keeper kills Keelson when the keeper's standard input
// is closed, and an etcd process exits immediately.
func (s *server) kill() {
	s.stdin.Close()
	<-s.done
}

// said returns the end of the server's output.
func (s *server) said() string {
	const most = 20_000
	text, _ := os.ReadFile(s.log)
	return string(text[max(0, len(text)-most):])
}

// logged reports whether the output of the server contains line.
func (s *server) logged(line string) bool {
	text, _ := os.ReadFile(s.log)
	return strings.Contains(string(text), line)
}

// lastWords describes how the server exited, if it did so on its own. It returns "" while the server is
// running.
func (s *server) lastWords() string {
	select {
	case <-s.done:
	case <-time.After(500 * time.Millisecond):
		return ""
	}
	said := s.said()
	if at := strings.Index(said, "panic: "); at >= 0 {
		said, _, _ = strings.Cut(said[at:], "\n")
	}
	return s.cmd.ProcessState.String() + ": " + said
}

// lineWatcher copies a child's output to a file, and closes the seen channel when a line contains the wanted
// text.
type lineWatcher struct {
	mu   sync.Mutex
	file *os.File
	want string
	seen chan struct{}
	text strings.Builder
	hit  bool
}

func (w *lineWatcher) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.hit {
		w.text.Write(p)
		if strings.Contains(w.text.String(), w.want) {
			w.hit = true
			close(w.seen)
		}
	}
	w.file.Write(p)
	return len(p), nil
}

// built is the Keelson binary. It is built once for all tests.
var built struct {
	once sync.Once
	dir  string
	path string
	err  error
}

// keelsonBinary returns the path of the Keelson server.
func keelsonBinary(t testing.TB) string {
	t.Helper()
	if path := os.Getenv("KEELSON_COMPAT_BIN"); path != "" {
		return path
	}
	built.once.Do(func() {
		if built.dir, built.err = os.MkdirTemp("", "keelson-compat"); built.err != nil {
			return
		}
		built.path = filepath.Join(built.dir, "etcd")
		if runtime.GOOS == "windows" {
			built.path += ".exe"
		}
		build := exec.Command("go", "build", "-o", built.path, "./cmd/etcd")
		build.Dir = filepath.Join("..", "..")
		if out, err := build.CombinedOutput(); err != nil {
			built.err = fmt.Errorf("go build ./cmd/etcd: %w\n%s", err, out)
		}
	})
	if built.err != nil {
		t.Fatal(built.err)
	}
	return built.path
}

// keelsonKind returns the kind of server that is compared with etcd. This may be etcd itself, in which case
// the comparison must find no differences.
func keelsonKind() string {
	if os.Getenv("KEELSON_COMPAT_BIN") == "etcd" {
		return "etcd"
	}
	return "keelson"
}

// cleanEnvironment returns the environment without the variables that configure a server.
func cleanEnvironment() []string {
	var out []string
	for _, entry := range os.Environ() {
		if !strings.HasPrefix(entry, "ETCD_") {
			out = append(out, entry)
		}
	}
	return out
}

// freeURL returns a URL whose port is reserved until the end of the test, using the same technique as
// internal/testing/ports. This module does not import Keelson's module, so that etcd keeps its own
// dependencies.
func freeURL(t testing.TB) string {
	t.Helper()
	for range 1000 {
		addr := fmt.Sprintf("127.0.0.1:%d", 15_000+rand.IntN(17_000))
		reservation, err := net.ListenPacket("udp", addr)
		if err != nil {
			continue
		}
		t.Cleanup(func() { reservation.Close() })
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			return "http://" + addr
		}
		conn.Close()
	}
	t.Fatal("no free port")
	return ""
}

func mustURL(text string) url.URL {
	u, err := url.Parse(text)
	if err != nil {
		panic(err)
	}
	return *u
}
