package tlsconf

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"time"
)

// trust is an immutable version of a Side's CAs and revocation list.
type trust struct {
	serial  uint64 // counts the versions, from 1
	cas     []*x509.Certificate
	pool    *x509.CertPool  // if nil, the system's CAs are used
	dialing *tls.Config     // the result of Side.SharedClient
	revoked map[string]bool // by serial number
}

// setCAs makes the Side trust the given CAs, or the system's if there are none.
func (s *Side) setCAs(cas []*x509.Certificate) {
	previous := s.trust.Load()
	next := &trust{serial: previous.serial + 1, cas: cas, revoked: previous.revoked}
	if len(cas) > 0 {
		next.pool = x509.NewCertPool()
	}
	for _, ca := range cas {
		next.pool.AddCert(ca)
	}
	next.dialing = s.client(next.pool)
	s.trust.Store(next)
	s.loads.Add(1)
}

// parseCAs returns the distinct certificates in a CA file.
func parseCAs(file string, data []byte) (cas []*x509.Certificate, err error) {
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		if !slices.ContainsFunc(cas, cert.Equal) {
			cas = append(cas, cert)
		}
	}
	if len(cas) == 0 {
		// Without a CA certificate, every later verification would fail.
		return nil, fmt.Errorf("no certificate found in %s", file)
	}
	return cas, nil
}

// checkComplete returns an error if a PEM file has a block that is damaged or cut off. pem.Decode skips such a block,
// which would silently drop a CA. Comments are allowed.
func checkComplete(data []byte) error {
	blocks := 0
	block, rest := pem.Decode(data)
	for ; block != nil; block, rest = pem.Decode(rest) {
		blocks++
	}
	if blocks != bytes.Count(data, []byte("-----BEGIN")) {
		return errors.New("a certificate is damaged or incomplete")
	}
	for line := range bytes.Lines(rest) {
		line = bytes.TrimSpace(line)
		if len(line) > 0 && line[0] != '#' {
			return errors.New("the file ends with text that is not a certificate")
		}
	}
	return nil
}

// An identity is the certificate chain that one end of a connection presented. It is immutable.
type identity struct {
	chain []*x509.Certificate // the leaf first
	seen  time.Time           // a time at which the chain was valid
}

// A verdict says whether an identity is trusted.
type verdict struct {
	ca  *x509.Certificate // the CA that the chain leads to; may be nil
	err error             // why the identity is not trusted
}

var (
	errUntrusted = errors.New("not issued by a trusted CA")
	errRevoked   = errors.New("revoked")
)

// verify checks an identity against the CAs and the revocation list. Expiry alone must not close a connection, so it
// is enough that the chain is valid now, was valid at the handshake, or was valid when the leaf expired. The last case
// concerns a CA that was renewed with the same key after the handshake.
func (t *trust) verify(id *identity, now time.Time) verdict {
	if t.revokes(id) {
		return verdict{err: errRevoked}
	}
	if t.pool == nil {
		return verdict{}
	}
	leaf := id.chain[0]
	options := x509.VerifyOptions{
		Roots: t.pool, Intermediates: x509.NewCertPool(), KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	}
	for _, cert := range id.chain[1:] {
		options.Intermediates.AddCert(cert)
	}
	for _, at := range []time.Time{now, id.seen, leaf.NotAfter} {
		options.CurrentTime = at
		chains, err := leaf.Verify(options)
		if err == nil {
			return verdict{ca: longestLivedRoot(chains)}
		}
	}
	return verdict{err: errUntrusted}
}

func (t *trust) revokes(id *identity) bool {
	return len(t.revoked) > 0 && slices.ContainsFunc(id.chain, func(cert *x509.Certificate) bool {
		return t.revoked[cert.SerialNumber.String()]
	})
}

// longestLivedRoot returns the root that expires last. If a CA and its renewal are both trusted, the old one thus
// counts as unused.
func longestLivedRoot(chains [][]*x509.Certificate) (root *x509.Certificate) {
	for _, chain := range chains {
		last := chain[len(chain)-1]
		if root == nil || last.NotAfter.After(root.NotAfter) {
			root = last
		}
	}
	return root
}
