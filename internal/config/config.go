package config

import (
	"regexp"
	"strings"
	"time"
)

// Config is the configuration of a member. "0 means the default" is already resolved. It does not
// change after Parse (UseDefaultHost returns a changed copy).
type Config struct {
	Name    string
	DataDir string // never empty
	WALDir  string // "" is the usual place inside DataDir
	// ForceNewCluster turns a member of a lost cluster into a cluster of one.
	ForceNewCluster bool

	Listen     Listen
	Advertise  Advertise
	Cluster    Cluster
	Raft       Raft
	Storage    Storage
	Limits     Limits
	GRPC       GRPC
	HTTP       HTTP
	Compaction AutoCompaction
	Watch      Watch
	Warn       Warn
	Checks     Checks
	Log        Log
	ClientTLS  TLSFiles
	PeerTLS    TLSFiles
	TLS        TLSPolicy
	Auth       Auth
	Discovery  Discovery
	Tracing    Tracing
	Gates      Gates
	Encryption Encryption
	Backup     Backup
	Admission  Admission
	Scrub      Scrub
	// ConsoleWrite allows changes through the web console.
	ConsoleWrite bool
	// UsageMetrics counts keys for metrics.
	UsageMetrics bool
	// MetricsKeyGroups adds the names of the largest groups of keys to those metrics.
	MetricsKeyGroups bool
	// LogKeys allows the keys of requests in log lines, in spans, and in the reports of Operations.
	LogKeys bool

	// derivedInitial means that Cluster.Initial was made from the name and follows the advertised
	// peer URLs.
	derivedInitial bool
	// fromEnviron lists the flags that were set by KEELSON_* variables.
	fromEnviron []string
}

// Listen has the URLs of the listeners.
type Listen struct {
	Peer URLs
	// Client serves gRPC, and also HTTP if ClientHTTP is empty.
	Client     URLs
	ClientHTTP URLs
	// Metrics serves /metrics and the health paths only.
	Metrics URLs
	// Console serves the web console.
	Console      URLs
	ReusePort    bool
	ReuseAddress bool
}

// Encryption has the settings of encryption at rest.
type Encryption struct {
	Key      string        // where the outer key comes from: keyring.ParseSources; "" is no encryption
	Refresh  time.Duration // above 0
	Rotation time.Duration // 0 is never
}

// Backup has the settings of automatic backups.
type Backup struct {
	URL         string        // of the repository; "" is no backups
	Interval    time.Duration // between two bases; above 0
	Schedule    string        // of bases, instead of Interval: five fields as for cron, in UTC
	LogInterval time.Duration // between two log files; 0 is none
	Retention   time.Duration // in which every moment can be restored
	Keep        int           // older bases
	Recipients  string        // file with age public keys
	Plaintext   bool          // allows S3 without Recipients
}

// Admission has the settings of queues and limits.
type Admission struct {
	Fair         bool
	MaxQueueTime time.Duration
	LimitsFile   string
}

// Scrub has the settings of the search for damage on disk.
type Scrub struct {
	Interval   time.Duration // between two readings of all files; 0 is never
	SelfRepair bool
	Digests    time.Duration // between two comparisons of digests; 0 is never
}

// Advertise has the URLs under which clients and other members reach this one.
type Advertise struct {
	Peer   URLs
	Client URLs
}

// States of the cluster for a member without data.
const (
	StateNew      = "new"
	StateExisting = "existing"
)

// Cluster is the cluster of a member without data, and settings for later changes of the
// membership.
type Cluster struct {
	// Initial is "name=url,name=url"; ParseInitialCluster reads it.
	Initial        string
	State          string
	Token          string
	StrictReconfig bool
	MaxLearners    int
	// Unsupported, if not empty, says why a member without data must not start: a flag of an older
	// etcd asks for a way to bootstrap that no longer exists.
	Unsupported string
	// DowngradeCheck is the interval at which the leader checks whether a downgrade is complete. 0
	// is never.
	DowngradeCheck time.Duration
	// PeerReadTimeout and PeerWriteTimeout limit one read or write on a peer connection. They are
	// at least 5 s.
	PeerReadTimeout  time.Duration
	PeerWriteTimeout time.Duration
}

// Raft has the settings of raft and its log.
type Raft struct {
	HeartbeatMs uint
	ElectionMs  uint
	// InitialTickAdvance fast-forwards the first election at boot.
	InitialTickAdvance bool
	PreVote            bool
	// SnapshotCount is how many entries are applied between checkpoints.
	SnapshotCount uint64
	// SnapshotCatchUpEntries is how many entries are kept for slow followers when the log is
	// compacted.
	SnapshotCatchUpEntries uint64
}

// ElectionTicks returns the election timeout in heartbeat ticks, rounded down like etcd.
func (r Raft) ElectionTicks() int { return int(r.ElectionMs / r.HeartbeatMs) }

// Heartbeat returns the length of a tick.
func (r Raft) Heartbeat() time.Duration { return time.Duration(r.HeartbeatMs) * time.Millisecond }

// ElectionTimeout returns the configured election timeout.
func (r Raft) ElectionTimeout() time.Duration {
	return time.Duration(r.ElectionMs) * time.Millisecond
}

// RequestTimeout returns the limit for a proposal or a linearizable read: 5 s, and two election
// timeouts for a change of the leader.
func (r Raft) RequestTimeout() time.Duration { return 5*time.Second + 2*r.ElectionTimeout() }

// Storage has the settings of the data on disk.
type Storage struct {
	// QuotaBytes as given: 0 is the default, negative is none. Use Quota.
	QuotaBytes int64
	// UnsafeNoFsync skips every sync: tests only.
	UnsafeNoFsync bool
	MaxSnapshots  uint // 0 is no limit
	MaxWALs       uint // 0 is no limit
	MemoryLock    bool
	// CompactionBatchLimit and CompactionSleep pace the physical compaction.
	CompactionBatchLimit int
	CompactionSleep      time.Duration
	// BootstrapDefragMB is how many MiB must be reclaimable for a defragmentation at the start. 0
	// is never.
	BootstrapDefragMB uint
	// The three below describe etcd's bbolt backend. Keelson has none.
	BackendFreelist      string
	BackendBatchInterval time.Duration
	BackendBatchLimit    int
}

// Quota returns the space quota in bytes. ok is false without a quota.
func (s Storage) Quota() (limitBytes int64, ok bool) {
	switch {
	case s.QuotaBytes < 0:
		return 0, false
	case s.QuotaBytes == 0:
		return DefaultQuotaBytes, true
	}
	return s.QuotaBytes, true
}

// Limits has limits for requests and connections.
type Limits struct {
	// MaxRequestBytes limits an encoded raft request.
	MaxRequestBytes uint
	MaxTxnOps       uint
	// MaxConcurrentStreams limits the HTTP/2 streams of a connection.
	MaxConcurrentStreams uint32
}

// GRPC has the gRPC settings of the client port.
type GRPC struct {
	// KeepAliveMinTime is the shortest interval between a client's pings; <= 0
	// leaves gRPC's own five minutes.
	KeepAliveMinTime  time.Duration
	KeepAliveInterval time.Duration
	KeepAliveTimeout  time.Duration
	// Gateway is the JSON gateway under /v3/.
	Gateway bool
}

// HTTP has the HTTP settings of the client port.
type HTTP struct {
	// CORS holds the allowed origins, HostWhitelist the allowed Host headers;
	// empty or "*" is all.
	CORS          []string
	HostWhitelist []string
	Pprof         bool
	// Metrics is "basic" or "extensive"; anything else counts as basic.
	Metrics string
}

// ExtensiveMetrics reports whether RPC latencies are measured.
func (h HTTP) ExtensiveMetrics() bool { return h.Metrics == "extensive" }

// Modes of automatic compaction.
const (
	CompactPeriodic = "periodic"
	CompactRevision = "revision"
)

// AutoCompaction has the settings of automatic compaction.
type AutoCompaction struct {
	Mode      string
	Retention string
	// Period (periodic) or Revisions (revision) is the parsed Retention. 0 is off.
	Period    time.Duration
	Revisions int64
}

// Watch has the settings of watches.
type Watch struct {
	ProgressNotifyInterval time.Duration
}

// Warn has the durations above which a request is logged as slow.
type Warn struct {
	Apply        time.Duration
	UnaryRequest time.Duration
}

// Checks has the intervals at which members compare their data.
type Checks struct {
	Corrupt     time.Duration // 0 is never
	CompactHash time.Duration
}

// Log has the settings of the log. Rotation is used if Rotate is set.
type Log struct {
	Logger       string
	Level        string
	Format       string
	Outputs      []string
	Rotate       bool
	RotationJSON string
	Rotation     LogRotation
	// Welcome prints a short help for a first start.
	Welcome bool
}

// LogRotation is the parsed --log-rotation-config-json.
type LogRotation struct {
	MaxSizeMB  int  `json:"maxsize"`
	MaxAgeDays int  `json:"maxage"`
	MaxBackups int  `json:"maxbackups"`
	LocalTime  bool `json:"localtime"`
	Compress   bool `json:"compress"`
}

// Debug reports whether debug lines are logged, which also opens pprof.
func (l Log) Debug() bool { return l.Level == "debug" }

// Auth has the settings of authentication.
type Auth struct {
	Token        string
	TokenTTLSecs uint
	BcryptCost   uint
}

// Discovery has the settings for finding the members of a new cluster.
type Discovery struct {
	Endpoints          []string
	Token              string
	DialTimeout        time.Duration
	RequestTimeout     time.Duration
	KeepAliveTime      time.Duration
	KeepAliveTimeout   time.Duration
	InsecureTransport  bool
	InsecureSkipVerify bool
	CertFile           string
	KeyFile            string
	CAFile             string
	ServerName         string
	User               string
	Password           string
	AuthToken          string
	MaxRequestBytes    int
	MaxRecvBytes       int
	SRVDomain          string
	SRVName            string
	Fallback           string
}

// set reports whether discovery is used.
func (d Discovery) set() bool {
	return d.SRVDomain != "" || d.SRVName != "" || len(d.Endpoints) > 0
}

// Addresses returns the endpoints without user names and passwords. etcd's client does not log in with
// those, but it would repeat them in its log lines and errors.
func (d Discovery) Addresses() []string {
	addresses := make([]string, len(d.Endpoints))
	for i, endpoint := range d.Endpoints {
		addresses[i] = endpoint
		if !strings.HasPrefix(endpoint, "unix:") && !strings.HasPrefix(endpoint, "unixs:") {
			addresses[i] = userinfo.ReplaceAllString(endpoint, "${1}")
		}
	}
	return addresses
}

// userinfo matches an endpoint up to the "@" before its host.
var userinfo = regexp.MustCompile(`^([^:/@]*://)?.*@`)

// Tracing has the settings of OpenTelemetry.
type Tracing struct {
	Enabled     bool
	Address     string
	ServiceName string
	InstanceID  string
	// PerMillion is how many of a million requests are sampled.
	PerMillion int
}

// Defaults that other packages use.
const (
	DefaultName             = "default"
	DefaultPeerURL          = "http://localhost:2380"
	DefaultClientURL        = "http://localhost:2379"
	DefaultQuotaBytes       = 2 << 30
	SuggestedMaxQuotaBytes  = 8 << 30
	defaultSnapshotCount    = 10000
	defaultCatchUpEntries   = 5000
	defaultProgressNotify   = 10 * time.Minute
	minProgressNotify       = 100 * time.Millisecond
	minPeerTimeout          = 5 * time.Second
	maxElectionMs           = 50000
	recommendedRequestBytes = 10 << 20
	defaultRotationJSON     = `{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}`
)

// Default returns the configuration without any flag. DataDir is empty, and numbers that mean "the
// default" are 0.
func Default() Config {
	peer, client := mustURLs(DefaultPeerURL), mustURLs(DefaultClientURL)
	return Config{
		Name:      DefaultName,
		Listen:    Listen{Peer: peer, Client: client},
		Advertise: Advertise{Peer: peer, Client: client},
		Cluster: Cluster{
			Initial:          DefaultName + "=" + DefaultPeerURL,
			State:            StateNew,
			Token:            "etcd-cluster",
			StrictReconfig:   true,
			MaxLearners:      1,
			DowngradeCheck:   5 * time.Second,
			PeerReadTimeout:  minPeerTimeout,
			PeerWriteTimeout: minPeerTimeout,
		},
		Raft: Raft{
			HeartbeatMs:            100,
			ElectionMs:             1000,
			InitialTickAdvance:     true,
			PreVote:                true,
			SnapshotCount:          defaultSnapshotCount,
			SnapshotCatchUpEntries: defaultCatchUpEntries,
		},
		Storage:    Storage{MaxSnapshots: 5, MaxWALs: 5},
		Encryption: Encryption{Refresh: time.Minute, Rotation: 7 * 24 * time.Hour},
		Backup: Backup{
			Interval:    24 * time.Hour,
			LogInterval: 10 * time.Second,
			Retention:   7 * 24 * time.Hour,
			Keep:        30,
		},
		Scrub:        Scrub{Interval: 7 * 24 * time.Hour, SelfRepair: true, Digests: 10 * time.Second},
		UsageMetrics: true,
		LogKeys:      true,
		Admission:    Admission{Fair: true},
		Limits: Limits{
			MaxRequestBytes:      1536 << 10,
			MaxTxnOps:            128,
			MaxConcurrentStreams: 1<<32 - 1,
		},
		GRPC: GRPC{
			KeepAliveMinTime:  5 * time.Second,
			KeepAliveInterval: 2 * time.Hour,
			KeepAliveTimeout:  20 * time.Second,
			Gateway:           true,
		},
		HTTP:       HTTP{CORS: []string{"*"}, HostWhitelist: []string{"*"}, Metrics: "basic"},
		Compaction: AutoCompaction{Mode: CompactPeriodic, Retention: "0"},
		Warn:       Warn{Apply: 100 * time.Millisecond, UnaryRequest: 300 * time.Millisecond},
		Checks:     Checks{CompactHash: time.Minute},
		Log: Log{
			Logger:       "zap",
			Level:        "info",
			Format:       "json",
			Outputs:      []string{"default"},
			RotationJSON: defaultRotationJSON,
		},
		TLS:  TLSPolicy{MinVersion: "TLS1.2", SelfSignedYears: 1},
		Auth: Auth{Token: "simple", TokenTTLSecs: 300, BcryptCost: 10},
		Discovery: Discovery{
			DialTimeout:       2 * time.Second,
			RequestTimeout:    5 * time.Second,
			KeepAliveTime:     2 * time.Second,
			KeepAliveTimeout:  6 * time.Second,
			InsecureTransport: true,
			Fallback:          "exit",
		},
		Tracing: Tracing{Address: "localhost:4317", ServiceName: "etcd"},
		Gates:   newGates(),
	}
}
