package etcdctl

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/testing/fakeclock"
)

func fakeMirror(t *testing.T, flags mirrorFlags) (*mirror, *fakeServer) {
	fake := newFakeServer(t)
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{"demo:2379"}, DialOptions: fake.dialOptions()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return &mirror{from: client, to: client, flags: &flags}, fake
}

// TestMirrorCopiesPages checks that all pages are read at the first page's revision, so the copy is consistent.
func TestMirrorCopiesPages(t *testing.T) {
	m, fake := fakeMirror(t, mirrorFlags{prefix: "many/"})
	m.destPrefix = "missing/" // the fake server only counts these writes
	revision, err := m.copy(context.Background())
	if err != nil || revision != 12 || fake.loadPuts.Load() != 2500 || m.written.Load() != 2500 {
		t.Errorf("copy() = %d, %v with %d puts, %d counted; want 12, nil with 2500 of each",
			revision, err, fake.loadPuts.Load(), m.written.Load())
	}
	want := []string{
		`Range {"key":"bWFueS8=","range_end":"bWFueTA=","limit":1000}`,
		`Range {"key":"bWFueS8wOTk5AA==","range_end":"bWFueTA=","limit":1000,"revision":12}`,
		`Range {"key":"bWFueS8xOTk5AA==","range_end":"bWFueTA=","limit":1000,"revision":12}`,
	}
	if got := fake.takeCalls(); !slices.Equal(got, want) {
		t.Errorf("calls:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// TestMirrorRepeatsRevisions checks that each revision is applied as one transaction if possible.
func TestMirrorRepeatsRevisions(t *testing.T) {
	var events []*mvccpb.Event
	for _, revision := range []int64{5, 5, 5, 5, 5, 6, 7, 7} {
		events = append(events, &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("k"), ModRevision: revision}})
	}
	for limit, want := range map[uint][]int{
		0:   {5, 1, 2},
		1:   {1, 1, 1, 1, 1, 1, 1, 1},
		2:   {2, 2, 1, 1, 2},
		128: {5, 1, 2},
	} {
		m, fake := fakeMirror(t, mirrorFlags{maxTxnOps: limit})
		if err := m.repeat(context.Background(), events); err != nil || m.written.Load() != int64(len(events)) {
			t.Fatalf("repeat() = %v with %d events written, want nil and %d", err, m.written.Load(), len(events))
		}
		var got []int
		for _, call := range fake.takeCalls() {
			got = append(got, strings.Count(call, "RequestPut"))
		}
		if !slices.Equal(got, want) {
			t.Errorf("at most %d: %v, want %v", limit, got, want)
		}
	}
}

func TestMirrorReport(t *testing.T) {
	clk := fakeclock.New(time.Unix(1, 0))
	lines := make(chan string, 1)
	c := &ctl{Process: Process{Stdout: chanWriter(lines), Clock: clk}}
	ctx, cancel := context.WithCancel(context.Background())
	var written atomic.Int64
	ended := make(chan struct{})
	go func() { c.reportMirrored(ctx, &written); close(ended) }()
	clk.BlockUntil(1)
	for i := range int64(2) {
		written.Add(159)
		clk.Advance(mirrorReportEvery)
		if got, want := <-lines, fmt.Sprintf("%d\n", 159*(i+1)); got != want {
			t.Errorf("progress line = %q, want %q", got, want)
		}
	}
	cancel()
	<-ended
}
