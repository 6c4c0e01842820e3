package jsongateway

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"keelson/internal/base/errs"
	"keelson/internal/base/memory"
	"keelson/internal/server/caller"
)

// call is one HTTP request. Its responses, including their headers, are what the code that grpc-gateway generates
// would send for the same gRPC call.
type call struct {
	*Gateway
	route *route
	w     http.ResponseWriter
	r     *http.Request
	ctx   context.Context // has the metadata, and ends with the request
	in    requestReader

	written bool // a part of the response's body has been written
	broken  bool // a message was cut short, so nothing else may be written
}

// streamBytes is the cost of an open stream or a waiting call, beyond the goroutine that serves the HTTP request.
// Buffers for conversion are taken from a pool for each response, so an idle stream has none.
const streamBytes = 12 << 10

// grpcContentType is the only header of a gRPC response. If the call fails at once, it is a trailer instead.
var grpcContentType = metadata.Pairs("content-type", "application/grpc")

// serve serves a request for a route.
func (g *Gateway) serve(t *route, w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancelCause(r.Context())
	defer cancel(nil)
	c := &call{Gateway: g, route: t, w: w, r: r}
	g.track(c, cancel)
	defer g.untrack(c)
	if err := c.describeClient(ctx); err != nil {
		runtime.HTTPError(ctx, g.mux, marshaler, w, r, err)
		return
	}
	c.in = requestReader{gateway: g, schema: t.request, body: r.Body, length: r.ContentLength}
	c.in.ctx, c.in.held = c.ctx, newArrival(ctx)
	if t.kind != unary {
		account := memory.FromContext(ctx)
		account.Add(memory.Requests, memory.Resident(streamBytes))
		defer account.Add(memory.Requests, -memory.Resident(streamBytes))
	}
	if t.kind == bidiStream {
		c.serveBidi()
	} else {
		c.serveSingle()
	}
	if c.broken { // the client must not take the response for complete
		panic(http.ErrAbortHandler)
	}
}

// describeClient sets the call's context, with the metadata that the request's headers stand for.
func (c *call) describeClient(ctx context.Context) error {
	ctx, err := runtime.AnnotateContext(ctx, c.mux, c.r, c.route.method)
	if err != nil {
		return err
	}
	md, _ := metadata.FromOutgoingContext(ctx)
	if md == nil {
		md = metadata.MD{}
	}
	// In etcd a JSON client's certificate never names its user, because the gateway makes the call with its own
	// certificate. Here the services see the client's certificate, and this key makes them ignore it.
	if len(md[caller.MetaGateway]) == 0 {
		md[caller.MetaGateway] = []string{"*/*"}
	}
	md["user-agent"] = c.r.Header["User-Agent"]
	// The outgoing metadata is cleared so that it cannot leak into a call that the services make.
	c.ctx = metadata.NewIncomingContext(metadata.NewOutgoingContext(ctx, nil), md)

	if account := memory.FromContext(ctx); account.NeedsIdentity() {
		if name, ok := c.cfg.Identify(caller.FromContext(c.ctx)); ok {
			account.Identify(name)
		}
	}
	return nil
}

// serveSingle serves a method that takes one request.
func (c *call) serveSingle() {
	defer c.in.close()
	request, err := c.in.only()
	if err != nil {
		c.writeError(status.Error(codes.InvalidArgument, err.Error()), nil)
		return
	}
	c.in.held.arrived()
	// The service's reservations and those for converting its response must not wait for each other.
	c.ctx = memory.WithRequest(c.ctx, memory.Reserve(c.ctx, memory.Responses))
	if err := c.checkStart(); err != nil {
		c.writeError(err, nil)
		return
	}
	err = c.checkSize(request)
	switch {
	case c.route.kind == serverStream && err == nil:
		c.endStream(c.cfg.Services.Stream(c.ctx, c.route.method, request, func(r caller.Response) error {
			return c.writeLine(r, true)
		}))
	case c.route.kind == serverStream:
		c.endStream(err)
	case err == nil:
		c.invoke(request)
	default:
		c.fail(err, nil)
	}
}

// checkStart returns the error of a call that grpc-go would not even start: its deadline has passed, or its token
// cannot be sent as metadata. AnnotateContext drops other such values.
func (c *call) checkStart() error {
	if err := c.ended(); err != nil {
		return err
	}
	for _, token := range c.r.Header["Authorization"] {
		if strings.ContainsFunc(token, func(r rune) bool { return r < ' ' || r > '~' }) {
			return status.Error(codes.Internal,
				`header key "authorization" contains value with non-printable ASCII characters`)
		}
	}
	return nil
}

// ended returns the status for the end of the call's context, or nil if the context has not ended.
func (c *call) ended() error {
	if cause := context.Cause(c.ctx); errors.Is(cause, errs.ErrStopped) {
		return c.cfg.Status(cause)
	}
	return status.FromContextError(c.ctx.Err()).Err()
}

// checkSize returns gRPC's error for a request that is too large.
func (c *call) checkSize(request []byte) error {
	if len(request) > c.cfg.MaxMessageBytes {
		return status.Errorf(codes.ResourceExhausted, "grpc: received message larger than max (%d vs. %d)",
			len(request), c.cfg.MaxMessageBytes)
	}
	return nil
}

// invoke calls a unary method and writes its response.
func (c *call) invoke(request []byte) {
	response, trailer, err := c.cfg.Services.Invoke(c.ctx, c.route.method, request)
	if err != nil {
		c.fail(err, trailer)
		return
	}
	defer response.Release()
	if size := len(response.Encoded()); size > smallBytes {
		held := newHolding(c.ctx, memory.Responses)
		defer held.close()
		held.add(size)
	}
	header := c.w.Header()
	wantsTrailers := strings.Contains(strings.ToLower(c.r.Header.Get("Te")), "trailers")
	if wantsTrailers {
		header.Set("Transfer-Encoding", "chunked")
		for name := range trailer {
			header.Add("Trailer", http.CanonicalHeaderKey(runtime.MetadataTrailerPrefix+name))
		}
	}
	if err := c.write(response, false); err != nil && !c.written {
		c.fail(err, nil)
		return
	}
	if wantsTrailers {
		for name, values := range trailer {
			header[http.CanonicalHeaderKey(runtime.MetadataTrailerPrefix+name)] = values
		}
	}
}

// fail writes the error of a unary call.
func (c *call) fail(err error, trailer metadata.MD) {
	if ended := c.ended(); ended != nil { // a gRPC client would have given up without waiting for the server
		c.writeError(ended, nil)
		return
	}
	c.writeError(err, metadata.Join(grpcContentType, trailer))
}

// writeError writes a status as the whole response.
func (c *call) writeError(err error, trailer metadata.MD) {
	ctx := runtime.NewServerMetadataContext(c.r.Context(), runtime.ServerMetadata{TrailerMD: trailer})
	runtime.HTTPError(ctx, c.mux, marshaler, c.w, c.r, err)
}

// serveBidi serves a method that takes any number of requests.
func (c *call) serveBidi() {
	if err := c.checkStart(); err != nil {
		c.writeError(err, nil)
		return
	}
	stream, err := c.cfg.Services.Open(c.ctx, c.route.method, c.abort)
	if err != nil {
		c.endStream(err)
		return
	}
	closeStream := sync.OnceFunc(stream.Close)
	defer closeStream()
	if request, ok := c.in.peekOnly(); ok { // most streams have one request, which needs no goroutine
		stream.CloseSend(c.forward(stream, request))
	} else {
		// As in etcd, this goroutine may be blocked in a read until the server closes the body.
		go c.forwardAll(stream)
	}
	for err == nil {
		var response caller.Response
		response, err = stream.Recv()
		if err == nil {
			err = c.writeLine(response, false)
		}
		if err == nil && !stream.Ready() {
			err = c.flush()
		}
	}
	closeStream() // the client may never read the error
	c.endStream(err)
}

// forwardAll passes the client's requests to a stream. As in etcd, invalid JSON ends only the requests.
func (c *call) forwardAll(stream caller.Stream) {
	defer c.in.close()
	account := memory.FromContext(c.ctx)
	account.Add(memory.Requests, memory.Resident(caller.GoroutineBytes))
	defer account.Add(memory.Requests, -memory.Resident(caller.GoroutineBytes))
	for {
		request, err := c.in.next()
		if err != nil {
			stream.CloseSend(nil)
			return
		}
		c.in.held.arrived()
		if err := c.forward(stream, request); err != nil {
			stream.CloseSend(err)
			return
		}
	}
}

func (c *call) forward(stream caller.Stream, request []byte) error {
	if err := c.checkSize(request); err != nil {
		return err
	}
	return stream.Send(request)
}

// abort makes a blocked write fail.
func (c *call) abort() {
	if s, ok := c.w.(*socket); ok {
		s.cancel()
		return
	}
	_ = http.NewResponseController(c.w).SetWriteDeadline(time.Unix(1, 0)) // fails only if the connection is closed
}

// writeLine writes one response of a stream.
func (c *call) writeLine(r caller.Response, flush bool) error {
	if !c.written {
		c.w.Header().Set("Transfer-Encoding", "chunked")
	}
	if err := c.write(r, true); err != nil || !flush {
		return err
	}
	return c.flush()
}

func (c *call) flush() error { return http.NewResponseController(c.w).Flush() }

// endStream writes the line that reports the error of a stream, if there is an error.
func (c *call) endStream(err error) {
	if !c.written {
		c.w.Header().Set("Transfer-Encoding", "chunked")
	}
	if err == nil || errors.Is(err, io.EOF) || c.broken {
		return
	}
	err = cmp.Or(c.ended(), err)
	if !c.written {
		c.w.Header().Set("Content-Type", jsonContentType[0])
		c.w.WriteHeader(runtime.HTTPStatusFromCode(status.Code(err)))
	}
	runtime.HTTPStreamError(c.ctx, c.mux, marshaler, c.w, c.r, err)
	_, _ = io.WriteString(c.w, "\n") // fails only if the client has disconnected
}
