package observability

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/wire"
)

// collector keeps the spans that it is sent.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer
	server   *grpc.Server
	listener net.Listener
	mu       sync.Mutex
	got      []*tracepb.ResourceSpans
}

func (c *collector) Export(
	_ context.Context,
	r *collectorpb.ExportTraceServiceRequest,
) (*collectorpb.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.got = append(c.got, r.ResourceSpans...)
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

func newCollector(t *testing.T) *collector {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	c := &collector{server: grpc.NewServer(), listener: l}
	collectorpb.RegisterTraceServiceServer(c.server, c)
	go c.server.Serve(l)
	t.Cleanup(c.server.Stop)
	return c
}

// lines prints the spans with their parents, sorted: scope, name, attributes.
func (c *collector) lines() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	names := map[string]string{}
	var out []string
	each := func(f func(scope string, s *tracepb.Span)) {
		for _, r := range c.got {
			for _, s := range r.ScopeSpans {
				for _, span := range s.Spans {
					f(s.Scope.Name[strings.LastIndexByte(s.Scope.Name, '/')+1:], span)
				}
			}
		}
	}
	each(func(_ string, s *tracepb.Span) { names[string(s.SpanId)] = s.Name })
	each(func(scope string, s *tracepb.Span) {
		parent := names[string(s.ParentSpanId)]
		if parent == "" && len(s.ParentSpanId) > 0 {
			parent = "caller"
		}
		line := scope + " " + parent + ">" + s.Name
		for _, a := range s.Attributes {
			line += " " + a.Key + "=" + strings.TrimSpace(strings.SplitN(a.Value.String(), ":", 2)[1])
		}
		out = append(out, line)
	})
	slices.Sort(out)
	return out
}

func newTracing(t *testing.T, address string, perMillion int) (*Tracing, *observer.ObservedLogs) {
	t.Helper()
	core, logs := observer.New(zapcore.DebugLevel)
	tr, err := NewTracing(context.Background(), TracingConfig{
		Address: address, ServiceName: "svc", InstanceID: "one", PerMillion: perMillion, Logger: zap.New(core),
	})
	must(t, err)
	return tr, logs
}

// made simulates an RPC with a single request.
func made(tr *Tracing, ctx context.Context, method string, req any, response []byte, err error) {
	c := tr.Begin(ctx, method)
	c.Request(req)
	if err == nil {
		c.Response(response)
	}
	c.End(err)
}

var local = &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 2379}

func callContext(pairs ...string) context.Context {
	ctx := metadata.NewIncomingContext(context.Background(), metadata.Pairs(pairs...))
	return peer.NewContext(ctx, &peer.Peer{LocalAddr: local, Addr: local})
}

func TestSpansOfUnaryCalls(t *testing.T) {
	c := newCollector(t)
	tr, _ := newTracing(t, c.listener.Addr().String(), 1e6)
	for _, req := range []any{
		&wire.RangeRequest{Key: []byte("a"), RangeEnd: []byte("b"), Limit: 3, KeysOnly: true},
		&wire.PutRequest{Key: []byte("bad\xff utf8")},
		&wire.DeleteRangeRequest{Key: []byte("d")},
		&wire.CompactionRequest{Revision: 7, Physical: true},
		&wire.LeaseRevokeRequest{ID: 9},
		&wire.LeaseLeasesRequest{}, // has no span of its own
		&wire.TxnRequest{
			Compare: []wire.Compare{{}, {Key: []byte("c")}},
			Success: []wire.RequestOp{{Txn: &wire.TxnRequest{}}, {Put: &wire.PutRequest{Key: []byte("p"), Lease: 5}}},
		},
	} {
		made(tr, callContext(), "/etcdserverpb.KV/Do", req, nil, nil)
	}
	made(tr, callContext(), "/etcdserverpb.Lease/LeaseGrant", &wire.LeaseGrantRequest{TTL: 5},
		wire.NewLeaseGrantResponse(wire.ResponseHeader{}, 77, 5).Bytes(), nil)
	made(tr, callContext(), "/etcdserverpb.Lease/LeaseGrant", &wire.LeaseGrantRequest{TTL: 6}, nil, errors.New("no"))
	must(t, tr.Close())
	got := c.lines()
	const call = "otelgrpc >etcdserverpb.KV/Do "
	var inner []string
	calls := 0
	for _, l := range got {
		if strings.HasPrefix(l, call) {
			calls++
			for _, part := range []string{"rpc.method=", "rpc.system.name=", `server.address="127.0.0.1"`, "server.port=2379", "rpc.response.status_code="} {
				if !strings.Contains(l, part) {
					t.Errorf("span %s does not contain %q", l, part)
				}
			}
			continue
		}
		if inside, ok := strings.CutPrefix(l, "etcd "); ok {
			inner = append(inner, strings.TrimPrefix(inside, "etcdserverpb.KV/Do>"))
		}
	}
	want := []string{
		"compact is_physical=true rev=7",
		`delete_range range_begin="d" range_end=""`,
		"lease_revoke id=9",
		`put key="bad` + "\uFFFD" + ` utf8"`,
		`range range_begin="a" range_end="b" rev=0 limit=3 count_only=false keys_only=true`,
		`txn compare_first_key="c" success_first_key="p" success_first_type="txn" success_first_lease=5 compare_len=2 success_len=2 failure_len=0 read_only=false`,
		"etcdserverpb.Lease/LeaseGrant>lease_grant id=0 ttl=6", // refused
		"etcdserverpb.Lease/LeaseGrant>lease_grant id=77 ttl=5",
	}
	if calls != 7 || !slices.Equal(inner, want) {
		t.Errorf("%d calls and\n%s\nwant\n%s", calls, strings.Join(inner, "\n"), strings.Join(want, "\n"))
	}
	resource := c.got[0].Resource.String()
	for _, part := range []string{"service.name", "svc", "service.instance.id", "one"} {
		if !strings.Contains(resource, part) {
			t.Errorf("resource %s does not contain %q", resource, part)
		}
	}
}

// TestCallerDecides checks that with a sampling rate of 0, spans are created only for callers that are
// tracing, and that these spans are children of the caller's span.
func TestCallerDecides(t *testing.T) {
	c := newCollector(t)
	tr, _ := newTracing(t, c.listener.Addr().String(), 0)
	for _, ctx := range []context.Context{
		callContext(),
		callContext("traceparent", "00-0102030405060708090a0b0c0d0e0f10-0102030405060708-01"),
		callContext("traceparent", "00-0102030405060708090a0b0c0d0e0f10-0102030405060708-00"), // unsampled
		callContext("traceparent", "nonsense"),
	} {
		made(tr, ctx, "/etcdserverpb.KV/Do", &wire.LeaseRevokeRequest{ID: 1}, nil, nil)
	}
	must(t, tr.Close())
	got := c.lines()
	if len(got) != 2 || !strings.HasPrefix(got[0], "etcd etcdserverpb.KV/Do>lease_revoke") ||
		!strings.HasPrefix(got[1], "otelgrpc caller>etcdserverpb.KV/Do") {
		t.Errorf("spans = %q, want the lease_revoke span and then the RPC span under the caller's", got)
	}
}

func TestSpansOfStreams(t *testing.T) {
	c := newCollector(t)
	tr, _ := newTracing(t, c.listener.Addr().String(), 1e6)
	watches := tr.Begin(callContext(), "/etcdserverpb.Watch/Watch")
	for _, key := range []string{"w0", "refused", "w2"} {
		watches.Request(&wire.WatchCreateRequest{Key: []byte(key), RangeEnd: []byte{0}})
	}
	for _, m := range []*wire.WatchResponse{
		{WatchID: 0, Created: true},
		{WatchID: 0, Events: [][]byte{{}}},
		{WatchID: -1, Created: true, Canceled: true},
		{WatchID: 2, Created: true},
		{WatchID: 0, Canceled: true},
	} {
		watches.Response(m.AppendBody(nil))
	}
	watches.End(context.Canceled)
	watches.Request(&wire.WatchCreateRequest{Key: []byte("late")})
	leases := tr.Begin(callContext(), "/etcdserverpb.Lease/LeaseKeepAlive")
	leases.Request(&wire.LeaseKeepAliveRequest{ID: 4})
	leases.Response(wire.AppendLeaseKeepAliveResponse(nil, wire.ResponseHeader{}, 4, 5))
	leases.Request(&wire.LeaseKeepAliveRequest{ID: 5}) // never answered
	leases.End(errors.New("lost"))
	made(tr, callContext(), "/etcdserverpb.KV/RangeStream", &wire.RangeRequest{Key: []byte("k")}, nil, nil)
	must(t, tr.Close())
	var inner []string
	for _, l := range c.lines() {
		if rest, ok := strings.CutPrefix(l, "etcd etcdserverpb."); ok {
			inner = append(inner, rest)
		}
	}
	want := []string{
		`KV/RangeStream>range_streaming range_begin="k" range_end="" rev=0 limit=0 count_only=false`,
		"Lease/LeaseKeepAlive>lease_renew id=4",
		"Lease/LeaseKeepAlive>lease_renew id=5",
		`Watch/Watch>watch key="w0" range_end="" start_rev=0 progress_notify=false prev_kv=false fragment=false`,
		`Watch/Watch>watch key="w2" range_end="" start_rev=0 progress_notify=false prev_kv=false fragment=false`,
	}
	if !slices.Equal(inner, want) {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(inner, "\n"), strings.Join(want, "\n"))
	}
}

// TestNoCollector checks that calls still work without a collector, and that Close returns promptly.
func TestNoCollector(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0") // accepted by the kernel, never answered
	must(t, err)
	defer l.Close()
	tr, logs := newTracing(t, l.Addr().String(), 1e6)
	key := []byte(strings.Repeat("k", 1<<20))
	for range 5000 { // more than the queue holds
		made(tr, callContext(), "/etcdserverpb.KV/Put", &wire.PutRequest{Key: key}, nil, nil)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		if err := tr.Close(); err == nil {
			t.Log("the spans went somewhere")
		}
	}()
	select {
	case <-ended:
	case <-time.After(30 * time.Second):
		t.Fatal("Close has not returned after 30s")
	}
	if logs.FilterLevelExact(zapcore.ErrorLevel).Len() > 0 {
		t.Errorf("log = %v, want no errors", logs.All())
	}
}

func TestExportFailuresAreToldOnce(t *testing.T) {
	core, logs := observer.New(zapcore.DebugLevel)
	failing := &failingExporter{err: errors.New("no collector")}
	e := &loggedExporter{SpanExporter: failing, logger: zap.New(core)}
	for range 3 {
		must(t, e.ExportSpans(context.Background(), make(spans, 2)))
	}
	failing.err = nil
	for range 2 {
		must(t, e.ExportSpans(context.Background(), make(spans, 2)))
	}
	var told []string
	for _, l := range logs.All() {
		told = append(told, l.Message)
	}
	if len(told) != 2 || logs.All()[1].ContextMap()["spans-lost"] != int64(6) {
		t.Errorf("got messages %q in log %v, want 2, the second with spans-lost = 6", told, logs.All())
	}
}

func TestTracingOff(t *testing.T) {
	var off *Tracing
	must(t, off.Close())
}

type spans = []sdktrace.ReadOnlySpan

type failingExporter struct{ err error }

func (e *failingExporter) ExportSpans(context.Context, spans) error { return e.err }
func (e *failingExporter) Shutdown(context.Context) error           { return nil }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
