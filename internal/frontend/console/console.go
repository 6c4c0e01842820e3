package console

import (
	"context"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
)

// Cluster makes calls with the rights of one user. Its own calls go to any one member.
type Cluster interface {
	grpc.ClientConnInterface
	// Members returns the members without asking a quorum. The header names the member that answered.
	Members(context.Context) (*pb.MemberListResponse, error)
	// Member returns a connection to one member, for the methods that IsMemberMethod names.
	Member(*pb.Member) grpc.ClientConnInterface
}

// Login is an authenticated user.
type Login struct {
	User    string // "" without a name
	Cluster Cluster
	// Valid reports whether the user may still use the console. nil: always.
	Valid func() bool
}

// Host has the ways to sign in other than a code.
type Host interface {
	// Anonymous returns the login for a request without a session, nil if it has to sign in.
	Anonymous(*http.Request) *Login
	// TakesPasswords reports whether SignIn may be called.
	TakesPasswords() bool
	// SignIn checks a password. Its errors are those of etcd's Authenticate.
	SignIn(ctx context.Context, user, password string) (*Login, error)
	// HasName reports whether a host name is one of this server.
	HasName(string) bool
}

// Config is what a Console is built from.
type Config struct {
	Name  string // of the cluster; "": its ID
	Write bool   // allows changes
	Host  Host   // nil: only codes sign in, and the only host name is localhost
	// CodeUsed is called after a code has signed in. May be nil.
	CodeUsed func()
	Clock    clock.Clock
	Logger   *zap.Logger
	// Guard recovers panics of requests and of the goroutines that they start. It may be nil.
	Guard *lifecycle.Guard
}

// guardTask names the console in the log line about a panic.
const guardTask = "console"

const (
	maxRequests = 32
	maxStreams  = 64
	// memberTimeout is how long a page waits for one member.
	memberTimeout = time.Second
	// requestTimeout limits a request of a page, longTimeout one that visits all keys.
	requestTimeout = 15 * time.Second
	longTimeout    = 5 * time.Minute
)

// Console serves the pages and their requests.
type Console struct {
	cfg               Config
	files             *files
	routes            map[string]route
	sessions          *sessions
	failures          failures
	known             lastKnown
	requests, streams *slots
	// decoding is held while a value is decoded. A hostile one can take 200 MB.
	decoding sync.Mutex
}

// New returns a Console.
func New(cfg Config) *Console {
	c := &Console{
		cfg: cfg, files: loadFiles(), sessions: newSessions(cfg.Clock),
		requests: newSlots(maxRequests), streams: newSlots(maxStreams),
	}
	c.routes = c.allRoutes()
	return c
}

// NewCode returns a code for the link /#c=CODE. It signs in once, within the given time.
func (c *Console) NewCode(l *Login, within time.Duration) string {
	return c.sessions.newCode(l, within)
}

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
	"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// ServeHTTP implements http.Handler.
func (c *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.cfg.Guard.Handler(guardTask, http.HandlerFunc(c.serve)).ServeHTTP(w, r)
}

func (c *Console) serve(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Cache-Control", "no-store")
	name, isAPI := strings.CutPrefix(r.URL.Path, "/api/")
	switch {
	case !c.isOwnHost(r.Host):
		http.Error(
			w,
			"The console does not know this host name. Use an IP address, localhost, or a name of the member's certificate or of --advertise-client-urls.",
			http.StatusMisdirectedRequest,
		)
	case !isAPI:
		c.files.serve(w, r)
	case !isFromOwnPage(r):
		http.Error(
			w,
			"Only the console's pages may use this path. Scripts use /v3/ and /keelson/v1/ on the client port.",
			http.StatusForbidden,
		)
	default:
		c.serveAPI(w, r, name)
	}
}

// isOwnHost refuses DNS rebinding: a foreign name that resolves to this server.
func (c *Console) isOwnHost(hostPort string) bool {
	name := (&url.URL{Host: hostPort}).Hostname()
	_, err := netip.ParseAddr(name)
	return err == nil || name == "localhost" || c.cfg.Host != nil && c.cfg.Host.HasName(name)
}

// isFromOwnPage refuses cross-site requests.
func isFromOwnPage(r *http.Request) bool {
	origin := "http://" + r.Host
	if r.TLS != nil {
		origin = "https://" + r.Host
	}
	return r.Method == http.MethodPost && r.Header.Get("X-Keelson-Console") == "1" && r.Header.Get("Origin") == origin
}
