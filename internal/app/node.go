package app

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/memlimit"
	"keelson/internal/config"
	"keelson/internal/frontend/console/hosted"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/frontend/httpserver"
	"keelson/internal/frontend/jsongateway"
	"keelson/internal/frontend/rpc"
	"keelson/internal/telemetry/observability"
)

// Node is a member with its listeners.
type Node struct {
	cfg    *config.Config
	out    Outside
	member *Member
	tls    sides
	grpc   *grpcserver.Server
	// otherHTTP2 serves HTTP/2 requests other than gRPC on the same connections. May be nil.
	otherHTTP2 atomic.Pointer[http.Handler]
	health     *grpcHealth
	console    *webConsole
	services   *rpc.Local                          // the services of the gRPC server, for calls in process
	gateway    atomic.Pointer[jsongateway.Gateway] // nil if disabled, and until clients are served
	tracing    *observability.Tracing              // nil if disabled

	peers, clients, metrics []bound
	consoles                []bound
	fronts                  []*httpserver.Front // for clients and metrics
	peerFronts              []*httpserver.Front

	open        chan struct{} // closed when clients no longer wait; see acceptClients
	stranded    chan struct{} // closed if the peers turn out to have another generation first
	clientPages http.Handler  // valid once open is closed

	ready, done, closing chan struct{}
	err                  error          // why the node stopped; valid once done is closed
	running              sync.WaitGroup // tracks the run method, the only goroutine that adds to fronts
	ended                sync.WaitGroup // the other goroutines
	closeOnce            sync.Once
	closeLog             func() // may be nil
}

// Start is the StartFunc that the etcd binary uses.
func Start(ctx context.Context, cfg *config.Config, out Outside) (Running, error) {
	n, err := startLogged(ctx, cfg, out)
	if err != nil {
		return nil, err
	}
	return n, nil
}

// startLogged is StartNode for a member that has the process to itself.
func startLogged(ctx context.Context, cfg *config.Config, out Outside) (*Node, error) {
	logStart(cfg, out)
	if cfg.Storage.MemoryLock {
		if err := lockMemory(); err != nil {
			return nil, err
		}
	}
	if !servesProfiles(cfg) {
		runtime.MemProfileRate = 0 // Nobody can read the heap profile, and its table takes more than 1 MiB.
	}
	n, err := StartNode(ctx, cfg, out)
	if err != nil {
		withoutStack(out.Logger).Error("bootstrap failed", zap.Error(err))
		return nil, err
	}
	n.ended.Go(func() { memlimit.ReleaseWhenQuiet(n.closing, out.Clock, n.member.replica.Cache.Shrink) })
	return n, nil
}

// servesProfiles reports whether the member serves /debug/pprof/.
func servesProfiles(cfg *config.Config) bool { return cfg.HTTP.Pprof || cfg.Log.Debug() }

// bound is a listener and its URL. If two URLs share the address, the url field holds the first URL.
type bound struct {
	url url.URL
	net.Listener
	plain, secure bool // without and with TLS; at least one is set
	httpOnly      bool
}

// StartNode opens the listeners, recovers the member and serves it. Peers and metrics are served immediately.
// Clients can connect immediately, but until the member is ready, only the survey and /readyz respond.
func StartNode(ctx context.Context, cfg *config.Config, out Outside) (_ *Node, err error) {
	n := &Node{cfg: cfg, out: out, ready: make(chan struct{}), done: make(chan struct{}), closing: make(chan struct{})}
	n.open, n.stranded = make(chan struct{}), make(chan struct{})
	defer func() {
		if err != nil {
			n.closeListeners()
			n.closeTracing(out.Logger)
		}
	}()
	if n.tls, err = openSides(cfg, out); err != nil {
		return nil, err
	}
	if err := n.bind(ctx); err != nil {
		return nil, err
	}
	if n.tracing, err = openTracing(ctx, cfg, out.Logger); err != nil {
		return nil, err
	}
	out.PeerTLS = n.tls.peer
	stopWatching := n.watchTLS(false) // A new member may be waiting for peers that it does not trust yet.
	err = n.startMember(ctx, out)
	stopWatching()
	if err != nil {
		return nil, err
	}
	n.logRecovered()
	n.console = n.newConsole()
	n.buildGRPC()
	n.serveEarly()
	n.logServing()
	watch, cancel := context.WithCancel(context.WithoutCancel(ctx))
	n.ended.Go(func() { observability.WatchDescriptors(watch, out.FS, out.Clock, out.Metrics, out.Logger) })
	stopServingTLS := n.watchTLS(true)
	n.ended.Go(func() {
		<-watch.Done()
		stopServingTLS()
	})
	n.running.Go(func() {
		defer cancel()
		n.run()
	})
	return n, nil
}

// run starts serving clients once the member is ready, and returns when the node fails or is closed.
func (n *Node) run() {
	failed := n.member.Server.Failure()
	if err := n.acceptClients(); err != nil {
		n.fail(err)
		return
	}
	// Under autopilot the member rejects clients by itself until it is ready, and the listeners must say why.
	if n.out.flight == nil && !n.awaitReady() {
		return
	}
	if err := n.serveClients(); err != nil {
		n.fail(err)
		return
	}
	close(n.ready)
	select {
	case err := <-failed:
		n.fail(err)
	case err := <-n.member.Ended():
		n.fail(err)
	case <-n.member.Server.Cluster.Removed():
		n.fail(nil)
	case err := <-n.listenerFailed():
		n.fail(err)
	case <-n.closing:
	}
}

// awaitReady waits until the member is ready. It returns false if the node fails or is closed first.
func (n *Node) awaitReady() bool {
	otherGeneration := n.member.Server.Health.OtherGeneration()
	for {
		select {
		case <-n.member.Ready():
			return true
		case <-otherGeneration:
			close(n.stranded)
			otherGeneration = nil
			continue
		case err := <-n.member.Server.Failure():
			n.fail(err)
		case err := <-n.member.Ended():
			n.fail(err)
		case <-n.member.Server.Cluster.Removed():
			n.fail(nil)
		case <-n.closing:
		}
		return false
	}
}

func (n *Node) fail(err error) {
	n.err = err
	close(n.done)
}

// Listeners returns the listeners for other members and for clients, in the order of their URLs.
func (n *Node) Listeners() (peers, clients []net.Listener) {
	for _, b := range n.peers {
		peers = append(peers, b.Listener)
	}
	for _, b := range n.clients {
		clients = append(clients, b.Listener)
	}
	return peers, clients
}

// MemberID returns the member's ID.
func (n *Node) MemberID() base.MemberID { return n.member.ID() }

// Ready is closed when clients are served.
func (n *Node) Ready() <-chan struct{} { return n.ready }

// Done is closed when the node cannot continue: after a storage failure, a listener failure, or the member's
// removal from its cluster, which is not an error. The caller must then call Close.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns the reason why the node stopped. It is valid once Done is closed.
func (n *Node) Err() error { return n.err }

// bind opens all listeners, peers first.
func (n *Node) bind(ctx context.Context) error {
	o := httpserver.ListenOptions{ReusePort: n.cfg.Listen.ReusePort, ReuseAddress: n.cfg.Listen.ReuseAddress, FS: n.out.FS}
	for _, group := range []struct {
		flag     string
		urls     config.URLs
		httpOnly bool
		to       *[]bound
	}{
		{"--listen-peer-urls", n.cfg.Listen.Peer, false, &n.peers},
		{"--listen-client-urls", n.cfg.Listen.Client, false, &n.clients},
		{"--listen-client-http-urls", n.cfg.Listen.ClientHTTP, true, &n.clients},
		{"--listen-metrics-urls", n.cfg.Listen.Metrics, false, &n.metrics},
		{"--listen-console-urls", n.cfg.Listen.Console, false, &n.consoles},
	} {
		for _, u := range group.urls {
			var err error
			if *group.to, err = n.listen(ctx, *group.to, bound{url: u, httpOnly: group.httpOnly}, o); err != nil {
				return cannotListen(err, group.flag, u)
			}
		}
	}
	return nil
}

// serveEarly starts serving peers and metrics, which does not require the member to be ready.
func (n *Node) serveEarly() {
	pages := n.pages()
	relay := n.member.verifier.Guard(n.console.serveRelay)
	n.peerFronts = n.servePeers(route(hosted.RelayPath, relay, n.member.PeerHandler()))
	conns := httpserver.NewConns(metricsConns).EvictBusy(n.out.Clock)
	for _, b := range n.metrics {
		handler := httpserver.NewMetricsHandler(pages)
		n.front(b, conns, handler, nil, n.tls.forMetrics(b, n.cfg.ClientTLS))
	}
}

// servePeers serves a handler on the peer URLs.
func (n *Node) servePeers(handler http.Handler) (fronts []*httpserver.Front) {
	// net/http would recover a panic as well, but it would neither log nor count it.
	handler = n.out.Metrics.Guard.Handler("peer port", handler)
	handler = httpserver.LimitStalls(handler, n.out.Clock, peerTimeout)
	conns := httpserver.NewConns(peerConns).EvictIdle(n.out.Clock)
	for _, b := range n.peers {
		fronts = append(fronts, httpserver.Serve(conns.Limit(b.Listener), httpserver.FrontConfig{
			HTTP: handler, Secure: n.tls.forPeers(b, n.cfg.PeerTLS), HandshakeTimeout: peerHandshakeTimeout,
			HeaderTimeout: peerTimeout, IdleTimeout: peerTimeout, Clock: n.out.Clock, Logger: n.out.Logger,
		}))
	}
	return fronts
}

// peerTimeout is how long a connection from another member may be idle, either during a request or between
// requests.
const peerTimeout = 5 * time.Second

// peerHandshakeTimeout is how long the TLS handshake of another member may take, as in etcd.
const peerHandshakeTimeout = 10 * time.Second

func (n *Node) front(
	b bound,
	conns *httpserver.Conns,
	pages http.Handler,
	serve func(net.Listener) error,
	secure *httpserver.Secure,
) {
	n.fronts = append(n.fronts, httpserver.Serve(conns.Limit(b.Listener), httpserver.FrontConfig{
		HTTP: pages, GRPC: serve, AllHTTP2: true, Secure: secure, Clock: n.out.Clock, Logger: n.out.Logger,
		MaxConcurrentStreams: int(n.cfg.Limits.MaxConcurrentStreams), OpenGRPC: n.open,
		RejectGRPC: func() bool { return n.member.rejectsGRPC() || n.isStranded() },
		Memory:     n.member.Memory, Account: activity{n.member}.accounts(),
	}))
}

func (n *Node) pages() httpserver.Config {
	s := n.member.Server
	return httpserver.Config{
		Health:          s,
		Problems:        n.member.problemTexts,
		ClusterProblems: n.member.surveys.Problems,
		Waiting:         n.member.whyKeptOut,
		Observe:         n.out.Metrics,
		Versions:        s.Versions.All,
		Metrics:         n.out.Metrics.Handler(n.refreshGauges),
		Vars:            n.vars,
		Storage:         s.Health,
		Closed:          &n.member.Closed,
		Pprof:           servesProfiles(n.cfg),
		Traces:          n.cfg.Log.Debug(),
		Guard:           n.out.Metrics.Guard,
		HostWhitelist:   n.cfg.HTTP.HostWhitelist,
		CORS:            n.cfg.HTTP.CORS,
		Logger:          n.out.Logger,
	}
}

// listenerError is the error of a listener that accepts no more connections.
type listenerError struct{ error }

func (e listenerError) Unwrap() error { return e.error }

// listenerFailed returns a channel that receives the error of any listener that fails.
func (n *Node) listenerFailed() <-chan error {
	all := slices.Concat(n.fronts, n.peerFronts)
	failed := make(chan error, len(all))
	for _, f := range all {
		n.ended.Go(func() {
			<-f.Done()
			if err := f.Err(); err != nil {
				failed <- listenerError{err}
			}
		})
	}
	return failed
}

// Close stops the node. New requests are rejected and running ones get gracePeriod to finish. The member then
// transfers its leadership, stops and closes its files; peers are served until that point. Close may be called
// more than once.
func (n *Node) Close() { n.closeOnce.Do(n.close) }

func (n *Node) close() {
	lg := n.out.Logger
	lg.Info("closing etcd server", n.closingFields()...)
	close(n.closing)
	n.running.Wait()
	n.member.hub.Close() // ends watch streams
	n.console.host.Calls.Close()
	n.grpc.Shutdown(gracePeriod, longestGrace)
	shutdown(n.fronts, lg)
	n.closeGateway()
	n.closeTracing(lg)
	if err := n.member.Stop(); err != nil {
		lg.Error("failed to close files", zap.Error(err))
	}
	n.logPeers("stopping serving peer traffic")
	shutdown(n.peerFronts, lg)
	n.logPeers("stopped serving peer traffic")
	n.closeListeners()
	n.ended.Wait()
	lg.Info("closed etcd server", n.closingFields()...)
	if n.closeLog != nil {
		n.closeLog()
	}
}

// shutdown closes listeners and waits up to gracePeriod for requests.
func shutdown(fronts []*httpserver.Front, lg *zap.Logger) {
	ctx, cancel := context.WithTimeout(context.Background(), gracePeriod)
	defer cancel()
	for _, f := range fronts {
		if err := f.Shutdown(ctx); err != nil {
			lg.Debug("closing a listener", zap.Error(err))
		}
	}
}

const (
	// gracePeriod is how long running requests may take to finish during shutdown.
	gracePeriod = time.Second
	// longestGrace is the limit for large gRPC responses that are still making progress. It is etcd's default limit.
	longestGrace = 7 * time.Second
)

func (n *Node) closeListeners() {
	for _, group := range [][]bound{n.peers, n.clients, n.metrics, n.consoles} {
		for _, b := range group {
			if err := b.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
				n.out.Logger.Debug("closing a listener", zap.Error(err))
			}
		}
	}
}
