package config

// support is how a setting is supported.
type support int

const (
	// works: the setting has its effect.
	works support = iota
	// noBackend: accepted and logged as without effect, because Keelson does not have that part of
	// etcd.
	noBackend
	// unused: accepted, without effect in this version.
	unused
)

// setting is one row of the table for parsing, the help text and docs/reference/configuration.md.
type setting struct {
	// name is the flag, and with it the variable; "" for a file-only key.
	name string
	// key is the dotted path in the configuration file; "" is the same as
	// name, "-" is none.
	key   string
	group string
	option
	help    string
	support support
	// shown replaces the default in the help text.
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
	groupKeelson  = "Not flags of etcd"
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

// fileKey returns the path in the file, "" without one.
func (s setting) fileKey() string {
	switch s.key {
	case noConfigKey:
		return ""
	case "":
		return s.name
	}
	return s.key
}

// settings returns the table with values in c.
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
			help: "Name of this member; unique in its cluster."},
		{name: "data-dir", group: g, option: text(&c.DataDir), shown: "${name}.etcd",
			help: "Directory for everything the member stores."},
		{name: "wal-dir", group: g, option: text(&c.WALDir),
			help: "Separate directory for the raft log, for example on a faster disk."},
		{name: "snapshot-count", group: g, option: unsigned(&c.Raft.SnapshotCount, 64),
			help: "Applied entries after which a checkpoint is taken."},
		{name: "snapshot-catchup-entries", group: g, option: unsigned(&c.Raft.SnapshotCatchUpEntries, 64),
			help: "Raft entries kept for slow members when the log is compacted."},
		{name: "max-snapshots", group: g, option: unsigned(&c.Storage.MaxSnapshots, 64), support: unused,
			help: "Snapshot files that etcd keeps; two checkpoints are kept. Deprecated."},
		{name: "max-wals", group: g, option: unsigned(&c.Storage.MaxWALs, 64),
			help: "Raft log files to keep (0: all)."},
		{name: "heartbeat-interval", group: g, option: unsigned(&c.Raft.HeartbeatMs, 64),
			help: "Milliseconds between two heartbeats of a leader."},
		{name: "election-timeout", group: g, option: unsigned(&c.Raft.ElectionMs, 64),
			help: "Milliseconds without a leader before an election; at least five heartbeats, at most 50000."},
		{name: "initial-election-tick-advance", group: g, option: boolean(&c.Raft.InitialTickAdvance),
			help: "Shorten the wait for the first election after a start."},
		{name: "quota-backend-bytes", group: g, option: signed(&c.Storage.QuotaBytes),
			help: "Size of live data and history (dbSizeInUse) at which writes are refused (0: 2 GiB; negative: no limit)."},
		{name: "backend-bbolt-freelist-type", group: g, option: text(&c.Storage.BackendFreelist), support: noBackend,
			help: "Free list of etcd's bbolt backend; no effect, there is no such backend."},
		{name: "backend-batch-interval", group: g, option: duration(&c.Storage.BackendBatchInterval), support: noBackend,
			help: "Commit interval of etcd's bbolt backend; no effect."},
		{name: "backend-batch-limit", group: g, option: signed(&c.Storage.BackendBatchLimit), support: noBackend,
			help: "Commit batch size of etcd's bbolt backend; no effect."},
		{name: "memory-mlock", group: g, option: boolean(&c.Storage.MemoryLock),
			help: "Keep the data in RAM, out of the swap space."},
		{name: "bootstrap-defrag-threshold-megabytes", group: g, option: unsigned(&c.Storage.BootstrapDefragMB, 64),
			help: "Reclaim space before serving if at least this many MiB would be freed (0: never)."},
		{name: "max-txn-ops", group: g, option: unsigned(&c.Limits.MaxTxnOps, 64),
			help: "Operations allowed in one transaction."},
		{name: "max-request-bytes", group: g, option: unsigned(&c.Limits.MaxRequestBytes, 64),
			help: "Largest request accepted, in bytes."},
		{name: "compaction-batch-limit", group: g, option: signed(&c.Storage.CompactionBatchLimit), shown: "1000",
			help: "Revisions dropped in one step of a compaction."},
		{name: "compaction-sleep-interval", group: g, option: duration(&c.Storage.CompactionSleep), shown: "10ms",
			help: "Pause between two steps of a compaction."},
		{name: "warning-apply-duration", group: g, option: duration(&c.Warn.Apply),
			help: "Log a request whose application takes longer than this."},
		{name: "warning-unary-request-duration", group: g, option: duration(&c.Warn.UnaryRequest),
			help: "Log a request that takes longer than this from arrival to answer."},
		{name: "v2-deprecation", group: g, option: v2Deprecation(),
			help: "Stage of the removal of the v2 store. Deprecated; the value is ignored."},
	}
}

func listenSettings(c *Config) []setting {
	g := groupListen
	return []setting{
		{name: "listen-peer-urls", group: g, option: urls(&c.Listen.Peer),
			help: "URLs to listen on for other members."},
		{name: "listen-client-urls", group: g, option: urls(&c.Listen.Client),
			help: "URLs to listen on for clients: gRPC, and HTTP unless --listen-client-http-urls is given."},
		{name: "listen-client-http-urls", group: g, option: urls(&c.Listen.ClientHTTP),
			help: "URLs to listen on for clients that speak plain HTTP only; takes HTTP away from --listen-client-urls."},
		{name: "advertise-client-urls", group: g, option: urls(&c.Advertise.Client),
			help: "URLs at which clients reach this member; required with --listen-client-urls."},
		{name: "max-concurrent-streams", group: g, option: plainUint32(&c.Limits.MaxConcurrentStreams),
			help: "Streams a client may have open on one connection."},
		{name: "enable-grpc-gateway", group: g, option: boolean(&c.GRPC.Gateway),
			help: "Serve the JSON gateway under /v3/."},
		{name: "grpc-keepalive-min-time", group: g, option: duration(&c.GRPC.KeepAliveMinTime),
			help: "Shortest time a client must leave between two pings."},
		{name: "grpc-keepalive-interval", group: g, option: duration(&c.GRPC.KeepAliveInterval),
			help: "Time between pings of the server to an idle client (0: off)."},
		{name: "grpc-keepalive-timeout", group: g, option: duration(&c.GRPC.KeepAliveTimeout),
			help: "Time after an unanswered ping until the connection is closed (0: off)."},
		{name: "socket-reuse-port", key: "socket-options.reuse-port", group: g, option: boolean(&c.Listen.ReusePort),
			help: "Listen with SO_REUSEPORT, so that a port in use can be bound again."},
		{name: "socket-reuse-address", key: "socket-options.reuse-address", group: g, option: boolean(&c.Listen.ReuseAddress),
			help: "Listen with SO_REUSEADDR, so that an address in TIME_WAIT can be bound."},
		{name: "cors", group: g, option: origins(&c.HTTP.CORS),
			help: "Origins allowed to read answers in a browser (empty or '*': all)."},
		{name: "host-whitelist", group: g, option: uniqueWords(&c.HTTP.HostWhitelist),
			help: "Host headers accepted on plain HTTP (empty or '*': all)."},
	}
}

func clusterSettings(c *Config) []setting {
	g := groupCluster
	return []setting{
		{name: "initial-advertise-peer-urls", group: g, option: urls(&c.Advertise.Peer),
			help: "URLs at which other members reach this one."},
		{name: "initial-cluster", group: g, option: text(&c.Cluster.Initial),
			help: "Members of a new cluster: 'name=url,name=url'. Read only without data."},
		{name: "initial-cluster-state", group: g, option: choice(&c.Cluster.State, StateNew, StateExisting),
			help: "'new' to found a cluster, 'existing' to join one. Read only without data."},
		{name: "initial-cluster-token", group: g, option: text(&c.Cluster.Token),
			help: "Word that tells clusters with equal URLs apart; part of every ID."},
		{name: "strict-reconfig-check", group: g, option: boolean(&c.Cluster.StrictReconfig),
			help: "Refuse membership changes that would lose the quorum."},
		{name: "pre-vote", group: g, option: boolean(&c.Raft.PreVote),
			help: "Ask whether an election could be won before starting it."},
		{name: "max-learners", group: g, option: signed(&c.Cluster.MaxLearners),
			help: "Learners allowed in the cluster."},
		{name: "downgrade-check-time", group: g, option: duration(&c.Cluster.DowngradeCheck),
			help: "How often the leader looks whether a downgrade is finished (0: never)."},
		{name: "raft-read-timeout", key: noConfigKey, group: g, option: duration(&c.Cluster.PeerReadTimeout),
			help: "Timeout of one read on a connection to a member; at least 5s."},
		{name: "raft-write-timeout", key: noConfigKey, group: g, option: duration(&c.Cluster.PeerWriteTimeout),
			help: "Timeout of one write on a connection to a member; at least 5s."},
		{name: "auto-compaction-mode", group: g, option: text(&c.Compaction.Mode),
			help: "How to read --auto-compaction-retention: 'periodic' (time) or 'revision' (count)."},
		{name: "auto-compaction-retention", group: g, option: text(&c.Compaction.Retention),
			help: "History to keep: hours or a duration, or revisions (0: do not compact)."},
	}
}

// discoverySettings returns the settings that only a member without data uses.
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
		row("discovery-token", "discovery-config.token", text(&d.Token), "Token of the cluster at the discovery service."),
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
			"Timeout of one discovery request.",
		),
		row(
			"discovery-keepalive-time",
			"discovery-config.client.keepalive-time",
			duration(&d.KeepAliveTime),
			"Time between pings to the discovery service.",
		),
		row(
			"discovery-keepalive-timeout",
			"discovery-config.client.keepalive-timeout",
			duration(&d.KeepAliveTimeout),
			"Time to wait for a ping's answer.",
		),
		row(
			"discovery-insecure-transport",
			"discovery-config.client.secure.insecure-transport",
			boolean(&d.InsecureTransport),
			"Talk to the discovery service without TLS.",
		),
		row(
			"discovery-insecure-skip-tls-verify",
			"discovery-config.client.secure.insecure-skip-tls-verify",
			boolean(&d.InsecureSkipVerify),
			"Do not verify the discovery service's certificate; for tests.",
		),
		row(
			"discovery-cert",
			"discovery-config.client.secure.cert",
			text(&d.CertFile),
			"Client certificate for the discovery service.",
		),
		row("discovery-key", "discovery-config.client.secure.key", text(&d.KeyFile), "Key of that certificate."),
		row(
			"discovery-cacert",
			"discovery-config.client.secure.cacert",
			text(&d.CAFile),
			"CA certificates to verify the discovery service with.",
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
		row("discovery-srv", "", text(&d.SRVDomain), "Domain whose DNS SRV records name the initial members."),
		row("discovery-srv-name", "", text(&d.SRVName), "Suffix of the SRV service name."),
		row(
			"discovery-fallback",
			noConfigKey,
			choice(&d.Fallback, "exit", "proxy"),
			"What to do when discovery fails; only 'exit' is left.",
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
		row("cert-file", "cert-file", text(&t.CertFile), "Certificate shown to clients."),
		row("key-file", "key-file", text(&t.KeyFile), "Key of that certificate."),
		row(
			"client-cert-file",
			"client-cert-file",
			text(&t.ClientCertFile),
			"Certificate to use when this member is the client; checked at the start and not needed: the JSON gateway connects inside the process.",
		),
		row("client-key-file", "client-key-file", text(&t.ClientKeyFile), "Key of that certificate."),
		row(
			"client-cert-auth",
			"client-cert-auth",
			boolean(&t.ClientCertAuth),
			"Require certificates of clients and take their CN as user name.",
		),
		row("client-crl-file", noConfigKey, text(&t.CRLFile), "List of revoked client certificates."),
		row(
			"client-cert-allowed-hostname",
			"allowed-hostname",
			words(&t.AllowedHostnames),
			"Host names a client's certificate must be valid for.",
		),
		row(
			"trusted-ca-file",
			"trusted-ca-file",
			text(&t.TrustedCAFile),
			"CA certificates for clients; giving them requires client certificates.",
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
		row("peer-cert-file", "cert-file", text(&t.CertFile), "Certificate shown to other members."),
		row("peer-key-file", "key-file", text(&t.KeyFile), "Key of that certificate."),
		row(
			"peer-client-cert-file",
			"client-cert-file",
			text(&t.ClientCertFile),
			"Certificate used when dialling other members.",
		),
		row("peer-client-key-file", "client-key-file", text(&t.ClientKeyFile), "Key of that certificate."),
		row(
			"peer-client-cert-auth",
			"client-cert-auth",
			boolean(&t.ClientCertAuth),
			"Require certificates of other members.",
		),
		row("peer-trusted-ca-file", "trusted-ca-file", text(&t.TrustedCAFile), "CA certificates for other members."),
		row("peer-cert-allowed-cn", "allowed-cn", words(&t.AllowedCNs), "Common names accepted from other members."),
		row(
			"peer-cert-allowed-hostname",
			"allowed-hostname",
			words(&t.AllowedHostnames),
			"Host names accepted from other members.",
		),
		row("peer-auto-tls", "auto-tls", boolean(&t.Auto), "Use a self-signed certificate between members."),
		row("peer-crl-file", noConfigKey, text(&t.CRLFile), "List of revoked member certificates."),
		row(
			"peer-skip-client-san-verification",
			"skip-client-san-verification",
			boolean(&t.SkipClientSANVerify),
			"Do not compare a member's address with its certificate.",
		),
	}
}

func tlsSettings(c *Config) []setting {
	return []setting{
		{name: "self-signed-cert-validity", group: groupSecurity, option: unsigned(&c.TLS.SelfSignedYears, 64),
			help: "Years a self-signed certificate is valid."},
		{name: "cipher-suites", group: groupSecurity, option: words(&c.TLS.CipherSuites),
			help: "Cipher suites to use with clients and members (empty: Go's choice)."},
		{name: "tls-min-version", group: groupSecurity, option: text(&c.TLS.MinVersion),
			help: "Lowest TLS version: TLS1.2 or TLS1.3."},
		{name: "tls-max-version", group: groupSecurity, option: text(&c.TLS.MaxVersion),
			help: "Highest TLS version: TLS1.2 or TLS1.3 (empty: Go's choice)."},
		{name: "auth-token", group: groupAuth, option: text(&c.Auth.Token),
			help: "Kind of token that users get: 'simple', or 'jwt' with sign-method, pub-key, priv-key and ttl."},
		{name: "auth-token-ttl", group: groupAuth, option: unsigned(&c.Auth.TokenTTLSecs, 64),
			help: "Seconds a simple token lives after its last use."},
		{name: "bcrypt-cost", group: groupAuth, option: unsigned(&c.Auth.BcryptCost, 64),
			help: "Cost of hashing a password, 4 to 31."},
	}
}

func monitorSettings(c *Config) []setting {
	return []setting{
		{name: "enable-pprof", group: groupMonitor, option: boolean(&c.HTTP.Pprof),
			help: "Serve profiles under /debug/pprof/ at the client URL; also on with --log-level=debug."},
		{name: "metrics", group: groupMonitor, option: text(&c.HTTP.Metrics),
			help: "'extensive' measures the time of every RPC as well."},
		{name: "listen-metrics-urls", group: groupMonitor, option: urls(&c.Listen.Metrics),
			help: "More URLs to listen on for /metrics and the health paths."},
	}
}

func logSettings(l *Log) []setting {
	g := groupLogging
	return []setting{
		{name: "logger", group: g, option: text(&l.Logger), help: "Kind of logger; only 'zap'."},
		{name: "log-outputs", group: g, option: uniqueOutputs(&l.Outputs),
			help: "Where to log: 'default' (stderr), 'stdout', 'stderr', 'systemd/journal' or file names."},
		{name: "log-level", group: g, option: text(&l.Level),
			help: "debug, info, warn, error, dpanic, panic or fatal."},
		{name: "log-format", group: g, option: text(&l.Format), help: "json or console."},
		{name: "enable-log-rotation", group: g, option: boolean(&l.Rotate), help: "Rotate the one file in --log-outputs."},
		{name: "log-rotation-config-json", group: g, option: text(&l.RotationJSON),
			help: "When to rotate: maxsize in MB, maxage in days, maxbackups (0: no limit), localtime, compress."},
	}
}

func tracingSettings(t *Tracing) []setting {
	row := func(name string, o option, help string) setting {
		return setting{name: name, group: groupTracing, option: o, help: help}
	}
	return []setting{
		row("enable-distributed-tracing", boolean(&t.Enabled), "Send OpenTelemetry spans of requests."),
		row(
			"distributed-tracing-address",
			text(&t.Address),
			"Address (host:port) of an OTLP collector that speaks gRPC without TLS.",
		),
		row("distributed-tracing-service-name", text(&t.ServiceName), "Name of the service; the same for all members."),
		row("distributed-tracing-instance-id", text(&t.InstanceID), "ID of this instance; different for all members."),
		row(
			"distributed-tracing-sampling-rate",
			signed(&t.PerMillion),
			"Requests sampled out of a million; callers that trace decide for their own.",
		),
	}
}

// keelsonSettings are for what etcd does not have.
func keelsonSettings(c *Config) []setting {
	e, b := &c.Encryption, &c.Backup
	return []setting{
		{
			name:   "welcome",
			group:  groupKeelson,
			option: boolean(&c.Log.Welcome),
			help:   "Say on stderr how to try this member, once it serves clients, and log no warnings that matter only in production.",
		},
		{
			name:   "usage-metrics",
			group:  groupKeelson,
			option: boolean(&c.UsageMetrics),
			help:   "Count requests for 'etcdctl top' and 'slow', and the keys every few minutes, for metrics of the space that they take.",
		},
		{name: "metrics-key-groups", group: groupKeelson, option: boolean(&c.MetricsKeyGroups),
			help: "Break those metrics down by the 50 largest groups of keys. " +
				"Anyone who can reach /metrics then sees these key prefixes, without logging in."},
		{name: "log-keys", group: groupKeelson, option: boolean(&c.LogKeys),
			help: "Name the keys of requests in the log, in traces, and in 'etcdctl top' and 'slow'. " +
				"Values are never shown."},
		{name: "fair-queueing", group: groupKeelson, option: boolean(&c.Admission.Fair),
			help: "Under a backlog, give clients equal shares instead of serving requests in the order of their arrival."},
		{name: "max-queue-time", group: groupKeelson, option: duration(&c.Admission.MaxQueueTime),
			help: "How long a write may wait for its share before it is refused (0: until its deadline)."},
		{name: "limits-file", group: groupKeelson, option: text(&c.Admission.LimitsFile),
			help: "YAML file with limits for users, certificates, addresses and prefixes. Changes need no restart."},
		{name: "listen-console-urls", group: groupKeelson, option: urls(&c.Listen.Console),
			help: "URLs to serve the web console on, such as http://127.0.0.1:2381. https uses --cert-file and --key-file."},
		{name: "console-write", group: groupKeelson, option: boolean(&c.ConsoleWrite),
			help: "Let users of the web console put and delete keys, compact, disarm alarms and move the leader."},
		{
			name:   "encryption-key",
			group:  groupKeelson,
			option: text(&e.Key),
			help:   "Where the key that protects the data directory comes from: file:PATH, env:NAME, command:PATH, kms:unix:///SOCKET, or 'plain' to write plaintext. Of several, separated by commas, the first encrypts and the others are only used to read.",
		},
		{name: "encryption-key-refresh", group: groupKeelson, option: duration(&e.Refresh),
			help: "How often that place is looked at for a new key."},
		{name: "encryption-rotation", group: groupKeelson, option: duration(&e.Rotation),
			help: "Age at which the member makes itself a new data key (0: never)."},
		{
			name:   "backup-url",
			group:  groupKeelson,
			option: text(&b.URL),
			help:   "Where backups go: s3://BUCKET/PREFIX?endpoint=URL&region=NAME or file:///DIR. The leader makes them, so give all members the same flags.",
		},
		{name: "backup-interval", group: groupKeelson, option: duration(&b.Interval),
			help: "Time between two backups of the whole state."},
		{
			name:   "backup-schedule",
			group:  groupKeelson,
			option: text(&b.Schedule),
			help:   "When to back up the whole state, instead of --backup-interval: five fields as for cron, in UTC, such as '0 2,14 * * *'.",
		},
		{name: "backup-log-interval", group: groupKeelson, option: duration(&b.LogInterval),
			help: "Time between two backups of the changes: as much can be lost (0: whole states only)."},
		{name: "backup-retention", group: groupKeelson, option: duration(&b.Retention),
			help: "Every moment of this time can be restored."},
		{name: "backup-keep", group: groupKeelson, option: signed(&b.Keep),
			help: "Older backups of the whole state to keep besides, one a day at most."},
		{
			name:   "backup-recipients",
			group:  groupKeelson,
			option: text(&b.Recipients),
			help:   "File with age public keys, one a line: backups are encrypted for them. The member does not need the private keys.",
		},
		{name: "backup-plaintext", group: groupKeelson, option: boolean(&b.Plaintext),
			help: "Allow backups in S3 without encryption by the member."},
		{name: "scrub-interval", group: groupKeelson, option: duration(&c.Scrub.Interval),
			help: "How often the member reads all its files to find damage, at 8 MB/s at most (0: never)."},
		{name: "digest-interval", group: groupKeelson, option: duration(&c.Scrub.Digests),
			help: "How often the members compare a checksum of all changes (0: never)."},
		{name: "self-repair", group: groupKeelson, option: boolean(&c.Scrub.SelfRepair),
			help: "Get damaged values from other members, and write damaged files again."},
	}
}

func otherSettings(c *Config) []setting {
	rows := []setting{
		{name: "corrupt-check-time", group: groupChecks, option: duration(&c.Checks.Corrupt),
			help: "How often the leader compares the members' data (0: never)."},
		{name: "compact-hash-check-time", group: groupChecks, option: duration(&c.Checks.CompactHash),
			help: "How often the leader compares hashes of compacted revisions; with the gate CompactHashCheck."},
		{
			name:   "watch-progress-notify-interval",
			group:  groupFeatures,
			option: duration(&c.Watch.ProgressNotifyInterval),
			shown:  "10m",
			help:   "How often quiet watchers that asked for it learn the revision.",
		},
		{name: "feature-gates", group: groupFeatures, option: gates(&c.Gates),
			help: "Features to switch on or off, 'Name=true,Name=false':"},
		{name: "force-new-cluster", group: groupUnsafe, option: boolean(&c.ForceNewCluster),
			help: "Make a cluster of one out of a member that lost the others."},
		{name: "unsafe-no-fsync", group: groupUnsafe, option: boolean(&c.Storage.UnsafeNoFsync),
			help: "Never wait for the disk. Loses data."},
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
