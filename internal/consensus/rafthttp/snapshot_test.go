package rafthttp

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/errs"
)

func writeText(s string) func(io.Writer) error {
	return func(w io.Writer) error {
		_, err := io.WriteString(w, s)
		return err
	}
}

// TestSnapshotArrives checks that snapshots arrive in both formats, and that raft is notified on both sides.
func TestSnapshotArrives(t *testing.T) {
	a, b := newNode(t, 1, nil), newNode(t, 2, nil)
	meet(t, a, b)
	big := strings.Repeat("0123456789abcdef", 1<<16)
	m := snapshotMessage(1, 2, 9)
	for i, format := range []string{FormatDB, FormatRecords} {
		if err := a.SendSnapshot(t.Context(), m, format, writeText(big)); err != nil {
			t.Fatal(err)
		}
		if b.state.bodies[i] != big || b.state.formats[i] != format || b.state.errs[i] != nil {
			t.Errorf("received %d bytes in format %q, error %v; want the %d bytes sent, in format %q",
				len(b.state.bodies[i]), b.state.formats[i], b.state.errs[i], len(big), format)
		}
	}
	wantMessages(t, b.raft.got, []*pb.Message{m, m})
	if got := fmt.Sprint(a.raft.snapshots); got != "[2 true 2 true]" {
		t.Errorf("reported snapshots = %s, want [2 true 2 true]", got)
	}
	if a.stats.get("snapshot sent true") != 2 || a.stats.get("sending") != 0 ||
		b.stats.get("snapshot received true") != 2 ||
		b.stats.get("receiving") != 0 {
		t.Errorf("unexpected metrics: sender %v, receiver %v", a.stats.n, b.stats.n)
	}
	for _, line := range []string{"sending database snapshot", "sent database snapshot"} {
		if !a.logged(line) {
			t.Errorf("%q was not logged", line)
		}
	}
}

// TestSnapshotOfOtherHistory checks that the sender recognizes this rejection by its kind, and not by its text.
func TestSnapshotOfOtherHistory(t *testing.T) {
	for rejection, want := range map[error]bool{
		fmt.Errorf("%w: at revision 7", errs.ErrOtherHistory): true,
		errors.New(errs.ErrOtherHistory.Error()):              false,
	} {
		a, b := newNode(t, 1, nil), newNode(t, 2, nil)
		b.state.fail = rejection
		meet(t, a, b)
		err := a.SendSnapshot(t.Context(), snapshotMessage(1, 2, 9), FormatDB, writeText("data"))
		if err == nil || errors.Is(err, errs.ErrOtherHistory) != want {
			t.Errorf("rejection %q: got %v, want an error for which errors.Is(ErrOtherHistory) is %t", rejection, err, want)
		}
	}
}

// TestSnapshotAborted checks that an aborted body is never mistaken for a complete snapshot.
func TestSnapshotAborted(t *testing.T) {
	a, b := newNode(t, 1, nil), newNode(t, 2, nil)
	meet(t, a, b)
	broken := errors.New("the disk is broken")
	err := a.SendSnapshot(t.Context(), snapshotMessage(1, 2, 9), FormatDB, func(w io.Writer) error {
		if _, err := io.WriteString(w, strings.Repeat("x", 1<<20)); err != nil {
			return err
		}
		return broken
	})
	if !errors.Is(err, broken) {
		t.Errorf("sending the snapshot returned %v, want %v", err, broken)
	}
	eventually(t, "the receiver's end", func() bool { return b.stats.get("snapshot received false") == 1 })
	b.state.mu.Lock()
	if len(b.state.errs) != 1 || b.state.errs[0] == nil {
		t.Errorf("the receiver's read errors = %v, want one error", b.state.errs)
	}
	b.state.mu.Unlock()
	if len(b.raft.got) > 0 {
		t.Error("Raft received a message, want none")
	}
	if got := fmt.Sprint(a.raft.snapshots, a.raft.unreachable); got != "[2 false] [2]" {
		t.Errorf("reported snapshots and unreachable peers = %s, want [2 false] [2]", got)
	}
	// The caller gives up.
	ctx, cancel := context.WithCancel(t.Context())
	err = a.SendSnapshot(ctx, snapshotMessage(1, 2, 9), FormatDB, func(w io.Writer) error {
		cancel()
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) {
		t.Error(err)
	}
	if err := a.SendSnapshot(t.Context(), snapshotMessage(1, 9, 9), FormatDB, writeText("")); !errors.Is(err, errUnknown) {
		t.Error(err)
	}
}

// TestSnapshotRejected checks that the sender sees a rejection that arrives while it is still writing the body.
func TestSnapshotRejected(t *testing.T) {
	rejecter := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "failed to save KV snapshot (full)", http.StatusInternalServerError)
	}))
	defer rejecter.Close()
	a := newNode(t, 1, nil)
	a.AddPeer(2, []string{rejecter.URL})
	block := strings.Repeat("x", 1<<20)
	err := a.SendSnapshot(t.Context(), snapshotMessage(1, 2, 9), FormatDB, func(w io.Writer) error {
		for {
			if _, err := io.WriteString(w, block); err != nil {
				return err
			}
		}
	})
	if err == nil {
		t.Fatal("an endless snapshot was sent")
	}
	a.RemovePeer(2)
}

func envelope(t testing.TB, m *pb.Message) string {
	t.Helper()
	b, err := appendMessageFrame(nil, m)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// TestSnapshotResponses covers the error responses to POST /raft/snapshot.
func TestSnapshotResponses(t *testing.T) {
	n := newNode(t, 2, nil)
	n.raft.removed[0xdead] = true
	bare := snapshotMessage(1, 2, 9)
	bare.Snapshot.Metadata = nil
	gone := snapshotMessage(0xdead, 2, 9)
	for _, c := range []struct {
		name, method, body string
		change             func(http.Header)
		status             int
		text               string
	}{
		{"method", "GET", "", nil, 405, "Method Not Allowed"},
		{"version", "POST", "", set("X-Server-Version", "2.0.0"), 412, "incompatible version"},
		{"cluster", "POST", "", set("X-Etcd-Cluster-ID", "1"), 412, "cluster ID mismatch"},
		{"empty", "POST", "", nil, 400, "failed to decode raft message (EOF)"},
		{"oversize", "POST", "\x00\x00\x00\x00\x04\x00\x00\x01", nil, 400,
			"failed to decode raft message (message is longer than the protocol allows: 67108865 bytes)"},
		{"envelope cut off", "POST", "\x00\x00\x00\x00\x04\x00\x00\x00x", nil, 400,
			"failed to decode raft message (unexpected EOF)"},
		{"not a message", "POST", "\x00\x00\x00\x00\x00\x00\x00\x01\xff", nil, 400, ""},
		{"wrong type", "POST", envelope(t, heartbeat(1, 2, 3)), nil, 400, "wrong raft message type"},
		{"no metadata", "POST", envelope(t, bare), nil, 400, "wrong raft message type"},
		{"removed", "POST", envelope(t, gone), nil, 500,
			"failed to process raft message (cannot process message from removed member)"},
		{"to another", "POST", envelope(t, snapshotMessage(1, 3, 9)), nil, 500,
			"failed to process raft message (cannot process message to mismatch member)"},
		{"good", "POST", envelope(t, snapshotMessage(1, 2, 9)) + "body", nil, 204, ""},
	} {
		resp := ask(t, n, c.method, "/raft/snapshot", strings.NewReader(c.body), c.change)
		if text := bodyText(t, resp); resp.StatusCode != c.status || text != c.text && c.text != "" {
			t.Errorf("%s: response = %d %q, want %d %q", c.name, resp.StatusCode, text, c.status, c.text)
		}
	}
	n.state.fail = errors.New("disk full")
	resp := ask(t, n, "POST", "/raft/snapshot", strings.NewReader(envelope(t, snapshotMessage(1, 2, 9))), nil)
	if text := bodyText(t, resp); resp.StatusCode != 500 || text != "failed to save KV snapshot (disk full)" {
		t.Errorf("got %d %q, want a 500 for the full disk", resp.StatusCode, text)
	}
	n.state.fail, n.raft.reject = nil, true
	resp = ask(t, n, "POST", "/raft/snapshot", strings.NewReader(envelope(t, snapshotMessage(1, 2, 9))), nil)
	if text := bodyText(
		t,
		resp,
	); resp.StatusCode != 500 ||
		text != "failed to process raft message (raft's message queue is full)" {
		t.Errorf("got %d %q, want a 500 for the full queue", resp.StatusCode, text)
	}
}

// TestShortSnapshot sends a body that is shorter than its announced length.
func TestShortSnapshot(t *testing.T) {
	n := newNode(t, 2, nil)
	conn := dialRaw(t, n)
	fmt.Fprintf(
		conn,
		"POST /raft/snapshot HTTP/1.1\r\nHost: x\r\nX-Server-Version: 3.7.1\r\nX-Etcd-Cluster-ID: %s\r\nContent-Length: 1000\r\n\r\n%sbody",
		testCluster,
		envelope(t, snapshotMessage(1, 2, 9)),
	)
	conn.Close()
	eventually(t, "the end", func() bool { return n.stats.get("snapshot received false") == 1 })
	if len(n.state.errs) != 1 || n.state.errs[0] == nil || len(n.raft.got) > 0 {
		t.Errorf("read errors = %v, Raft messages = %v; want one error and no messages", n.state.errs, n.raft.got)
	}
}

// TestOneSnapshotAtATime checks that a second snapshot of the same term is rejected, and that a snapshot
// of a later term replaces the first.
func TestOneSnapshotAtATime(t *testing.T) {
	n := newNode(t, 2, nil)
	n.state.hold = make(chan struct{})
	goOn := sync.OnceFunc(func() { close(n.state.hold) })
	defer goOn()
	first := make(chan string, 1)
	post := func(m *pb.Message) string {
		resp := ask(t, n, "POST", "/raft/snapshot", strings.NewReader(envelope(t, m)+"body"), nil)
		return fmt.Sprint(resp.StatusCode, " ", bodyText(t, resp))
	}
	go func() { first <- post(snapshotMessage(1, 2, 9)) }()
	eventually(t, "the first", func() bool {
		n.incoming.mu.Lock()
		defer n.incoming.mu.Unlock()
		return n.incoming.cancel != nil
	})
	again := make(chan string, 1)
	go func() { again <- post(snapshotMessage(1, 2, 9)) }()
	select {
	case got := <-again:
		if got != "500 failed to save KV snapshot (another snapshot is being received)" {
			t.Errorf("snapshot of the same term: got %q, want a rejection", got)
		}
	case got := <-first:
		t.Fatalf("the first snapshot ended early with %v", got)
	}
	later := snapshotMessage(3, 2, 12)
	later.Term = proto.Uint64(4)
	second := make(chan string)
	go func() { second <- post(later) }()
	if got := <-first; got != "500 failed to save KV snapshot (a snapshot of a later term took its place)" {
		t.Errorf("first snapshot: got %q, want it to be replaced", got)
	}
	goOn()
	if got := <-second; got != "204 " {
		t.Errorf("snapshot of the later term: got %q, want 204", got)
	}
	wantMessages(t, n.raft.got, []*pb.Message{later})
}
