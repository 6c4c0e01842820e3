package rpc

import (
	"context"
	"runtime"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/state/watch"
	"keelson/internal/telemetry/traffic"
)

// TestCounted checks that every request is counted for its client, and that the request's key is recorded.
func TestCounted(t *testing.T) {
	key := []byte("/registry/pods/a")
	for _, c := range []struct {
		method  string
		request proto.Message
		want    func(w *keelsonv1.Work) int64
	}{
		{"Put", &pb.PutRequest{Key: key, Value: make([]byte, 100)}, (*keelsonv1.Work).GetPuts},
		{"Range", &pb.RangeRequest{Key: key}, (*keelsonv1.Work).GetGets},
		{"Range", &pb.RangeRequest{Key: key, RangeEnd: []byte("b"), Limit: 5}, (*keelsonv1.Work).GetLists},
	} {
		meter := traffic.New(clock.Real{})
		srv := promptServer(func() grpcserver.Account { return meter.Open() })
		srv.ServeConn(newCalls(t, "/etcdserverpb.KV/"+c.method, c.request, 1000))
		srv.Stop()
		var a keelsonv1.TopResponse
		meter.Top(10, nil, &a)
		if c.want(a.Total) != 1000 || a.Total.Requests != 1000 || len(a.Clients) != 1 || len(a.Keys) != 1 ||
			a.Keys[0].Name != string(key) ||
			len(a.Groups) != 1 ||
			a.Groups[0].Name != "pods" {
			t.Errorf("%s: Top = %v, want 1000 requests from one client for one key in group pods", c.method, &a)
		}
		if n := a.Keys[0].Requests; n < 900 || n > 1100 {
			t.Errorf("%s: got %d requests for the key, want 900 to 1100", c.method, n)
		}
		if (a.Total.WrittenBytes > 0) != (c.method == "Put") || a.Total.ReadBytes == 0 || a.Total.CpuUs == 0 {
			t.Errorf("%s: total = %v, want bytes read, CPU time, and bytes written only for Put", c.method, a.Total)
		}
	}
}

// TestOutline checks that the descriptions of slow requests have no values.
func TestOutline(t *testing.T) {
	put := &pb.PutRequest{Key: []byte("k\n"), Value: []byte("secret")}
	for want, c := range map[string]struct {
		kind    traffic.Kind
		request proto.Message
	}{
		`put "k\n"`:         {traffic.Put, put},
		"list a (limit 5)":  {traffic.List, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b"), Limit: 5}},
		"list a (no limit)": {traffic.List, &pb.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b")}},
		`txn "k\n"`: {traffic.Txn,
			&pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}}},
		"txn c":      {traffic.Txn, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("c")}}}},
		"txn ":       {traffic.Txn, &pb.TxnRequest{}},
		"LeaseGrant": {traffic.Lease, &pb.LeaseGrantRequest{TTL: 5}},
	} {
		raw, err := proto.Marshal(c.request)
		if err != nil {
			t.Fatal(err)
		}
		x := &call{kind: c.kind, kept: raw, hot: &hotMethods{}, method: &hotMethod{name: "/etcdserverpb.Lease/LeaseGrant"}}
		if got := x.outline(); got != want || strings.Contains(got, "secret") {
			t.Errorf("outline() = %q, want %q", got, want)
		}
	}
}

// TestSlowKept checks that a call that exceeds the time limit is recorded together with its client.
func TestSlowKept(t *testing.T) {
	meter := traffic.New(clock.Real{})
	conn := meter.Open()
	conn.Identify("joe@10.0.0.1", "")
	x := &call{
		account: conn, kind: traffic.Get, kept: []byte{10, 1, 'k', 24, 5}, arrived: time.Unix(5, 0),
		method: &hotMethod{newRequest: func() wireRequest { return new(wire.RangeRequest) }},
		hot:    &hotMethods{gate: &gate{}, slow: slowLog{SlowLog: SlowLog{Limit: time.Second}}},
	}
	measured := func(any) callStats { return callStats{responseSize: 7, responseCount: 9} }
	x.Agreed(time.Unix(5, 3e8))
	x.keepSlow(measured, time.Second, 0)
	x.keepSlow(measured, 3*time.Second, 2*time.Second)
	all := meter.Slow(10)
	if len(all) != 1 || all[0].Request != "get k" || all[0].Client != "joe@10.0.0.1" || all[0].TookUs != 3_000_000 ||
		all[0].SendingUs != 2_000_000 ||
		all[0].UnixMs != 5000 ||
		all[0].ResponseBytes != 7 {
		t.Fatalf("Slow(10) = %v, want only the 3s \"get k\" from joe@10.0.0.1", all)
	}
	if s := all[0]; s.RaftUs != 300_000 || s.ReadingUs != 700_000 || s.Keys != 5 {
		t.Errorf("slow call = %v, want 300 ms in raft, 700 ms reading and 5 keys", s)
	}
}

// TestWatchersCounted checks that rejected, canceled and closed watchers do not count.
func TestWatchersCounted(t *testing.T) {
	m := serveWatch(t, &fakeMember{}, newHubStore(t, watch.Config{}))
	client := func() *keelsonv1.Work {
		var a keelsonv1.TopResponse
		m.meter.Top(10, nil, &a)
		if len(a.Clients) != 1 || !strings.HasPrefix(a.Clients[0].Name, "joe@") {
			t.Fatalf("clients = %v, want only joe", a.Clients)
		}
		return a.Clients[0]
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream := m.open(t, ctx)
	for _, key := range []string{"a", "secret", "b", "c"} {
		ask(t, stream, createWatch(&pb.WatchCreateRequest{Key: []byte(key)}))
		recv(t, stream)
	}
	if w := client(); w.Watchers != 3 || w.KeyWatchers != 3 || w.Watches != 4 {
		t.Errorf("client = %v, want 3 watchers, 3 key watchers and 4 watches", w)
	}
	ask(t, stream, cancelWatch(0))
	recv(t, stream)
	m.put(1, "b", make([]byte, 1000))
	recv(t, stream)
	// Bytes are counted after they are queued, but before the next response.
	m.put(1, "b", nil)
	recv(t, stream)
	if w := client(); w.Watchers != 2 || w.ReadBytes < 1000 {
		t.Errorf("client = %v, want 2 watchers and at least 1000 bytes read", w)
	}
	cancel()
	for limit := time.Now().Add(10 * time.Second); client().Watchers != 0; runtime.Gosched() {
		if time.Now().After(limit) {
			t.Fatalf("the client's watchers are still counted: %v", client())
		}
	}
}
