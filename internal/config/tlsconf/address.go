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

// CheckAddress returns an error if the client's certificate has names or addresses, but not the one
// that the client connects from. DNS names are resolved in both directions, until ctx ends.
// Certificates without names, clients without a certificate, and Unix sockets are accepted.
func (s *Side) CheckAddress(ctx context.Context, c *tls.Conn) error {
	certs := c.ConnectionState().PeerCertificates
	if len(certs) == 0 || c.RemoteAddr().Network() == "unix" {
		return nil
	}
	return s.checkAddress(ctx, certs[0], c.RemoteAddr().String())
}

// checkAddress: remote is "ip:port". The order is etcd's, as are the errors.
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

// resolves reports whether the name of ip is in dnsNames ("*.x" is any name that ends with ".x"),
// or whether one of dnsNames has ip. err is the last error on the way.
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
