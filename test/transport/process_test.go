package transport

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"
)

// responseTimeout is the timeout for startup and for the response to a command. An engine exceeds it if
// an attack consumes all CPU time.
const responseTimeout = 30 * time.Second

// server is a running child process.
type server struct {
	address
	engine string
	cmd    *exec.Cmd
	said   *tail // standard error

	mu        sync.Mutex // held during a command
	stdin     io.WriteCloser
	responses *json.Decoder
}

// start runs an engine until the end of the test. The test fails if the engine exits earlier.
func start(t testing.TB, c serverConfig) *server {
	t.Helper()
	config, err := json.Marshal(c)
	if err != nil {
		t.Fatal(err)
	}
	engine := c.Engine
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), roleVariable+"=server", serverVariable+"="+string(config))
	s := &server{engine: engine, cmd: cmd, said: new(tail)}
	cmd.Stderr = s.said
	if s.stdin, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	s.responses = json.NewDecoder(stdout)
	t.Cleanup(func() {
		s.stdin.Close()
		if err := s.wait(); err != nil {
			t.Errorf("%s: the server ended with %v; it said:\n%s", engine, err, s.said)
		}
	})
	if err := s.decode(&s.address); err != nil {
		t.Fatalf("%s: start: %v; it said:\n%s", engine, err, s.said)
	}
	return s
}

func (s *server) wait() error {
	killer := time.AfterFunc(responseTimeout, func() { s.cmd.Process.Kill() })
	defer killer.Stop()
	return s.cmd.Wait()
}

func (s *server) decode(v any) error {
	done := make(chan error, 1)
	go func() { done <- s.responses.Decode(v) }()
	select {
	case err := <-done:
		return err
	case <-time.After(responseTimeout):
		s.cmd.Process.Kill()
		return fmt.Errorf("no response within %v", responseTimeout)
	}
}

// tell sends a command to the server and returns the measurements that the server responds with.
func (s *server) tell(t testing.TB, word string) measure {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	var m measure
	_, err := fmt.Fprintln(s.stdin, word)
	if err == nil {
		err = s.decode(&m)
	}
	if err != nil {
		t.Fatalf("%s: %s: %v; it said:\n%s", s.engine, word, err, s.said)
	}
	return m
}

// tail keeps the end of a server's output.
type tail struct {
	mu    sync.Mutex
	bytes []byte
}

const tailBytes = 16 << 10

func (w *tail) Write(p []byte) (int, error) {
	if os.Getenv("KEELSON_TRANSPORT_SHOW") != "" {
		os.Stderr.Write(p)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.bytes = append(w.bytes, p...)
	w.bytes = w.bytes[max(0, len(w.bytes)-tailBytes):]
	return len(p), nil
}

func (w *tail) String() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return string(w.bytes)
}

// engines returns the engines to test. The first one is the baseline.
func engines(t testing.TB) []string {
	names := []string{grpcGo, keelson}
	if s := os.Getenv("KEELSON_TRANSPORT_ENGINES"); s != "" {
		names = strings.Split(s, ",")
	}
	for _, name := range names {
		if _, err := engineNamed(name); err != nil {
			t.Fatal(err)
		}
	}
	return names
}
