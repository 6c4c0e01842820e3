package etcdctl

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"keelson/internal/config"
)

// rejectEmptyTLSFlags catches mistakes such as --cert=$UNSET, which would silently disable TLS.
func (c *ctl) rejectEmptyTLSFlags(cmd *cobra.Command) error {
	for _, name := range []string{"cert", "key", "cacert", "certs-dir"} {
		if f := cmd.Flags().Lookup(name); f != nil && f.Changed && f.Value.String() == "" {
			return badArguments("empty string is passed to --%s option", name)
		}
	}
	return nil
}

// useCertsDir applies --certs-dir, if it is set, to the other TLS flags and to the default endpoint.
func (g *globals) useCertsDir(cmd *cobra.Command) error {
	if g.certsDir == "" {
		return nil
	}
	for _, name := range []string{"cert", "key", "cacert"} {
		if cmd.Flags().Changed(name) {
			return badArguments("--certs-dir cannot be used with --%s or %s; remove one of them", name, envName(name))
		}
	}
	files, err := config.OpenCertsDir(g.certsDir, os.ReadFile)
	if err != nil {
		return fail(exitArguments, err)
	}
	g.cert, g.key, g.caCert = files.CertFile, files.KeyFile, files.TrustedCAFile
	if !cmd.Flags().Changed("endpoints") {
		g.endpoints = []string{"https://" + defaultEndpoint}
	}
	return nil
}

// tlsSettings has the TLS flags for one cluster.
type tlsSettings struct {
	cert, key, caCert string // files
	insecureTransport bool
	insecureSkip      bool   // accept any server certificate
	serverName        string // name to verify instead of the dialed host
}

func (g *globals) tlsSettings() tlsSettings {
	s := tlsSettings{
		cert: g.cert, key: g.key, caCert: g.caCert,
		insecureTransport: g.insecureTransport, insecureSkip: g.insecureSkip,
	}
	if g.discoverySRV != "" && !g.insecureDiscovery {
		s.serverName = g.discoverySRV
	}
	return s
}

// config returns the TLS configuration, or nil if no TLS flag is set. In that case clientv3 uses the system's
// CAs for https endpoints.
func (s tlsSettings) config() (*tls.Config, error) {
	if s.cert == "" && s.key == "" && s.caCert == "" && s.insecureTransport && !s.insecureSkip {
		return nil, nil
	}
	cfg := &tls.Config{MinVersion: tls.VersionTLS12, InsecureSkipVerify: s.insecureSkip, ServerName: s.serverName}
	if (s.cert == "") != (s.key == "") {
		return nil, fmt.Errorf("KeyFile and CertFile must both be present[key: %s, cert: %s]", s.key, s.cert)
	}
	if s.cert != "" {
		if _, err := tls.LoadX509KeyPair(s.cert, s.key); err != nil {
			return nil, err
		}
		// Reload the certificate for each handshake, because a watch may outlive it.
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			pair, err := tls.LoadX509KeyPair(s.cert, s.key)
			return &pair, err
		}
	}
	if s.caCert != "" {
		pem, err := os.ReadFile(s.caCert)
		if err != nil {
			return nil, err
		}
		cfg.RootCAs = x509.NewCertPool()
		if !cfg.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("no certificate found in %s", s.caCert)
		}
	}
	return cfg, nil
}
