package proxy

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/pflag"
	"go.uber.org/zap"

	"keelson/internal/frontend/httpserver"
)

// gatewayOptions are the flags of `etcd gateway start`.
type gatewayOptions struct {
	listen     string
	endpoints  []string
	discovery  discovery
	retryDelay time.Duration
}

func (o *gatewayOptions) register(f *pflag.FlagSet) {
	f.StringVar(&o.listen, "listen-addr", "127.0.0.1:23790", "address to listen on for clients")
	f.StringVar(&o.discovery.domain, "discovery-srv", "", "domain whose DNS SRV records list the members")
	f.StringVar(&o.discovery.name, "discovery-srv-name", "", "suffix of the service name in the SRV records")
	f.BoolVar(
		&o.discovery.insecure,
		"insecure-discovery",
		false,
		"accept discovered members without verifying their certificates",
	)
	f.StringVar(&o.discovery.caFile, "trusted-ca-file", "", "CA certificates for verifying discovered members")
	f.StringSliceVar(
		&o.endpoints,
		"endpoints",
		[]string{"127.0.0.1:2379"},
		"comma-separated endpoints to forward connections to",
	)
	f.DurationVar(&o.retryDelay, "retry-delay", time.Minute, "how long to wait before retrying a failed member")
}

// defaultRetryDelay is used when the configured delay is 0.
const defaultRetryDelay = 5 * time.Minute

// startGateway serves until ctx is done or the listener fails. Startup errors are printed to standard
// output, as in etcd.
func startGateway(ctx context.Context, sys System, o gatewayOptions) (code int) {
	logs, err := newLog(sys, false)
	if err != nil {
		fmt.Fprintln(sys.Stderr, err)
		return 1
	}
	defer logs.Close()
	lg := logs.Logger
	lg.Info("Running: ", zap.Strings("args", sys.Args))
	backends, err := o.backends(ctx, sys, lg)
	switch {
	case errors.Is(err, errBadEndpoint):
		fmt.Fprint(sys.Stdout, err)
		return 1
	case err != nil:
		fmt.Fprintln(logs.Text, err)
		return 1
	}
	if rejection := o.check(ctx, sys, backends); rejection != "" {
		fmt.Fprintln(sys.Stdout, rejection)
		return 1
	}
	limit, err := maxConnections()
	if err != nil {
		fmt.Fprintln(logs.Text, err)
		return 1
	}
	l, err := httpserver.Listen(ctx, "tcp", o.listen, httpserver.ListenOptions{FS: sys.FS})
	if err != nil {
		fmt.Fprintln(logs.Text, err)
		return 1
	}
	if o.retryDelay <= 0 {
		o.retryDelay = defaultRetryDelay
	}
	f := newForwarder(httpserver.LimitConns(l, limit), backends, o.retryDelay, sys.Clock, lg)
	notifyReady(sys, lg)
	if err := f.run(ctx); err != nil && ctx.Err() == nil {
		lg.Error("the gateway cannot accept connections", zap.Error(err))
		return 1
	}
	return 0
}

// errBadEndpoint is the error for an endpoint without a port, with etcd's text.
var errBadEndpoint = errors.New("error parsing endpoint")

// backends returns the discovered endpoints, or the configured endpoints if discovery found none.
func (o *gatewayOptions) backends(ctx context.Context, sys System, lg *zap.Logger) ([]net.SRV, error) {
	all, err := discover(ctx, sys, o.discovery, lg)
	if err != nil {
		return nil, err
	}
	var backends []net.SRV
	for _, f := range all {
		backends = append(backends, f.srv)
	}
	if len(backends) > 0 {
		return backends, nil
	}
	for _, e := range o.endpoints {
		if u, err := url.Parse(e); err == nil && u.Host != "" {
			e = u.Host
		}
		host, port, err := net.SplitHostPort(e)
		if err != nil {
			return nil, fmt.Errorf("%w %q", errBadEndpoint, e)
		}
		n, err := strconv.ParseUint(port, 10, 16)
		if err != nil {
			return nil, fmt.Errorf("%w %q", errBadEndpoint, e)
		}
		backends = append(backends, net.SRV{Target: host, Port: uint16(n)})
	}
	return backends, nil
}

// check returns an error text if the gateway would connect to itself.
func (o *gatewayOptions) check(ctx context.Context, sys System, backends []net.SRV) (rejection string) {
	host, port, err := net.SplitHostPort(o.listen)
	if err != nil {
		return "failed to validate listen address: " + o.listen
	}
	own, err := sys.LookupHost(ctx, host)
	if err != nil {
		return "failed to resolve listen host: " + host
	}
	for _, b := range backends {
		ips, err := sys.LookupHost(ctx, b.Target)
		if err != nil {
			return "failed to resolve endpoint host: " + b.Target
		}
		if strconv.Itoa(int(b.Port)) != port {
			continue
		}
		for _, ip := range ips {
			if slices.Contains(own, ip) {
				return fmt.Sprintf(
					"SRV or endpoint (%s:%d->%s:%d) should not resolve to the gateway listen addr (%s)",
					b.Target,
					b.Port,
					ip,
					b.Port,
					o.listen,
				)
			}
		}
	}
	if len(backends) == 0 {
		return "no endpoints found"
	}
	return ""
}
