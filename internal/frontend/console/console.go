package console

import (
	"context"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
)

// Cluster makes gRPC calls with the permissions of one user. Calls on the Cluster itself may go to
// any member.
type Cluster interface {
	grpc.ClientConnInterface
	// Members lists the members without requiring a quorum. The header identifies the member that
	// responded.
	Members(context.Context) (*pb.MemberListResponse, error)
	// Member returns a connection to one member. It supports the methods that IsMemberMethod accepts.
	Member(*pb.Member) grpc.ClientConnInterface
	// Survey returns the reports of all members, for package diagnosis.
	Survey(context.Context) (*keelsonv1.SurveyResponse, error)
}

// Login is an authenticated user.
type Login struct {
	User    string // "" for an anonymous user
	Cluster Cluster
	// Valid reports whether the user may still use the console. If it is nil, the login stays valid.
	Valid func() bool
}

// Host provides the ways to sign in other than with a one-time code.
type Host interface {
	// Anonymous returns the login for a request without a session, or nil if the user must sign in.
	Anonymous(*http.Request) *Login
	// TakesPasswords reports whether SignIn may be called.
	TakesPasswords() bool
	// SignIn checks a password. It returns the same errors as etcd's Authenticate.
	SignIn(ctx context.Context, user, password string) (*Login, error)
	// HasName reports whether a host name belongs to this server.
	HasName(string) bool
}

// Config configures a Console.
type Config struct {
	Name  string // display name of the cluster; defaults to its ID
	Write bool   // allows changes to the cluster
	Host  Host   // if nil, users can sign in only with a code, and localhost is the only host name
	// CodeUsed is called after a user has signed in with a code. It may be nil.
	CodeUsed func()
	Clock    clock.Clock
	Logger   *zap.Logger
	// DecodeBytes limits the memory for decoding one Kubernetes object. An object that could need more is shown
	// undecoded. 0 selects the limit of package kubetypes, about 200 MB.
	DecodeBytes int
	// Guard recovers from panics in request handlers and in the goroutines that they start. It may be nil.
	Guard *lifecycle.Guard
}

// guardTask names the console in the log line about a panic.
const guardTask = "console"

const (
	// memberTimeout is how long a page waits for one member.
	memberTimeout = time.Second
	// requestTimeout limits an ordinary request, and longTimeout a request that scans all keys.
	requestTimeout = 15 * time.Second
	longTimeout    = 5 * time.Minute
)

// Console serves the pages and their requests.
type Console struct {
	cfg      Config
	files    *files
	routes   map[string]route
	sessions *sessions
	failures failures
}

// New returns a Console.
func New(cfg Config) *Console {
	c := &Console{cfg: cfg, files: loadFiles(), sessions: newSessions(cfg.Clock)}
	c.routes = c.allRoutes()
	return c
}

// NewCode returns a code for the sign-in link /#c=CODE. The code works once, and expires after the
// given duration.
func (c *Console) NewCode(l *Login, within time.Duration) string {
	return c.sessions.newCode(l, within)
}

const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; " +
	"img-src 'self' data:; connect-src 'self'; " +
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
			"The console does not know this host name. Use an IP address, localhost, "+
				"or a name from the member's certificate or --advertise-client-urls.",
			http.StatusMisdirectedRequest,
		)
	case !isAPI:
		c.files.serve(w, r)
	case !isFromOwnPage(r):
		http.Error(
			w,
			"Only the console's pages may use this path. Scripts should use /v3/ and /keelson/v1/ on the client port.",
			http.StatusForbidden,
		)
	default:
		c.serveAPI(w, r, name)
	}
}

// isOwnHost reports whether a Host header names this server. It defends against DNS rebinding, in
// which an attacker's name resolves to this server.
func (c *Console) isOwnHost(hostPort string) bool {
	name := (&url.URL{Host: hostPort}).Hostname()
	_, err := netip.ParseAddr(name)
	return err == nil || name == "localhost" || c.cfg.Host != nil && c.cfg.Host.HasName(name)
}

// isFromOwnPage reports whether a request comes from the console itself rather than another site.
func isFromOwnPage(r *http.Request) bool {
	origin := "http://" + r.Host
	if r.TLS != nil {
		origin = "https://" + r.Host
	}
	return r.Method == http.MethodPost && r.Header.Get("X-Keelson-Console") == "1" && r.Header.Get("Origin") == origin
}
