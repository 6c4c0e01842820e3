package rafthttp

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"go.uber.org/zap"
)

// These are the names of the two probers in the log, as in etcd. The first prober opens a new connection for
// each probe, and the second reuses its connection.
const (
	probeStream   = "ROUND_TRIPPER_RAFT_MESSAGE"
	probePipeline = "ROUND_TRIPPER_SNAPSHOT"
)

// Intervals and limits of probing.
const (
	probeInterval  = 4 * time.Second
	sampleInterval = 30 * time.Second // between reports for a healthy peer
	alertInterval  = 5 * time.Second  // between reports for an unhealthy peer, and before the first report
	driftLimit     = time.Second
	probeMargin    = time.Second / 2 // allows for a tick that comes late
)

// prober measures the round-trip time to a peer and the clock drift. It only reports these values and does
// not act on them. The pipeline's prober also learns which streams the peer cannot read.
type prober struct {
	p      *peer
	name   string
	client http.RoundTripper

	// These fields are owned by the run method.
	rtt    time.Duration // smoothed round-trip time
	drift  time.Duration // clock drift measured by the last successful probe
	health error         // result of the last probe; nil means healthy
	tried  int           // number of failed probes; selects the URL to try
	passed int           // number of probes that were left out since the last probe
}

var errNotProbed = errors.New("not probed yet")

func newProber(p *peer, name string) *prober {
	b := &prober{p: p, name: name, client: p.t.pipelines, health: errNotProbed}
	if name == probeStream {
		b.client = p.t.streams
	}
	return b
}

// run probes and reports until the peer is stopped.
func (b *prober) run() {
	clk := b.p.t.cfg.Clock
	ticker := clk.NewTicker(probeInterval)
	defer ticker.Stop()
	sample := clk.NewTimer(alertInterval)
	defer sample.Stop()
	reportAt := clk.Now().Add(alertInterval)
	for {
		select {
		case <-b.p.ctx.Done():
			return
		case <-ticker.C():
			if !b.isNeeded(reportAt.Sub(clk.Now())) {
				b.passed++
				continue
			}
			b.p.t.cfg.Guard.Run("peer probe", b.probe)
		case <-sample.C():
			next := b.sample()
			reportAt = clk.Now().Add(next)
			sample.Reset(next)
		}
	}
}

// isNeeded reports whether to probe now, given the time until the next report. A probe with a new connection costs
// both members a TLS handshake, and only the report uses its result. While the peer is healthy, such a probe is
// therefore left out if another one will follow before the report.
func (b *prober) isNeeded(untilReport time.Duration) bool {
	return b.name == probePipeline || b.health != nil || untilReport <= probeInterval+probeMargin
}

// probe makes one probe.
func (b *prober) probe() {
	t := b.p.t
	ctx, cancel := context.WithTimeout(b.p.ctx, t.cfg.DialTimeout+t.cfg.ReadTimeout)
	defer cancel()
	start := t.cfg.Clock.Now()
	remote, unread, err := b.ask(ctx)
	if b.name == probePipeline {
		b.p.setUnread(unread)
	}
	intervals := b.passed + 1
	b.health, b.passed = err, 0
	if err != nil {
		b.tried++
		if b.name == probePipeline {
			b.p.contact.probeFailed()
		}
		return
	}
	now := t.cfg.Clock.Now()
	took := now.Sub(start)
	// Any process on the peer's port responds to a probe, so the response counts only while the peer is connected. It
	// then fills the gaps between link heartbeats, which a peer with a long read timeout sends rarely.
	if _, connected := b.p.activity.activeSince(); connected && b.name == probePipeline {
		b.p.contact.noteArrival()
		b.p.contact.probeSucceeded(took)
	}
	if b.rtt == 0 {
		b.rtt = took
	}
	for range intervals { // so that old probes lose their weight equally fast for both probers
		b.rtt = b.rtt*7/8 + took/8
	}
	b.drift = now.Sub(remote) - took/2
}

// ask returns the peer's time, and the names of this member's streams that the peer cannot read.
func (b *prober) ask(ctx context.Context) (remote time.Time, unread []string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, at(b.p.urls.nth(b.tried), pathProbing), nil)
	if err != nil {
		return remote, nil, err
	}
	req.Header.Set(headerFrom, b.p.t.cfg.ID.String())
	resp, err := b.client.RoundTrip(req)
	if err != nil {
		return remote, nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return remote, nil, fmt.Errorf("the peer responded to a probe with status %d", resp.StatusCode)
	}
	// A stream that was opened before either member knew its generation is checked against this identity.
	b.p.identity.Store(parseIdentity(resp.Header))
	var reply probeReply
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxErrorBody)).Decode(&reply); err != nil {
		return remote, nil, fmt.Errorf("decode the probe response: %w", err)
	}
	if !reply.OK {
		return remote, nil, errors.New("the peer reports that it is unhealthy")
	}
	// Read to the end, so that the connection can be used again.
	_, err = io.Copy(io.Discard, io.LimitReader(resp.Body, maxErrorBody))
	return reply.Now, resp.Header.Values(headerUnread), err
}

// sample reports the current values and returns the time until the next report.
func (b *prober) sample() (next time.Duration) {
	t := b.p.t
	fields := []zap.Field{
		zap.String("round-tripper-name", b.name),
		zap.Stringer("remote-peer-id", b.p.id),
		zap.String("remote-peer-name", t.cfg.Name(b.p.id)),
		zap.Duration("rtt", b.rtt),
		zap.Error(b.health),
	}
	next = sampleInterval
	if b.health != nil {
		t.logger.Warn("prober detected unhealthy status", fields...)
		next = alertInterval
	}
	if b.drift.Abs() > driftLimit {
		t.logger.Warn("prober found high clock drift", append(fields, zap.Duration("clock-drift", b.drift))...)
	}
	t.cfg.Metrics.RoundTrip(b.p.id, b.rtt)
	return next
}
