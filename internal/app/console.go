package app

import (
	"context"
	"net"
	"net/http"
	"time"

	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/errs"
	"keelson/internal/config"
	"keelson/internal/frontend/console"
	"keelson/internal/frontend/console/hosted"
	"keelson/internal/frontend/httpserver"
	"keelson/internal/server/caller"
	"keelson/internal/state/membership"
)

const (
	// consoleIdle is how long a browser connection may stay idle.
	consoleIdle = time.Minute
	// consoleCodeLife is how long the link printed by `etcdctl console --at` stays valid.
	consoleCodeLife = time.Minute
)

// webConsole is a node's web console. It also serves the calls that other members' consoles relay to this node.
type webConsole struct {
	ready   <-chan struct{}
	callers *caller.Resolver
	urls    []string // of the console's listeners
	host    *hosted.Host
	handler *console.Console // nil without --listen-console-urls
}

// newConsole creates the console. It cannot make calls until buildGRPC has run.
func (n *Node) newConsole() *webConsole {
	m := n.member
	c := &webConsole{ready: m.Server.Ready(), callers: m.Server.Callers(), host: &hosted.Host{
		Config: n.cfg, TLS: n.tls.client, Clock: n.out.Clock,
		Calls: &hosted.Calls{
			MemberID: m.ID(), ClusterID: m.r.clusterID, Members: m.r.machine.Members.All, Auth: m.r.machine.Auth,
			Peers: m.peers.HTTP, Logger: n.out.Logger,
			Serve: func(conn net.Conn) { n.grpc.ServeConn(conn) },
		},
	}}
	c.urls = n.cfg.Listen.Console.Strings()
	if len(n.cfg.Listen.Console) > 0 {
		cfg := console.Config{Write: n.cfg.ConsoleWrite, Host: c.host, Clock: n.out.Clock, Logger: n.out.Logger}
		cfg.DecodeBytes = int(m.plan.decoding)
		cfg.Guard = n.out.Metrics.Guard
		if token := n.cfg.Cluster.Token; token != config.Default().Cluster.Token {
			cfg.Name = token
		}
		c.handler = console.New(cfg)
	}
	return c
}

// consoleConns returns the limit on browser connections, which is deducted from the limit on client connections.
func (n *Node) consoleConns() int {
	if len(n.consoles) == 0 {
		return 0
	}
	return min(256, max(1, clientConns()/8))
}

// consoleHeaderBytes limits the headers of a request to the console, to the same size as with HTTP/2. A request that
// waits for memory cannot see that its client has gone, because the end of the connection comes after the unread
// headers. The limit keeps the work for such a request small.
const consoleHeaderBytes = 64 << 10

// serveConsole starts serving browsers. The member must be ready, because only then does it know whether users
// exist.
func (n *Node) serveConsole() error {
	if err := n.console.host.Check(); err != nil {
		return err
	}
	conns := httpserver.NewConns(n.consoleConns).EvictIdle(n.out.Clock)
	for _, b := range n.consoles {
		front := httpserver.FrontConfig{
			HTTP:           n.console.handler,
			IdleTimeout:    consoleIdle,
			MaxHeaderBytes: consoleHeaderBytes,
			Memory:         n.member.Memory,
			Clock:          n.out.Clock,
			Logger:         n.out.Logger,
		}
		if b.secure {
			front.Secure = &httpserver.Secure{
				Config:   n.tls.client.ServerForBrowsers(),
				Rejected: n.tls.client.Rejected,
				Only:     !b.plain,
			}
		}
		n.fronts = append(n.fronts, httpserver.Serve(conns.Limit(b.Listener), front))
		n.out.Logger.Info(
			"serving the console",
			zap.String("url", b.url.Scheme+"://"+b.Addr().String()),
			zap.Bool("console-write", n.cfg.ConsoleWrite),
		)
	}
	return nil
}

// serveRelay serves calls from other members' consoles. Each console shows the whole cluster, so these calls are
// served even if this member runs without --listen-console-urls.
func (c *webConsole) serveRelay(w http.ResponseWriter, r *http.Request, from membership.Member) {
	select {
	case <-c.ready:
		c.host.Calls.ServeRelay(w, r, from)
	default:
		http.Error(w, "the member is starting", http.StatusServiceUnavailable)
	}
}

// Relay implements rpc.Operations.
func (c *webConsole) Relay(ctx context.Context, r *keelsonv1.RelayRequest) (*keelsonv1.RelayResponse, error) {
	who, err := c.callers.Known(ctx)
	if err != nil {
		return nil, err
	}
	return c.host.Relay(ctx, who, r)
}

// ConsoleCode implements rpc.Operations.
func (c *webConsole) ConsoleCode(
	ctx context.Context,
	_ *keelsonv1.ConsoleCodeRequest,
) (*keelsonv1.ConsoleCodeResponse, error) {
	who, err := c.callers.Known(ctx)
	if err != nil {
		return nil, err
	}
	if c.handler == nil {
		return nil, errs.New(
			errs.FailedPrecondition,
			"this member has no console: start it with --listen-console-urls, or run `etcdctl console` without --at",
		)
	}
	login, err := c.host.LoginOf(who)
	if err != nil {
		return nil, err
	}
	c.host.BindToCertificate(ctx, login)
	return &keelsonv1.ConsoleCodeResponse{
		Code: c.handler.NewCode(login, consoleCodeLife),
		Urls: c.urls,
	}, nil
}
