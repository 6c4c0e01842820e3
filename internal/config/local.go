package config

import (
	"net/netip"
)

// LocalAddress returns the local address for connections to other members with the gate
// SetMemberLocalAddr: the first IP address in the advertised peer URLs that is not a loopback
// address. "" is any address.
func (c *Config) LocalAddress() string {
	if !c.Gates.Enabled(GateSetMemberLocalAddr) {
		return ""
	}
	for _, u := range c.Advertise.Peer {
		ip, err := netip.ParseAddr(u.Hostname())
		if err == nil && !ip.IsLoopback() && !ip.IsUnspecified() {
			return ip.String()
		}
	}
	return ""
}

// OpenPeerURLs returns the peer URLs that anyone can use like a member: not on the loopback, and
// without TLS or without a check of certificates.
func (c *Config) OpenPeerURLs() (open []string) {
	for _, u := range c.Listen.Peer {
		local := IsUnix(u) || IsLoopback(u)
		verified := IsSecure(u) && (c.PeerTLS.ClientCertAuth || c.PeerTLS.TrustedCAFile != "")
		if !local && !verified {
			open = append(open, u.String())
		}
	}
	return open
}
