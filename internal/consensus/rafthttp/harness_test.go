package rafthttp

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
)

// patience is the timeout for events that must happen. No test uses it to measure anything.
const patience = time.Minute

const testCluster = base.ClusterID(0xc1a57e2)

// recorder is a Raft that records its calls.
type recorder struct {
	mu          sync.Mutex
	changed     chan struct{} // closed and replaced after each call
	reject      bool          // Step reports a full queue
	got         []*pb.Message
	unreachable []base.MemberID
	snapshots   []string
	removed     map[base.MemberID]bool
	told        int // number of calls to Removed
}

func newRecorder() *recorder {
	return &recorder{changed: make(chan struct{}), removed: map[base.MemberID]bool{}}
}

func (r *recorder) note(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
	close(r.changed)
	r.changed = make(chan struct{})
}

func (r *recorder) Step(m *pb.Message) (ok bool) {
	r.note(func() {
		if ok = !r.reject; ok {
			r.got = append(r.got, m)
		}
	})
	return ok
}

// Queue records a message like Step, so Process has nothing left to do.
func (r *recorder) Queue(m *pb.Message) bool { return r.Step(m) }

func (*recorder) Process() {}

func (r *recorder) IsRemoved(id base.MemberID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.removed[id]
}

func (r *recorder) Unreachable(id base.MemberID) {
	r.note(func() { r.unreachable = append(r.unreachable, id) })
}

func (r *recorder) SnapshotSent(id base.MemberID, ok bool) {
	r.note(func() { r.snapshots = append(r.snapshots, fmt.Sprint(id, " ", ok)) })
}

func (r *recorder) Removed() { r.note(func() { r.told++ }) }

// until waits until the cond function, which is called with the lock held, returns true.
func (r *recorder) until(t testing.TB, what string, cond func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for {
		r.mu.Lock()
		ok, changed := cond(), r.changed
		r.mu.Unlock()
		if ok {
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			t.Fatalf("timeout: waited for %s", what)
		}
	}
}

// node is one member: a Transport behind an HTTP server on the loopback.
type node struct {
	*Transport
	t      testing.TB
	id     base.MemberID
	raft   *recorder
	server *httptest.Server
	logs   *observer.ObservedLogs
	state  *stateKeeper
	stats  *counts
}

// Send queues and flushes messages, as a replica does.
func (n *node) Send(ms []*pb.Message) {
	n.Transport.Send(ms)
	n.Flush()
}

// eventually polls for a condition that no event announces. It lets the
// network make progress between checks.
func eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	ticker := clock.Real{}.NewTicker(time.Millisecond)
	defer ticker.Stop()
	limit := clock.Real{}.NewTimer(patience)
	defer limit.Stop()
	for !cond() {
		select {
		case <-ticker.C():
		case <-limit.C():
			t.Fatalf("timeout: waited for %s", what)
		}
	}
}

// newNode starts a member. The caller can modify the configuration before the member starts.
func newNode(t testing.TB, id base.MemberID, change func(*Config)) *node {
	t.Helper()
	core, logs := observer.New(zap.DebugLevel)
	n := &node{t: t, id: id, raft: newRecorder(), logs: logs, state: &stateKeeper{}, stats: newCounts()}
	mux := http.NewServeMux()
	n.server = httptest.NewServer(mux)
	cfg := Config{ID: id, ClusterID: testCluster, URLs: []string{n.server.URL}, Version: "3.7.1",
		Raft: n.raft, Snapshots: n.state, Metrics: n.stats, Clock: clock.Real{}, Logger: zap.New(core)}
	if change != nil {
		change(&cfg)
	}
	n.Transport = New(cfg)
	h := n.Handler()
	mux.Handle("/raft", h)
	mux.Handle("/raft/", h)
	t.Cleanup(n.close)
	return n
}

func (n *node) close() {
	n.Stop()
	n.server.CloseClientConnections()
	n.server.Close()
}

// logged reports whether a log line with the given text was written.
func (n *node) logged(text string) bool { return n.logs.FilterMessage(text).Len() > 0 }

// connected reports whether both streams from n to the other node are up.
func (n *node) connected(other base.MemberID) bool {
	p := n.peer(other)
	if p == nil {
		return false
	}
	for _, w := range p.streams {
		if w.writing.Load() == nil {
			return false
		}
	}
	return true
}

// meet makes the nodes each other's peers and waits for all streams.
func meet(t testing.TB, nodes ...*node) {
	t.Helper()
	for _, n := range nodes {
		for _, o := range nodes {
			n.AddPeer(o.id, []string{o.server.URL})
		}
	}
	for _, n := range nodes {
		for _, o := range nodes {
			if n != o {
				eventually(t, "streams", func() bool { return n.connected(o.id) })
			}
		}
	}
}

// The following functions build messages as raft would.

func heartbeat(from, to base.MemberID, commit uint64) *pb.Message {
	return &pb.Message{Type: pb.MsgHeartbeat.Enum(), From: proto.Uint64(uint64(from)), To: proto.Uint64(uint64(to)),
		Term: proto.Uint64(2), Commit: proto.Uint64(commit)}
}

func entry(index, term uint64, data string) *pb.Entry {
	e := &pb.Entry{Index: proto.Uint64(index), Term: proto.Uint64(term)}
	if data != "" {
		e.Data = []byte(data)
	}
	return e
}

// appendMessage returns a MsgApp whose entries follow the index prev.
func appendMessage(from, to base.MemberID, prev, logTerm, term, commit uint64, data ...string) *pb.Message {
	m := &pb.Message{Type: pb.MsgApp.Enum(), From: proto.Uint64(uint64(from)), To: proto.Uint64(uint64(to)),
		Term: proto.Uint64(term), LogTerm: proto.Uint64(logTerm), Index: proto.Uint64(prev), Commit: proto.Uint64(commit)}
	for i, d := range data {
		m.Entries = append(m.Entries, entry(prev+1+uint64(i), term, d))
	}
	return m
}

func wantMessages(t testing.TB, got, want []*pb.Message) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("%d messages arrived, %d were sent", len(got), len(want))
	}
	for i := range want {
		if !proto.Equal(got[i], want[i]) {
			t.Fatalf("message %d is\n%v\nwant\n%v", i, got[i], want[i])
		}
	}
}

// stateKeeper is a Snapshots that keeps the body.
type stateKeeper struct {
	mu      sync.Mutex
	formats []string
	bodies  []string
	errs    []error // errors from reading the body
	fail    error   // if set, Receive returns this error
	hold    chan struct{}
}

func (s *stateKeeper) Receive(ctx context.Context, _ *pb.Message, format string, body io.Reader) error {
	s.mu.Lock()
	hold := s.hold
	s.mu.Unlock()
	if hold != nil {
		select {
		case <-hold:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	b, err := io.ReadAll(body)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.formats, s.bodies, s.errs = append(s.formats, format), append(s.bodies, string(b)), append(s.errs, err)
	if s.fail != nil {
		return s.fail
	}
	return err
}

// counts is a Metrics that can be read as text.
type counts struct {
	mu sync.Mutex
	n  map[string]int
}

func newCounts() *counts { return &counts{n: map[string]int{}} }

func (c *counts) add(name string, n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.n[name] += n
}

func (c *counts) get(name string) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.n[name]
}

func (c *counts) PeerActive(_ base.MemberID, active bool) { c.add(fmt.Sprint("active ", active), 1) }
func (c *counts) BytesSent(_ base.MemberID, n int)        { c.add("sent", n) }
func (c *counts) SendFailed(base.MemberID)                { c.add("send failed", 1) }
func (c *counts) BytesReceived(_ base.MemberID, n int)    { c.add("received", n) }
func (c *counts) ReceiveFailed(base.MemberID)             { c.add("receive failed", 1) }
func (c *counts) RoundTrip(base.MemberID, time.Duration)  { c.add("round trips", 1) }
func (c *counts) SnapshotSending(_ base.MemberID, d int)  { c.add("sending", d) }
func (c *counts) SnapshotReceiving(_ base.MemberID, d int) {
	c.add("receiving", d)
}

func (c *counts) SnapshotSent(_ base.MemberID, _ time.Duration, ok bool) {
	c.add(fmt.Sprint("snapshot sent ", ok), 1)
}

func (c *counts) SnapshotReceived(_ base.MemberID, _ time.Duration, ok bool) {
	c.add(fmt.Sprint("snapshot received ", ok), 1)
}

// bodyText reads the body of a response.
func bodyText(t testing.TB, resp *http.Response) string {
	t.Helper()
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSuffix(string(b), "\n")
}

// snapshotMessage returns a MsgSnap for a snapshot at the given index.
func snapshotMessage(from, to base.MemberID, index uint64) *pb.Message {
	return &pb.Message{
		Type: pb.MsgSnap.Enum(),
		From: proto.Uint64(uint64(from)),
		To:   proto.Uint64(uint64(to)),
		Term: proto.Uint64(3),
		Snapshot: &pb.Snapshot{
			Data: []byte("data"),
			Metadata: &pb.SnapshotMetadata{Index: proto.Uint64(index), Term: proto.Uint64(2),
				ConfState: &pb.ConfState{Voters: []uint64{uint64(from), uint64(to)}}},
		},
	}
}
