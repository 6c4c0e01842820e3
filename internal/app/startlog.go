package app

import (
	"path"
	"runtime"
	"slices"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"keelson/internal/config"
)

// This file has the startup and shutdown log lines that operators and scripts know from etcd.

// logStart logs the configuration at startup.
func logStart(cfg *config.Config, out Outside) {
	names, _ := out.FS.List(cfg.DataDir) // errors are reported later
	out.Logger.Info("starting an etcd server", slices.Concat([]zap.Field{
		zap.String("etcd-version", config.Version),
		zap.String("keelson-version", config.KeelsonVersion),
		zap.String("git-sha", out.GitSHA),
		zap.String("go-version", runtime.Version()),
		zap.String("go-os", runtime.GOOS),
		zap.String("go-arch", runtime.GOARCH),
		zap.Int("max-cpu-set", runtime.GOMAXPROCS(0)),
		zap.Int("max-cpu-available", runtime.NumCPU()),
		zap.Bool("member-initialized", slices.Contains(names, "member")),
		zap.String("member-dir", path.Join(cfg.DataDir, "member")),
	}, cfg.StartFields())...)
	quota, limited := cfg.Storage.Quota()
	fields := []zap.Field{
		zap.String("quota-name", "v3-applier"),
		zap.Int64("quota-size-bytes", quota),
		zap.String("quota-size", humanize.Bytes(uint64(max(quota, 0)))),
	}
	switch {
	case !limited: // already logged with the configuration
	case cfg.Storage.QuotaBytes == 0:
		out.Logger.Info("enabled backend quota with default value", fields...)
	default:
		out.Logger.Info("enabled backend quota", fields...)
	}
}

// logRecovered logs the member that was recovered from the data directory.
func (n *Node) logRecovered() {
	v := n.member.r.machine.KV.View()
	n.out.Logger.Info("kvstore restored", zap.Int64("current-rev", int64(v.Revision())))
	v.Release()
	version := n.member.r.machine.Members.Version()
	if version == "" {
		version = "to_be_decided"
	}
	n.out.Logger.Info("starting etcd server", zap.Stringer("local-member-id", n.member.ID()),
		zap.String("local-server-version", config.Version), zap.String("cluster-version", version))
}

// logServing is called when peers and metrics are served.
func (n *Node) logServing() {
	c := n.cfg
	n.out.Logger.Info(
		"now serving peer/client/metrics",
		zap.Stringer("local-member-id", n.member.ID()),
		zap.Strings("initial-advertise-peer-urls", c.Advertise.Peer.Strings()),
		zap.Strings("listen-peer-urls", c.Listen.Peer.Strings()),
		zap.Strings("advertise-client-urls", c.Advertise.Client.Strings()),
		zap.Strings("listen-client-urls", c.Listen.Client.Strings()),
		zap.Strings("listen-metrics-urls", c.Listen.Metrics.Strings()),
	)
	n.logPeers("serving peer traffic")
}

// logPeers logs each listener for other members.
func (n *Node) logPeers(msg string) {
	for _, b := range n.peers {
		n.out.Logger.Info(msg, zap.String("address", b.Addr().String()))
	}
}

// closingFields returns the fields of the first and last log lines of a shutdown.
func (n *Node) closingFields() []zap.Field {
	return []zap.Field{
		zap.String("name", n.cfg.Name), zap.String("data-dir", n.cfg.DataDir),
		zap.Strings("advertise-peer-urls", n.cfg.Advertise.Peer.Strings()),
		zap.Strings("advertise-client-urls", n.cfg.Advertise.Client.Strings()),
	}
}
