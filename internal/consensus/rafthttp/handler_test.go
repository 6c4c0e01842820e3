package rafthttp

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
)

// ask sends a request with member 1's headers, as modified by the change function.
func ask(t testing.TB, n *node, method, path string, body io.Reader, change func(http.Header)) *http.Response {
	t.Helper()
	req, err := http.NewRequest(method, n.server.URL+path, body)
	if err != nil {
		t.Fatal(err)
	}
	h := req.Header
	h.Set("X-Server-From", "1")
	h.Set("X-Server-Version", "3.7.1")
	h.Set("X-Min-Cluster-Version", "3.0.0")
	h.Set("X-Etcd-Cluster-ID", testCluster.String())
	h.Set("X-Raft-To", n.id.String())
	h.Set("X-PeerURLs", "http://127.0.0.1:1")
	if change != nil {
		change(h)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}

func set(key, value string) func(http.Header) { return func(h http.Header) { h.Set(key, value) } }
func without(key string) func(http.Header)    { return func(h http.Header) { h.Del(key) } }

// TestStreamRejections checks that stream requests are validated in etcd's order and with etcd's texts.
func TestStreamRejections(t *testing.T) {
	n := newNode(t, 2, func(c *Config) { c.FirstRevision = 21 })
	n.AddPeer(1, []string{"http://127.0.0.1:1"})
	n.raft.removed[0xdead] = true
	const msgapp = "/raft/stream/msgapp/"
	for _, c := range []struct {
		name, method, path string
		change             func(http.Header)
		status             int
		text               string
	}{
		{"method", "POST", msgapp + "1", nil, 405, "Method Not Allowed"},
		{"old version", "GET", msgapp + "1", set("X-Server-Version", "2.3.8"), 412, "incompatible version"},
		{"no version", "GET", msgapp + "1", without("X-Server-Version"), 412, "incompatible version"},
		{"strange version", "GET", msgapp + "1", set("X-Server-Version", "3.7"), 412, "incompatible version"},
		{"demands more", "GET", msgapp + "1", set("X-Min-Cluster-Version", "3.8.0"), 412, "incompatible version"},
		{"version before cluster", "GET", msgapp + "1", func(h http.Header) {
			h.Set("X-Server-Version", "1.0.0")
			h.Set("X-Etcd-Cluster-ID", "1")
		}, 412, "incompatible version"},
		{"cluster", "GET", msgapp + "1", set("X-Etcd-Cluster-ID", "1"), 412, "cluster ID mismatch"},
		{"no cluster", "GET", msgapp + "1", without("X-Etcd-Cluster-ID"), 412, "cluster ID mismatch"},
		{"cluster before path", "GET", "/raft/stream/x/1", set("X-Etcd-Cluster-ID", "1"), 412, "cluster ID mismatch"},
		{"restored from another snapshot", "GET", msgapp + "1", set("X-Keelson-First-Revision", "11"), 412,
			"cluster ID mismatch"},
		{"restored from the same", "GET", "/raft/stream/x/1", set("X-Keelson-First-Revision", "21"), 404, "invalid path"},
		{"path", "GET", "/raft/stream/x/1", nil, 404, "invalid path"},
		{"from", "GET", msgapp + "xyz", nil, 404, "invalid from"},
		{"removed", "GET", msgapp + "dead", set("X-Raft-To", "9"), 410, "removed member"},
		{"unknown", "GET", msgapp + "77", set("X-Raft-To", "9"), 404, "error sender not found"},
		{"to", "GET", msgapp + "1", set("X-Raft-To", "9"), 412, "to field mismatch"},
		{"no to", "GET", "/raft/stream/message/1", without("X-Raft-To"), 412, "to field mismatch"},
		{"elsewhere", "GET", "/raft/streams", nil, 404, "404 page not found"},
	} {
		resp := ask(t, n, c.method, c.path, nil, c.change)
		text := bodyText(t, resp)
		if resp.StatusCode != c.status || text != c.text {
			t.Errorf("%s: response = %d %q, want %d %q", c.name, resp.StatusCode, text, c.status, c.text)
		}
		checked := c.status != 405 && c.text != "404 page not found"
		if got := resp.Header.Get("X-Server-Version"); (got == "3.7.1") != checked {
			t.Errorf("%s: X-Server-Version = %q, want it set: %v", c.name, got, checked)
		}
		if got := resp.Header.Get("X-Etcd-Cluster-ID"); (got == testCluster.String()) != checked {
			t.Errorf("%s: X-Etcd-Cluster-ID = %q, want it set: %v", c.name, got, checked)
		}
	}
	if n.mu.remotes[0x77] == nil || n.mu.remotes[0xdead] != nil || len(n.mu.remotes) != 1 {
		t.Errorf("remotes = %v, want only member 77", n.mu.remotes)
	}
	if !n.logged("request cluster ID mismatch") && !n.logged("failed version compatibility check") {
		t.Error("neither a cluster ID mismatch nor a version mismatch was logged")
	}
}

// TestNewerMembersAreWelcome checks that 3.6 and later minor versions pass the version check.
func TestNewerMembersAreWelcome(t *testing.T) {
	n := newNode(t, 2, nil)
	for _, version := range []string{"3.6.8", "3.7.0", "3.8.0-rc.1", "3.0.0+git"} {
		resp := ask(t, n, "GET", "/raft/stream/msgapp/1", nil, set("X-Server-Version", version))
		if text := bodyText(t, resp); text != "error sender not found" {
			t.Errorf("version %s: got %q, want the version check to pass", version, text)
		}
	}
}

func encodeMessage(t testing.TB, m *pb.Message) *bytes.Reader {
	t.Helper()
	b, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return bytes.NewReader(b)
}

// TestPostMessage covers the responses to POST /raft.
func TestPostMessage(t *testing.T) {
	n := newNode(t, 2, nil)
	n.raft.removed[0xdead] = true
	changed := func(change func(*pb.Message)) io.Reader {
		m := heartbeat(1, 2, 5)
		change(m)
		return encodeMessage(t, m)
	}
	same := func(*pb.Message) {}
	for _, c := range []struct {
		name   string
		method string
		body   io.Reader
		change func(http.Header)
		status int
		text   string
	}{
		{"method", "GET", nil, nil, 405, "Method Not Allowed"},
		{"version", "POST", changed(same), set("X-Server-Version", "2.0.0"), 412, "incompatible version"},
		{"cluster", "POST", changed(same), set("X-Etcd-Cluster-ID", "1"), 412, "cluster ID mismatch"},
		{"not a message", "POST", strings.NewReader("\xff"), nil, 400, "error unmarshalling raft message"},
		{"removed sender", "POST", changed(func(m *pb.Message) { m.From = proto.Uint64(0xdead) }), nil, 500,
			"error processing raft message"},
		{"to another", "POST", changed(func(m *pb.Message) { m.To = proto.Uint64(3) }), nil, 500,
			"error processing raft message"},
		{"snapshot", "POST", encodeMessage(t, snapshotMessage(1, 2, 9)), nil, 500, "error processing raft message"},
		{"local type", "POST", changed(func(m *pb.Message) { m.Type = pb.MsgBeat.Enum() }), nil, 500,
			"error processing raft message"},
		{"no type", "POST", changed(func(m *pb.Message) { m.Type = nil }), nil, 500, "error processing raft message"},
		{"no term", "POST", changed(func(m *pb.Message) { m.Term = nil }), nil, 500, "error processing raft message"},
		{"empty proposal", "POST", changed(func(m *pb.Message) { m.Type = pb.MsgProp.Enum() }), nil, 500,
			"error processing raft message"},
		{"read without ID", "POST", changed(func(m *pb.Message) { m.Type = pb.MsgReadIndex.Enum() }), nil, 500,
			"error processing raft message"},
		{"short context", "POST", changed(func(m *pb.Message) {
			m.Type, m.Context = pb.MsgHeartbeatResp.Enum(), []byte("short")
		}), nil, 500, "error processing raft message"},
		{"gap", "POST", changed(func(m *pb.Message) {
			m.Type, m.Index, m.LogTerm, m.Entries = pb.MsgApp.Enum(), proto.Uint64(4), proto.Uint64(2),
				[]*pb.Entry{entry(6, 2, "x")}
		}), nil, 500, "error processing raft message"},
		{"conf change v2", "POST", changed(func(m *pb.Message) {
			e := entry(0, 0, "")
			e.Type = pb.EntryConfChangeV2.Enum()
			m.Type, m.Entries = pb.MsgProp.Enum(), []*pb.Entry{e}
		}), nil, 500, "error processing raft message"},
		{"good", "POST", changed(same), nil, 204, ""},
		{"good in chunks", "POST", struct{ io.Reader }{changed(same)}, nil, 204, ""},
	} {
		resp := ask(t, n, c.method, "/raft", c.body, c.change)
		if text := bodyText(t, resp); resp.StatusCode != c.status || text != c.text {
			t.Errorf("%s: response = %d %q, want %d %q", c.name, resp.StatusCode, text, c.status, c.text)
		}
		if allow := resp.Header.Get("Allow"); (c.status == 405) != (allow == "POST") {
			t.Errorf("%s: Allow header = %q, want POST with status 405 and not otherwise", c.name, allow)
		}
	}
	wantMessages(t, n.raft.got, []*pb.Message{heartbeat(1, 2, 5), heartbeat(1, 2, 5)})
	if n.mu.remotes[1] == nil {
		t.Error("the sender is not remembered")
	}
	n.raft.reject = true
	resp := ask(t, n, "POST", "/raft", changed(same), nil)
	if text := bodyText(t, resp); resp.StatusCode != 500 || resp.Close {
		t.Errorf("full queue: got %d %q, close %v; want 500 on an open connection", resp.StatusCode, text, resp.Close)
	}
}

// TestPostCutOff checks that an incomplete body is a bad request and does not reach raft.
func TestPostCutOff(t *testing.T) {
	n := newNode(t, 2, nil)
	conn := dialRaw(t, n)
	fmt.Fprintf(
		conn,
		"POST /raft HTTP/1.1\r\nHost: x\r\nX-Server-Version: 3.7.1\r\nX-Etcd-Cluster-ID: %s\r\nContent-Length: 100\r\n\r\nshort",
		testCluster,
	)
	if err := conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	response, err := io.ReadAll(conn)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(string(response), "HTTP/1.1 400 ") ||
		!strings.Contains(string(response), "error reading raft message") {
		t.Errorf("got response %q, want a 400 for the incomplete message", response)
	}
	// The announced length alone exceeds the limit.
	conn = dialRaw(t, n)
	fmt.Fprintf(
		conn,
		"POST /raft HTTP/1.1\r\nHost: x\r\nX-Server-Version: 3.7.1\r\nX-Etcd-Cluster-ID: %s\r\nContent-Length: 99999999999\r\n\r\n",
		testCluster,
	)
	head := make([]byte, len("HTTP/1.1 400"))
	if _, err := io.ReadFull(conn, head); err != nil || string(head) != "HTTP/1.1 400" {
		t.Errorf("got response %q, %v; want a 400", head, err)
	}
	if len(n.raft.got) > 0 {
		t.Error("Raft received a message, want none")
	}
}

// TestStalledBody checks that a sender that stops in the middle is cut off.
func TestStalledBody(t *testing.T) {
	n := newNode(t, 2, func(c *Config) { c.ReadTimeout = shortTimeout })
	conn := dialRaw(t, n)
	fmt.Fprintf(
		conn,
		"POST /raft HTTP/1.1\r\nHost: x\r\nX-Server-Version: 3.7.1\r\nX-Etcd-Cluster-ID: %s\r\nContent-Length: 100\r\n\r\nshort",
		testCluster,
	)
	response, err := io.ReadAll(conn)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.HasPrefix(string(response), "HTTP/1.1 400 ") {
		t.Errorf("got response %q, want a 400", response)
	}
}

func TestProbing(t *testing.T) {
	n := newNode(t, 2, nil)
	resp, err := http.Get(n.server.URL + "/raft/probing")
	if err != nil {
		t.Fatal(err)
	}
	text := bodyText(t, resp)
	var reply struct {
		OK  *bool
		Now *string
	}
	if err := json.Unmarshal([]byte(text), &reply); err != nil || reply.OK == nil || !*reply.OK || reply.Now == nil {
		t.Errorf("got probe response %q, want OK and a time", text)
	}
}

// TestRemotesAreBounded checks that unknown senders cannot make a member use unlimited memory.
func TestRemotesAreBounded(t *testing.T) {
	n := newNode(t, 2, nil)
	for id := base.MemberID(100); id < 100+2*maxRemotes; id++ {
		n.AddRemote(id, []string{"http://127.0.0.1:1"})
	}
	n.AddRemote(2, []string{"http://127.0.0.1:1"})
	n.AddRemote(7, []string{"nonsense"})
	if len(n.mu.remotes) != maxRemotes {
		t.Errorf("got %d remotes, want %d", len(n.mu.remotes), maxRemotes)
	}
}
