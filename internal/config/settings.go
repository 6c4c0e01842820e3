package config

import "slices"

// support describes the extent to which Keelson implements a setting.
type support int

const (
	// The value "works" means that the setting behaves as documented.
	works support = iota
	// noBackend means that the setting configures etcd's bbolt backend, which Keelson does not have. The setting
	// is accepted with a warning.
	noBackend
	// The value "unused" means that the setting is accepted and silently ignored.
	unused
)

// setting is one row of the table that drives parsing, the help text and docs/reference/configuration.md.
type setting struct {
	// name is the name of the flag, from which the environment variable is derived. It is empty for a setting that
	// exists only in the configuration file.
	name string
	// The key field is the dotted path in the configuration file. It defaults to the flag name; noConfigKey means
	// that the file has no such key.
	key   string
	group string
	option
	help    string
	support support
	// The shown field, if set, replaces the default value in the help text.
	shown string
}

// Groups of the help text, in order.
const (
	groupMember   = "Member"
	groupListen   = "Listeners and clients"
	groupCluster  = "Clustering"
	groupSecurity = "Security"
	groupAuth     = "Auth"
	groupMonitor  = "Profiling and monitoring"
	groupLogging  = "Logging"
	groupTracing  = "Distributed tracing"
	groupChecks   = "Consistency checks"
	groupFeatures = "Features"
	groupUnsafe   = "Unsafe (may break the guarantees of consensus)"
	groupKeelson  = "Keelson extensions"
	noConfigKey   = "-"
)

func groups() []string {
	return []string{
		groupMember, groupListen, groupCluster, groupSecurity, groupAuth, groupMonitor,
		groupLogging, groupTracing, groupChecks, groupFeatures, groupUnsafe, groupKeelson,
	}
}

// flagKey returns the name of a setting in messages.
func (s setting) flagKey() string {
	if s.name == "" {
		return s.fileKey()
	}
	return s.name
}

// fileKey returns the setting's path in the configuration file, or "" if it has none.
func (s setting) fileKey() string {
	switch s.key {
	case noConfigKey:
		return ""
	case "":
		return s.name
	}
	return s.key
}

// settings returns the table of settings, bound to the fields of c.
func settings(c *Config) []setting {
	var all []setting
	for _, part := range [][]setting{
		memberSettings(c), listenSettings(c), clusterSettings(c), discoverySettings(&c.Discovery),
		clientTLSSettings(&c.ClientTLS), peerTLSSettings(&c.PeerTLS), tlsSettings(c),
		monitorSettings(c), logSettings(&c.Log), tracingSettings(&c.Tracing), keelsonSettings(c), otherSettings(c),
	} {
		all = append(all, part...)
	}
	return all
}

func memberSettings(c *Config) []setting {
	g := groupMember
	return []setting{
		{name: "name", group: g, option: text(&c.Name),
			help: "Name of this member. Must be unique within the cluster."},
		{name: "data-dir", group: g, option: text(&c.DataDir), shown: "${name}.etcd",
			help: "Directory in which the member stores its data."},
		{name: "wal-dir", group: g, option: text(&c.WALDir),
			help: "Separate directory for the raft log, for example on a faster disk. Cannot be used with --peers."},
		{name: "snapshot-count", group: g, option: unsigned(&c.Raft.SnapshotCount, 64),
			help: "Number of applied raft entries between checkpoints."},
		{name: "snapshot-catchup-entries", group: g, option: unsigned(&c.Raft.SnapshotCatchUpEntries, 64),
			help: "Number of raft entries to keep for slow followers when the log is compacted."},
		{name: "max-snapshots", group: g, option: unsigned(&c.Storage.MaxSnapshots, 64), support: unused,
			help: "Deprecated and ignored. Keelson always keeps two checkpoints."},
		{name: "max-wals", group: g, option: unsigned(&c.Storage.MaxWALs, 64),
			help: "Maximum number of raft log files to keep (0: unlimited)."},
		{name: "heartbeat-interval", group: g, option: unsigned(&c.Raft.HeartbeatMs, 64),
			help: "Interval between the leader's heartbeats, in milliseconds."},
		{name: "election-timeout", group: g, option: unsigned(&c.Raft.ElectionMs, 64),
			help: "How long a follower waits for the leader before it starts an election, in milliseconds. Must be at " +
				"least five heartbeat intervals and at most 50000."},
		{name: "initial-election-tick-advance", group: g, option: boolean(&c.Raft.InitialTickAdvance),
			help: "Shorten the wait for the first election at startup."},
		{name: "quota-backend-bytes", group: g, option: signed(&c.Storage.QuotaBytes),
			help: "Reject writes once live data and history (dbSizeInUse) reach this many bytes (0: 2 GiB; negative: no" +
				" limit)."},
		{name: "backend-bbolt-freelist-type", group: g, option: text(&c.Storage.BackendFreelist), support: noBackend,
			help: "Ignored. In etcd, this sets the freelist type of the bbolt backend, which Keelson does not use."},
		{name: "backend-batch-interval", group: g, option: duration(&c.Storage.BackendBatchInterval), support: noBackend,
			help: "Ignored. In etcd, this sets the commit interval of the bbolt backend."},
		{name: "backend-batch-limit", group: g, option: signed(&c.Storage.BackendBatchLimit), support: noBackend,
			help: "Ignored. In etcd, this sets the commit batch size of the bbolt backend."},
		{name: "memory-mlock", group: g, option: boolean(&c.Storage.MemoryLock),
			help: "Lock the member's memory in RAM, so that it is never swapped out."},
		{name: "bootstrap-defrag-threshold-megabytes", group: g, option: unsigned(&c.Storage.BootstrapDefragMB, 64),
			help: "Defragment at startup if that would free at least this many MiB (0: never)."},
		{name: "max-txn-ops", group: g, option: unsigned(&c.Limits.MaxTxnOps, 64),
			help: "Maximum number of operations in a transaction."},
		{name: "max-request-bytes", group: g, option: unsigned(&c.Limits.MaxRequestBytes, 64),
			help: "Maximum size of a request, in bytes."},
		{name: "compaction-batch-limit", group: g, option: signed(&c.Storage.CompactionBatchLimit), shown: "1000",
			help: "Maximum number of revisions to remove in one compaction batch."},
		{name: "compaction-sleep-interval", group: g, option: duration(&c.Storage.CompactionSleep), shown: "10ms",
			help: "Pause between compaction batches."},
		{name: "warning-apply-duration", group: g, option: duration(&c.Warn.Apply),
			help: "Log a warning if applying a request takes longer than this."},
		{name: "warning-unary-request-duration", group: g, option: duration(&c.Warn.UnaryRequest),
			help: "Log a warning if responding to a unary request takes longer than this."},
		{name: "v2-deprecation", group: g, option: v2Deprecation(),
			help: "Deprecated and ignored. In etcd, this selects the deprecation stage of the v2 store."},
	}
}

func listenSettings(c *Config) []setting {
	g := groupListen
	return []setting{
		{name: "listen-peer-urls", group: g, option: urls(&c.Listen.Peer),
			help: "URLs to listen on for traffic from other members."},
		{name: "listen-client-urls", group: g, option: urls(&c.Listen.Client),
			help: "URLs to listen on for client traffic. They serve gRPC, and also HTTP unless " +
				"--listen-client-http-urls is set."},
		{name: "listen-client-http-urls", group: g, option: urls(&c.Listen.ClientHTTP),
			help: "URLs to listen on for HTTP client traffic. If set, --listen-client-urls serves only gRPC."},
		{name: "advertise-client-urls", group: g, option: urls(&c.Advertise.Client),
			help: "URLs at which clients can reach this member. Required if --listen-client-urls is set."},
		{name: "max-concurrent-streams", group: g, option: plainUint32(&c.Limits.MaxConcurrentStreams),
			help: "Maximum number of concurrent streams on one client connection."},
		{name: "enable-grpc-gateway", group: g, option: boolean(&c.GRPC.Gateway),
			help: "Serve the JSON gateway under /v3/."},
		{name: "grpc-keepalive-min-time", group: g, option: duration(&c.GRPC.KeepAliveMinTime),
			help: "Minimum interval that a client must leave between keepalive pings."},
		{name: "grpc-keepalive-interval", group: g, option: duration(&c.GRPC.KeepAliveInterval),
			help: "Interval at which the server pings an idle client (0: disabled)."},
		{name: "grpc-keepalive-timeout", group: g, option: duration(&c.GRPC.KeepAliveTimeout),
			help: "How long to wait for the response to a ping before closing the connection (0: disabled)."},
		{name: "socket-reuse-port", key: "socket-options.reuse-port", group: g, option: boolean(&c.Listen.ReusePort),
			help: "Listen with SO_REUSEPORT, so that a port in use can be bound again."},
		{name: "socket-reuse-address", key: "socket-options.reuse-address", group: g, option: boolean(&c.Listen.ReuseAddress),
			help: "Listen with SO_REUSEADDR, so that an address in TIME_WAIT can be bound."},
		{name: "cors", group: g, option: origins(&c.HTTP.CORS),
			help: "Comma-separated origins to allow for cross-origin (CORS) requests (empty or '*': all)."},
		{name: "host-whitelist", group: g, option: uniqueWords(&c.HTTP.HostWhitelist),
			help: "Comma-separated Host headers to accept over HTTP without TLS (empty or '*': all)."},
	}
}

func clusterSettings(c *Config) []setting {
	g := groupCluster
	return []setting{
		{name: "initial-advertise-peer-urls", group: g, option: urls(&c.Advertise.Peer),
			help: "URLs at which other members can reach this member."},
		{name: "initial-cluster", group: g, option: text(&c.Cluster.Initial),
			help: "Members of the cluster, as 'name=url,name=url'. Ignored once the member has data."},
		{name: "initial-cluster-state", group: g, option: choice(&c.Cluster.State, StateNew, StateExisting),
			help: "'new' to bootstrap a cluster, or 'existing' to join one. Ignored once the member has data."},
		{name: "initial-cluster-token", group: g, option: text(&c.Cluster.Token),
			help: "Token from which cluster and member IDs are derived. Use a different one for each cluster, so that " +
				"clusters with the same URLs cannot be confused."},
		{name: "strict-reconfig-check", group: g, option: boolean(&c.Cluster.StrictReconfig),
			help: "Reject membership changes that would cause a loss of quorum."},
		{name: "pre-vote", group: g, option: boolean(&c.Raft.PreVote),
			help: "Check whether an election can be won before starting it, so that a rejoining member does not disrupt" +
				" the cluster."},
		{name: "max-learners", group: g, option: signed(&c.Cluster.MaxLearners),
			help: "Maximum number of learners in the cluster."},
		{name: "downgrade-check-time", group: g, option: duration(&c.Cluster.DowngradeCheck),
			help: "How often the leader checks whether a downgrade has finished (0: never)."},
		{name: "raft-read-timeout", key: noConfigKey, group: g, option: duration(&c.Cluster.PeerReadTimeout),
			help: "Timeout for each read on a peer connection (at least 5s)."},
		{name: "raft-write-timeout", key: noConfigKey, group: g, option: duration(&c.Cluster.PeerWriteTimeout),
			help: "Timeout for each write on a peer connection (at least 5s)."},
		{name: "auto-compaction-mode", group: g, option: text(&c.Compaction.Mode),
			help: "How to interpret --auto-compaction-retention: 'periodic' for a duration, or 'revision' for a number " +
				"of revisions."},
		{name: "auto-compaction-retention", group: g, option: text(&c.Compaction.Retention),
			help: "How much history automatic compaction keeps: a duration or a number of hours in periodic mode, or a " +
				"number of revisions in revision mode (0: never compact)."},
	}
}

// discoverySettings returns the discovery settings, which matter only while a member has no data.
func discoverySettings(d *Discovery) []setting {
	row := func(name, key string, o option, help string) setting {
		return setting{name: name, key: key, group: groupCluster, option: o, help: help}
	}
	return []setting{
		row(
			"discovery-endpoints",
			"discovery-config.client.endpoints",
			uniqueOutputs(&d.Endpoints),
			"Endpoints of the discovery service.",
		),
		row("discovery-token", "discovery-config.token", text(&d.Token),
			"Token that identifies the cluster to the discovery service."),
		row(
			"discovery-dial-timeout",
			"discovery-config.client.dial-timeout",
			duration(&d.DialTimeout),
			"Timeout for connecting to the discovery service.",
		),
		row(
			"discovery-request-timeout",
			"discovery-config.client.request-timeout",
			duration(&d.RequestTimeout),
			"Timeout for each request to the discovery service.",
		),
		row(
			"discovery-keepalive-time",
			"discovery-config.client.keepalive-time",
			duration(&d.KeepAliveTime),
			"Interval between keepalive pings to the discovery service.",
		),
		row(
			"discovery-keepalive-timeout",
			"discovery-config.client.keepalive-timeout",
			duration(&d.KeepAliveTimeout),
			"How long to wait for the discovery service to respond to a keepalive ping.",
		),
		row(
			"discovery-insecure-transport",
			"discovery-config.client.secure.insecure-transport",
			boolean(&d.InsecureTransport),
			"Connect to the discovery service without TLS.",
		),
		row(
			"discovery-insecure-skip-tls-verify",
			"discovery-config.client.secure.insecure-skip-tls-verify",
			boolean(&d.InsecureSkipVerify),
			"Do not verify the discovery service's certificate. Use only for testing.",
		),
		row(
			"discovery-cert",
			"discovery-config.client.secure.cert",
			text(&d.CertFile),
			"Client certificate for the discovery service.",
		),
		row("discovery-key", "discovery-config.client.secure.key", text(&d.KeyFile), "Private key for --discovery-cert."),
		row(
			"discovery-cacert",
			"discovery-config.client.secure.cacert",
			text(&d.CAFile),
			"CA bundle for verifying the discovery service's certificate.",
		),
		row("", "discovery-config.client.secure.server-name", text(&d.ServerName), ""),
		row("discovery-user", "discovery-config.client.auth.username", text(&d.User), "User name for the discovery service."),
		row(
			"discovery-password",
			"discovery-config.client.auth.password",
			text(&d.Password),
			"Password for the discovery service.",
		),
		row("", "discovery-config.client.auth.token", text(&d.AuthToken), ""),
		row("", "discovery-config.client.max-request-bytes", signed(&d.MaxRequestBytes), ""),
		row("", "discovery-config.client.max-recv-bytes", signed(&d.MaxRecvBytes), ""),
		row("discovery-srv", "", text(&d.SRVDomain), "Domain whose DNS SRV records list the initial members."),
		row("discovery-srv-name", "", text(&d.SRVName), "Suffix of the SRV service name."),
		row(
			"discovery-fallback",
			noConfigKey,
			choice(&d.Fallback, "exit", "proxy"),
			"What to do if discovery fails. Only 'exit' is supported.",
		),
	}
}

func clientTLSSettings(t *TLSFiles) []setting {
	row := func(name, key string, o option, help string) setting {
		if key != noConfigKey {
			key = "client-transport-security." + key
		}
		return setting{name: name, key: key, group: groupSecurity, option: o, help: help}
	}
	return []setting{
		row("cert-file", "cert-file", text(&t.CertFile), "TLS certificate to present to clients."),
		row("key-file", "key-file", text(&t.KeyFile), "Private key for --cert-file."),
		row(
			"client-cert-file",
			"client-cert-file",
			text(&t.ClientCertFile),
			"Client certificate for etcd's JSON gateway. Keelson validates it at startup but does not use it, because "+
				"its gateway runs in-process.",
		),
		row("client-key-file", "client-key-file", text(&t.ClientKeyFile), "Private key for --client-cert-file."),
		row(
			"client-cert-auth",
			"client-cert-auth",
			boolean(&t.ClientCertAuth),
			"Require clients to present a certificate, and use its common name (CN) as the user name.",
		),
		row("client-crl-file", noConfigKey, text(&t.CRLFile), "Certificate revocation list for client certificates."),
		row(
			"client-cert-allowed-hostname",
			"allowed-hostname",
			words(&t.AllowedHostnames),
			"Accept only client certificates that are valid for one of these host names.",
		),
		row(
			"trusted-ca-file",
			"trusted-ca-file",
			text(&t.TrustedCAFile),
			"CA bundle for verifying client certificates. If set, clients must present a certificate.",
		),
		row("auto-tls", "auto-tls", boolean(&t.Auto), "Serve clients with a self-signed certificate."),
		row("", "allowed-cn", words(&t.AllowedCNs), ""),
		row("", "skip-client-san-verification", boolean(&t.SkipClientSANVerify), ""),
	}
}

func peerTLSSettings(t *TLSFiles) []setting {
	row := func(name, key string, o option, help string) setting {
		if key != noConfigKey {
			key = "peer-transport-security." + key
		}
		return setting{name: name, key: key, group: groupSecurity, option: o, help: help}
	}
	return []setting{
		row("peer-cert-file", "cert-file", text(&t.CertFile), "TLS certificate to present to other members."),
		row("peer-key-file", "key-file", text(&t.KeyFile), "Private key for --peer-cert-file."),
		row(
			"peer-client-cert-file",
			"client-cert-file",
			text(&t.ClientCertFile),
			"TLS certificate to present when connecting to other members (empty: use --peer-cert-file).",
		),
		row("peer-client-key-file", "client-key-file", text(&t.ClientKeyFile), "Private key for --peer-client-cert-file."),
		row(
			"peer-client-cert-auth",
			"client-cert-auth",
			boolean(&t.ClientCertAuth),
			"Require other members to present a certificate.",
		),
		row("peer-trusted-ca-file", "trusted-ca-file", text(&t.TrustedCAFile),
			"CA bundle for verifying peer certificates."),
		row("peer-cert-allowed-cn", "allowed-cn", words(&t.AllowedCNs),
			"Accept only peer certificates that have one of these common names (CN)."),
		row(
			"peer-cert-allowed-hostname",
			"allowed-hostname",
			words(&t.AllowedHostnames),
			"Accept only peer certificates that are valid for one of these host names.",
		),
		row("peer-auto-tls", "auto-tls", boolean(&t.Auto), "Use a self-signed certificate between members."),
		row("peer-crl-file", noConfigKey, text(&t.CRLFile), "Certificate revocation list for peer certificates."),
		row(
			"peer-skip-client-san-verification",
			"skip-client-san-verification",
			boolean(&t.SkipClientSANVerify),
			"Do not check that a peer's certificate is valid for the address that the peer connects from.",
		),
	}
}

func tlsSettings(c *Config) []setting {
	return []setting{
		{name: "self-signed-cert-validity", group: groupSecurity, option: unsigned(&c.TLS.SelfSignedYears, 64),
			help: "Validity of self-signed certificates, in years."},
		{name: "cipher-suites", group: groupSecurity, option: words(&c.TLS.CipherSuites),
			help: "Comma-separated TLS cipher suites for client and peer connections (empty: Go's defaults)."},
		{name: "tls-min-version", group: groupSecurity, option: text(&c.TLS.MinVersion),
			help: "Minimum TLS version: TLS1.2 or TLS1.3."},
		{name: "tls-max-version", group: groupSecurity, option: text(&c.TLS.MaxVersion),
			help: "Maximum TLS version: TLS1.2 or TLS1.3 (empty: Go's default)."},
		{name: "auth-token", group: groupAuth, option: text(&c.Auth.Token),
			help: "Type of authentication token: 'simple', or 'jwt' followed by the options sign-method, pub-key, " +
				"priv-key and ttl."},
		{name: "auth-token-ttl", group: groupAuth, option: unsigned(&c.Auth.TokenTTLSecs, 64),
			help: "Number of seconds for which a simple token stays valid after its last use."},
		{name: "bcrypt-cost", group: groupAuth, option: unsigned(&c.Auth.BcryptCost, 64),
			help: "bcrypt cost factor for hashing passwords, from 4 to 31."},
	}
}

func monitorSettings(c *Config) []setting {
	return []setting{
		{name: "enable-pprof", group: groupMonitor, option: boolean(&c.HTTP.Pprof),
			help: "Serve runtime profiles under /debug/pprof/ on the client URLs. --log-level=debug also enables them."},
		{name: "metrics", group: groupMonitor, option: text(&c.HTTP.Metrics),
			help: "Level of detail of the metrics: 'basic', or 'extensive' to add RPC latency histograms."},
		{name: "listen-metrics-urls", group: groupMonitor, option: urls(&c.Listen.Metrics),
			help: "Additional URLs on which to serve /metrics and the health endpoints."},
	}
}

func logSettings(l *Log) []setting {
	g := groupLogging
	return []setting{
		{name: "logger", group: g, option: text(&l.Logger), help: "Logger implementation. Only 'zap' is supported."},
		{name: "log-outputs", group: g, option: uniqueOutputs(&l.Outputs),
			help: "Where to log: 'default' (stderr), 'stdout', 'stderr', 'systemd/journal' or file names."},
		{name: "log-level", group: g, option: text(&l.Level),
			help: "Log level: debug, info, warn, error, dpanic, panic or fatal."},
		{name: "log-format", group: g, option: text(&l.Format), help: "Log format: json or console."},
		{name: "enable-log-rotation", group: g, option: boolean(&l.Rotate),
			help: "Rotate the log file. --log-outputs must name exactly one file."},
		{name: "log-rotation-config-json", group: g, option: text(&l.RotationJSON),
			help: "Log rotation settings as JSON: maxsize (MB), maxage (days), maxbackups (0: no limit), localtime and " +
				"compress."},
	}
}

func tracingSettings(t *Tracing) []setting {
	row := func(name string, o option, help string) setting {
		return setting{name: name, group: groupTracing, option: o, help: help}
	}
	return []setting{
		row("enable-distributed-tracing", boolean(&t.Enabled), "Export traces of requests with OpenTelemetry."),
		row(
			"distributed-tracing-address",
			text(&t.Address),
			"Address (host:port) of an OTLP collector that accepts gRPC without TLS.",
		),
		row("distributed-tracing-service-name", text(&t.ServiceName),
			"Service name to report in traces. Use the same name on all members."),
		row("distributed-tracing-instance-id", text(&t.InstanceID),
			"Instance ID to report in traces. Use a different ID on each member."),
		row(
			"distributed-tracing-sampling-rate",
			signed(&t.PerMillion),
			"Number of requests to sample per million. Requests that are already part of a trace follow the caller's "+
				"sampling decision.",
		),
	}
}

// keelsonSettings returns the settings that etcd does not have.
func keelsonSettings(c *Config) []setting {
	return slices.Concat(autopilotSettings(&c.Autopilot), extensionSettings(c))
}

func autopilotSettings(a *Autopilot) []setting {
	g := groupKeelson
	return []setting{
		{name: "peers", group: g, option: text(&a.Peers),
			help: "Peer URLs of all 1, 3, 5 or 7 members, separated by commas, or file:PATH for a file that lists them " +
				"and may change. Turns on autopilot: the members form the cluster, and rejoin it after losing a disk. " +
				"The name then defaults to the host name, the member listens on all addresses, and it advertises the " +
				"address at which it finds itself in the list."},
		{name: "bootstrap-until", group: g, option: bootstrapPermit(a),
			help: "With --peers, allow the members to create an empty cluster until this time (RFC 3339, at most 7 days " +
				"ahead), or 'always'. Otherwise a new cluster waits for 'etcdctl cluster init'."},
		{name: "recover-after", group: g, option: duration(&a.RecoverAfter),
			help: "With --peers, recover from the remaining disks or from the backups once most disks have been empty " +
				"for this long. A recovery can lose writes (0: never; otherwise at least 3m)."},
		{name: "recover-max-age", group: g, option: duration(&a.RecoverMaxAge),
			help: "With --recover-after, do not recover automatically if the backups stopped longer ago than this."},
	}
}

func extensionSettings(c *Config) []setting {
	e, b := &c.Encryption, &c.Backup
	return []setting{
		{name: "certs-dir", group: groupKeelson, option: text(&c.TLS.CertsDir),
			help: "Directory with this member's ca.crt, tls.crt and tls.key, as written by 'etcdutl certs'. Replaces the " +
				"flags for certificate, key and CA files, requires certificates from both clients and peers, and makes " +
				"the default URLs use https."},
		{
			name:   "welcome",
			group:  groupKeelson,
			option: boolean(&c.Log.Welcome),
			help: "Print getting-started hints to stderr once the member is ready, and suppress warnings that matter " +
				"only in production.",
		},
		{
			name:   "usage-metrics",
			group:  groupKeelson,
			option: boolean(&c.UsageMetrics),
			help: "Track requests for 'etcdctl top' and 'etcdctl slow', and scan the keys every few minutes to export" +
				" metrics on space usage.",
		},
		{name: "metrics-key-groups", group: groupKeelson, option: boolean(&c.MetricsKeyGroups),
			help: "Export space usage metrics for each of the 50 largest groups of keys. " +
				"Anyone who can reach /metrics then sees these key prefixes, without logging in."},
		{name: "log-keys", group: groupKeelson, option: boolean(&c.LogKeys),
			help: "Include the keys of requests in logs, traces, 'etcdctl top' and 'etcdctl slow'. " +
				"Values are never shown."},
		{name: "memory-limit", group: groupKeelson, option: memorySize(&c.MemoryLimit),
			help: "Memory that the member may use, such as 512MiB. Clients are slowed down to stay within it " +
				"(empty: the lowest of the cgroup's limit, GOMEMLIMIT and the machine's memory)."},
		{name: "fair-queueing", group: groupKeelson, option: boolean(&c.Admission.Fair),
			help: "When requests queue up, give each client an equal share instead of serving requests in arrival order."},
		{name: "max-queue-time", group: groupKeelson, option: duration(&c.Admission.MaxQueueTime),
			help: "How long a write may wait in the queue before it is rejected (0: until its deadline)."},
		{name: "limits-file", group: groupKeelson, option: text(&c.Admission.LimitsFile),
			help: "YAML file that sets limits for users, certificates, addresses and key prefixes. Changes take effect " +
				"without a restart."},
		{name: "auth-file", group: groupKeelson, option: text(&c.Auth.File),
			help: "YAML file that declares users and roles. The member enables authentication, and serves no " +
				"client while it is off. Changes take effect without a restart."},
		{name: "listen-console-urls", group: groupKeelson, option: urls(&c.Listen.Console),
			help: "URLs on which to serve the web console, such as http://127.0.0.1:2381. HTTPS URLs use --cert-file " +
				"and --key-file."},
		{name: "console-write", group: groupKeelson, option: boolean(&c.ConsoleWrite),
			help: "Let users of the web console put and delete keys, compact, disarm alarms and move the leader."},
		{
			name:   "encryption-key",
			group:  groupKeelson,
			option: text(&e.Key),
			help: "Source of the key that encrypts the data directory: file:PATH, env:NAME, command:PATH, " +
				"kms:unix:///SOCKET, or 'plain' to write plaintext. Put 'strict' first to reject a directory " +
				"that is not fully encrypted. In a comma-separated list, the first source " +
				"encrypts new data and the others only decrypt existing data.",
		},
		{name: "encryption-key-refresh", group: groupKeelson, option: duration(&e.Refresh),
			help: "How often to check the key source for a new key."},
		{name: "encryption-rotation", group: groupKeelson, option: duration(&e.Rotation),
			help: "How often the member generates a new data key (0: never)."},
		{
			name:   "backup-url",
			group:  groupKeelson,
			option: text(&b.URL),
			help: "Where to store automatic backups: s3://BUCKET/PREFIX?endpoint=URL&region=NAME or file:///DIR. " +
				"Backups are taken by the current leader, so use the same backup flags on all members.",
		},
		{name: "backup-interval", group: groupKeelson, option: duration(&b.Interval),
			help: "Interval between full backups."},
		{
			name:   "backup-schedule",
			group:  groupKeelson,
			option: text(&b.Schedule),
			help: "Cron schedule for full backups (five fields, in UTC), such as '0 2,14 * * *'. Overrides " +
				"--backup-interval.",
		},
		{name: "backup-log-interval", group: groupKeelson, option: duration(&b.LogInterval),
			help: "Interval between incremental backups. A restore can lose up to one interval's worth of changes " +
				"(0: full backups only)."},
		{name: "backup-retention", group: groupKeelson, option: duration(&b.Retention),
			help: "How far back a point-in-time restore can go."},
		{name: "backup-keep", group: groupKeelson, option: signed(&b.Keep),
			help: "Number of daily full backups to keep once they are older than --backup-retention."},
		{
			name:   "backup-key",
			group:  groupKeelson,
			option: text(&b.Key),
			help: "Member key file from 'etcdutl backup keygen', with which backups are encrypted and signed. It cannot " +
				"decrypt them.",
		},
		{name: "backup-identity", group: groupKeelson, option: text(&b.Identity),
			help: "Restore key file from 'etcdutl backup keygen'. With --peers, it lets the members restore encrypted " +
				"backups automatically, and therefore also read them."},
		{name: "backup-plaintext", group: groupKeelson, option: boolean(&b.Plaintext),
			help: "Allow unencrypted, unsigned backups to S3, or from a member with --encryption-key."},
		{name: "scrub-interval", group: groupKeelson, option: duration(&c.Scrub.Interval),
			help: "How often the member reads all of its files to detect corruption, at up to 8 MB/s (0: never)."},
		{name: "digest-interval", group: groupKeelson, option: duration(&c.Scrub.Digests),
			help: "How often members compare checksums of the writes they have applied, to detect divergence (0: never)."},
		{name: "self-repair", group: groupKeelson, option: boolean(&c.Scrub.SelfRepair),
			help: "Repair corrupt files automatically, fetching damaged values from other members."},
	}
}

func otherSettings(c *Config) []setting {
	rows := []setting{
		{name: "corrupt-check-time", group: groupChecks, option: duration(&c.Checks.Corrupt),
			help: "How often the leader compares the members' data (0: never)."},
		{name: "compact-hash-check-time", group: groupChecks, option: duration(&c.Checks.CompactHash),
			help: "How often the leader compares the members' compaction hashes. Requires the CompactHashCheck feature " +
				"gate."},
		{
			name:   "watch-progress-notify-interval",
			group:  groupFeatures,
			option: duration(&c.Watch.ProgressNotifyInterval),
			shown:  "10m",
			help:   "How often to send the current revision to idle watchers that requested progress notifications.",
		},
		{name: "feature-gates", group: groupFeatures, option: gates(&c.Gates),
			help: "Features to enable or disable, as 'Name=true,Name=false'."},
		{name: "force-new-cluster", group: groupUnsafe, option: boolean(&c.ForceNewCluster),
			help: "Force this member to become a single-member cluster, removing all other members."},
		{name: "unsafe-no-fsync", group: groupUnsafe, option: boolean(&c.Storage.UnsafeNoFsync),
			help: "Disable fsync. A crash or power failure can then lose acknowledged writes."},
	}
	for _, name := range []string{
		"cluster-active-size", "cluster-remove-delay", "cluster-sync-interval", "config", "force",
		"max-result-buffer", "max-retry-attempts", "peer-heartbeat-interval", "peer-election-timeout",
		"retry-interval", "snapshot", "v", "vv", "test.coverprofile", "test.outputdir",
	} {
		rows = append(rows, setting{name: name, key: noConfigKey, option: ignored()})
	}
	return rows
}
