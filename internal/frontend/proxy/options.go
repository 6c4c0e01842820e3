package proxy

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"time"

	"github.com/spf13/pflag"

	"keelson/internal/base/memlimit"
	"keelson/internal/config"
)

// proxyOptions are the flags of `etcd grpc-proxy start`.
type proxyOptions struct {
	listen, metricsURL string
	endpoints          []string
	autoSync           time.Duration
	discovery          discovery
	advertise          string
	resolverPrefix     string
	resolverTTL        int
	namespace          string
	dataDir            string
	memoryLimit        int64 // 0 selects the default

	maxSendBytes, maxRecvBytes       int
	dialKeepAlive, dialKeepAliveWait time.Duration
	permitWithoutStream              bool
	keepAliveMin                     time.Duration
	keepAliveInterval                time.Duration
	keepAliveTimeout                 time.Duration
	maxStreams                       uint32

	// TLS settings for connections to the cluster.
	cert, key, ca string
	insecure      bool
	// TLS settings for connections from clients.
	files           config.TLSFiles
	policy          config.TLSPolicy
	selfSignedYears uint

	pprof, debug, ordering, logging bool
	leasingPrefix                   string
}

func (o *proxyOptions) register(f *pflag.FlagSet) {
	f.StringVar(&o.listen, "listen-addr", "127.0.0.1:23790", "address to listen on for clients")
	f.StringVar(&o.discovery.domain, "discovery-srv", "", "domain whose DNS SRV records list the members")
	f.StringVar(&o.discovery.name, "discovery-srv-name", "", "suffix of the service name in the SRV records")
	f.StringVar(&o.metricsURL, "metrics-addr", "", "additional URL that serves only /metrics and the health pages")
	f.BoolVar(
		&o.discovery.insecure,
		"insecure-discovery",
		false,
		"accept discovered members without verifying their certificates",
	)
	f.StringSliceVar(
		&o.endpoints,
		"endpoints",
		[]string{"127.0.0.1:2379"},
		"comma-separated endpoints to forward requests to",
	)
	f.DurationVar(&o.autoSync, "endpoints-auto-sync-interval", 0, "how often to refresh the member list (0 disables)")
	f.DurationVar(
		&o.dialKeepAlive,
		"dial-keepalive-time",
		0,
		"how often to ping an idle connection to a member (0 disables)",
	)
	f.DurationVar(
		&o.dialKeepAliveWait,
		"dial-keepalive-timeout",
		20*time.Second,
		"how long to wait for a member to respond to a ping",
	)
	f.BoolVar(&o.permitWithoutStream, "permit-without-stream", false, "ping members even when no requests are active")
	f.StringVar(
		&o.advertise,
		"advertise-client-url",
		"127.0.0.1:23790",
		"client address to register for this proxy",
	)
	f.StringVar(&o.resolverPrefix, "resolver-prefix", "", "key prefix to register under; shared by all proxies")
	f.IntVar(&o.resolverTTL, "resolver-ttl", 0, "seconds until a dead proxy's registration expires")
	f.StringVar(&o.namespace, "namespace", "", "prefix to add to every key sent to the cluster")
	f.BoolVar(&o.pprof, "enable-pprof", false, "serve runtime profiles at /debug/pprof/")
	f.StringVar(&o.dataDir, "data-dir", "default.proxy", "directory for the proxy's generated certificates")
	f.IntVar(&o.maxSendBytes, "max-send-bytes", 3<<19, "maximum size in bytes of a message to a member")
	f.IntVar(&o.maxRecvBytes, "max-recv-bytes", math.MaxInt32, "maximum size in bytes of a message from a member")
	f.DurationVar(
		&o.keepAliveMin,
		"grpc-keepalive-min-time",
		5*time.Second,
		"clients that ping more often than this are disconnected",
	)
	f.DurationVar(
		&o.keepAliveInterval,
		"grpc-keepalive-interval",
		2*time.Hour,
		"how often to ping idle clients (0 uses gRPC's default)",
	)
	f.DurationVar(
		&o.keepAliveTimeout,
		"grpc-keepalive-timeout",
		20*time.Second,
		"how long to wait for a client to respond to a ping (0 uses gRPC's default)",
	)
	f.Uint32Var(
		&o.maxStreams,
		"max-concurrent-streams",
		math.MaxUint32,
		"maximum number of concurrent requests per client connection",
	)
	f.Var(
		(*memorySize)(&o.memoryLimit),
		"memory-limit",
		"memory that the proxy may use, such as 512MiB (default: the lowest of the cgroup's limit, "+
			"GOMEMLIMIT and the machine's memory)",
	)
	o.registerTLS(f)
	f.BoolVar(
		&o.ordering,
		"experimental-serializable-ordering",
		false,
		"ensure that serializable reads never go back to an older revision",
	)
	f.StringVar(
		&o.leasingPrefix,
		"experimental-leasing-prefix",
		"",
		"key prefix for the leasing metadata that lets the proxy serve linearizable reads locally",
	)
	f.BoolVar(&o.logging, "experimental-enable-grpc-logging", false, "log every request and response")
	f.BoolVar(&o.debug, "debug", false, "enable debug logging")
}

// memorySize is the pflag.Value of --memory-limit.
type memorySize int64

func (m *memorySize) Set(s string) error {
	n, err := memlimit.Parse(s)
	*m = memorySize(n)
	return err
}

func (m *memorySize) String() string { return strconv.FormatInt(int64(*m), 10) }
func (m *memorySize) Type() string   { return "size" }

func (o *proxyOptions) registerTLS(f *pflag.FlagSet) {
	f.StringVar(&o.cert, "cert", "", "certificate presented to members")
	f.StringVar(&o.key, "key", "", "private key for --cert")
	f.StringVar(&o.ca, "cacert", "", "CA certificates for verifying members")
	f.BoolVar(&o.insecure, "insecure-skip-tls-verify", false, "do not verify members' certificates (for testing only)")
	f.StringVar(&o.files.CertFile, "cert-file", "", "certificate presented to clients")
	f.StringVar(&o.files.KeyFile, "key-file", "", "private key for --cert-file")
	f.StringVar(&o.files.TrustedCAFile, "trusted-ca-file", "", "CA certificates for verifying clients")
	f.StringSliceVar(
		&o.policy.CipherSuites,
		"listen-cipher-suites",
		nil,
		"comma-separated cipher suites for clients (empty uses Go's defaults)",
	)
	f.BoolVar(&o.files.Auto, "auto-tls", false, "generate a self-signed certificate if none is given")
	f.StringVar(&o.files.CRLFile, "client-crl-file", "", "list of revoked client certificates")
	f.UintVar(&o.selfSignedYears, "self-signed-cert-validity", 1, "validity in years of the --auto-tls certificate")
	f.StringVar(&o.policy.MinVersion, "tls-min-version", "TLS1.2", "minimum TLS version for clients: TLS1.2 or TLS1.3")
	f.StringVar(&o.policy.MaxVersion, "tls-max-version", "", "maximum TLS version for clients (empty uses Go's default)")
}

// check returns an error for invalid combinations.
func (o *proxyOptions) check() error {
	switch {
	case o.resolverPrefix != "" && o.resolverTTL < 1:
		return fmt.Errorf("invalid resolver-ttl %d", o.resolverTTL)
	case o.resolverPrefix == "" && o.resolverTTL > 0:
		return fmt.Errorf("invalid resolver-prefix %q", o.resolverPrefix)
	case o.resolverPrefix != "" && o.advertise == "":
		return fmt.Errorf("invalid advertise-client-url %q", o.advertise)
	case o.files.Auto && o.selfSignedYears == 0:
		return errors.New("selfSignedCertValidity is invalid,it should be greater than 0")
	}
	for _, v := range []struct{ flag, value string }{
		{"tls-min-version", o.policy.MinVersion},
		{"tls-max-version", o.policy.MaxVersion},
	} {
		if _, _, err := (config.TLSPolicy{MinVersion: v.value}).Versions(); err != nil {
			return fmt.Errorf("%s is invalid: %w", v.flag, err)
		}
	}
	if _, _, err := o.policy.Versions(); err != nil {
		return err
	}
	if o.policy.MinVersion == "TLS1.3" && len(o.policy.CipherSuites) > 0 {
		return errors.New("cipher suites cannot be configured when only TLS1.3 is enabled")
	}
	return nil
}
