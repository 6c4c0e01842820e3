package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/leasing"
	"go.etcd.io/etcd/client/v3/namespace"
	"go.etcd.io/etcd/client/v3/ordering"
	"go.uber.org/zap"
	"go.uber.org/zap/zapgrpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/grpclog"
	"google.golang.org/grpc/keepalive"

	"keelson/internal/frontend/httpserver"
)

// grpcProxy is a running `etcd grpc-proxy start`.
type grpcProxy struct {
	o       proxyOptions
	sys     System
	lg      *zap.Logger
	metrics *metrics
	tls     proxyTLS

	client *clientv3.Client
	// uncached is client.KV without the cache of --experimental-leasing-prefix, which ignores permissions.
	uncached clientv3.KV
	// self is a client of the proxy itself, used for /proxy/health. It is nil if the proxy advertises no address.
	self   *clientv3.Client
	server *grpc.Server
	fronts []*httpserver.Front

	ctx      context.Context // ends with the proxy
	routines sync.WaitGroup  // the registry's goroutines
	feeds    *feeds
}

// connectTimeout limits connecting to the cluster.
const connectTimeout = 5 * time.Second

// startProxy serves until ctx is done or a listener fails. Startup errors are printed to standard error.
func startProxy(ctx context.Context, sys System, o proxyOptions) (code int) {
	if err := o.check(); err != nil {
		fmt.Fprintln(sys.Stderr, err)
		return 1
	}
	o.discovery.caFile = o.ca
	lg, err := newLog(sys, o.debug)
	if err != nil {
		fmt.Fprintln(sys.Stderr, err)
		return 1
	}
	defer lg.Close()
	// The gRPC library logs which endpoints a synchronization found.
	grpclog.SetLoggerV2(zapgrpc.NewLogger(lg.Logger))
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	p := &grpcProxy{o: o, sys: sys, lg: lg.Logger, metrics: newMetrics(sys.Clock), ctx: ctx}
	p.metrics.server.CountDroppedLines(lg.Dropped)
	defer p.close(cancel)
	if err := p.start(); err != nil {
		fmt.Fprintln(lg.Text, err)
		return 1
	}
	lg.Info("started gRPC proxy", zap.String("address", o.listen))
	notifyReady(sys, lg.Logger)
	if err := p.wait(); err != nil {
		fmt.Fprintln(lg.Text, err)
		return 1
	}
	return 0
}

// start listens, connects and serves, in that order.
func (p *grpcProxy) start() (err error) {
	if p.tls, err = openTLS(p.o, p.sys, p.lg); err != nil {
		return err
	}
	l, err := httpserver.Listen(p.ctx, "tcp", p.o.listen, httpserver.ListenOptions{FS: p.sys.FS})
	if err != nil {
		return err
	}
	p.lg.Info("listening for gRPC proxy client requests", zap.String("address", p.o.listen))
	if err := p.connect(); err != nil {
		return errors.Join(err, l.Close())
	}
	if err := p.buildServer(); err != nil {
		return errors.Join(err, l.Close())
	}
	if p.o.advertise != "" {
		if err := p.connectSelf(); err != nil {
			return errors.Join(err, l.Close())
		}
	}
	if err := p.serve(l); err != nil {
		return errors.Join(err, l.Close())
	}
	return p.serveMetrics()
}

// connect creates the cluster client and wraps it as the options require.
func (p *grpcProxy) connect() error {
	found, err := discover(p.ctx, p.sys, p.o.discovery, p.lg)
	if err != nil {
		return err
	}
	members := endpointsOf(found)
	if len(members) == 0 {
		members = p.o.endpoints
	}
	cfg := p.clientConfig(members)
	cfg.DialTimeout = connectTimeout
	p.client, err = clientv3.New(cfg)
	if err != nil {
		return err
	}
	if p.o.ordering {
		p.client.KV = ordering.NewKV(p.client.KV, ordering.NewOrderViolationSwitchEndpointClosure(p.client))
		if err := p.awaitOrder(); err != nil {
			return err
		}
	}
	if p.o.namespace != "" {
		p.client.KV = namespace.NewKV(p.client.KV, p.o.namespace)
		p.client.Watcher = namespace.NewWatcher(p.client.Watcher, p.o.namespace)
		p.client.Lease = namespace.NewLease(p.client.Lease, p.o.namespace)
	}
	p.uncached = p.client.KV
	if p.o.leasingPrefix != "" {
		// Closing the client stops the leasing KV. The returned function would only wait for that.
		if p.client.KV, _, err = leasing.NewKV(p.client, p.o.leasingPrefix); err != nil {
			return err
		}
	}
	return nil
}

// clientConfig returns the configuration for a client of the cluster that connects in the background.
func (p *grpcProxy) clientConfig(members []string) clientv3.Config {
	return clientv3.Config{
		Context: p.ctx, Endpoints: members, AutoSyncInterval: p.o.autoSync,
		MaxCallSendMsgSize: p.o.maxSendBytes, MaxCallRecvMsgSize: p.o.maxRecvBytes,
		DialKeepAliveTime: p.o.dialKeepAlive, DialKeepAliveTimeout: p.o.dialKeepAliveWait,
		PermitWithoutStream: p.o.permitWithoutStream,
		DialOptions:         upstreamOptions(p.o.maxRecvBytes),
		TLS:                 p.tls.cluster, Logger: p.lg.Named("client"),
	}
}

// dialForReplays opens another connection to the cluster.
func (p *grpcProxy) dialForReplays() (clientv3.Watcher, io.Closer, error) {
	cfg := p.clientConfig(p.client.Endpoints())
	cfg.DialOptions = append(cfg.DialOptions, replayOptions(p.sys.Clock)...)
	c, err := clientv3.New(cfg)
	if err != nil {
		return nil, nil, err
	}
	if p.o.namespace != "" {
		c.Watcher = namespace.NewWatcher(c.Watcher, p.o.namespace)
	}
	return c.Watcher, c, nil
}

// orderPause is the time between two attempts to read the cluster's revision.
const orderPause = time.Second

// awaitOrder reads the cluster's revision, which becomes the lower bound for all later reads.
func (p *grpcProxy) awaitOrder() error {
	p.lg.Info("waiting for linearized read from cluster to recover ordering")
	for {
		_, err := p.client.KV.Get(p.ctx, "_", clientv3.WithKeysOnly())
		if err == nil {
			return nil
		}
		p.lg.Warn("ordering recovery failed, retrying in 1s", zap.Error(err))
		if !pause(p.ctx, p.sys, orderPause) {
			return p.ctx.Err()
		}
	}
}

func (p *grpcProxy) connectSelf() (err error) {
	p.self, err = clientv3.New(clientv3.Config{
		Context:     p.ctx,
		Endpoints:   []string{p.o.advertise},
		DialTimeout: connectTimeout,
		TLS:         p.tls.self,
		Logger:      p.lg.Named("client"),
	})
	if err == nil {
		p.lg.Info("create proxy client", zap.String("grpcProxyAdvertiseClientURL", p.o.advertise))
	}
	return err
}

// buildServer registers the services.
func (p *grpcProxy) buildServer() error {
	p.server = grpc.NewServer(p.serverOptions()...)
	conn := p.client.ActiveConnection()
	p.feeds = newFeeds(p.ctx, p.client.Watcher, newReplayPool(p.dialForReplays), p.metrics, p.lg)
	hostname, err := p.sys.Hostname()
	if err != nil {
		hostname = "" // the host name is only informational
	}
	cluster := &clusterService{direct: pb.NewClusterClient(conn), advertise: p.o.advertise, hostname: hostname}
	if p.o.resolverPrefix != "" {
		if cluster.registered, err = newRegistry(p.client, p.o, hostname, p.sys, p.lg); err != nil {
			return err
		}
		p.routines.Go(func() { cluster.registered.follow(p.ctx) })
		p.routines.Go(func() { cluster.registered.keepRegistered(p.ctx) })
	}
	pb.RegisterKVServer(p.server, &kvService{
		kv: p.client.KV, cache: newCache(func(n int) { p.metrics.CacheKeys.Set(float64(n)) }), metrics: p.metrics,
		anonymous:           &anonymous{ctx: p.ctx, kv: pb.NewKVClient(conn)},
		anonymousWithLeader: &anonymous{ctx: clientv3.WithRequireLeader(p.ctx), kv: pb.NewKVClient(conn)},
	})
	pb.RegisterWatchServer(p.server, &watchService{kv: p.uncached, feeds: p.feeds, lg: p.lg})
	pb.RegisterLeaseServer(p.server, &leaseService{direct: pb.NewLeaseClient(conn), lease: p.client.Lease})
	pb.RegisterClusterServer(p.server, cluster)
	registerRelays(p.server, conn)
	return nil
}

// minRequestLimit is gRPC's default limit for requests. A larger --max-send-bytes raises it.
const minRequestLimit = 4 << 20

func (p *grpcProxy) serverOptions() []grpc.ServerOption {
	unary := []grpc.UnaryServerInterceptor{p.metrics.unary}
	streams := []grpc.StreamServerInterceptor{p.metrics.stream}
	if p.o.logging {
		l := callLogger{p.lg}
		unary, streams = append(unary, l.unary), append(streams, l.stream)
	}
	o := []grpc.ServerOption{
		grpc.Creds(httpserver.GRPCCredentials()), grpc.ForceServerCodec(codec{}),
		grpc.ChainUnaryInterceptor(unary...), grpc.ChainStreamInterceptor(streams...),
		grpc.MaxConcurrentStreams(math.MaxUint32), grpc.MaxRecvMsgSize(max(minRequestLimit, p.o.maxSendBytes)),
	}
	if p.o.keepAliveMin > 0 {
		o = append(o, grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: p.o.keepAliveMin}))
	}
	if p.o.keepAliveInterval > 0 || p.o.keepAliveTimeout > 0 {
		o = append(
			o,
			grpc.KeepaliveParams(keepalive.ServerParameters{Time: p.o.keepAliveInterval, Timeout: p.o.keepAliveTimeout}),
		)
	}
	return o
}

// serve serves clients on l and closes it.
func (p *grpcProxy) serve(l net.Listener) error {
	limit, err := maxConnections()
	if err != nil {
		return err
	}
	p.fronts = append(p.fronts, httpserver.Serve(httpserver.LimitConns(l, limit), httpserver.FrontConfig{
		HTTP: grpcFirst(p.server, p.pages(p.o.pprof)), GRPC: p.server.Serve, Secure: p.tls.clients,
		MaxConcurrentStreams: int(min(p.o.maxStreams, math.MaxInt32)), Clock: p.sys.Clock, Logger: p.lg,
	}))
	if p.o.pprof {
		p.lg.Info("gRPC proxy enabled pprof", zap.String("path", "/debug/pprof"))
	}
	return nil
}

// serveMetrics serves the pages on their own URL, if there is one.
func (p *grpcProxy) serveMetrics() error {
	if p.o.metricsURL == "" {
		return nil
	}
	u, err := url.Parse(p.o.metricsURL)
	if err != nil {
		return fmt.Errorf("cannot parse %q", p.o.metricsURL)
	}
	network, address, secure := "tcp", u.Host, p.tls.clients
	switch u.Scheme {
	case "http", "https":
	case "unix", "unixs":
		network, address = "unix", u.Host+u.Path
	default:
		return fmt.Errorf("cannot listen on %q: the scheme must be http, https, unix or unixs", p.o.metricsURL)
	}
	if u.Scheme == "http" || u.Scheme == "unix" {
		secure = nil
	} else if secure == nil {
		return fmt.Errorf("cannot listen on TLS for %s: KeyFile and CertFile are not presented", u.Host)
	}
	l, err := httpserver.Listen(p.ctx, network, address, httpserver.ListenOptions{FS: p.sys.FS})
	if err != nil {
		return err
	}
	p.lg.Info("gRPC proxy listening for metrics", zap.String("address", u.String()))
	p.fronts = append(
		p.fronts,
		httpserver.Serve(l, httpserver.FrontConfig{HTTP: p.pages(false), Secure: secure, Clock: p.sys.Clock, Logger: p.lg}),
	)
	p.lg.Info("gRPC proxy server metrics URL serving")
	return nil
}

// wait blocks until the proxy stops. It returns nil if the context ended, or else a listener's error.
func (p *grpcProxy) wait() error {
	failed := make(chan error, len(p.fronts))
	for _, f := range p.fronts {
		go func() { // ends with the listener
			<-f.Done()
			failed <- f.Err()
		}()
	}
	select {
	case err := <-failed:
		return err
	case <-p.ctx.Done():
		return nil
	}
}

// close stops everything, in an order that avoids deadlocks.
func (p *grpcProxy) close(cancel context.CancelFunc) {
	cancel()
	if p.server != nil {
		p.server.Stop()
	}
	ctx, done := context.WithTimeout(context.Background(), time.Second)
	defer done()
	for _, f := range p.fronts {
		if err := f.Shutdown(ctx); err != nil {
			p.lg.Debug("closing a listener", zap.Error(err))
		}
	}
	for _, c := range []*clientv3.Client{p.self, p.client} {
		if c != nil {
			_ = c.Close() // the client's context is already canceled
		}
	}
	p.routines.Wait()
	if p.feeds != nil {
		p.feeds.history.close()
		p.feeds.running.Wait()
	}
	p.lg.Info("stop listening gRPC proxy client requests", zap.String("address", p.o.listen))
}

// pick returns the endpoint of the member whose metrics are shown.
func pick(endpoints []string) string {
	if len(endpoints) == 0 {
		return ""
	}
	return endpoints[rand.IntN(len(endpoints))]
}

// grpcFirst returns a handler that passes gRPC requests to s and all other requests to the pages handler. gRPC
// requests need HTTP/2, and therefore TLS.
func grpcFirst(s *grpc.Server, pages http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor == 2 && isGRPC(r) {
			s.ServeHTTP(w, r)
			return
		}
		pages.ServeHTTP(w, r)
	})
}
