package e2e

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	collectorpb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// collector is an OpenTelemetry collector. It keeps the names, parents and services of spans.
type collector struct {
	collectorpb.UnimplementedTraceServiceServer
	mu       sync.Mutex
	names    map[string]string // by span ID
	parents  map[string]string // IDs
	traces   map[string]string // by span ID
	services map[string]bool
}

func startCollector(t *testing.T) (c *collector, address string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c = &collector{
		names:    map[string]string{},
		parents:  map[string]string{},
		traces:   map[string]string{},
		services: map[string]bool{},
	}
	s := grpc.NewServer()
	collectorpb.RegisterTraceServiceServer(s, c)
	go s.Serve(l)
	t.Cleanup(s.Stop)
	return c, l.Addr().String()
}

func (c *collector) Export(
	_ context.Context,
	r *collectorpb.ExportTraceServiceRequest,
) (*collectorpb.ExportTraceServiceResponse, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, from := range r.ResourceSpans {
		about := ""
		for _, a := range from.Resource.Attributes {
			about += a.Key + "=" + a.Value.GetStringValue() + " "
		}
		c.services[about] = true
		for _, scope := range from.ScopeSpans {
			for _, span := range scope.Spans {
				id := string(span.SpanId)
				c.names[id], c.parents[id], c.traces[id] = span.Name, string(span.ParentSpanId), string(span.TraceId)
			}
		}
	}
	return &collectorpb.ExportTraceServiceResponse{}, nil
}

// paths returns the spans of a trace, each with the names of its parents.
func (c *collector) paths(traceID string) (out []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.names {
		if c.traces[id] != traceID {
			continue
		}
		path := c.names[id]
		for up := c.parents[id]; up != ""; up = c.parents[up] {
			name := c.names[up]
			if name == "" {
				name = "caller"
			}
			path = name + " > " + path
		}
		out = append(out, path)
	}
	slices.Sort(out)
	return out
}

// TestTracing checks that a call's spans are children of the client's span, and that all of them have been
// exported by the time the member stops.
func TestTracing(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	c, address := startCollector(t)
	m := startMember(t, "--enable-distributed-tracing", "--distributed-tracing-address="+address,
		"--distributed-tracing-service-name=shop", "--distributed-tracing-instance-id=m0")
	m.awaitLine(`"distributed tracing setup enabled"`)
	cli := m.client()
	sampled := "00-0102030405060708090a0b0c0d0e0f10-0102030405060708-01"
	ctx := metadata.AppendToOutgoingContext(context.Background(), "traceparent", sampled)
	if _, err := cli.Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	if _, err := cli.Get(ctx, "k"); err != nil {
		t.Fatal(err)
	}
	if _, err := cli.Txn(ctx).Then(clientv3.OpGet("k")).Commit(); err != nil {
		t.Fatal(err)
	}
	lease, err := cli.Grant(ctx, 60)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := cli.KeepAliveOnce(ctx, lease.ID); err != nil {
		t.Fatal(err)
	}
	watching, cancel := context.WithCancel(ctx)
	if r := <-cli.Watch(watching, "k", clientv3.WithCreatedNotify()); !r.Created {
		t.Fatalf("first watch response is %+v, want a creation notice", r)
	}
	cancel()
	if _, err := cli.Delete(context.Background(), "k"); err != nil { // not sampled
		t.Fatal(err)
	}
	m.terminate()
	want := []string{
		"caller > etcdserverpb.KV/Put", "caller > etcdserverpb.KV/Put > put",
		"caller > etcdserverpb.KV/Range", "caller > etcdserverpb.KV/Range > range",
		"caller > etcdserverpb.KV/Txn", "caller > etcdserverpb.KV/Txn > txn",
		"caller > etcdserverpb.Lease/LeaseGrant", "caller > etcdserverpb.Lease/LeaseGrant > lease_grant",
		"caller > etcdserverpb.Lease/LeaseKeepAlive", "caller > etcdserverpb.Lease/LeaseKeepAlive > lease_renew",
		"caller > etcdserverpb.Watch/Watch", "caller > etcdserverpb.Watch/Watch > watch",
	}
	got := c.paths("\x01\x02\x03\x04\x05\x06\x07\x08\x09\x0a\x0b\x0c\x0d\x0e\x0f\x10")
	if !slices.Equal(got, want) {
		t.Errorf("spans\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.names) != len(want) || !c.services["service.instance.id=m0 service.name=shop "] {
		t.Errorf("got %d span names from services %v, want %d from instance m0 of shop",
			len(c.names), c.services, len(want))
	}
}

// TestTracingWithoutCollector checks that a member serves and stops even if the collector is unreachable.
func TestTracingWithoutCollector(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(
		t,
		"--enable-distributed-tracing",
		"--distributed-tracing-address="+freeAddr(t),
		"--distributed-tracing-sampling-rate=1000000",
	)
	cli := m.client()
	for range 100 {
		if _, err := cli.Put(context.Background(), "k", "v"); err != nil {
			t.Fatal(err)
		}
	}
	m.terminate()
	if log := m.Log.String(); strings.Contains(log, `"level":"error"`) {
		t.Errorf("the member logged an error:\n%s", log)
	}
}
