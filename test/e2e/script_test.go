package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"keelson/test/harness"
)

// script runs a file of testdata, with the commands of an operator and their expected results. Each
// line is a step. After a line that ends with a backslash, the next line continues the step.
//
//	# text                 a comment; "## text" begins a chapter, whose duration is logged
//	env NAME=VALUE         a variable for all later commands; variables are expanded
//	serve NAME: COMMAND    starts a server in the background
//	ready NAME...          waits until they serve
//	applied URLS           waits until these members have applied all that is committed
//	stop NAME              SIGTERM; the exit status must show this signal
//	kill NAME...           SIGKILL
//	start NAME             the same command again, and waits until it serves
//	exit NAME CODE         waits until the server exits on its own with this exit code
//	log NAME: TEXT         waits until the log has a line with the text
//	nolog NAME: TEXT       the log has no such line
//	$ COMMAND              a shell command, which succeeds
//	! COMMAND              a shell command, which fails
//	until COMMAND          a shell command, which is repeated until it succeeds
//	fetch CODE URL         an HTTP GET and its status code
//	out REGEXP             the last command printed it, on either stream
//	same COMMAND           prints the same as the last command
//	writer start URLS      a client writes all the time, see writer
//	writer stop            it stops, and not one write failed
//	writer lost            it stops, because the cluster is lost
//	writer kept URLS       of the lost ones' writes, all up to the revision that the last command
//	                       printed are there
//	writer exactly URLS    the same, and no later ones
//
// A client that writes uses the certificates of the variables ETCDCTL_CACERT, _CERT and _KEY.
//
// Addresses of 127.0.0.1 are replaced with free ports, the same in all steps.
type script struct {
	*docSession
	commands map[string]string // commands of servers, by name
	out      string            // output of the last command
	writer   *writer
	lost     map[string]int64 // writes by lost writers that are expected to be present
	chapter  string
	start    time.Time
}

// playScript runs a script from testdata with the given variables.
func playScript(t *testing.T, name string, variables ...string) {
	t.Helper()
	text := string(must(os.ReadFile(filepath.Join("testdata", name)))(t))
	s := &script{docSession: newDocSession(t), commands: map[string]string{}, lost: map[string]int64{}, start: time.Now()}
	s.exports = append(variables, "ETCDCTL_DIAL_TIMEOUT=20s", "ETCDCTL_COMMAND_TIMEOUT=20s")
	t.Cleanup(func() {
		if s.writer != nil {
			s.writer.halt()
		}
	})
	s.exports = append(s.exports, "PATH="+harness.BinDir()+":"+os.Getenv("PATH"))
	joined := ""
	for i, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		if part, more := strings.CutSuffix(line, "\\"); more {
			joined += part
			continue
		}
		line, joined = joined+line, ""
		s.step(fmt.Sprintf("%s:%d: %s", name, i+1, line), s.translate(line))
	}
	s.endChapter("")
}

// step runs one line of the script. The "where" argument is the line's position, for error messages.
func (s *script) step(where, line string) {
	s.t.Helper()
	verb, rest, _ := strings.Cut(line, " ")
	rest = strings.TrimSpace(rest)
	switch verb {
	case "", "#":
	case "##":
		s.endChapter(rest)
	case "env":
		name, value, _ := strings.Cut(rest, "=")
		s.exports = append(s.exports, name+"="+s.expand(value))
	case "kill":
		for name := range strings.FieldsSeq(rest) {
			s.kill(name)
		}
	case "serve", "ready", "stop", "start", "exit", "log", "nolog":
		s.server(where, verb, rest)
	case "$", "!", "until", "same":
		s.shell(where, verb, rest)
	case "applied":
		s.awaitApplied(s.expand(rest))
	case "fetch":
		s.fetch(where, rest)
	case "out":
		if !regexp.MustCompile("(?m)" + rest).MatchString(s.out) {
			s.t.Fatalf("%s: the pattern does not match the output:\n%s", where, s.out)
		}
	case "writer":
		s.write(where, rest)
	default:
		s.t.Fatalf("%s: there is no such step", where)
	}
}

func (s *script) endChapter(next string) {
	if s.chapter != "" {
		s.t.Logf("%s: %v", s.chapter, time.Since(s.start).Round(time.Millisecond))
	}
	s.chapter, s.start = next, time.Now()
}

// expand replaces variables with their values.
func (s *script) expand(text string) string {
	return os.Expand(text, func(name string) string {
		for i := len(s.exports) - 1; i >= 0; i-- {
			if v, ok := strings.CutPrefix(s.exports[i], name+"="); ok {
				return v
			}
		}
		return os.Getenv(name)
	})
}

// server runs the steps that control servers.
func (s *script) server(where, verb, rest string) {
	s.t.Helper()
	name, text, _ := strings.Cut(rest, " ")
	name = strings.TrimSuffix(name, ":")
	if verb == "serve" {
		s.commands[name] = text
		s.launch(name)
		return
	}
	p := s.servers[name]
	if p == nil {
		s.t.Fatalf("%s: there is no server of this name", where)
	}
	switch verb {
	case "ready":
		for _, n := range strings.Fields(rest) {
			s.awaitServing(where, n)
		}
	case "stop":
		if err := p.Cmd.Process.Signal(syscall.SIGTERM); err != nil {
			s.t.Fatalf("%s: %v", where, err)
		}
		s.awaitEnd(where, p)
		if status, ok := p.Cmd.ProcessState.Sys().(syscall.WaitStatus); !ok || !status.Signaled() ||
			status.Signal() != syscall.SIGTERM {
			s.t.Fatalf("%s: the server exited with %v, want SIGTERM\n%s", where, p.Cmd.ProcessState, p.Log.Tail(20))
		}
	case "start":
		s.launch(name)
		s.awaitServing(where, name)
	case "exit":
		s.awaitEnd(where, p)
		if got := fmt.Sprint(p.Cmd.ProcessState.ExitCode()); got != text {
			s.t.Fatalf("%s: the server exited with %v, want exit code %s\n%s",
				where, p.Cmd.ProcessState, text, p.Log.Tail(20))
		}
	case "log":
		if _, ok := p.Log.Await(s.t, text); !ok {
			s.t.Fatalf("%s: the server exited without logging %q\n%s", where, text, p.Log.Tail(20))
		}
	case "nolog":
		if line, found := p.Log.Find(text); found {
			s.t.Fatalf("%s: the log has the unwanted line %s", where, line)
		}
	}
}

// launch starts the command of a server.
func (s *script) launch(name string) {
	s.t.Helper()
	s.servers[name] = harness.Start(s.t, s.command("exec "+s.commands[name]))
}

func (s *script) awaitServing(where, name string) {
	s.t.Helper()
	if p := s.servers[name]; p == nil {
		s.t.Fatalf("%s: there is no server %s", where, name)
	} else if _, ok := p.Log.Await(s.t, readyLine); !ok {
		s.t.Fatalf("%s: %s ended with %v\n%s", where, name, p.Cmd.ProcessState, p.Log.Tail(20))
	}
}

// awaitApplied performs a linearizable read on each member. The response to a write implies only that
// the responding member has applied it.
func (s *script) awaitApplied(urls string) {
	s.t.Helper()
	for url := range strings.SplitSeq(urls, ",") {
		c := s.client(url)
		defer c.Close()
		must(c.Get(testContext(s.t), "none"))(s.t)
	}
}

func (s *script) awaitEnd(where string, p *harness.Process) {
	s.t.Helper()
	select {
	case <-p.Exited:
	case <-time.After(patience):
		s.t.Fatalf("%s: timed out waiting for the server to exit\n%s", where, p.Log.Tail(20))
	}
}

// shell runs a command line and keeps its output.
func (s *script) shell(where, verb, line string) {
	s.t.Helper()
	before := s.out
	run := func() error {
		out, err := s.command(line).CombinedOutput()
		s.out = string(out)
		return err
	}
	if verb == "until" {
		eventually(s.t, where, func() bool { return run() == nil })
		return
	}
	err := run()
	var exit *exec.ExitError
	switch {
	case err != nil && !errors.As(err, &exit):
		s.t.Fatalf("%s: %v", where, err)
	case verb == "!" && err == nil:
		s.t.Fatalf("%s: the command succeeded, want a failure; output:\n%s", where, s.out)
	case verb != "!" && err != nil:
		s.t.Fatalf("%s: %v\n%s", where, err, s.out)
	case verb == "same" && s.out != before:
		s.t.Fatalf("%s: it printed\n%swant\n%s", where, s.out, before)
	}
}

// fetch gets a page.
func (s *script) fetch(where, rest string) {
	s.t.Helper()
	code, url, _ := strings.Cut(rest, " ")
	req, err := http.NewRequestWithContext(testContext(s.t), http.MethodGet, url, nil)
	if err != nil {
		s.t.Fatalf("%s: %v", where, err)
	}
	r, err := http.DefaultClient.Do(req)
	if err != nil {
		s.t.Fatalf("%s: %v", where, err)
	}
	defer r.Body.Close()
	var body bytes.Buffer
	if _, err := io.Copy(&body, r.Body); err != nil {
		s.t.Fatalf("%s: %v", where, err)
	}
	s.out = body.String()
	if fmt.Sprint(r.StatusCode) != code {
		s.t.Fatalf("%s: got status %s, want %s; body:\n%s", where, r.Status, code, s.out)
	}
}

// write runs the "writer" steps, which control the continuously writing client.
func (s *script) write(where, rest string) {
	s.t.Helper()
	verb, urls, _ := strings.Cut(rest, " ")
	switch {
	case verb == "start" && s.writer == nil:
		s.writer = startWriter(s.client(urls), fmt.Sprintf("writer/%d/", len(s.lost)))
	case verb == "stop" && s.writer != nil:
		s.writer.stop(s.t)
		s.writer = nil
	case verb == "lost" && s.writer != nil:
		s.writer.halt()
		maps.Copy(s.lost, s.writer.acknowledged)
		s.writer = nil
	case verb == "kept" || verb == "exactly":
		s.checkKept(where, urls, verb == "exactly")
	default:
		s.t.Fatalf("%s: the writer runs already, or does not run", where)
	}
}

// client returns a client that uses etcdctl's certificates.
func (s *script) client(urls string) *clientv3.Client {
	s.t.Helper()
	cfg := clientv3.Config{Endpoints: strings.Split(urls, ","), Logger: zap.NewNop(), DialTimeout: patience}
	if strings.HasPrefix(urls, "https:") {
		files := transport.TLSInfo{
			TrustedCAFile: s.expand("$ETCDCTL_CACERT"),
			CertFile:      s.expand("$ETCDCTL_CERT"),
			KeyFile:       s.expand("$ETCDCTL_KEY"),
		}
		cfg.TLS = must(files.ClientConfig())(s.t)
	}
	return must(clientv3.New(cfg))(s.t)
}

// checkKept compares the lost writers' writes with the cluster's data. If a write is legitimately missing,
// later checks no longer expect it.
func (s *script) checkKept(where, urls string, exactly bool) {
	s.t.Helper()
	revision := must(strconv.ParseInt(strings.TrimSpace(s.out), 10, 64))(s.t)
	c := s.client(urls)
	defer c.Close()
	there := map[string]bool{}
	for _, kv := range must(c.Get(testContext(s.t), "writer/", clientv3.WithPrefix(), clientv3.WithKeysOnly()))(s.t).Kvs {
		there[string(kv.Key)] = true
	}
	all := len(s.lost)
	for key, written := range s.lost {
		switch {
		case !there[key] && written <= revision:
			s.t.Errorf("%s: %s of revision %d is missing, all up to %d should be there", where, key, written, revision)
		case !there[key]:
			delete(s.lost, key)
		case exactly && written > revision:
			s.t.Errorf("%s: %s of revision %d is there, although it is later than %d", where, key, written, revision)
		}
	}
	if all == 0 {
		s.t.Errorf("%s: nothing was written", where)
	}
	s.t.Logf("%s: of %d acknowledged writes %d are lost, all after revision %d", where, all, all-len(s.lost), revision)
}
