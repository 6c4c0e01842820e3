package embed

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
	"sigs.k8s.io/yaml"

	"keelson/internal/config"
)

// Values of Config.ClusterState.
const (
	ClusterStateFlagNew      = config.StateNew
	ClusterStateFlagExisting = config.StateExisting
)

// Values of Config.AutoCompactionMode.
const (
	CompactorModePeriodic = config.CompactPeriodic
	CompactorModeRevision = config.CompactRevision
)

// DefaultName is the default of Config.Name.
const DefaultName = config.DefaultName

// Config holds the settings of a member. Its fields have the same names as in etcd's embed.Config, and
// docs/reference/configuration.md describes them under the names in their JSON tags. Create a Config with
// NewConfig or ConfigFromFile, because the zero value lacks the defaults.
type Config struct {
	Name   string `json:"name"`
	Dir    string `json:"data-dir"`
	WalDir string `json:"wal-dir"`

	SnapshotCount              uint64 `json:"snapshot-count"`
	SnapshotCatchUpEntries     uint64 `json:"snapshot-catchup-entries"`
	MaxSnapFiles               uint   `json:"max-snapshots"`
	MaxWalFiles                uint   `json:"max-wals"`
	TickMs                     uint   `json:"heartbeat-interval"`
	ElectionMs                 uint   `json:"election-timeout"`
	InitialElectionTickAdvance bool   `json:"initial-election-tick-advance"`
	PreVote                    bool   `json:"pre-vote"`

	QuotaBackendBytes                 int64         `json:"quota-backend-bytes"`
	BackendBatchInterval              time.Duration `json:"backend-batch-interval"`
	BackendBatchLimit                 int           `json:"backend-batch-limit"`
	BackendFreelistType               string        `json:"backend-bbolt-freelist-type"`
	BootstrapDefragThresholdMegabytes uint          `json:"bootstrap-defrag-threshold-megabytes"`
	CompactionBatchLimit              int           `json:"compaction-batch-limit"`
	CompactionSleepInterval           time.Duration `json:"compaction-sleep-interval"`
	AutoCompactionMode                string        `json:"auto-compaction-mode"`
	AutoCompactionRetention           string        `json:"auto-compaction-retention"`
	MemoryMlock                       bool          `json:"memory-mlock"`
	UnsafeNoFsync                     bool          `json:"unsafe-no-fsync"`

	MaxTxnOps            uint   `json:"max-txn-ops"`
	MaxRequestBytes      uint   `json:"max-request-bytes"`
	MaxConcurrentStreams uint32 `json:"max-concurrent-streams"`

	ListenPeerUrls       []url.URL `json:"-"`
	ListenClientUrls     []url.URL `json:"-"`
	ListenClientHttpUrls []url.URL `json:"-"`
	ListenMetricsUrls    []url.URL `json:"-"`
	AdvertisePeerUrls    []url.URL `json:"-"`
	AdvertiseClientUrls  []url.URL `json:"-"`

	ClientTLSInfo          transport.TLSInfo `json:"-"`
	ClientAutoTLS          bool              `json:"-"`
	PeerTLSInfo            transport.TLSInfo `json:"-"`
	PeerAutoTLS            bool              `json:"-"`
	SelfSignedCertValidity uint              `json:"self-signed-cert-validity"`
	CipherSuites           []string          `json:"cipher-suites"`
	TlsMinVersion          string            `json:"tls-min-version"`
	TlsMaxVersion          string            `json:"tls-max-version"`

	ClusterState          string        `json:"initial-cluster-state"`
	InitialCluster        string        `json:"initial-cluster"`
	InitialClusterToken   string        `json:"initial-cluster-token"`
	DNSCluster            string        `json:"discovery-srv"`
	DNSClusterServiceName string        `json:"discovery-srv-name"`
	StrictReconfigCheck   bool          `json:"strict-reconfig-check"`
	MaxLearners           int           `json:"max-learners"`
	DowngradeCheckTime    time.Duration `json:"downgrade-check-time"`
	ForceNewCluster       bool          `json:"force-new-cluster"`

	GRPCKeepAliveMinTime  time.Duration        `json:"grpc-keepalive-min-time"`
	GRPCKeepAliveInterval time.Duration        `json:"grpc-keepalive-interval"`
	GRPCKeepAliveTimeout  time.Duration        `json:"grpc-keepalive-timeout"`
	EnableGRPCGateway     bool                 `json:"enable-grpc-gateway"`
	SocketOpts            transport.SocketOpts `json:"socket-options"`
	CORS                  map[string]struct{}  `json:"-"`
	HostWhitelist         map[string]struct{}  `json:"-"`

	AuthToken    string `json:"auth-token"`
	AuthTokenTTL uint   `json:"auth-token-ttl"`
	BcryptCost   uint   `json:"bcrypt-cost"`

	// FeatureGates is "Name=true,Name=false"; etcd has ServerFeatureGate instead.
	FeatureGates                string        `json:"feature-gates"`
	CorruptCheckTime            time.Duration `json:"corrupt-check-time"`
	CompactHashCheckTime        time.Duration `json:"compact-hash-check-time"`
	WatchProgressNotifyInterval time.Duration `json:"watch-progress-notify-interval"`
	WarningApplyDuration        time.Duration `json:"warning-apply-duration"`
	WarningUnaryRequestDuration time.Duration `json:"warning-unary-request-duration"`

	EnablePprof                              bool   `json:"enable-pprof"`
	Metrics                                  string `json:"metrics"`
	EnableDistributedTracing                 bool   `json:"enable-distributed-tracing"`
	DistributedTracingAddress                string `json:"distributed-tracing-address"`
	DistributedTracingServiceName            string `json:"distributed-tracing-service-name"`
	DistributedTracingServiceInstanceID      string `json:"distributed-tracing-instance-id"`
	DistributedTracingSamplingRatePerMillion int    `json:"distributed-tracing-sampling-rate"`

	Logger                string   `json:"logger"`
	LogLevel              string   `json:"log-level"`
	LogFormat             string   `json:"log-format"`
	LogOutputs            []string `json:"log-outputs"`
	EnableLogRotation     bool     `json:"enable-log-rotation"`
	LogRotationConfigJSON string   `json:"log-rotation-config-json"`

	// ZapLoggerBuilder, if set, replaces the log settings above; see
	// NewZapLoggerBuilder.
	ZapLoggerBuilder func(*Config) error `json:"-"`

	// InMemory keeps the member's files in memory, so they are lost on Close. Dir then appears only in log
	// messages. etcd's Config has no such field.
	InMemory bool `json:"-"`

	logger *zap.Logger
	// The file field is the parsed configuration file. The loaded field records the values of the exported fields
	// right after the file was read. Fields that have changed since then override the file.
	file, loaded object
}

// object is the JSON form of a configuration file, or of one of its sections.
type object map[string]json.RawMessage

// NewConfig returns the defaults, which are etcd's.
func NewConfig() *Config {
	c, _ := configFrom(nil) // an empty file is valid
	return c
}

// ConfigFromFile reads a configuration file, YAML or JSON, as --config-file does.
// Environment variables have no effect.
func ConfigFromFile(path string) (*Config, error) {
	b, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	c, err := configFrom(b)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

func configFrom(file []byte) (*Config, error) {
	form := fileForm{Config: defaults()}
	if err := yaml.Unmarshal(file, &form); err != nil {
		return nil, err
	}
	c := &form.Config
	if err := yaml.Unmarshal(file, &c.file); err != nil {
		return nil, err
	}
	for _, u := range form.urls() {
		if *u.text == "" {
			continue
		}
		list, err := config.ParseURLs(strings.Split(*u.text, ","))
		if err != nil {
			return nil, err
		}
		*u.list = list
	}
	form.Client.into(&c.ClientTLSInfo, &c.ClientAutoTLS)
	form.Peer.into(&c.PeerTLSInfo, &c.PeerAutoTLS)
	c.CORS, c.HostWhitelist = setOf(form.CORS), setOf(form.HostWhitelist)
	var err error
	c.loaded, err = c.object()
	return c, err
}

func defaults() Config {
	d := config.Default()
	return Config{
		Name:                          d.Name,
		SnapshotCount:                 d.Raft.SnapshotCount,
		SnapshotCatchUpEntries:        d.Raft.SnapshotCatchUpEntries,
		MaxSnapFiles:                  d.Storage.MaxSnapshots,
		MaxWalFiles:                   d.Storage.MaxWALs,
		TickMs:                        d.Raft.HeartbeatMs,
		ElectionMs:                    d.Raft.ElectionMs,
		InitialElectionTickAdvance:    d.Raft.InitialTickAdvance,
		PreVote:                       d.Raft.PreVote,
		AutoCompactionMode:            d.Compaction.Mode,
		AutoCompactionRetention:       d.Compaction.Retention,
		MaxTxnOps:                     d.Limits.MaxTxnOps,
		MaxRequestBytes:               d.Limits.MaxRequestBytes,
		MaxConcurrentStreams:          d.Limits.MaxConcurrentStreams,
		ListenPeerUrls:                d.Listen.Peer,
		ListenClientUrls:              d.Listen.Client,
		AdvertisePeerUrls:             d.Advertise.Peer,
		AdvertiseClientUrls:           d.Advertise.Client,
		SelfSignedCertValidity:        d.TLS.SelfSignedYears,
		TlsMinVersion:                 d.TLS.MinVersion,
		ClusterState:                  d.Cluster.State,
		InitialCluster:                d.Cluster.Initial,
		InitialClusterToken:           d.Cluster.Token,
		StrictReconfigCheck:           d.Cluster.StrictReconfig,
		MaxLearners:                   d.Cluster.MaxLearners,
		DowngradeCheckTime:            d.Cluster.DowngradeCheck,
		GRPCKeepAliveMinTime:          d.GRPC.KeepAliveMinTime,
		GRPCKeepAliveInterval:         d.GRPC.KeepAliveInterval,
		GRPCKeepAliveTimeout:          d.GRPC.KeepAliveTimeout,
		EnableGRPCGateway:             d.GRPC.Gateway,
		AuthToken:                     d.Auth.Token,
		AuthTokenTTL:                  d.Auth.TokenTTLSecs,
		BcryptCost:                    d.Auth.BcryptCost,
		CompactHashCheckTime:          d.Checks.CompactHash,
		WarningApplyDuration:          d.Warn.Apply,
		WarningUnaryRequestDuration:   d.Warn.UnaryRequest,
		Metrics:                       d.HTTP.Metrics,
		DistributedTracingAddress:     d.Tracing.Address,
		DistributedTracingServiceName: d.Tracing.ServiceName,
		Logger:                        "zap",
		LogLevel:                      d.Log.Level,
		LogFormat:                     d.Log.Format,
		LogOutputs:                    d.Log.Outputs,
		LogRotationConfigJSON:         d.Log.RotationJSON,
	}
}

// fileForm is a Config in the format of the configuration file.
type fileForm struct {
	Config
	ListenPeer      string   `json:"listen-peer-urls"`
	ListenClient    string   `json:"listen-client-urls"`
	ListenHTTP      string   `json:"listen-client-http-urls"`
	ListenMetrics   string   `json:"listen-metrics-urls"`
	AdvertisePeer   string   `json:"initial-advertise-peer-urls"`
	AdvertiseClient string   `json:"advertise-client-urls"`
	CORS            string   `json:"cors"`
	HostWhitelist   string   `json:"host-whitelist"`
	Client          tlsFiles `json:"client-transport-security"`
	Peer            tlsFiles `json:"peer-transport-security"`
}

type urlField struct {
	text *string
	list *[]url.URL
}

func (f *fileForm) urls() []urlField {
	return []urlField{
		{&f.ListenPeer, &f.ListenPeerUrls},
		{&f.ListenClient, &f.ListenClientUrls},
		{&f.ListenHTTP, &f.ListenClientHttpUrls},
		{
			&f.ListenMetrics,
			&f.ListenMetricsUrls,
		},
		{&f.AdvertisePeer, &f.AdvertisePeerUrls},
		{&f.AdvertiseClient, &f.AdvertiseClientUrls},
	}
}

// tlsFiles is a transport.TLSInfo in the format of the configuration file.
type tlsFiles struct {
	CertFile         string   `json:"cert-file"`
	KeyFile          string   `json:"key-file"`
	ClientCertFile   string   `json:"client-cert-file"`
	ClientKeyFile    string   `json:"client-key-file"`
	ClientCertAuth   bool     `json:"client-cert-auth"`
	TrustedCAFile    string   `json:"trusted-ca-file"`
	AutoTLS          bool     `json:"auto-tls"`
	AllowedCNs       []string `json:"allowed-cn"`
	AllowedHostnames []string `json:"allowed-hostname"`
	SkipSANVerify    bool     `json:"skip-client-san-verification"`
}

func (t tlsFiles) into(info *transport.TLSInfo, auto *bool) {
	*auto = t.AutoTLS
	*info = transport.TLSInfo{
		CertFile:            t.CertFile,
		KeyFile:             t.KeyFile,
		ClientCertFile:      t.ClientCertFile,
		ClientKeyFile:       t.ClientKeyFile,
		ClientCertAuth:      t.ClientCertAuth,
		TrustedCAFile:       t.TrustedCAFile,
		AllowedCNs:          t.AllowedCNs,
		AllowedHostnames:    t.AllowedHostnames,
		SkipClientSANVerify: t.SkipSANVerify,
	}
}

func tlsFilesOf(i transport.TLSInfo, auto bool) tlsFiles {
	return tlsFiles{i.CertFile, i.KeyFile, i.ClientCertFile, i.ClientKeyFile, i.ClientCertAuth, i.TrustedCAFile, auto,
		i.AllowedCNs, i.AllowedHostnames, i.SkipClientSANVerify}
}

// object returns a configuration file with the settings of c.
func (c *Config) object() (object, error) {
	form := fileForm{
		Config: *c, CORS: list(c.CORS), HostWhitelist: list(c.HostWhitelist),
		Client: tlsFilesOf(c.ClientTLSInfo, c.ClientAutoTLS), Peer: tlsFilesOf(c.PeerTLSInfo, c.PeerAutoTLS),
	}
	for _, u := range form.urls() {
		*u.text = config.URLs(*u.list).String()
	}
	b, err := json.Marshal(form)
	if err != nil {
		return nil, err
	}
	var o object
	return o, json.Unmarshal(b, &o)
}

// parse converts c to the server's configuration, with the same checks and error messages as on the command
// line. The caller should log the returned notes.
func (c *Config) parse() (cfg config.Config, notes []config.Note, err error) {
	now, err := c.object()
	if err != nil {
		return cfg, nil, err
	}
	file := maps.Clone(c.file)
	if file == nil {
		file = object{}
	}
	for key, value := range now {
		if string(value) != string(c.loaded[key]) {
			file[key] = value
		}
	}
	b, err := json.Marshal(file)
	if err != nil {
		return cfg, nil, err
	}
	cfg, out := config.Parse(config.Input{
		Args: []string{"--config-file=embed.Config"}, ReadFile: func(string) ([]byte, error) { return b, nil },
		Build: config.Build{GoVersion: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH},
	})
	switch {
	case out.Done:
		err = errors.New(strings.TrimSpace(out.Stderr))
	case out.Fatal != nil:
		err = errors.New(out.Fatal.Msg)
	case cfg.Autopilot.Enabled():
		err = errors.New("peers is not supported in an embedded member, because autopilot must be able to restart " +
			"the member; use initial-cluster, or run the etcd program")
	default:
		err = out.Err
	}
	return cfg, out.Notes, err
}

// Validate returns an error if a setting is invalid. StartEtcd also validates.
func (c *Config) Validate() error {
	_, _, err := c.parse()
	return err
}

// InitialClusterFromName returns a value for InitialCluster that lists only this member, under the given name.
func (c *Config) InitialClusterFromName(name string) string {
	if name == "" {
		name = DefaultName
	}
	var members []string
	for _, u := range c.AdvertisePeerUrls {
		members = append(members, name+"="+u.String())
	}
	return strings.Join(members, ",")
}

// NewZapLoggerBuilder returns a Config.ZapLoggerBuilder that logs to lg.
func NewZapLoggerBuilder(lg *zap.Logger) func(*Config) error {
	return func(c *Config) error {
		c.logger = lg
		return nil
	}
}

// GetLogger returns the logger that ZapLoggerBuilder has set, or nil.
func (c *Config) GetLogger() *zap.Logger { return c.logger }

func setOf(list string) map[string]struct{} {
	set := map[string]struct{}{}
	if list == "" {
		list = "*"
	}
	for item := range strings.SplitSeq(list, ",") {
		set[item] = struct{}{}
	}
	return set
}

func list(set map[string]struct{}) string { return strings.Join(slices.Sorted(maps.Keys(set)), ",") }
