package tlsconf

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"net"
	"strings"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
)

// Options is the configuration of a Side.
type Options struct {
	// Endpoint is "client" or "peer", for log lines.
	Endpoint string
	Files    config.TLSFiles
	Policy   config.TLSPolicy
	// SelfSigned means that each member created its own files with SelfSigned, so members cannot
	// verify each other.
	SelfSigned bool
	// ServerName is the name that a server's certificate must be valid for. It defaults to the dialed host.
	ServerName string
	FS         vfs.FS
	Logger     *zap.Logger
	Resolver   Resolver // if nil, the system resolver is used
}

// Resolver performs the DNS lookups for CheckAddress. *net.Resolver implements it.
type Resolver interface {
	LookupAddr(ctx context.Context, ip string) (names []string, err error)
	LookupHost(ctx context.Context, name string) (ips []string, err error)
}

// Side is a member's TLS configuration for either client connections or peer connections.
type Side struct {
	o       Options
	low     uint16
	high    uint16
	suites  []uint16
	showing bool // whether there is a certificate to present
	sources []*source

	refreshing sync.Mutex // serializes Refresh, which is the only writer of trust after Open
	trust      atomic.Pointer[trust]
	loads      atomic.Uint64

	mu struct {
		sync.Mutex                      // never held while a file is read
		own        map[string]*identity // by certificate file
		failures   map[*source]Failure
		conns      map[*tracked]bool
		leaving    map[*tracked]bool // the connections that are to be closed
	}
}

// Open reads the CA files and checks that the certificates and keys are currently valid. If no certificate is
// configured, the Side can be used only through its Client method.
func Open(o Options) (*Side, error) {
	if o.Resolver == nil {
		o.Resolver = net.DefaultResolver
	}
	s := &Side{o: o, showing: o.Files.Given()}
	var err error
	if s.low, s.high, err = o.Policy.Versions(); err != nil {
		return nil, err
	}
	if s.suites, err = o.Policy.Suites(); err != nil {
		return nil, err
	}
	s.mu.own, s.mu.failures = map[string]*identity{}, map[*source]Failure{}
	s.mu.conns, s.mu.leaving = map[*tracked]bool{}, map[*tracked]bool{}
	s.trust.Store(&trust{serial: 1, dialing: s.client(nil)})
	if s.showing {
		if err := s.watchCertificate(o.Files.CertFile, o.Files.KeyFile); err != nil {
			return nil, s.unusable(err, "cert-file", "key-file")
		}
	}
	sameFiles := o.Files.ClientCertFile == o.Files.CertFile && o.Files.ClientKeyFile == o.Files.KeyFile
	if o.Files.ClientCertFile != "" && !sameFiles {
		if err := s.watchCertificate(o.Files.ClientCertFile, o.Files.ClientKeyFile); err != nil {
			return nil, s.unusable(err, "client-cert-file", "client-key-file")
		}
	}
	if o.Files.CRLFile != "" {
		s.watchRevocations(o.Files.CRLFile)
	}
	if o.Files.TrustedCAFile == "" {
		return s, nil
	}
	o.Logger.Info(
		"Loading cert pool",
		zap.Strings("cs", []string{o.Files.TrustedCAFile}),
		zap.Stringer("tlsinfo", o.Files),
	)
	if err := s.watchCAs(o.Files.TrustedCAFile); err != nil {
		return nil, s.unusable(err, "trusted-ca-file")
	}
	return s, nil
}

// unusable annotates err with advice that names the flags of the offending files.
func (s *Side) unusable(err error, names ...string) error {
	prefix := "--"
	if s.o.Endpoint == "peer" {
		prefix = "--peer-"
	}
	flags := prefix + strings.Join(names, " and "+prefix)
	if s.o.Files.Dir != "" {
		flags = "--certs-dir"
	}
	next := "correct " + flags
	if errors.Is(err, fs.ErrPermission) {
		next = "make the files given in " + flags + " readable by the user that runs this process"
	}
	return &errs.Advice{Err: err, Next: next}
}

// Showing reports whether the Side has a certificate to present, which Server requires.
func (s *Side) Showing() bool { return s.showing }

// Server returns the TLS configuration for listeners, which offers the given protocols through ALPN. Each
// handshake uses the CAs that are trusted at that time, even if it resumes a session.
func (s *Side) Server(protocols ...string) *tls.Config {
	c := s.base()
	c.NextProtos = protocols
	c.ClientCAs = s.trust.Load().pool
	if s.o.Files.TrustedCAFile != "" || s.o.Files.ClientCertAuth {
		c.ClientAuth = tls.RequireAndVerifyClientCert
	}
	c.VerifyConnection = func(cs tls.ConnectionState) error {
		if err := s.checkAllowed(cs); err != nil {
			return err
		}
		if err := s.checkMember(cs); err != nil {
			return err
		}
		return s.checkRevoked(cs)
	}
	c.GetConfigForClient = func(*tls.ClientHelloInfo) (*tls.Config, error) {
		pool := s.trust.Load().pool
		if pool == c.ClientCAs {
			return nil, nil // keep using the same configuration
		}
		current := c.Clone()
		current.ClientCAs = pool
		return current, nil
	}
	return c
}

// ServerForBrowsers is like Server, but does not request a client certificate.
func (s *Side) ServerForBrowsers() *tls.Config { return s.base() }

// IsFor reports whether the server's certificate is valid for a host name.
func (s *Side) IsFor(host string) bool {
	own, err := s.load(s.o.Files.CertFile, s.o.Files.KeyFile)
	return err == nil && own.Leaf != nil && own.Leaf.VerifyHostname(host) == nil
}

// Client returns the TLS configuration for dialing. It verifies servers against the CA file, or against the
// system's CAs if there is none. The result does not follow later changes to the CA file.
func (s *Side) Client() *tls.Config { return s.client(s.trust.Load().pool) }

// SharedClient is like Client, but returns the same configuration until the CAs change, so that a caller can tell when
// they have. The caller must not modify the result.
func (s *Side) SharedClient() *tls.Config { return s.trust.Load().dialing }

// Loads returns how often the Side has loaded its certificates or CAs. A connection that was dialed at a lower count
// may depend on a certificate that has been replaced.
func (s *Side) Loads() uint64 { return s.loads.Load() }

func (s *Side) client(pool *x509.CertPool) *tls.Config {
	c := s.base()
	c.RootCAs = pool
	c.ServerName = s.o.ServerName
	c.InsecureSkipVerify = s.o.SelfSigned
	c.VerifyConnection = s.checkAllowed
	return c
}

// base returns the common configuration.
func (s *Side) base() *tls.Config {
	c := &tls.Config{MinVersion: s.low, MaxVersion: s.high, CipherSuites: s.suites}
	if !s.showing {
		return c
	}
	// Because the Certificates field is empty, crypto/tls calls these functions for each handshake.
	c.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
		return s.reload(s.o.Files.CertFile, s.o.Files.KeyFile, "peer")
	}
	certFile, keyFile := s.o.Files.CertFile, s.o.Files.KeyFile
	if s.o.Files.ClientCertFile != "" {
		certFile, keyFile = s.o.Files.ClientCertFile, s.o.Files.ClientKeyFile
	}
	c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
		return s.reload(certFile, keyFile, "client")
	}
	return c
}

// maxFileBytes limits the size of a certificate, key or CA file. A bundle of all public CAs is about 250 KiB.
const maxFileBytes = 1 << 20
