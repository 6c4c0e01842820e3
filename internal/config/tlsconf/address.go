package tlsconf

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
)

// CheckAddress returns an error if the client's certificate lists host names or IP addresses, but none of them
// matches the address that the client connects from. It tries both forward and reverse DNS lookups, bounded by
// ctx. Certificates without names, clients without a certificate, and Unix sockets are accepted.
func (s *Side) CheckAddress(ctx context.Context, c *tls.Conn) error {
	certs := c.ConnectionState().PeerCertificates
	if len(certs) == 0 || c.RemoteAddr().Network() == "unix" {
		return nil
	}
	return s.checkAddress(ctx, certs[0], c.RemoteAddr().String())
}

// checkAddress implements CheckAddress for a remote address of the form "ip:port". The order of the checks and
// the error messages match etcd.
func (s *Side) checkAddress(ctx context.Context, cert *x509.Certificate, remote string) error {
	if len(cert.IPAddresses) == 0 && len(cert.DNSNames) == 0 {
		return nil
	}
	ip, _, err := net.SplitHostPort(remote)
	if err != nil {
		return err
	}
	if len(cert.IPAddresses) > 0 {
		err := cert.VerifyHostname(ip)
		if err == nil || len(cert.DNSNames) == 0 {
			return err
		}
	}
	found, err := s.resolves(ctx, ip, cert.DNSNames)
	if found {
		return nil
	}
	if err != nil {
		return fmt.Errorf("tls: %q does not match any of DNSNames %q (%w)", ip, cert.DNSNames, err)
	}
	return fmt.Errorf("tls: %q does not match any of DNSNames %q", ip, cert.DNSNames)
}

// resolves reports whether a reverse lookup of ip matches one of dnsNames, or one of dnsNames resolves to ip.
// The pattern "*.x" matches any name that ends in ".x". The returned error is the last lookup error.
func (s *Side) resolves(ctx context.Context, ip string, dnsNames []string) (found bool, err error) {
	names, err := s.o.Resolver.LookupAddr(ctx, ip)
	for _, name := range names {
		name = strings.TrimSuffix(name, ".")
		for _, want := range dnsNames {
			suffix, wild := strings.CutPrefix(want, "*")
			if wild && strings.HasPrefix(suffix, ".") && strings.HasSuffix(name, suffix) || want == name {
				return true, nil
			}
		}
	}
	for _, name := range dnsNames {
		if strings.HasPrefix(name, "*.") {
			continue
		}
		ips, lookupErr := s.o.Resolver.LookupHost(ctx, name)
		if lookupErr != nil {
			err = lookupErr
			continue
		}
		if slices.Contains(ips, ip) {
			return true, nil
		}
	}
	return false, err
}
