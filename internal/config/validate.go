package config

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// validate runs the checks in the same order as etcd, so that both report the same error for a configuration
// with several problems.
func (p *parser) validate() error {
	c := &p.c
	checks := []func() error{
		p.checkURLs, c.checkBootstrapFlags, c.checkDiscovery, c.Raft.check,
		p.checkAdvertise, p.checkCompaction, c.checkTracing, p.checkGates,
		c.checkHashTime, p.checkName, c.TLS.check, c.checkTLSFiles,
		c.namingVariables(c.Encryption.check, "encryption-key-refresh", "encryption-rotation"),
		c.namingVariables(c.checkBackup, "backup-url", "backup-interval", "backup-schedule", "backup-log-interval",
			"backup-retention", "backup-keep"),
		c.namingVariables(c.Scrub.check, "scrub-interval", "digest-interval"),
		c.namingVariables(c.Admission.check, "max-queue-time"),
		c.namingVariables(c.checkKeyNames, "metrics-key-groups", "log-keys"),
	}
	for _, check := range checks {
		if err := check(); err != nil {
			return err
		}
	}
	return nil
}

func (c *Config) checkKeyNames() error {
	if c.MetricsKeyGroups && !c.LogKeys {
		return errors.New("--metrics-key-groups shows key names, but --log-keys=false hides them; remove one of them")
	}
	return nil
}

func (e Encryption) check() error {
	if e.Refresh <= 0 || e.Rotation < 0 {
		return fmt.Errorf(
			"--encryption-key-refresh must be positive and --encryption-rotation must not be negative (got %v and %v)",
			e.Refresh,
			e.Rotation,
		)
	}
	return nil
}

func (c *Config) checkBackup() error {
	b := c.Backup
	scheme, _, _ := strings.Cut(b.URL, "://")
	switch {
	case b.URL == "":
		return nil
	case scheme != "s3" && scheme != "file":
		return errors.New("--backup-url must begin with s3:// or file://") // the value may have a password
	case scheme == "s3" && b.Key == "" && !b.Plaintext:
		return errors.New(
			"backups contain all of the cluster's secrets: set --backup-key to encrypt them, or " +
				"--backup-plaintext to upload them unencrypted",
		)
	case c.Encryption.Key != "" && b.Key == "" && !b.Plaintext:
		return errors.New(
			"--encryption-key does not protect backups: set --backup-key to encrypt them, or " +
				"--backup-plaintext to store them unencrypted",
		)
	case b.Interval < time.Minute && b.Schedule == "":
		return fmt.Errorf("--backup-interval must be at least 1m (got %v)", b.Interval)
	case b.LogInterval != 0 && b.LogInterval < time.Second:
		return fmt.Errorf("--backup-log-interval must be 0 or at least 1s (got %v)", b.LogInterval)
	case b.Retention < 0 || b.Keep < 0:
		return fmt.Errorf("--backup-retention and --backup-keep must not be negative (got %v and %d)", b.Retention, b.Keep)
	}
	if b.Schedule != "" {
		if _, err := cron.ParseStandard(b.Schedule); err != nil {
			return fmt.Errorf("--backup-schedule %q: %w", b.Schedule, err)
		}
	}
	return nil
}

func (a Admission) check() error {
	if a.MaxQueueTime < 0 {
		return fmt.Errorf("--max-queue-time must not be negative (got %v)", a.MaxQueueTime)
	}
	return nil
}

func (s Scrub) check() error {
	if s.Interval < 0 || s.Digests < 0 {
		return fmt.Errorf(
			"--scrub-interval and --digest-interval must not be negative (got %v and %v)",
			s.Interval,
			s.Digests,
		)
	}
	return nil
}

func (p *parser) checkURLs() error {
	c := &p.c
	if err := checkBind(c.Listen.Peer); err != nil {
		return err
	}
	if err := checkBind(c.Listen.Client); err != nil {
		return err
	}
	if len(c.Listen.ClientHTTP) == 0 && !c.Log.Welcome {
		p.note(zap.WarnLevel, "Running http and grpc server on single port. This is not recommended for production.")
	}
	if err := checkBind(c.Listen.ClientHTTP); err != nil {
		return err
	}
	if err := checkBind(c.Listen.Metrics); err != nil {
		return err
	}
	if err := c.checkConsole(); err != nil {
		return c.NameVariables(err, "listen-console-urls")
	}
	if err := checkHost(c.Advertise.Peer); err != nil {
		return fmt.Errorf(`--initial-advertise-peer-urls %q must be "host:port" (%w)`, c.Advertise.Peer.String(), err)
	}
	if err := checkHost(c.Advertise.Client); err != nil {
		return fmt.Errorf(
			`--advertise-client-urls %q must be in the format `+
				`"host:port", "unix:/path/to/socket" or "unixs:/path/to/socket" (%w)`,
			c.Advertise.Client.String(),
			err,
		)
	}
	for _, u := range c.Listen.ClientHTTP {
		if slices.Contains(c.Listen.Client.Strings(), u.String()) {
			return fmt.Errorf(
				"cannot bind both --listen-client-urls and --listen-client-http-urls on the same url %s",
				u.String(),
			)
		}
	}
	return nil
}

func (c *Config) checkBootstrapFlags() error {
	if c.Cluster.State != StateNew && c.Cluster.State != StateExisting {
		return fmt.Errorf("unexpected clusterState %q", c.Cluster.State)
	}
	ways := 0
	for _, set := range []bool{c.Cluster.Initial != "", c.Discovery.SRVDomain != "", len(c.Discovery.Endpoints) > 0} {
		if set {
			ways++
		}
	}
	if ways > 1 {
		return errors.New(
			`multiple discovery or bootstrap flags are set. ` +
				`Choose one of "initial-cluster", "discovery-endpoints" or "discovery-srv"`,
		)
	}
	return nil
}

func (c *Config) checkDiscovery() error {
	d := c.Discovery
	if (d.Token != "") != (len(d.Endpoints) > 0) {
		return errors.New("both --discovery-token and --discovery-endpoints must be set")
	}
	if slices.ContainsFunc(d.Endpoints, func(e string) bool { return strings.TrimSpace(e) == "" }) {
		return errors.New("--discovery-endpoints must not contain empty endpoints")
	}
	return nil
}

func (r Raft) check() error {
	switch {
	case r.HeartbeatMs == 0:
		return fmt.Errorf("--heartbeat-interval must be >0 (set to %dms)", r.HeartbeatMs)
	case r.ElectionMs == 0:
		return fmt.Errorf("--election-timeout must be >0 (set to %dms)", r.ElectionMs)
	case r.HeartbeatMs > maxElectionMs || 5*r.HeartbeatMs > r.ElectionMs: // the first test guards against overflow
		return fmt.Errorf(
			"--election-timeout[%dms] should be at least as 5 times as --heartbeat-interval[%dms]",
			r.ElectionMs,
			r.HeartbeatMs,
		)
	case r.ElectionMs > maxElectionMs:
		return fmt.Errorf(
			"--election-timeout[%dms] is too long, and should be set less than %dms",
			r.ElectionMs,
			maxElectionMs,
		)
	}
	return nil
}

func (p *parser) checkAdvertise() error {
	if p.c.Listen.Client != nil && p.c.Advertise.Client == nil {
		return ErrAdvertiseRequired
	}
	return nil
}

func (p *parser) checkCompaction() error {
	c := &p.c
	switch c.Compaction.Mode {
	case CompactPeriodic, CompactRevision:
	case "":
		// etcd 3.5 accepts an empty mode and then never compacts. Guessing a mode could delete
		// history that the old member kept.
		p.note(zap.WarnLevel, "auto-compaction-mode is empty, so automatic compaction is off; "+
			"set it to 'periodic' or 'revision' to use auto-compaction-retention")
		c.Compaction = Default().Compaction
	default:
		return fmt.Errorf("unknown auto-compaction-mode %q", c.Compaction.Mode)
	}
	return c.Compaction.parse()
}

// parse parses a.Retention. A plain number means hours in periodic mode and revisions in revision mode. Anything
// else is parsed as a duration; in revision mode, its number of nanoseconds is used as the revision count.
func (a *AutoCompaction) parse() error {
	var d time.Duration
	n, err := strconv.Atoi(cmp.Or(a.Retention, "0"))
	switch {
	case err == nil && n >= 0 && a.Mode == CompactPeriodic:
		d = time.Duration(n) * time.Hour
	case err == nil && n >= 0:
		d = time.Duration(n)
	default:
		if d, err = time.ParseDuration(a.Retention); err != nil {
			return fmt.Errorf("error parsing CompactionRetention: %w", err)
		}
	}
	if a.Mode == CompactPeriodic {
		a.Period = d
	} else {
		a.Revisions = int64(d)
	}
	return nil
}

func (c *Config) checkTracing() error {
	if !c.Tracing.Enabled {
		return nil
	}
	reason := ""
	switch {
	case c.Tracing.PerMillion < 0:
		reason = "tracing sampling rate must be positive"
	case c.Tracing.PerMillion > 1000000:
		reason = "tracing sampling rate must be less than 1000000"
	default:
		return nil
	}
	return fmt.Errorf("distributed tracing configurition is not valid: (%s)", reason)
}

func (p *parser) checkGates() error {
	checkpoint := p.c.Gates.Enabled(GateLeaseCheckpoint)
	persist := p.c.Gates.Enabled(GateLeaseCheckpointPersist)
	if persist && !checkpoint {
		return errors.New("enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint")
	}
	if checkpoint && !persist {
		p.note(
			zap.WarnLevel,
			"Detected that checkpointing is enabled without persistence. Consider enabling feature gate LeaseCheckpointPersist",
		)
	}
	return nil
}

func (c *Config) checkHashTime() error {
	if c.Checks.CompactHash <= 0 {
		return fmt.Errorf("--compact-hash-check-time must be >0 (set to %v)", c.Checks.CompactHash)
	}
	return nil
}

func (p *parser) checkName() error {
	if p.c.Name == DefaultName {
		p.note(
			zap.WarnLevel,
			"it isn't recommended to use default name, please set a value for --name. Note that etcd might run into "+
				"issue when multiple members have the same default name",
			zap.String("name", p.c.Name),
		)
	}
	return nil
}

// checkLog checks the logging options and fills in Rotation.
func checkLog(l *Log) error {
	switch l.Logger {
	case "zap":
	case "capnslog":
		return errors.New("--logger=capnslog is removed in v3.5")
	default:
		return fmt.Errorf("unknown logger option %q", l.Logger)
	}
	if len(l.Outputs) > 1 && slices.Contains(l.Outputs, "default") {
		return fmt.Errorf("multi logoutput for %q is not supported yet", "default")
	}
	if len(l.Outputs) > 1 && slices.Contains(l.Outputs, "systemd/journal") {
		return fmt.Errorf(
			"running with systemd/journal but other '--log-outputs' values (%q) are configured with 'default'; "+
				"override 'default' value with something else",
			l.Outputs,
		)
	}
	if l.Rotate {
		if err := checkRotation(l); err != nil {
			return err
		}
	}
	if l.Format != "json" && l.Format != "console" && l.Format != "" {
		return fmt.Errorf("unknown log format: %s, supported values json, console", l.Format)
	}
	return nil
}

func checkRotation(l *Log) error {
	files := 0
	for _, o := range l.Outputs {
		switch o {
		case "default", "stderr", "stdout", "systemd/journal":
		default:
			files++
		}
	}
	if files != 1 {
		return errors.New("--log-outputs requires a single file path when --log-rotate-config-json is defined")
	}
	var wrong *json.UnmarshalTypeError
	err := json.Unmarshal([]byte(l.RotationJSON), &l.Rotation)
	switch {
	case errors.As(err, &wrong):
		// Substitute etcd's type names, so that the error messages are identical.
		text := strings.NewReplacer("struct field LogRotation.", "struct field logRotationConfig.Logger.",
			"config.LogRotation", "embed.logRotationConfig").Replace(err.Error())
		return fmt.Errorf("invalid log rotation config: %s", text)
	case err != nil:
		return fmt.Errorf("improperly formatted log rotation config: %w", err)
	}
	return nil
}

// knownLevel reports whether zap accepts level. That includes uppercase names, and "" for "info".
func knownLevel(level string) bool {
	_, err := zapcore.ParseLevel(level)
	return err == nil
}
