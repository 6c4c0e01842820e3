package tlsconf

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strings"
	"time"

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
	caPool  *x509.CertPool // if nil, the system's CAs are used
	showing bool           // whether there is a certificate to present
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
	if s.showing {
		if _, err := s.load(o.Files.CertFile, o.Files.KeyFile); err != nil {
			return nil, s.unusable(err, "cert-file", "key-file")
		}
	}
	if o.Files.ClientCertFile != "" {
		if _, err := s.load(o.Files.ClientCertFile, o.Files.ClientKeyFile); err != nil {
			return nil, s.unusable(err, "client-cert-file", "client-key-file")
		}
	}
	if o.Files.TrustedCAFile == "" {
		return s, nil
	}
	o.Logger.Info(
		"Loading cert pool",
		zap.Strings("cs", []string{o.Files.TrustedCAFile}),
		zap.Stringer("tlsinfo", o.Files),
	)
	if s.caPool, err = s.loadCAs(o.Files.TrustedCAFile); err != nil {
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

// Ends rereads the Side's certificate files, and returns the file that expires first and its expiry time.
func (s *Side) Ends() (file string, at time.Time, err error) {
	f := &s.o.Files
	for _, pair := range [][2]string{{f.CertFile, f.KeyFile}, {f.ClientCertFile, f.ClientKeyFile}} {
		if pair[0] == "" {
			continue
		}
		loaded, err := s.load(pair[0], pair[1])
		if err != nil {
			return "", at, err
		}
		for _, der := range loaded.Certificate {
			cert, err := x509.ParseCertificate(der)
			if err != nil {
				return "", at, err
			}
			if file == "" || cert.NotAfter.Before(at) {
				file, at = pair[0], cert.NotAfter
			}
		}
	}
	return file, at, nil
}

// Server returns the TLS configuration for listeners, which offers the given protocols through ALPN.
func (s *Side) Server(protocols ...string) *tls.Config {
	c := s.base()
	c.NextProtos = protocols
	c.ClientCAs = s.caPool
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
// system's CAs if there is none.
func (s *Side) Client() *tls.Config {
	c := s.base()
	c.RootCAs = s.caPool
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

func (s *Side) loadCAs(file string) (*x509.CertPool, error) {
	rest, err := vfs.ReadFile(s.o.FS, file, maxFileBytes)
	if err != nil {
		return nil, err
	}
	pool, found := x509.NewCertPool(), false
	for block := new(pem.Block); ; found = true {
		block, rest = pem.Decode(rest)
		if block == nil {
			break
		}
		cert, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		pool.AddCert(cert)
	}
	if !found {
		// Without a CA certificate, every later verification would fail.
		return nil, fmt.Errorf("no certificate found in %s", file)
	}
	return pool, nil
}
