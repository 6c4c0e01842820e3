package proxy

import (
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/spf13/pflag"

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

	maxSendBytes, maxRecvBytes       int
	dialKeepAlive, dialKeepAliveWait time.Duration
	permitWithoutStream              bool
	keepAliveMin                     time.Duration
	keepAliveInterval                time.Duration
	keepAliveTimeout                 time.Duration
	maxStreams                       uint32

	// Towards the cluster.
	cert, key, ca string
	insecure      bool
	// Towards clients.
	files           config.TLSFiles
	policy          config.TLSPolicy
	selfSignedYears uint

	pprof, debug, ordering, logging bool
	leasingPrefix                   string
}

func (o *proxyOptions) register(f *pflag.FlagSet) {
	f.StringVar(&o.listen, "listen-addr", "127.0.0.1:23790", "where clients connect")
	f.StringVar(&o.discovery.domain, "discovery-srv", "", "domain whose SRV records name the members")
	f.StringVar(&o.discovery.name, "discovery-srv-name", "", "suffix of the service in those records")
	f.StringVar(&o.metricsURL, "metrics-addr", "", "further URL that serves /metrics and health pages only")
	f.BoolVar(
		&o.discovery.insecure,
		"insecure-discovery",
		false,
		"take discovered members as they are, without a TLS check",
	)
	f.StringSliceVar(
		&o.endpoints,
		"endpoints",
		[]string{"127.0.0.1:2379"},
		"members to pass requests to, separated by commas",
	)
	f.DurationVar(&o.autoSync, "endpoints-auto-sync-interval", 0, "how often the list of members is read anew (0: never)")
	f.DurationVar(
		&o.dialKeepAlive,
		"dial-keepalive-time",
		0,
		"how often an idle connection to a member is pinged (0: never)",
	)
	f.DurationVar(
		&o.dialKeepAliveWait,
		"dial-keepalive-timeout",
		20*time.Second,
		"how long the answer to such a ping may take",
	)
	f.BoolVar(&o.permitWithoutStream, "permit-without-stream", false, "ping members also while no request is under way")
	f.StringVar(
		&o.advertise,
		"advertise-client-url",
		"127.0.0.1:23790",
		"address under which clients reach this proxy, for registration",
	)
	f.StringVar(&o.resolverPrefix, "resolver-prefix", "", "register this proxy under a prefix, the same for all proxies")
	f.IntVar(&o.resolverTTL, "resolver-ttl", 0, "seconds after which the registration of a dead proxy ends")
	f.StringVar(&o.namespace, "namespace", "", "prefix that every key gets on its way to the cluster")
	f.BoolVar(&o.pprof, "enable-pprof", false, "serve profiles of the running process under /debug/pprof/")
	f.StringVar(&o.dataDir, "data-dir", "default.proxy", "where files of the proxy are kept (its own certificates)")
	f.IntVar(&o.maxSendBytes, "max-send-bytes", 3<<19, "largest message sent to a member, in bytes")
	f.IntVar(&o.maxRecvBytes, "max-recv-bytes", math.MaxInt32, "largest message taken from a member, in bytes")
	f.DurationVar(
		&o.keepAliveMin,
		"grpc-keepalive-min-time",
		5*time.Second,
		"clients that ping more often than this are cut off",
	)
	f.DurationVar(
		&o.keepAliveInterval,
		"grpc-keepalive-interval",
		2*time.Hour,
		"how often idle clients are pinged (0: gRPC's default)",
	)
	f.DurationVar(
		&o.keepAliveTimeout,
		"grpc-keepalive-timeout",
		20*time.Second,
		"how long a client may take to answer (0: gRPC's default)",
	)
	f.Uint32Var(
		&o.maxStreams,
		"max-concurrent-streams",
		math.MaxUint32,
		"requests under way at once on one client connection",
	)
	o.registerTLS(f)
	f.BoolVar(
		&o.ordering,
		"experimental-serializable-ordering",
		false,
		"serializable reads never go back to an older revision",
	)
	f.StringVar(
		&o.leasingPrefix,
		"experimental-leasing-prefix",
		"",
		"prefix of the leases that let linearizable reads stay local",
	)
	f.BoolVar(&o.logging, "experimental-enable-grpc-logging", false, "log every request and its answer")
	f.BoolVar(&o.debug, "debug", false, "log at level debug")
}

func (o *proxyOptions) registerTLS(f *pflag.FlagSet) {
	f.StringVar(&o.cert, "cert", "", "certificate shown to members")
	f.StringVar(&o.key, "key", "", "key of that certificate")
	f.StringVar(&o.ca, "cacert", "", "CA certificates that members are checked with")
	f.BoolVar(&o.insecure, "insecure-skip-tls-verify", false, "do not check the certificates of members (for tests only)")
	f.StringVar(&o.files.CertFile, "cert-file", "", "certificate shown to clients")
	f.StringVar(&o.files.KeyFile, "key-file", "", "key of that certificate")
	f.StringVar(&o.files.TrustedCAFile, "trusted-ca-file", "", "CA certificates that clients are checked with")
	f.StringSliceVar(
		&o.policy.CipherSuites,
		"listen-cipher-suites",
		nil,
		"cipher suites for clients, separated by commas (none: Go's own)",
	)
	f.BoolVar(&o.files.Auto, "auto-tls", false, "make a certificate for clients when none is given")
	f.StringVar(&o.files.CRLFile, "client-crl-file", "", "list of revoked client certificates")
	f.UintVar(&o.selfSignedYears, "self-signed-cert-validity", 1, "years that a certificate made by --auto-tls is valid")
	f.StringVar(&o.policy.MinVersion, "tls-min-version", "TLS1.2", "lowest TLS version for clients: TLS1.2 or TLS1.3")
	f.StringVar(&o.policy.MaxVersion, "tls-max-version", "", "highest TLS version for clients (none: Go's own)")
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
	for _, v := range []struct{ flag, value string }{{"tls-min-version", o.policy.MinVersion}, {"tls-max-version", o.policy.MaxVersion}} {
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
