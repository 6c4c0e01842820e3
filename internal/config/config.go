package config

import (
	"regexp"
	"strings"
	"time"
)

// Config is the configuration of a member. Parse has already replaced zero values that stand for a default. A
// Config does not change after Parse; UseDefaultHost and At return modified copies.
type Config struct {
	Name    string
	DataDir string // never empty
	WALDir  string // "" means the default location inside DataDir
	// ForceNewCluster removes all other members, turning this one into a single-member cluster.
	ForceNewCluster bool

	Listen     Listen
	Advertise  Advertise
	Cluster    Cluster
	Autopilot  Autopilot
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
	// MemoryLimit is how many bytes of anonymous memory the process may use. 0 selects the default.
	MemoryLimit int64
	// ConsoleWrite allows changes through the web console.
	ConsoleWrite bool
	// UsageMetrics enables request tracking and the periodic key scan behind the space usage metrics.
	UsageMetrics bool
	// MetricsKeyGroups adds the names of the largest groups of keys to those metrics.
	MetricsKeyGroups bool
	// LogKeys allows request keys to appear in log lines, in spans, and in the reports of the Operations service.
	LogKeys bool

	// derivedInitial means that Cluster.Initial was made from the name and follows the advertised
	// peer URLs.
	derivedInitial bool
	// fromEnviron lists the flags that were set by KEELSON_* variables.
	fromEnviron []string
}

// Listen holds the URLs to listen on, and their socket options.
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

// Encryption holds the settings for encryption at rest.
type Encryption struct {
	Key      string        // key sources in the syntax of keyring.ParseSources; "" disables encryption
	Refresh  time.Duration // how often to check the sources for a new key; always positive
	Rotation time.Duration // how often to generate a new data key; 0 means never
}

// Backup holds the settings for automatic backups.
type Backup struct {
	URL         string        // the backup repository; "" disables backups
	Interval    time.Duration // time between full backups
	Schedule    string        // cron schedule for full backups, in UTC; overrides Interval
	LogInterval time.Duration // time between incremental backups; 0 disables them
	Retention   time.Duration // how far back a point-in-time restore can go
	Keep        int           // number of full backups to keep beyond Retention
	Key         string        // path of the member key file
	Identity    string        // path of the restore key file, with which autopilot decrypts backups
	Plaintext   bool          // allows backups without Key to S3, or from an encrypted member
}

// Admission holds the settings for admission control: fair queueing and per-client limits.
type Admission struct {
	Fair         bool
	MaxQueueTime time.Duration
	LimitsFile   string
}

// Scrub holds the settings for detecting and repairing corruption on disk.
type Scrub struct {
	Interval   time.Duration // time between scrubs; 0 means never
	SelfRepair bool
	Digests    time.Duration // time between digest comparisons with other members; 0 means never
}

// Advertise holds the URLs at which clients and other members can reach this member.
type Advertise struct {
	Peer   URLs
	Client URLs
}

// Values of Cluster.State.
const (
	StateNew      = "new"
	StateExisting = "existing"
)

// Cluster describes the cluster that a member without data bootstraps or joins, and holds the settings for
// later membership changes.
type Cluster struct {
	// Initial has the form "name=url,name=url" and is parsed by ParseInitialCluster.
	Initial        string
	State          string
	Token          string
	StrictReconfig bool
	MaxLearners    int
	// Unsupported, if not empty, says why a member without data must not start: a flag of an older
	// etcd asks for a way to bootstrap that no longer exists.
	Unsupported string
	// DowngradeCheck is the interval at which the leader checks whether a downgrade is complete. Zero
	// disables the check.
	DowngradeCheck time.Duration
	// PeerReadTimeout and PeerWriteTimeout limit one read or write on a peer connection. They are
	// at least 5 s.
	PeerReadTimeout  time.Duration
	PeerWriteTimeout time.Duration
}

// Raft holds the settings for raft and its log.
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

// RequestTimeout returns the timeout for a proposal or a linearizable read: 5 s, plus two election timeouts to
// allow for a leader change.
func (r Raft) RequestTimeout() time.Duration { return 5*time.Second + 2*r.ElectionTimeout() }

// Storage holds the settings for the data on disk.
type Storage struct {
	// QuotaBytes is the value as given: 0 means the default, and a negative value means no quota. Use Quota to
	// interpret it.
	QuotaBytes int64
	// UnsafeNoFsync skips every fsync. It is meant only for tests.
	UnsafeNoFsync bool
	MaxSnapshots  uint // 0 means no limit
	MaxWALs       uint // 0 means no limit
	MemoryLock    bool
	// CompactionBatchLimit and CompactionSleep pace the physical compaction.
	CompactionBatchLimit int
	CompactionSleep      time.Duration
	// BootstrapDefragMB is how many MiB must be reclaimable to trigger a defragmentation at startup. Zero means never.
	BootstrapDefragMB uint
	// The following three settings configure etcd's bbolt backend. Keelson accepts and ignores them.
	BackendFreelist      string
	BackendBatchInterval time.Duration
	BackendBatchLimit    int
}

// Quota returns the space quota in bytes. The ok result is false if the quota is disabled.
func (s Storage) Quota() (limitBytes int64, ok bool) {
	switch {
	case s.QuotaBytes < 0:
		return 0, false
	case s.QuotaBytes == 0:
		return DefaultQuotaBytes, true
	}
	return s.QuotaBytes, true
}

// Limits holds the limits on requests and connections.
type Limits struct {
	// MaxRequestBytes limits the size of an encoded raft request.
	MaxRequestBytes uint
	MaxTxnOps       uint
	// MaxConcurrentStreams limits the HTTP/2 streams of a connection.
	MaxConcurrentStreams uint32
}

// GRPC holds the gRPC settings for the client port.
type GRPC struct {
	// KeepAliveMinTime is the minimum interval between a client's pings. If it is not positive, gRPC's default of
	// five minutes applies.
	KeepAliveMinTime  time.Duration
	KeepAliveInterval time.Duration
	KeepAliveTimeout  time.Duration
	// Gateway enables the JSON gateway under /v3/.
	Gateway bool
}

// HTTP holds the HTTP settings for the client port.
type HTTP struct {
	// CORS lists the allowed origins, and HostWhitelist the allowed Host headers. An empty list or "*" allows all.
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

// AutoCompaction holds the settings for automatic compaction.
type AutoCompaction struct {
	Mode      string
	Retention string
	// Period and Revisions hold the parsed Retention in periodic and revision mode, respectively. Zero disables
	// automatic compaction.
	Period    time.Duration
	Revisions int64
}

// Watch holds the settings for watches.
type Watch struct {
	ProgressNotifyInterval time.Duration
}

// Warn holds the durations above which a request is logged as slow.
type Warn struct {
	Apply        time.Duration
	UnaryRequest time.Duration
}

// Checks holds the intervals at which members compare their data.
type Checks struct {
	Corrupt     time.Duration // 0 means never
	CompactHash time.Duration
}

// Log holds the logging settings. Rotation applies only if Rotate is set.
type Log struct {
	Logger       string
	Level        string
	Format       string
	Outputs      []string
	Rotate       bool
	RotationJSON string
	Rotation     LogRotation
	// Welcome prints getting-started hints once the member is ready.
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

// Debug reports whether debug logging is on, which also enables pprof.
func (l Log) Debug() bool { return l.Level == "debug" }

// Auth holds the authentication settings.
type Auth struct {
	Token        string
	TokenTTLSecs uint
	BcryptCost   uint
	// File is the file that declares users and roles (see package authfile), or "" if there is none.
	File string
	// RootPasswordVariable names the environment variable that holds a root password for the scripts of Bitnami's
	// image, or is empty if there is none. The password itself is never used.
	RootPasswordVariable string
}

// Discovery holds the settings for finding the members of a new cluster.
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

// The set method reports whether discovery is configured.
func (d Discovery) set() bool {
	return d.SRVDomain != "" || d.SRVName != "" || len(d.Endpoints) > 0
}

// Addresses returns the endpoints with any user names and passwords removed. etcd's client does not use those
// to authenticate, but would include them in its log lines and errors.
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

// Tracing holds the OpenTelemetry settings.
type Tracing struct {
	Enabled     bool
	Address     string
	ServiceName string
	InstanceID  string
	// PerMillion is the number of requests sampled per million.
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

// Default returns the configuration before any flag is applied. DataDir is empty, and settings for which zero
// stands for a default are still zero.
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
		Autopilot: Autopilot{RecoverMaxAge: defaultRecoverMaxAge},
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
