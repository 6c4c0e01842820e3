package config

import (
	"strings"
	"time"

	"go.uber.org/zap"
)

// StartFields returns the configuration fields of the "starting an etcd server" log line. Their names and
// order match etcd's, because tests and scripts match fragments of the JSON.
func (c Config) StartFields() []zap.Field {
	quota, ok := c.Storage.Quota()
	if !ok {
		quota = c.Storage.QuotaBytes
	}
	d := c.Discovery
	return []zap.Field{
		zap.String("name", c.Name),
		zap.String("data-dir", c.DataDir),
		zap.String("wal-dir", c.WALDir),
		zap.String("wal-dir-dedicated", c.WALDir),
		zap.Bool("force-new-cluster", c.ForceNewCluster),
		zap.String("heartbeat-interval", c.Raft.Heartbeat().String()),
		zap.String("election-timeout", c.Raft.ElectionTimeout().String()),
		zap.Bool("initial-election-tick-advance", c.Raft.InitialTickAdvance),
		zap.Uint64("snapshot-count", c.Raft.SnapshotCount),
		zap.Uint("max-wals", c.Storage.MaxWALs),
		zap.Uint("max-snapshots", c.Storage.MaxSnapshots),
		zap.Uint64("snapshot-catchup-entries", c.Raft.SnapshotCatchUpEntries),
		zap.Strings("initial-advertise-peer-urls", c.Advertise.Peer.Strings()),
		zap.Strings("listen-peer-urls", c.Listen.Peer.Strings()),
		zap.Strings("advertise-client-urls", c.Advertise.Client.Strings()),
		zap.Strings("listen-client-urls", c.Listen.Client.Strings()),
		zap.Strings("listen-metrics-urls", c.Listen.Metrics.Strings()),
		zap.String("local-address", c.LocalAddress()),
		zap.Strings("cors", c.HTTP.CORS),
		zap.Strings("host-whitelist", c.HTTP.HostWhitelist),
		zap.String("initial-cluster", c.Cluster.Initial),
		zap.String("initial-cluster-state", c.Cluster.State),
		zap.String("initial-cluster-token", c.Cluster.Token),
		zap.Int64("quota-backend-bytes", quota),
		zap.Uint("max-request-bytes", c.Limits.MaxRequestBytes),
		zap.Uint32("max-concurrent-streams", c.Limits.MaxConcurrentStreams),
		zap.Bool("pre-vote", c.Raft.PreVote),
		zap.String("feature-gates", c.Gates.String()),
		zap.Bool("initial-corrupt-check", c.Gates.Enabled(GateInitialCorruptCheck)),
		zap.String("corrupt-check-time-interval", c.Checks.Corrupt.String()),
		zap.Duration("compact-check-time-interval", c.Checks.CompactHash),
		zap.String("auto-compaction-mode", c.Compaction.Mode),
		zap.Duration("auto-compaction-retention", c.Compaction.retention()),
		zap.String("auto-compaction-interval", c.Compaction.retention().String()),
		zap.String("discovery-token", d.Token),
		zap.String("discovery-endpoints", strings.Join(d.Addresses(), ",")),
		zap.String("discovery-dial-timeout", d.DialTimeout.String()),
		zap.String("discovery-request-timeout", d.RequestTimeout.String()),
		zap.String("discovery-keepalive-time", d.KeepAliveTime.String()),
		zap.String("discovery-keepalive-timeout", d.KeepAliveTimeout.String()),
		zap.Bool("discovery-insecure-transport", d.InsecureTransport),
		zap.Bool("discovery-insecure-skip-tls-verify", d.InsecureSkipVerify),
		zap.String("discovery-cert", d.CertFile),
		zap.String("discovery-key", d.KeyFile),
		zap.String("discovery-cacert", d.CAFile),
		zap.String("discovery-user", shownValue("discovery-user", d.User)),
		zap.String("downgrade-check-interval", c.Cluster.DowngradeCheck.String()),
		zap.Int("max-learners", c.Cluster.MaxLearners),
		zap.String("v2-deprecation", "write-only"),
	}
}

func (a AutoCompaction) retention() time.Duration {
	if a.Mode == CompactRevision {
		return time.Duration(a.Revisions)
	}
	return a.Period
}
