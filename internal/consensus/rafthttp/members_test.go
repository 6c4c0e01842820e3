package rafthttp

import (
	"context"
	"net/http"
	"net/url"
	"runtime"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/testing/fakeclock"
)

// TestMembersChange checks that a removed peer's streams end, that a peer is reached at its updated URL,
// and that SetPeers leaves exactly the given set.
func TestMembersChange(t *testing.T) {
	a, b, c := newNode(t, 1, nil), newNode(t, 2, nil), newNode(t, 3, nil)
	meet(t, a, b)
	a.RemovePeer(2)
	a.RemovePeer(2)
	if _, ok := a.ActiveSince(2); ok || a.peer(2) != nil {
		t.Error("a removed peer is active")
	}
	eventually(t, "the other side to notice", func() bool { return !b.connected(1) })
	a.SetPeers(map[base.MemberID][]string{1: {a.server.URL}, 2: {deadURL(t)}, 3: {c.server.URL}})
	c.AddPeer(1, []string{a.server.URL})
	eventually(t, "streams of the new one", func() bool { return a.connected(3) && c.connected(1) })
	eventually(t, "streams of the old one, which dials", func() bool { return a.connected(2) && !b.connected(1) })
	a.UpdatePeer(2, []string{b.server.URL})
	eventually(t, "the other direction", func() bool { return b.connected(1) })
	before := a.peer(2)
	a.AddPeer(2, []string{"http://127.0.0.1:1"})
	a.SetPeers(map[base.MemberID][]string{2: {b.server.URL}})
	if a.peer(2) != before || a.peer(3) != nil || len(a.mu.peers) != 1 {
		t.Error("after SetPeers, want the existing peer 2 and no other")
	}
	if a.SnapshotFormat(2) != FormatRecords || a.SnapshotFormat(9) != FormatDB {
		t.Error("SnapshotFormat is wrong: want FormatRecords for member 2 and FormatDB for member 9")
	}
	a.AddPeer(4, []string{"ftp://x"})
	if a.peer(4) != nil || !a.logged("a member has no usable peer URL") {
		t.Error("want no peer and a log message for a member without a usable URL")
	}
}

// TestProber checks the reported health, round-trip time and clock drift.
func TestProber(t *testing.T) {
	start := time.Unix(1_700_000_000, 0)
	ours, theirs := fakeclock.New(start), fakeclock.New(start.Add(-3*time.Second))
	a := newNode(t, 1, func(c *Config) { c.Clock = ours })
	b := newNode(t, 2, func(c *Config) { c.Clock = theirs })
	p := newPeer(a.Transport, 2, mustURLs(t, deadURL(t), b.server.URL))
	for _, name := range []string{probeStream, probePipeline} {
		pr := newProber(p, name)
		if next := pr.sample(); next != alertInterval {
			t.Error("not probed yet, next sample after", next)
		}
		pr.probe()
		if pr.health == nil {
			t.Error("the probe of a dead URL reported no error")
		}
		a.logs.TakeAll()
		if pr.sample() != alertInterval || !a.logged("prober detected unhealthy status") {
			t.Error("the failure was not reported")
		}
		pr.probe()
		if pr.health != nil || pr.drift != 3*time.Second {
			t.Errorf("got health %v and drift %v, want nil and 3s", pr.health, pr.drift)
		}
		if pr.sample() != sampleInterval || !a.logged("prober found high clock drift") {
			t.Error("the drift was not reported")
		}
	}
	if got := a.stats.get("round trips"); got != 6 {
		t.Errorf("got %d round-trip samples, want 6", got)
	}
}

func mustURLs(t testing.TB, raw ...string) (urls []*url.URL) {
	t.Helper()
	urls, err := parseURLs(raw)
	if err != nil {
		t.Fatal(err)
	}
	return urls
}

// TestStopEndsEverything checks that no goroutine survives, whatever was going on.
func TestStopEndsEverything(t *testing.T) {
	before := runtime.NumGoroutine()
	url, _ := silentServer(t, "3.7.1")
	a, b := newNode(t, 1, nil), newNode(t, 2, nil)
	meet(t, a, b)
	a.AddPeer(3, []string{url})
	a.AddPeer(4, []string{deadURL(t)})
	b.state.hold = make(chan struct{})
	sent := make(chan error)
	go func() {
		sent <- a.SendSnapshot(context.Background(), snapshotMessage(1, 2, 9), FormatDB, writeText("body"))
	}()
	eventually(t, "the snapshot to arrive", func() bool { return b.stats.get("receiving") == 1 })
	for i := range uint64(100) {
		a.Send([]*pb.Message{heartbeat(1, 2, i), heartbeat(1, 3, i), heartbeat(1, 4, i)})
	}
	a.Stop()
	if err := <-sent; err == nil {
		t.Error("sending the snapshot succeeded despite Stop, want an error")
	}
	b.Stop()
	a.Send([]*pb.Message{heartbeat(1, 2, 1)})
	a.AddPeer(5, []string{url})
	a.Stop()
	a.server.Close()
	b.server.Close()
	http.DefaultClient.CloseIdleConnections()
	eventually(t, "the goroutines to end", func() bool { return runtime.NumGoroutine() <= before+1 }) // the silent server
}
