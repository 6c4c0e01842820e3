package proxy

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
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
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/grpclog"

	"keelson/internal/base/memlimit"
	"keelson/internal/base/memory"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/frontend/httpserver"
	"keelson/internal/telemetry/observability"
)

// grpcProxy is a running `etcd grpc-proxy start`.
type grpcProxy struct {
	o       proxyOptions
	sys     System
	lg      *zap.Logger
	metrics *metrics
	tls     proxyTLS

	memory     *memory.Budget
	cacheBytes int
	upstream   *upstream

	client *clientv3.Client
	// uncached is client.KV without the cache of --experimental-leasing-prefix, which ignores permissions.
	uncached clientv3.KV
	// self is a client of the proxy itself, used for /proxy/health. It is nil if the proxy advertises no address.
	self   *clientv3.Client
	server *grpcserver.Server
	fronts []*httpserver.Front

	ctx      context.Context // ends with the proxy
	routines sync.WaitGroup  // the goroutines of the budget and the registry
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
	p.divideMemory(sys.LimitMemory(o.memoryLimit))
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

// divideMemory divides what the memory limit leaves for clients between the cache and the budget, and starts the
// budget.
func (p *grpcProxy) divideMemory(limit int64) {
	total := max(memlimit.ForClients(limit, 0), memlimit.MinClientBytes)
	p.cacheBytes = int(min(total/8, math.MaxInt32))
	p.memory = memory.New(memory.Config{Total: total - int64(p.cacheBytes), Clock: p.sys.Clock, Logger: p.lg})
	p.metrics.server.Register(observability.MemoryCollector(limit, p.memory, func() int64 { return 0 }))
	p.routines.Go(func() { p.memory.Run(p.ctx) })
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
	if len(members) == 0 {
		return clientv3.ErrNoAvailableEndpoints
	}
	p.upstream = &upstream{clock: p.sys.Clock, tls: p.tls.cluster, maxRecvBytes: p.o.maxRecvBytes, dial: p.sys.DialMember}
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
		DialOptions:         p.upstream.dialOptions(members[0]),
		TLS:                 p.tls.cluster, Logger: p.lg.Named("client"),
	}
}

// dialForReplays opens another connection to the cluster.
func (p *grpcProxy) dialForReplays() (clientv3.Watcher, io.Closer, error) {
	members := p.client.Endpoints()
	if len(members) == 0 {
		return nil, nil, clientv3.ErrNoAvailableEndpoints
	}
	c, err := clientv3.New(p.clientConfig(members))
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
		if !sleep(p.ctx, p.sys.Clock, orderPause) {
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

// sharedWatches names the account that pays for the responses of feeds until they are in the queues of clients.
const sharedWatches = "(shared watches)"

// buildServer registers the services.
func (p *grpcProxy) buildServer() error {
	p.server = grpcserver.New(p.serverConfig())
	services := registrar{server: p.server, memory: p.memory, metrics: p.metrics}
	if p.o.logging {
		services.logger = &callLogger{p.lg}
	}
	services.undecodedKV = !p.o.logging && !p.o.ordering && p.o.namespace == "" && p.o.leasingPrefix == ""
	conn := p.client.ActiveConnection()
	feedCtx := chargeTo(p.ctx, p.memory.Open(sharedWatches, 0, nil))
	p.feeds = newFeeds(feedCtx, p.client.Watcher, newReplayPool(p.dialForReplays), p.metrics, p.lg)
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
	pb.RegisterKVServer(services, &kvService{
		kv: p.client.KV, direct: pb.NewKVClient(conn), metrics: p.metrics,
		cache:               newCache(p.cacheBytes, func(n int) { p.metrics.CacheKeys.Set(float64(n)) }),
		anonymous:           &anonymous{ctx: p.ctx, kv: pb.NewKVClient(conn)},
		anonymousWithLeader: &anonymous{ctx: clientv3.WithRequireLeader(p.ctx), kv: pb.NewKVClient(conn)},
	})
	pb.RegisterWatchServer(services, &watchService{kv: p.uncached, feeds: p.feeds, clock: p.sys.Clock, lg: p.lg})
	pb.RegisterLeaseServer(services, &leaseService{direct: pb.NewLeaseClient(conn), lease: p.client.Lease})
	pb.RegisterClusterServer(services, cluster)
	registerRelays(services, conn)
	return nil
}

// minRequestLimit is gRPC's default limit for requests. A larger --max-send-bytes raises it.
const minRequestLimit = 4 << 20

// serverConfig returns the configuration of the server. The proxy cannot verify tokens, so its clients are identified
// by their addresses.
func (p *grpcProxy) serverConfig() grpcserver.Config {
	return grpcserver.Config{
		Clock: p.sys.Clock, Logger: p.lg, Memory: p.memory, Codec: codec{}, HTTP: p.pages(p.o.pprof),
		MaxRecvBytes: max(minRequestLimit, p.o.maxSendBytes), MaxConcurrentStreams: p.o.maxStreams,
		KeepAliveMinTime:  max(p.o.keepAliveMin, 0),
		KeepAliveInterval: max(p.o.keepAliveInterval, 0), KeepAliveTimeout: max(p.o.keepAliveTimeout, 0),
		// Without this, the budget would take all connections for silent ones, and evict the oldest first.
		Identify: func(r grpcserver.Requester) (string, bool) { return memory.Host(r.Peer().Addr), true },
		ConnInfo: func(c net.Conn) credentials.AuthInfo {
			_, info, _ := httpserver.GRPCCredentials().ServerHandshake(c) // the Front has done the handshake
			return info
		},
	}
}

// serve serves clients on l and closes it.
func (p *grpcProxy) serve(l net.Listener) error {
	limit, err := maxConnections()
	if err != nil {
		return err
	}
	p.fronts = append(p.fronts, httpserver.Serve(httpserver.LimitConns(l, limit), httpserver.FrontConfig{
		HTTP: p.pages(p.o.pprof), GRPC: p.server.Serve, AllHTTP2: true, Secure: p.tls.clients, Memory: p.memory,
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
	p.fronts = append(p.fronts, httpserver.Serve(l, httpserver.FrontConfig{
		HTTP: p.pages(false), Secure: secure, Memory: p.memory, Clock: p.sys.Clock, Logger: p.lg,
	}))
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
