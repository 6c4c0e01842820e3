package config

import (
	"fmt"
	"net/netip"
	"net/url"
	"slices"
)

// IsLoopback reports whether the host of a URL is a loopback address, or localhost.
func IsLoopback(u url.URL) bool {
	ip, err := netip.ParseAddr(u.Hostname())
	return u.Hostname() == "localhost" || err == nil && ip.IsLoopback()
}

// ClientsAreRestricted reports whether network access alone is not enough to use this member, because clients
// need a certificate or access to a Unix socket.
func (c *Config) ClientsAreRestricted() bool {
	certificates := AnySecure(c.Listen.Client) && (c.ClientTLS.ClientCertAuth || c.ClientTLS.TrustedCAFile != "")
	return certificates || !slices.ContainsFunc(c.Listen.Client, func(u url.URL) bool { return !IsUnix(u) })
}

// checkConsole rejects a console URL that cannot work, or that is less secure than the client URLs.
func (c *Config) checkConsole() error {
	for _, u := range c.Listen.Console {
		switch {
		case IsUnix(u):
			return fmt.Errorf("--listen-console-urls: browsers cannot open %s; use http://127.0.0.1:2381", u.String())
		case IsSecure(u) && !c.ClientTLS.Given() && !c.ClientTLS.Auto:
			return fmt.Errorf("--listen-console-urls: %s needs --cert-file and --key-file", u.String())
		case !IsSecure(u) && !IsLoopback(u) && AnySecure(c.Listen.Client):
			return fmt.Errorf(
				"--listen-console-urls: %s would send in plaintext what clients get over TLS; use https://%s",
				u.String(),
				u.Host,
			)
		}
	}
	return checkBind(c.Listen.Console)
}
