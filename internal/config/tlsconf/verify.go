package tlsconf

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"

	"keelson/internal/base/vfs"
)

// checkAllowed checks the other end's certificate against the allowed names. It also runs for resumed
// sessions.
func (s *Side) checkAllowed(cs tls.ConnectionState) error {
	f := &s.o.Files
	if len(f.AllowedCNs) == 0 && len(f.AllowedHostnames) == 0 {
		return nil
	}
	for _, chain := range cs.VerifiedChains {
		if len(chain) > 0 && s.allowed(chain[0]) {
			return nil
		}
	}
	return errors.New("client certificate authentication failed")
}

func (s *Side) allowed(leaf *x509.Certificate) bool {
	if len(s.o.Files.AllowedCNs) > 0 {
		return slices.Contains(s.o.Files.AllowedCNs, leaf.Subject.CommonName)
	}
	return slices.ContainsFunc(
		s.o.Files.AllowedHostnames,
		func(name string) bool { return leaf.VerifyHostname(name) == nil },
	)
}

// checkRevoked checks the client's certificates against the revocation list. If the list cannot be read, all
// clients are rejected.
func (s *Side) checkRevoked(cs tls.ConnectionState) error {
	if s.o.Files.CRLFile == "" || len(cs.PeerCertificates) == 0 {
		return nil
	}
	raw, err := vfs.ReadFile(s.o.FS, s.o.Files.CRLFile, maxCRLBytes)
	if err != nil {
		return err
	}
	list, err := x509.ParseRevocationList(raw)
	if err != nil {
		return err
	}
	for _, cert := range cs.PeerCertificates {
		for _, revoked := range list.RevokedCertificateEntries {
			if revoked.SerialNumber.Cmp(cert.SerialNumber) == 0 {
				return fmt.Errorf("transport: certificate serial %x revoked", cert.SerialNumber.Bytes())
			}
		}
	}
	return nil
}

// maxCRLBytes limits the size of the revocation list, to about half a million entries.
const maxCRLBytes = 16 << 20

// checkMember rejects a user's certificate on the peer port. With --certs-dir, one CA issues the certificates of
// both members and users, so a user could otherwise send raft messages and bypass all permissions. Only a member's
// certificate is also valid for a server.
func (s *Side) checkMember(cs tls.ConnectionState) error {
	if s.o.Endpoint != "peer" || s.o.Files.Dir == "" || len(cs.PeerCertificates) == 0 {
		return nil
	}
	leaf := cs.PeerCertificates[0]
	named := len(leaf.DNSNames) > 0 || len(leaf.IPAddresses) > 0
	unrestricted := len(leaf.ExtKeyUsage) == 0 || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageAny)
	if named && (unrestricted || slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageServerAuth)) {
		return nil
	}
	return fmt.Errorf("the certificate of %q is not valid for a server, so it does not belong to a member",
		leaf.Subject.CommonName)
}
