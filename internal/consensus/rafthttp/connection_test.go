package rafthttp

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/testing/fakeclock"
	"keelson/internal/testing/ports"
)

// shortTimeout replaces the default five-second timeouts in tests that wait for them to expire.
const shortTimeout = 150 * time.Millisecond

// dialRaw connects to a member without an HTTP client.
func dialRaw(t testing.TB, n *node) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", n.server.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// rawStream requests a stream as member 1 and reads the response header.
func rawStream(t testing.TB, n *node, kind streamKind) (net.Conn, *http.Response) {
	t.Helper()
	conn := dialRaw(t, n)
	fmt.Fprintf(
		conn,
		"GET %s/1 HTTP/1.1\r\nHost: x\r\nX-Server-Version: 3.7.1\r\nX-Etcd-Cluster-ID: %s\r\nX-Raft-To: %s\r\n\r\n",
		kind.path(),
		testCluster,
		n.id,
	)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("stream request returned %s, want 200", resp.Status)
	}
	return conn, resp
}

// next reads the next message that is not a link heartbeat.
func nextMessage(t testing.TB, d *decoder) *pb.Message {
	t.Helper()
	for {
		m, _, err := d.next()
		if err != nil {
			t.Fatal(err)
		}
		if m != nil {
			return m
		}
	}
}

func streamDecoder(kind streamKind, resp *http.Response) *decoder {
	return &decoder{kind: kind, r: bufio.NewReader(resp.Body), own: 1, remote: 2, memory: &allowance{}}
}

// deadURL is a URL without a listener.
func deadURL(t testing.TB) string { return "http://" + ports.Address(t) }

// TestReplacedConnection checks that a new GET takes over, that the old response ends cleanly, and that the
// new connection starts with a full message.
func TestReplacedConnection(t *testing.T) {
	n := newNode(t, 2, nil)
	n.AddPeer(1, []string{deadURL(t)})
	_, first := rawStream(t, n, msgAppStream)
	if first.Header.Get("X-Server-Version") != "3.7.1" || first.Header.Get("X-Etcd-Cluster-ID") != testCluster.String() ||
		first.Header.Get(headerSnapshot) != FormatRecords {
		t.Errorf("headers = %v, want server version 3.7.1, the cluster ID and the records snapshot format",
			first.Header)
	}
	eventually(t, "the writer", func() bool { return n.peer(1).streams[msgAppStream].writing.Load() != nil })
	d := streamDecoder(msgAppStream, first)
	for i := range uint64(3) {
		n.Send([]*pb.Message{appendMessage(2, 1, i, 2, 2, i, "x")})
		if m := nextMessage(t, d); m.GetIndex() != i {
			t.Fatalf("received %v, want index %d", m, i)
		}
	}
	secondConn, second := rawStream(t, n, msgAppStream)
	for {
		if _, _, err := d.next(); err != nil {
			if err.Error() != "EOF" {
				t.Errorf("the old stream ended with %v, want EOF", err)
			}
			break
		}
	}
	n.Send([]*pb.Message{appendMessage(2, 1, 3, 2, 2, 3, "y")})
	d = streamDecoder(msgAppStream, second)
	if m := nextMessage(t, d); m.GetIndex() != 3 || len(m.Entries) != 1 {
		t.Errorf("received %v, want index 3 with one entry", m)
	}
	n.raft.until(t, "raft to hear of it", func() bool { return len(n.raft.unreachable) > 0 })
	// Without the MsgApp stream, MsgApp uses the message stream. After that, no stream is left.
	conn, other := rawStream(t, n, messageStream)
	eventually(t, "the writer", func() bool { return n.peer(1).streams[messageStream].writing.Load() != nil })
	secondConn.Close()
	eventually(t, "the loss", func() bool { return n.peer(1).streams[msgAppStream].writing.Load() == nil })
	n.Send([]*pb.Message{appendMessage(2, 1, 4, 2, 2, 3, "z")})
	if m := nextMessage(t, streamDecoder(messageStream, other)); m.GetType() != pb.MsgApp || m.GetIndex() != 4 {
		t.Errorf("received %v, want a MsgApp with index 4", m)
	}
	conn.Close()
	eventually(t, "the loss", func() bool { return n.peer(1).streams[messageStream].writing.Load() == nil })
	for _, line := range []string{"established TCP streaming connection with remote peer",
		"lost TCP streaming connection with remote peer",
		"closed TCP streaming connection with remote peer", "peer became active",
		"peer became inactive (message send to peer failed)"} {
		eventually(t, line, func() bool { return n.logged(line) })
	}
}

// TestPipelineWithoutStreams checks that messages are posted when there is no stream, including to members
// known only from their own requests, and over connections that the other side has closed in the meantime.
func TestPipelineWithoutStreams(t *testing.T) {
	a, b := newNode(t, 1, nil), newNode(t, 2, nil)
	// b does not know a, so no streams are established.
	a.AddPeer(2, []string{deadURL(t), b.server.URL})
	eventually(t, "a message that arrives", func() bool {
		a.Send([]*pb.Message{heartbeat(1, 2, 1)})
		b.raft.mu.Lock()
		defer b.raft.mu.Unlock()
		return len(b.raft.got) > 0
	})
	// b has learned a's URL by now, and can respond.
	b.Send([]*pb.Message{heartbeat(2, 1, 77)})
	a.raft.until(t, "the response", func() bool { return len(a.raft.got) == 1 })
	a.UpdatePeer(2, []string{b.server.URL})
	eventually(t, "an idle pipeline", func() bool {
		q := a.peer(2).pipe.q
		q.mu.Lock()
		defer q.mu.Unlock()
		return q.mu.count == 0
	})
	b.server.CloseClientConnections()
	b.raft.note(func() { b.raft.got = nil })
	failed := a.stats.get("send failed")
	a.Send([]*pb.Message{appendMessage(1, 2, 4, 2, 2, 1, "after the connection was closed")})
	b.raft.until(t, "a message", func() bool {
		for _, m := range b.raft.got {
			if m.GetIndex() == 4 {
				return true
			}
		}
		return false
	})
	if got := a.stats.get("send failed"); got != failed {
		t.Errorf("%d more sends failed, want none", got-failed)
	}
	if since, ok := a.ActiveSince(2); ok && since.IsZero() {
		t.Error("ActiveSince(2) reports an active peer with a zero time")
	}
	// Send to an unknown member and to member 0, and send a snapshot message without its data.
	a.Send([]*pb.Message{heartbeat(1, 99, 1), heartbeat(1, 0, 1), snapshotMessage(1, 2, 9)})
	if len(a.raft.snapshots) != 1 || a.raft.snapshots[0] != "2 false" {
		t.Errorf("snapshot reports = %v, want [2 false]", a.raft.snapshots)
	}
}

// TestSlowReader checks that a peer that reads nothing costs only the memory of its queue, that Send
// does not block, and that the connection is closed after the write timeout.
func TestSlowReader(t *testing.T) {
	n := newNode(t, 2, func(c *Config) { c.WriteTimeout = shortTimeout })
	n.AddPeer(1, []string{deadURL(t)})
	rawStream(t, n, msgAppStream) // and never read
	w := n.peer(1).streams[msgAppStream]
	eventually(t, "the writer", func() bool { return w.writing.Load() != nil })
	n.logs.TakeAll()
	big := strings.Repeat("x", 1<<20)
	highest := 0
	for i := uint64(0); !n.logged("lost TCP streaming connection with remote peer"); i++ {
		n.Send([]*pb.Message{appendMessage(2, 1, i, 2, 2, i, big)})
		w.q.mu.Lock()
		highest = max(highest, w.q.mu.bytes)
		w.q.mu.Unlock()
	}
	if highest > defaultQueueBytes+2<<20 {
		t.Errorf("up to %d bytes were queued, want at most %d", highest, defaultQueueBytes+2<<20)
	}
	n.raft.until(t, "raft to hear of it", func() bool { return len(n.raft.unreachable) > 0 })
	eventually(t, "an empty queue", func() bool {
		w.q.mu.Lock()
		defer w.q.mu.Unlock()
		return w.q.mu.bytes == 0 && w.q.mu.count == 0 && !w.q.mu.open
	})
}

// TestFullQueue checks that messages that do not fit are dropped and reported.
func TestFullQueue(t *testing.T) {
	q := newQueue(3, 10_000, true)
	m := heartbeat(1, 2, 3)
	for range 3 {
		if got := q.put(m); got != queued {
			t.Fatalf("put = %v, want queued", got)
		}
	}
	if got := q.put(m); got != full {
		t.Fatalf("put into a full queue = %v, want full", got)
	}
	taken := q.take(nil, 2, 1<<20)
	if got := q.put(m); got != full || len(taken) != 2 {
		t.Fatal("what was taken does not count", got)
	}
	q.release(taken...)
	if got := q.put(m); got != queued {
		t.Fatalf("put = %v, want queued", got)
	}
	if n := q.setOpen(false); n != 2 || q.put(m) != closed {
		t.Fatalf("closing the queue dropped %d messages; want 2, and later puts to fail", n)
	}
	q.setOpen(true)
	huge := appendMessage(1, 2, 0, 1, 1, 0, strings.Repeat("x", 20_000))
	if q.put(huge) != queued || q.put(m) != full {
		t.Fatal("a huge message must fit into an empty queue, and fill it")
	}
}

// silentServer accepts stream requests and then never sends anything.
func silentServer(t testing.TB, version string) (url string, dials *atomic.Int64) {
	t.Helper()
	dials = new(atomic.Int64)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/raft/stream/msgapp") {
			dials.Add(1)
		}
		w.Header().Set("X-Server-Version", version)
		w.Header().Set("X-Etcd-Cluster-ID", testCluster.String())
		w.WriteHeader(http.StatusOK)
		_ = http.NewResponseController(w).Flush()
		<-r.Context().Done()
	}))
	t.Cleanup(s.Close)
	return s.URL, dials
}

// TestSilentStream checks that a stream on which nothing arrives is closed and redialed.
func TestSilentStream(t *testing.T) {
	url, dials := silentServer(t, "3.7.1")
	n := newNode(t, 2, func(c *Config) { c.ReadTimeout = shortTimeout })
	n.AddPeer(1, []string{url})
	eventually(t, "a third dial", func() bool { return dials.Load() >= 3 })
	if !n.logged("lost TCP streaming connection with remote peer") {
		t.Error("the loss was not logged")
	}
	n.RemovePeer(1) // otherwise the server would wait for its connections to close
}

// TestStrangeVersion checks that a server without a valid version gets no streams, and that this does
// not affect whether it counts as active.
func TestStrangeVersion(t *testing.T) {
	for _, version := range []string{"", "3.7", "2.0.5", "seven"} {
		url, dials := silentServer(t, version)
		n := newNode(t, 2, nil)
		n.AddPeer(1, []string{url})
		eventually(t, "a second dial", func() bool { return dials.Load() >= 2 })
		if _, ok := n.ActiveSince(1); ok || n.logged("established TCP streaming connection with remote peer") {
			t.Errorf("version %q: a stream was established", version)
		}
		n.RemovePeer(1)
	}
}

// TestRemovedMember checks that a peer's report of this member's removal is passed on once, and only if
// the peer belongs to this cluster.
func TestRemovedMember(t *testing.T) {
	a, b := newNode(t, 1, nil), newNode(t, 2, nil)
	a.raft.removed[2] = true
	b.AddPeer(1, []string{a.server.URL})
	b.raft.until(t, "the news", func() bool { return b.raft.told == 1 })

	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Server-Version", "3.7.1")
		if r.Method == http.MethodPost {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		w.WriteHeader(http.StatusGone)
	}))
	defer proxy.Close()
	c := newNode(t, 3, nil)
	c.AddPeer(1, []string{proxy.URL})
	c.Send([]*pb.Message{heartbeat(3, 1, 1)})
	c.raft.until(t, "the failure", func() bool { return len(c.raft.unreachable) > 0 })
	eventually(t, "dials", func() bool { return c.logs.FilterMessage("peer deactivated again").Len() > 4 })
	c.RemovePeer(1)
	if c.raft.told != 0 {
		t.Error("a 410 or 403 of an unknown server is accepted")
	}
}

// TestMismatchedCluster checks that both sides keep retrying and log the reason.
func TestMismatchedCluster(t *testing.T) {
	a := newNode(t, 1, nil)
	b := newNode(t, 2, func(c *Config) { c.ClusterID = 0xbad })
	b.AddPeer(1, []string{a.server.URL})
	eventually(t, "the line here", func() bool { return a.logged("request cluster ID mismatch") })
	eventually(
		t,
		"the line there",
		func() bool { return b.logged("request sent was ignored by remote peer due to cluster ID mismatch") },
	)
	if b.logs.FilterField(zap.String("error", "cluster ID mismatch")).Len() == 0 {
		t.Errorf(`no log line has the field "error":"cluster ID mismatch", which startup scripts wait for`)
	}
	c := newNode(t, 3, func(c *Config) { c.Version = "2.9.0" })
	c.AddPeer(1, []string{a.server.URL})
	eventually(t, "the line there", func() bool {
		return c.logged("request sent was ignored by remote peer due to server version incompatibility")
	})
}

// TestRedialsAreLimited checks that a stream is dialed at most ten times a second.
func TestRedialsAreLimited(t *testing.T) {
	clk := fakeclock.New(time.Unix(1_700_000_000, 0))
	dialled := make(chan struct{}, 100)
	n := newNode(t, 2, func(c *Config) {
		c.Clock = clk
		c.DialContext = func(context.Context, string, string) (net.Conn, error) {
			dialled <- struct{}{}
			return nil, errors.New("no network")
		}
	})
	n.AddPeer(1, []string{"http://127.0.0.1:1"})
	// The timers belong to two writers (heartbeats), two probers (two timers each) and two readers.
	for range 5 {
		<-dialled
		<-dialled
		clk.BlockUntil(2 + 4 + 2)
		if len(dialled) > 0 {
			t.Fatal("the peer was dialed again without a pause")
		}
		clk.Advance(redialInterval)
	}
}

// TestLateFailure reports a failure after the streams have been established, as a dial to a former address does when it
// times out. No further connection is made, so only the working streams can show that the peer is active.
func TestLateFailure(t *testing.T) {
	quick := func(c *Config) { c.ReadTimeout = 1500 * time.Millisecond }
	a, b := newNode(t, 1, quick), newNode(t, 2, quick)
	meet(t, a, b)
	a.peer(2).activity.failed(errClosedByPeer)
	eventually(t, "the peer to be active again", func() bool {
		_, active := a.ActiveSince(2)
		return active
	})
}
