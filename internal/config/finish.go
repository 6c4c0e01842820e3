package config

import (
	"fmt"
	"reflect"
	"time"

	"go.uber.org/zap"
)

// finish derives dependent values and checks everything.
func (p *parser) finish() Outcome {
	c := &p.c
	p.deprecations()
	p.raisePeerTimeouts()
	if err := p.useCertsDir(); err != nil {
		return p.reject(c.NameVariables(err, "certs-dir"))
	}
	p.derive()
	p.findRootPassword()

	if err := checkLog(&c.Log); err != nil {
		return p.reject(err)
	}
	if !knownLevel(c.Log.Level) {
		// etcd panics here with this exit code.
		return Outcome{Done: true, Code: 2, Stderr: fmt.Sprintf("panic: unrecognized level: %q\n", c.Log.Level)}
	}
	if err := p.deriveForAutopilot(); err != nil {
		return p.reject(err)
	}
	if err := p.validate(); err != nil {
		return p.reject(err)
	}
	p.noteUnused()
	p.fillDefaults()
	return Outcome{}
}

// reject returns the Outcome for err. It resets invalid logging options to their defaults, so that the caller
// can log the error.
func (p *parser) reject(err error) Outcome {
	if checkLog(&p.c.Log) != nil {
		p.c.Log = Default().Log
	}
	return Outcome{Err: err}
}

func (p *parser) deprecations() {
	if p.given["max-snapshots"] {
		p.note(zap.WarnLevel, "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.")
	}
	if p.c.Discovery.Fallback == "proxy" {
		p.note(zap.WarnLevel, "--discovery-fallback=proxy has no effect: there is no v2 proxy")
	}
	if p.given["v2-deprecation"] {
		p.note(
			zap.WarnLevel,
			"--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring "+
				"user input.",
		)
	}
}

func (p *parser) raisePeerTimeouts() {
	for _, t := range []struct {
		name string
		d    *time.Duration
	}{
		{"raft-read-timeout", &p.c.Cluster.PeerReadTimeout},
		{"raft-write-timeout", &p.c.Cluster.PeerWriteTimeout},
	} {
		if *t.d < minPeerTimeout {
			*t.d = minPeerTimeout
			p.note(zap.InfoLevel, fmt.Sprintf("%s increased to minimum value: %v", t.name, minPeerTimeout))
		}
	}
}

// derive sets values that depend on other settings.
func (p *parser) derive() {
	c := &p.c
	unadvertised := p.given["listen-client-urls"] && !p.given["advertise-client-urls"] && !c.Autopilot.Enabled()
	if unadvertised && !p.fromFile && !p.mayBeProxy() {
		c.Advertise.Client = nil
	}
	if p.fromFile && c.TLS.SelfSignedYears == 0 {
		c.TLS.SelfSignedYears = Default().TLS.SelfSignedYears
	}
	initialDefault := Default().Cluster.Initial
	switch {
	case c.Discovery.set() && (!p.given["initial-cluster"] || p.fromFile && c.Cluster.Initial == initialDefault):
		c.Cluster.Initial = ""
	case c.Cluster.Initial == initialDefault && c.Name != DefaultName:
		c.derivedInitial = true
		c.Cluster.Initial = c.initialFromName()
	case c.TLS.CertsDir != "" && !p.given["initial-cluster"]:
		c.derivedInitial = true // the default has an http URL
		c.Cluster.Initial = c.initialFromName()
	}
}

// noteUnused warns about settings for parts of etcd that Keelson does not have.
func (p *parser) noteUnused() {
	def := Default()
	defaults := settings(&def)
	for i, s := range p.table {
		if s.support == noBackend && s.String() != defaults[i].String() {
			p.note(zap.WarnLevel, p.spell(s)+" has no effect: there is no bbolt backend")
		}
	}
}

// spell returns the name of a setting as the operator wrote it.
func (p *parser) spell(s setting) string {
	if p.fromFile && s.fileKey() != "" {
		return s.fileKey()
	}
	return "--" + s.flagKey()
}

// defaultDataDir names the data directory after the member, unless the operator chose one.
func (p *parser) defaultDataDir() {
	c := &p.c
	if c.DataDir == "" {
		c.DataDir = c.Name + ".etcd"
		p.note(zap.WarnLevel, "'data-dir' was empty; using default", zap.String("data-dir", c.DataDir))
	}
}

// fillDefaults replaces zero values that stand for a default.
func (p *parser) fillDefaults() {
	c := &p.c
	p.defaultDataDir()
	if c.Raft.SnapshotCount == 0 {
		c.Raft.SnapshotCount = defaultSnapshotCount
		p.note(zap.InfoLevel, "updating snapshot-count to default",
			zap.Uint64("given-snapshot-count", 0), zap.Uint64("updated-snapshot-count", defaultSnapshotCount))
	}
	if c.Raft.SnapshotCatchUpEntries == 0 {
		c.Raft.SnapshotCatchUpEntries = defaultCatchUpEntries
		p.note(
			zap.InfoLevel,
			"updating snapshot catch-up entries to default",
			zap.Uint64("given-snapshot-catchup-entries", 0),
			zap.Uint64("updated-snapshot-catchup-entries", defaultCatchUpEntries),
		)
	}
	if c.Limits.MaxRequestBytes == 0 { // the member could not even publish its own name
		c.Limits.MaxRequestBytes = Default().Limits.MaxRequestBytes
		p.note(zap.WarnLevel, "max-request-bytes is 0, which would reject every write; using the default",
			zap.Uint("max-request-bytes", c.Limits.MaxRequestBytes))
	}
	setIfZero(&c.Storage.CompactionBatchLimit, 1000)
	setIfZero(&c.Storage.CompactionSleep, 10*time.Millisecond)
	setIfZero(&c.Warn.UnaryRequest, 300*time.Millisecond)
	setIfZero(&c.Watch.ProgressNotifyInterval, defaultProgressNotify)
	if c.Watch.ProgressNotifyInterval < minProgressNotify {
		p.note(zap.WarnLevel, "set watch progress notify interval to minimum interval",
			zap.Duration("given", c.Watch.ProgressNotifyInterval), zap.Duration("minimum", minProgressNotify))
		c.Watch.ProgressNotifyInterval = minProgressNotify
	}
	p.noteLimits()
}

// noteLimits adds notes for unusual quotas and request limits.
func (p *parser) noteLimits() {
	c := &p.c
	if c.Limits.MaxRequestBytes > recommendedRequestBytes {
		p.note(zap.WarnLevel, "exceeded recommended request limit",
			zap.Uint("max-request-bytes", c.Limits.MaxRequestBytes),
			zap.Int("recommended-request-bytes", recommendedRequestBytes))
	}
	limit, ok := c.Storage.Quota()
	switch {
	case !ok:
		p.note(zap.InfoLevel, "disabled backend quota", zap.Int64("quota-size-bytes", c.Storage.QuotaBytes))
	case limit > SuggestedMaxQuotaBytes:
		p.note(zap.WarnLevel, "quota exceeds the maximum value",
			zap.Int64("quota-size-bytes", limit), zap.Int64("quota-maximum-size-bytes", SuggestedMaxQuotaBytes))
	}
	if c.Gates.Enabled(GateSetMemberLocalAddr) {
		if found := c.LocalAddress(); found != "" {
			p.note(zap.InfoLevel, "setting member local address", zap.String("LocalAddr", found))
		} else {
			p.note(zap.WarnLevel, "unable to set a member local address due to lack of suitable local addresses",
				zap.Strings("advertise-peer-urls", c.Advertise.Peer.Strings()))
		}
	}
}

func setIfZero[T comparable](p *T, v T) {
	if reflect.ValueOf(*p).IsZero() {
		*p = v
	}
}
