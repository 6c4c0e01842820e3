package config

import (
	"net/netip"
)

// LocalAddress returns the source address for connections to other members, or "" to let the system choose. If
// the SetMemberLocalAddr gate is on, it is the first IP address in the advertised peer URLs that is neither
// loopback nor unspecified.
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

// OpenPeerURLs returns the peer URLs on which anyone could pose as a member: those that are reachable from
// other machines and do not require a client certificate.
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
