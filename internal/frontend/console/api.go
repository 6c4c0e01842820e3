package console

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net/http"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/memory"
)

// routeKind determines what a request requires and how long it may take.
type routeKind int

const (
	reads     routeKind = iota // requires a session
	readsLong                  // like the reads kind, but limited by longTimeout
	streams                    // like the reads kind, but runs until the page is closed
	writes                     // requires a session and Config.Write
	public                     // requires no session
)

// route serves POST /api/NAME. A handler that returns nil, nil has written the response itself.
type route struct {
	kind  routeKind
	bytes int // estimate of the memory that a request needs, without its body
	serve func(ctx context.Context, x *call, body []byte) (any, error)
}

func (c *Console) allRoutes() map[string]route {
	return map[string]route{
		"login":       newRoute(public, c.login),
		"logout":      newRoute(reads, c.logout),
		"overview":    newRoute(reads, c.overview),
		"series":      newRoute(reads, c.series),
		"status":      newRoute(reads, statusOfMembers),
		"backups":     newRoute(reads, backups),
		"count":       newRoute(reads, countKeys),
		"tree":        newRoute(reads, tree).large(),
		"search":      newRoute(reads, search).large(),
		"key":         newRoute(reads, c.readKey).large(),
		"history":     newRoute(reads, c.history).large(),
		"watch":       newRoute(streams, c.watch).large(),
		"usage":       newRoute(readsLong, spaceUsage).large(),
		"load":        newRoute(reads, load),
		"leases":      newRoute(reads, leases).large(),
		"users":       newRoute(reads, users).large(),
		"preview":     newRoute(reads, previewDelete).large(),
		"delete":      newRoute(writes, deleteKeys).large(),
		"put":         newRoute(writes, put),
		"deleted":     newRoute(reads, c.previewRestore).large(),
		"restore":     newRoute(writes, restore).large(),
		"compact":     newRoute(writes, compact),
		"disarm":      newRoute(writes, disarm),
		"move-leader": newRoute(writes, moveLeader),
	}
}

// Paths returns the sorted names of all routes under /api/.
func Paths() []string { return slices.Sorted(maps.Keys(new(Console).allRoutes())) }

func newRoute[Request any](kind routeKind, handler func(context.Context, *call, Request) (any, error)) route {
	return route{kind, smallRequestBytes, func(ctx context.Context, x *call, body []byte) (any, error) {
		var q Request
		if err := json.Unmarshal(body, &q); err != nil {
			return nil, badRequest(err.Error())
		}
		return handler(ctx, x, q)
	}}
}

// none is an empty request or response.
type none struct{}

// call is the state of one API request.
type call struct {
	*session // nil only on a public route
	w        http.ResponseWriter
	r        *http.Request
	now      func() time.Time
	// memberTimeout is how long askEach waits for the members.
	memberTimeout time.Duration
	guard         *lifecycle.Guard
	memory        *memory.Reservation // held until the response has been sent
}

// guarded wraps a function that the request runs on another goroutine, so that a panic becomes an
// error.
func (x *call) guarded(f func() error) func() error {
	return func() error { return x.guard.Do(guardTask, f) }
}

func (x *call) kv() pb.KVClient { return pb.NewKVClient(x.Cluster) }
func (x *call) operations() keelsonv1.OperationsClient {
	return keelsonv1.NewOperationsClient(x.Cluster)
}

const (
	maxBodyBytes       = 8 << 20 // the largest key or value, with escapes
	maxPublicBodyBytes = 4 << 10
)

func (c *Console) serveAPI(w http.ResponseWriter, r *http.Request, name string) {
	w.Header().Set("Content-Type", "application/json")
	x := &call{session: c.sessionOf(r), w: w, r: r, now: c.cfg.Clock.Now, memberTimeout: memberTimeout}
	x.guard = c.cfg.Guard
	x.identify()
	x.memory = memory.Reserve(r.Context(), memory.Requests)
	defer x.memory.Close()
	x.finish(c.run(x, name))
}

// finish sends err if it is not nil, and the response otherwise.
func (x *call) finish(response any, err error) {
	if err != nil {
		e := asAPIError(err)
		x.w.WriteHeader(e.status)
		response = map[string]any{"error": e}
	}
	if response != nil {
		_ = x.send(response) // fails only if the browser has disconnected
	}
}

// send writes one line of JSON. A browser that does not read the line in time is disconnected.
func (x *call) send(response any) error {
	rc := http.NewResponseController(x.w)
	_ = rc.SetWriteDeadline(x.now().Add(requestTimeout))
	if err := json.NewEncoder(x.w).Encode(response); err != nil {
		return err
	}
	return rc.Flush()
}

func (c *Console) run(x *call, name string) (any, error) {
	rt, exists := c.routes[name]
	switch {
	case x.session == nil && rt.kind != public:
		return nil, signInError("Your session has ended.")
	case !exists:
		return nil, &apiError{http.StatusNotFound, "failed", "The console does not recognize this request. Reload the page."}
	case rt.kind == writes && !c.cfg.Write:
		return nil, &apiError{http.StatusForbidden, "read-only", "This console is read-only."}
	}
	timeout, bodyBytes := requestTimeout, int64(maxBodyBytes)
	switch rt.kind {
	case readsLong:
		timeout = longTimeout
	case streams:
		timeout = sessionLife
	case public:
		bodyBytes = maxPublicBodyBytes
	}
	ctx, cancel := context.WithTimeout(memory.WithRequest(x.r.Context(), x.memory), timeout)
	defer cancel()
	if err := x.reserve(ctx, rt, bodyBytes); err != nil {
		return nil, err
	}
	body, err := readBody(x, bodyBytes)
	if err != nil {
		return nil, badRequest(err.Error())
	}
	response, err := rt.serve(ctx, x, body)
	if rt.kind == writes {
		c.cfg.Logger.Info("change through the console", zap.String("request", name), zap.String("user", x.User),
			zap.String("remote-addr", x.r.RemoteAddr), zap.Error(err))
	}
	return response, err
}

// readBody reads the body of a request within requestTimeout.
func readBody(x *call, limit int64) ([]byte, error) {
	rc := http.NewResponseController(x.w) // test recorders have no deadlines
	_ = rc.SetReadDeadline(x.now().Add(requestTimeout))
	body, err := io.ReadAll(http.MaxBytesReader(x.w, x.r.Body, limit))
	if err == nil {
		_ = rc.SetReadDeadline(time.Time{})
	}
	return body, err
}

// apiError is an error in the form that is sent to a page. The Failure component in web/ui.js renders each kind.
type apiError struct {
	status  int
	Kind    string `json:"kind"`
	Message string `json:"message"`
}

func (e *apiError) Error() string { return e.Message }

func badRequest(text string) error  { return &apiError{http.StatusBadRequest, "failed", text} }
func signInError(text string) error { return &apiError{http.StatusUnauthorized, "sign-in", text} }
func busyError(text string) error   { return &apiError{http.StatusTooManyRequests, "failed", text} }

// asAPIError classifies an error. A feature that the cluster lacks or has disabled is not a failure,
// so it is reported with status 200.
func asAPIError(err error) *apiError {
	var e *apiError
	if err == nil || errors.As(err, &e) {
		return e
	}
	s := status.Convert(err)
	switch code := s.Code(); {
	case isDenied(err):
		return &apiError{http.StatusForbidden, "denied", s.Message()}
	case code == codes.Unimplemented:
		return &apiError{http.StatusOK, "needs-keelson", s.Message()}
	case code == codes.FailedPrecondition:
		return &apiError{http.StatusOK, "off", s.Message()}
	case code == codes.Unavailable || code == codes.DeadlineExceeded || errors.Is(err, context.DeadlineExceeded):
		return &apiError{http.StatusServiceUnavailable, "unavailable", s.Message()}
	}
	return &apiError{http.StatusBadGateway, "failed", s.Message()}
}

// is reports whether err is the given etcd error. It compares the error messages, because etcd 3.5 sends
// some errors with a different code.
func is(err, etcdError error) bool {
	return err != nil && rpctypes.ErrorDesc(err) == rpctypes.ErrorDesc(etcdError)
}

func isDenied(err error) bool {
	return is(err, rpctypes.ErrGRPCPermissionDenied) || is(err, rpctypes.ErrGRPCUserEmpty)
}
