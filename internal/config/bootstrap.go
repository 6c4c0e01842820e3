package config

import (
	"context"
	"net"
	"net/url"
	"strings"
)

// initialFromName returns an initial cluster that consists of only this member.
func (c *Config) initialFromName() string {
	parts := make([]string, len(c.Advertise.Peer))
	for i, u := range c.Advertise.Peer {
		parts[i] = c.Name + "=" + u.String()
	}
	return strings.Join(parts, ",")
}

// WantsDefaultHost reports whether an advertised URL should use the host's address instead of localhost. That
// is the case if the URL has its default value and the member listens on all addresses. Under autopilot, At
// provides the address instead.
func (c Config) WantsDefaultHost() bool {
	peer, client := c.lacksHost()
	return (peer || client) && !c.Autopilot.Enabled()
}

// lacksHost reports which of the advertised URLs have their default value although the listener is on all addresses.
func (c Config) lacksHost() (peer, client bool) {
	peerDefault, clientDefault := c.defaultURLs()
	peer = onAllAddresses(c.Listen.Peer) && c.Advertise.Peer.String() == peerDefault.String()
	client = onAllAddresses(c.Listen.Client) && c.Advertise.Client.String() == clientDefault.String()
	return peer, client
}

func onAllAddresses(us URLs) bool { return len(us) > 0 && us[0].Hostname() == "0.0.0.0" }

// UseDefaultHost returns a copy of c with host substituted into the URLs that WantsDefaultHost describes. As
// in etcd, the initial cluster is updated only if it was derived from a name other than "default".
func (c Config) UseDefaultHost(host string) Config {
	peer, client := c.lacksHost()
	if peer {
		c.Advertise.Peer = withHost(c.Advertise.Peer[0], host, c.Listen.Peer[0].Port())
	}
	if client {
		c.Advertise.Client = withHost(c.Advertise.Client[0], host, c.Listen.Client[0].Port())
	}
	if c.derivedInitial {
		c.Cluster.Initial = c.initialFromName()
	}
	return c
}

func withHost(u url.URL, host, port string) URLs {
	return URLs{{Scheme: u.Scheme, Host: net.JoinHostPort(host, port)}}
}

// Lookup resolves a host name to IP addresses.
type Lookup func(ctx context.Context, host string) ([]string, error)
