package bootstrap

import (
	"context"
	"errors"
	"net"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/config"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/state/membership"
	"keelson/internal/testing/fakeclock"
)

var _ Peers = (*peerapi.Client)(nil)

// parsed returns the configuration of a valid command line.
func parsed(t *testing.T, args string) *config.Config {
	t.Helper()
	cfg, out := config.Parse(config.Input{Args: strings.Fields(args)})
	if out.Err != nil || out.Done {
		t.Fatalf("config.Parse(%q) did not return a configuration: %v, stderr: %s", args, out.Err, out.Stderr)
	}
	return &cfg
}

// fakePeers responds from maps keyed by URL, and refuses connections to other URLs. It records the calls.
type fakePeers struct {
	members   map[string][]membership.Member
	cluster   base.ClusterID
	versions  map[string]string // cluster versions
	downgrade map[string]bool
	calls     []string
}

var errRefused = errors.New("connection refused")

func (p *fakePeers) Members(_ context.Context, url string) ([]membership.Member, base.ClusterID, error) {
	p.calls = append(p.calls, "members "+url)
	ms, ok := p.members[url]
	if !ok {
		return nil, 0, errRefused
	}
	return append([]membership.Member(nil), ms...), p.cluster, nil
}

func (p *fakePeers) Version(_ context.Context, url string) (peerapi.Versions, error) {
	p.calls = append(p.calls, "version "+url)
	v, ok := p.versions[url]
	if !ok {
		return peerapi.Versions{}, errRefused
	}
	return peerapi.Versions{Server: "3.7.1", Cluster: v}, nil
}

func (p *fakePeers) DowngradeEnabled(_ context.Context, url string) (bool, error) {
	p.calls = append(p.calls, "downgrade "+url)
	d, ok := p.downgrade[url]
	if !ok {
		return false, errRefused
	}
	return d, nil
}

// hosts resolves names from a map of space-separated addresses.
func hosts(table map[string]string) config.Lookup {
	return func(_ context.Context, host string) ([]string, error) {
		addresses, ok := table[host]
		if !ok {
			return nil, errors.New("lookup " + host + ": no such host")
		}
		return strings.Fields(addresses), nil
	}
}

// records resolves SRV queries from a map keyed by service.
func records(table map[string][]*net.SRV) func(context.Context, string, string, string) (string, []*net.SRV, error) {
	return func(_ context.Context, service, proto, name string) (string, []*net.SRV, error) {
		rs, ok := table[service]
		if !ok {
			return "", nil, errors.New("lookup _" + service + "._" + proto + "." + name + ": no such host")
		}
		return "", rs, nil
	}
}

// deps returns dependencies with no other members. All waits end immediately.
func deps() Deps {
	return Deps{
		Peers: &fakePeers{}, Lookup: hosts(nil), LookupSRV: records(nil),
		OpenRegistry: func(config.Discovery, *zap.Logger) (Registry, error) { return nil, errRefused },
		Clock:        impatient{fakeclock.New(time.Unix(1700000000, 0))}, Logger: zap.NewNop(),
	}
}

// impatient is a clock on which short waits end immediately and advance the time. Longer waits end
// once the clock has advanced past their deadline.
type impatient struct{ *fakeclock.Clock }

func (c impatient) NewTimer(d time.Duration) clock.Timer {
	t := c.Clock.NewTimer(d)
	if d <= resolvePause {
		c.Clock.Advance(d)
	}
	return t
}
