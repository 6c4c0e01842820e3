package etcdctl

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"

	"github.com/spf13/cobra"
)

// refuseEmptyTLSFlags returns an error for --cert=$UNSET, which would mean no TLS.
func (c *ctl) refuseEmptyTLSFlags(cmd *cobra.Command) error {
	for _, name := range []string{"cert", "key", "cacert"} {
		if f := cmd.Flags().Lookup(name); f != nil && f.Changed && f.Value.String() == "" {
			return badArguments("empty string is passed to --%s option", name)
		}
	}
	return nil
}

// tlsSettings has the TLS flags for one cluster.
type tlsSettings struct {
	cert, key, caCert string // files
	insecureTransport bool
	insecureSkip      bool   // accept any server certificate
	serverName        string // checked instead of the host that is dialled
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

// config returns nil without TLS flags. For https endpoints clientv3 then uses the system's CAs.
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
		// Read for each handshake: a watch may run longer than its certificate is valid.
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
