package jsongateway

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync"

	"github.com/gorilla/websocket"
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/server/caller"
)

// Services calls gRPC methods in process. It is implemented by *rpc.Local, which documents the methods.
type Services interface {
	Invoke(ctx context.Context, method string, request []byte) (_ caller.Response, trailer metadata.MD, _ error)
	Stream(ctx context.Context, method string, request []byte, send func(caller.Response) error) error
	Open(ctx context.Context, method string, abort func()) (caller.Stream, error)
}

// Config is the configuration of a Gateway. All fields are required.
type Config struct {
	Services Services
	// Status converts an error from reading a response to a gRPC status.
	Status func(error) error
	// Identify returns the name under which a client's memory is counted. It returns false if the client has yet to
	// prove who it is.
	Identify func(caller.Client) (name string, ok bool)
	// MaxMessageBytes is the server's limit for a gRPC message.
	MaxMessageBytes int
	Clock           clock.Clock
	Logger          *zap.Logger
}

// escapedBytes is the most bytes of JSON that one byte can require: base64 expands it by 4/3, and each
// character may be escaped as the six bytes \u00xx.
const escapedBytes = 8

// These options are etcd's JSON mapping. It uses the field names from the .proto files, omits zero values and
// ignores unknown fields.
var (
	marshalOptions   = protojson.MarshalOptions{UseProtoNames: true}
	unmarshalOptions = protojson.UnmarshalOptions{DiscardUnknown: true}
	marshaler        = &runtime.JSONPb{MarshalOptions: marshalOptions, UnmarshalOptions: unmarshalOptions}
)

// Gateway serves HTTP/JSON below /v3/ and /keelson/. The context of each request must describe its connection, as
// the contexts from packages httpserver and grpcserver do; see rpc.Local.
type Gateway struct {
	cfg    Config
	routes map[string]*route // by path
	// mux has the same routes. It serves whatever is not a plain POST to one of them, and formats errors.
	mux         *runtime.ServeMux
	objectLimit int // the longest JSON object in a request
	slots       slots

	ctx     context.Context // ends with Close
	stop    context.CancelFunc
	serving sync.WaitGroup // the requests

	mu struct {
		sync.Mutex
		closing bool // no more requests may be added to the serving group
		calls   map[*call]context.CancelCauseFunc
	}
}

// New returns a Gateway.
func New(c Config) (*Gateway, error) {
	routes, err := newRoutes()
	if err != nil {
		return nil, fmt.Errorf("gateway: %w", err)
	}
	g := &Gateway{cfg: c, routes: routes, objectLimit: escapedBytes * c.MaxMessageBytes, slots: newSlots()}
	g.mux = runtime.NewServeMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, marshaler))
	for path, t := range routes {
		serve := func(w http.ResponseWriter, r *http.Request, _ map[string]string) { g.serve(t, w, r) }
		if err := g.mux.HandlePath(http.MethodPost, path, serve); err != nil {
			return nil, fmt.Errorf("gateway: registering %s: %w", path, err)
		}
	}
	g.mu.calls = map[*call]context.CancelCauseFunc{}
	g.ctx, g.stop = context.WithCancel(context.Background())
	return g, nil
}

// ServeHTTP implements http.Handler.
func (g *Gateway) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if !g.begin() {
		http.Error(w, "etcdserver: server stopped", http.StatusServiceUnavailable)
		return
	}
	defer g.serving.Done()
	if websocket.IsWebSocketUpgrade(r) {
		g.serveSocket(w, r)
		return
	}
	g.dispatch(w, r)
}

// dispatch finds the route of a request and serves it.
func (g *Gateway) dispatch(w http.ResponseWriter, r *http.Request) {
	overridden := r.Header.Get("X-Http-Method-Override") != ""
	if t := g.routes[r.URL.Path]; t != nil && r.Method == http.MethodPost && !overridden {
		g.serve(t, w, r)
		return
	}
	if overridden && r.Header.Get("Content-Type") == "application/x-www-form-urlencoded" { // the mux reads the form
		form := g.newForm(r)
		defer form.held.close()
		r = r.WithContext(r.Context()) // a handler must not change the original
		r.Body = form
	}
	g.mux.ServeHTTP(w, r)
}

// begin registers a request, whose handler must then call serving.Done. It returns false after Close.
func (g *Gateway) begin() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.mu.closing {
		g.serving.Add(1)
	}
	return !g.mu.closing
}

func (g *Gateway) track(c *call, cancel context.CancelCauseFunc) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.calls[c] = cancel
}

func (g *Gateway) untrack(c *call) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.mu.calls, c)
}

// EndCalls makes all running calls and streams fail with errs.ErrStopped. Later requests are served.
func (g *Gateway) EndCalls() {
	g.mu.Lock()
	cancels := slices.Collect(maps.Values(g.mu.calls))
	g.mu.Unlock()
	for _, cancel := range cancels {
		cancel(errs.ErrStopped)
	}
}

// Close ends all calls and WebSockets, and waits until no request uses the services. Close the HTTP connections
// first, because a request may be waiting for its client. Later requests fail. Close may be called more than once.
func (g *Gateway) Close() {
	g.mu.Lock()
	g.mu.closing = true
	g.mu.Unlock()
	g.EndCalls()
	g.stop()
	g.serving.Wait()
}
