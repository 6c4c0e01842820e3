package etcdctl

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/config"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
	"keelson/internal/testing/golden"
)

// TestCluster runs the cases of testdata/cluster.cases. A case has these lines:
//
//	HOST REQUEST REPLY...    the replies of a host to a request, in order; the last one repeats
//	< text                   a line of stdin
//	$ cluster status         the command; --endpoints defaults to a:2379
//
// A host without replies is down. The output interleaves requests (>), stdout and stderr (E).
func TestCluster(t *testing.T) {
	const name = "testdata/cluster.cases"
	script, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	memberKey, restoreKey, err := backup.GenerateKeys(nil)
	if err != nil {
		t.Fatal(err)
	}
	for file, content := range map[string][]byte{
		"restore.key": restoreKey, "member.key": memberKey, "s.db": make([]byte, 2_500_000), "empty.db": nil,
	} {
		if err := os.WriteFile(filepath.Join(dir, file), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	golden.File(t, name, golden.Cases(string(script), func(lines []string) string {
		var replies []string
		stdin := ""
		for _, line := range lines[:len(lines)-1] {
			if text, found := strings.CutPrefix(line, "< "); found {
				stdin += text + "\n"
			} else {
				replies = append(replies, line)
			}
		}
		line := strings.ReplaceAll(strings.TrimPrefix(lines[len(lines)-1], "$ "), "$DIR", dir)
		if !strings.Contains(line, "--endpoints") {
			line += " --endpoints=a:2379"
		}
		args, err := splitWords(line + " --dial-timeout=1m")
		if err != nil {
			t.Fatal(err)
		}
		peers := newFakePeers(t, replies...)
		peers.identity = restoreKey
		rc := Main(args, Process{
			Stdin: strings.NewReader(stdin), Stdout: peers.log.lines("| "), Stderr: peers.log.lines("E "),
			Clock: &skippingClock{}, Dial: peers.dial,
			CatchSignals: func(context.Context) (context.Context, context.CancelFunc) { return peers.signals, func() {} },
		})
		return strings.ReplaceAll(peers.log.String(), dir, "$DIR") + fmt.Sprintf("rc %d\n", rc)
	}))
}

// TestClusterTransports checks that the cluster commands reach every kind of endpoint.
func TestClusterTransports(t *testing.T) {
	handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(fakeResults["healthy"])
	})
	secure := httptest.NewUnstartedServer(handler)
	secure.EnableHTTP2 = true
	secure.TLS = &tls.Config{NextProtos: []string{"h2", "http/1.1"}}
	secure.StartTLS()
	defer secure.Close()
	t.Chdir(t.TempDir()) // the path of a socket must be short
	for _, socket := range []string{"plain:0", "secure:0"} {
		listener, err := net.Listen("unix", socket)
		if err != nil {
			t.Skipf("no unix sockets: %v", err)
		}
		defer listener.Close()
		if socket == "secure:0" {
			listener = tls.NewListener(listener, secure.TLS)
		}
		go http.Serve(listener, handler) //nolint:errcheck // it ends when the listener is closed
	}
	const skip = " --insecure-skip-tls-verify"
	for flags, want := range map[string]string{
		secure.URL:                             "--cacert",
		secure.URL + skip:                      "",
		secure.Listener.Addr().String() + skip: "",
		"unix://plain:0":                       "",
		"unix:plain:0":                         "",
		"unixs://secure:0" + skip:              "",
		"unix://secure:0" + skip:               "",
	} {
		var stderr bytes.Buffer
		rc := Main(strings.Fields("cluster status --dial-timeout=1m --command-timeout=1m --endpoints "+flags), Process{
			Stdout: io.Discard, Stderr: &stderr, Clock: frozenClock{}, Dial: (&net.Dialer{}).DialContext,
		})
		if (rc == 0) != (want == "") || !strings.Contains(stderr.String(), want) {
			t.Errorf("--endpoints %s: exit code %d and stderr %q, want the error %q", flags, rc, &stderr, want)
		}
	}
}

// skippingClock jumps to the end of each timer, so that waiting takes no time. To keep the number of requests small,
// every timer lasts at least two seconds.
type skippingClock struct {
	frozenClock
	skipped time.Duration
}

func (c *skippingClock) Now() time.Time { return c.frozenClock.Now().Add(c.skipped) }

func (c *skippingClock) NewTimer(d time.Duration) clock.Timer {
	c.skipped += max(d, 2*time.Second)
	return c.frozenClock.NewTimer(d)
}

// transcript collects lines from several goroutines, and counts a repeated line instead of listing it again.
type transcript struct {
	mu     sync.Mutex
	texts  []string
	counts []int
}

func (s *transcript) add(line string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n := len(s.texts); n > 0 && s.texts[n-1] == line {
		s.counts[n-1]++
		return
	}
	s.texts, s.counts = append(s.texts, line), append(s.counts, 1)
}

func (s *transcript) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var b strings.Builder
	for i, text := range s.texts {
		if s.counts[i] > 1 {
			text += fmt.Sprintf(" (%d times)", s.counts[i])
		}
		b.WriteString(strings.TrimRight(text, " ") + "\n")
	}
	return b.String()
}

func (s *transcript) lines(prefix string) io.Writer { return &lineWriter{to: s, prefix: prefix} }

type lineWriter struct {
	to              *transcript
	prefix, partial string
}

func (w *lineWriter) Write(p []byte) (int, error) {
	lines := strings.Split(w.partial+string(p), "\n")
	w.partial = lines[len(lines)-1]
	for _, line := range lines[:len(lines)-1] {
		w.to.add(w.prefix + line)
	}
	return len(p), nil
}

// fakePeers is an HTTP server that plays the members of a cluster from a script.
type fakePeers struct {
	server    *httptest.Server
	log       transcript
	identity  []byte // logged as KEY
	signals   context.Context
	interrupt context.CancelFunc

	mu      sync.Mutex
	replies map[string][]string // by host and request
}

func newFakePeers(t *testing.T, script ...string) *fakePeers {
	f := &fakePeers{replies: map[string][]string{}}
	for _, line := range script {
		words := strings.Fields(line)
		f.replies[words[0]+" "+words[1]] = words[2:]
	}
	f.signals, f.interrupt = context.WithCancel(t.Context())
	f.server = httptest.NewServer(f)
	t.Cleanup(f.server.Close)
	return f
}

func (f *fakePeers) dial(ctx context.Context, _, address string) (net.Conn, error) {
	f.mu.Lock()
	up := f.replies[withoutPort(address)+" status"] != nil || f.replies[withoutPort(address)+" survey"] != nil
	f.mu.Unlock()
	if !up {
		return nil, syscall.ECONNREFUSED
	}
	return (&net.Dialer{}).DialContext(ctx, "tcp", f.server.Listener.Addr().String())
}

func (f *fakePeers) next(request string) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	replies := f.replies[request]
	if len(replies) == 0 {
		return "404"
	}
	if len(replies) > 1 {
		f.replies[request] = replies[1:]
	}
	return replies[0]
}

func (f *fakePeers) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	isProbe := r.Method == http.MethodGet && r.URL.Path == control.SurveyPath
	if isProbe || r.Method == "PRI" { // The client checks for signs of life, or for HTTP/2.
		http.NotFound(w, r)
		return
	}
	request := withoutPort(r.Host) + " " + filepath.Base(r.URL.Path)
	reply := f.next(request)
	if user, password, ok := r.BasicAuth(); ok {
		request += fmt.Sprintf(" as %s:%s", user, password)
	}
	switch {
	case r.URL.Path != control.SnapshotPath:
		body, _ := io.ReadAll(r.Body)
		key, _ := json.Marshal(f.identity)
		request += " " + strings.ReplaceAll(string(body), string(key), "KEY")
	case fakeResults[reply] != nil:
		n, _ := io.Copy(io.Discard, r.Body)
		request += fmt.Sprintf(" %d of %d bytes", n, r.ContentLength)
	}
	f.log.add(fmt.Sprintf("> %s: %s", strings.TrimSpace(request), reply))

	switch {
	case fakeResults[reply] != nil:
		_ = json.NewEncoder(w).Encode(fakeResults[reply])
	case reply == "404":
		http.NotFound(w, r)
	case reply == "503":
		w.Header().Set(config.StorageProblemHeader, "this member is starting")
		w.WriteHeader(http.StatusServiceUnavailable)
	case reply == "interrupt":
		f.interrupt()
		<-r.Context().Done()
	case reply == "hangup":
		panic(http.ErrAbortHandler)
	default: // KIND or KIND:LINE|LINE
		kind, message, _ := strings.Cut(reply, ":")
		message = strings.ReplaceAll(message, "|", "\n")
		w.WriteHeader(http.StatusConflict)
		_ = json.NewEncoder(w).Encode(control.Error{
			Kind: control.ErrorKind(kind), Message: cmp.Or(message, "the member says "+kind+"\x1b"),
		})
	}
}

// threePeers returns a status with three waiting peers, of which the first is changed as given.
func threePeers(summary string, first control.Peer) control.Status {
	s := control.Status{Summary: summary, Peers: []control.Peer{first, {}, {}}}
	for i := range s.Peers {
		p := &s.Peers[i]
		p.URL, p.Name, p.Listed = fmt.Sprintf("https://10.0.0.%d:2380", i+1), fmt.Sprint("m", i+1), true
		p.State = cmp.Or(p.State, control.Waiting)
	}
	return s
}

func openCluster(id string) control.Status {
	s := threePeers("the cluster is healthy", control.Peer{Role: "leader"})
	s.Healthy, s.Open, s.Cluster, s.FailureTolerance = true, true, id, 1
	for i := range s.Peers {
		p := &s.Peers[i]
		p.State, p.Role, p.Cluster, p.Member = control.Serving, cmp.Or(p.Role, "voter"), id, fmt.Sprint("a", i)
	}
	return s
}

var (
	fakeAccepted = control.Accepted{Cluster: "c1", Source: "some keys", Warnings: []string{"An alarm is active."}}
	fakePlan     = control.Plan{
		Loss: "Writes after revision 4711, which m1 applied at 2026-01-02T03:00:00Z, may be lost, because the other " +
			"disks are empty.",
		Steps:    "m1 starts a new cluster. The others join it.\x1b[2J",
		Warnings: fakeAccepted.Warnings,
		Token:    "t1",
	}
)

// fakeResults has the successful replies of fakePeers by name.
var fakeResults = map[string]any{
	"ok":        "ok",
	"accepted":  fakeAccepted,
	"plan":      fakePlan,
	"confirmed": control.Plan{Token: "t1", Accepted: &fakeAccepted},
	"empty":     threePeers("all 3 peers are empty", control.Peer{}),
	"silent":    threePeers("m1 does not respond", control.Peer{State: control.Silent}),
	"creating":  threePeers("m1 is creating the cluster", control.Peer{State: control.Creating, Order: "c1"}),
	"joining":   threePeers("the peers are joining", control.Peer{Cluster: "c1"}),
	"failed":    threePeers("all 3 peers are empty", control.Peer{FailedOrder: "c1", Failure: "the disk is full"}),
	"opening":   control.Status{Open: true, Cluster: "c1"},
	"held":      threePeers("all 3 peers are empty", control.Peer{Order: "c1"}),
	"open":      openCluster("c1"),
	"other":     openCluster("c2"),

	"healthy":  fakeSurvey(func([]*keelsonv1.SurveyedMember) {}),
	"degraded": fakeSurvey(func(m []*keelsonv1.SurveyedMember) { loseMembers(m, 2) }),
	"stopped":  fakeSurvey(func(m []*keelsonv1.SurveyedMember) { loseMembers(m, 1, 2) }),
	"hostile": fakeSurvey(func(m []*keelsonv1.SurveyedMember) {
		m[0].PeerUrls = []string{"https://etcd-0.etcd-headless.a-long-namespace.svc.cluster.local:2380"}
		m[1].Name, m[1].Report.Version = "e\x1b[2J", "1\u009b"
		m[2].Etcd = true
	}),
	"unborn": json.RawMessage(`{"later": 1, "autopilot": {"summary": "No cluster is serving: all are empty.",
		"peers": [{"url": "http://a:2380", "state": "waiting", "reason": "all are empty"}]}}`),
}
