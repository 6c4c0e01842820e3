package observability

import (
	"context"
	"sync"
	"unicode/utf8"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"keelson/internal/base/wire"
)

// TracedCall holds the span of one RPC and the spans of its requests. A request's span ends when the
// response is sent, and a watcher's span ends when the watcher is canceled. Any remaining spans end
// with the RPC. Request and Response may be called concurrently.
type TracedCall struct {
	t      *Tracing
	ctx    context.Context // carries the span of the call
	method string
	// sampled reports whether spans are recorded. The decision applies to the whole RPC.
	sampled bool

	mu struct {
		sync.Mutex
		over bool // the RPC has ended, although its receiving goroutine may still be running
		// waiting holds the spans of requests that have no response yet, oldest first. Responses are sent
		// in the order of the requests.
		waiting []trace.Span
		// watchers holds the spans of active watchers, by watch ID.
		watchers map[int64]trace.Span
	}
}

// Methods whose spans need special handling.
const (
	methodWatch       = "/etcdserverpb.Watch/Watch"
	methodRangeStream = "/etcdserverpb.KV/RangeStream"
	methodLeaseGrant  = "/etcdserverpb.Lease/LeaseGrant"
)

// Begin starts the span of a call. ctx carries the client's peer information and its metadata, which may
// identify the caller's span.
func (t *Tracing) Begin(ctx context.Context, method string) *TracedCall {
	ctx = t.calls.TagRPC(ctx, &stats.RPCTagInfo{FullMethodName: method})
	if p, ok := peer.FromContext(ctx); ok && p.LocalAddr != nil {
		t.calls.HandleRPC(ctx, &stats.InHeader{FullMethod: method, LocalAddr: p.LocalAddr})
	}
	return &TracedCall{t: t, ctx: ctx, method: method, sampled: trace.SpanFromContext(ctx).IsRecording()}
}

// Request starts the span of a request, if etcd creates one for that kind of request.
func (c *TracedCall) Request(req any) {
	if !c.sampled {
		return // the trace is not recorded, so avoid computing the attributes
	}
	name, about := describe(req)
	if r, ok := req.(*wire.RangeRequest); ok && c.method == methodRangeStream {
		name, about = "range_streaming", describeRange(r)
	}
	if name == "" {
		return
	}
	if c.t.hideKeys {
		about = withoutKeys(about)
	}
	_, span := c.t.requests.Start(c.ctx, name, trace.WithAttributes(about...))
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.mu.over { // otherwise the span would never end
		c.mu.waiting = append(c.mu.waiting, span)
	}
}

// Response inspects an encoded message that is about to be sent. The message is either the response to
// the oldest waiting request or a notification for a watcher.
func (c *TracedCall) Response(message []byte) {
	if !c.sampled {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.method == methodWatch {
		c.watchResponseLocked(message)
		return
	}
	span := c.oldestLocked()
	if span == nil {
		return
	}
	if c.method == methodLeaseGrant { // the server may have chosen the ID
		span.SetAttributes(attribute.Int64("id", int64(number(message, leaseID))))
	}
	span.End()
}

func (c *TracedCall) watchResponseLocked(message []byte) {
	created, canceled := number(message, watchCreated) != 0, number(message, watchCanceled) != 0
	id := int64(number(message, watchID))
	switch {
	case created:
		// As in etcd, the span of a rejected watcher is never ended, so it is never exported.
		if span := c.oldestLocked(); span != nil && !canceled {
			if c.mu.watchers == nil {
				c.mu.watchers = map[int64]trace.Span{}
			}
			c.mu.watchers[id] = span
		}
	case canceled:
		if span := c.mu.watchers[id]; span != nil {
			span.End()
			delete(c.mu.watchers, id)
		}
	}
}

// oldestLocked removes and returns the oldest waiting span, or nil if there is none.
func (c *TracedCall) oldestLocked() trace.Span {
	if len(c.mu.waiting) == 0 {
		return nil
	}
	span := c.mu.waiting[0]
	c.mu.waiting = c.mu.waiting[1:]
	return span
}

// End ends the span of the call and the open spans of its requests. err is the status for the
// client.
func (c *TracedCall) End(err error) {
	c.mu.Lock()
	c.mu.over = true
	if c.method != methodWatch {
		for _, span := range c.mu.waiting {
			span.End()
		}
	}
	for _, span := range c.mu.watchers {
		span.End()
	}
	c.mu.waiting, c.mu.watchers = nil, nil
	c.mu.Unlock()
	if st := status.Convert(err); !utf8.ValidString(st.Message()) { // the span includes the message
		err = status.Error(st.Code(), printable([]byte(st.Message())))
	}
	c.t.calls.HandleRPC(c.ctx, &stats.End{Error: err})
}

// Fields of etcdserverpb.WatchResponse and LeaseGrantResponse.
const (
	watchID       protowire.Number = 2
	watchCreated  protowire.Number = 3
	watchCanceled protowire.Number = 4
	leaseID       protowire.Number = 2
)

// number returns a numeric field of a message that this program encoded, or 0 if
// the field is absent.
func number(message []byte, field protowire.Number) uint64 {
	for len(message) > 0 {
		num, typ, n := protowire.ConsumeTag(message)
		if n < 0 {
			return 0
		}
		message = message[n:]
		if num == field && typ == protowire.VarintType {
			v, _ := protowire.ConsumeVarint(message)
			return v
		}
		n = protowire.ConsumeFieldValue(num, typ, message)
		if n < 0 {
			return 0
		}
		message = message[n:]
	}
	return 0
}
