package proxy

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"path"

	"go.uber.org/zap"

	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/config/tlsconf"
	"keelson/internal/frontend/httpserver"
)

// proxyTLS holds the TLS configurations of a gRPC proxy. Each may be nil.
type proxyTLS struct {
	cluster *tls.Config        // for connections to the members
	clients *httpserver.Secure // for connections from clients
	self    *tls.Config        // for the proxy's connection to itself
}

func openTLS(o proxyOptions, sys System, lg *zap.Logger) (t proxyTLS, err error) {
	if t.cluster, err = clusterTLS(o, sys, lg); err != nil {
		return t, err
	}
	files, selfSigned := o.files, false
	if !files.Given() && files.TrustedCAFile == "" {
		if !files.Auto {
			return t, nil
		}
		selfSigned = true
		files, err = tlsconf.SelfSigned(tlsconf.SelfSignedOptions{
			Dir: path.Join(o.dataDir, "fixtures", "proxy"), Hosts: []string{o.listen}, Years: o.selfSignedYears,
			FS: sys.FS, Clock: sys.Clock, Logger: lg,
		})
		if err != nil {
			return t, err
		}
		files.CRLFile = o.files.CRLFile
	}
	lg.Info("gRPC proxy server TLS", zap.String("tls-info", files.String()))
	if files.CertFile == "" || files.KeyFile == "" {
		return t, missingHalf(files)
	}
	side, err := tlsconf.Open(
		tlsconf.Options{Endpoint: "client", Files: files, Policy: o.policy, SelfSigned: selfSigned, FS: sys.FS, Logger: lg},
	)
	if err != nil {
		return t, err
	}
	t.clients = &httpserver.Secure{Config: side.Server("h2", "http/1.1"), Rejected: side.Rejected, Only: true}
	t.self = side.Client()
	return t, nil
}

// clusterTLS returns the configuration for dialing members, or nil if no TLS options are set.
func clusterTLS(o proxyOptions, sys System, lg *zap.Logger) (*tls.Config, error) {
	files := config.TLSFiles{CertFile: o.cert, KeyFile: o.key, TrustedCAFile: o.ca}
	if !files.Given() && o.ca == "" && !o.insecure {
		return nil, nil
	}
	if (o.cert == "") != (o.key == "") {
		return nil, missingHalf(files)
	}
	side, err := tlsconf.Open(
		tlsconf.Options{
			Endpoint: "client",
			Files:    files,
			Policy:   config.TLSPolicy{MinVersion: "TLS1.2"},
			FS:       sys.FS,
			Logger:   lg,
		},
	)
	if err != nil {
		return nil, err
	}
	if o.cert != "" {
		if err := rejectCommonName(sys.FS, o.cert); err != nil {
			return nil, err
		}
	}
	c := side.Client()
	c.InsecureSkipVerify = o.insecure
	if o.insecure {
		lg.Warn(
			"--insecure-skip-tls-verify was given, this grpc proxy process skips authentication of etcd server " +
				"TLS certificates. This option should be enabled only for testing purposes.",
		)
	}
	lg.Info("gRPC proxy client TLS", zap.String("tls-info", files.String()))
	return c, nil
}

// missingHalf returns an error for a certificate without its key, or the reverse.
func missingHalf(files config.TLSFiles) error {
	return fmt.Errorf("KeyFile and CertFile must both be present[key: %v, cert: %v]", files.KeyFile, files.CertFile)
}

// maxCertificateBytes limits a certificate file.
const maxCertificateBytes = 1 << 20

// rejectCommonName returns an error if the proxy's certificate has a common name, because members would treat
// that name as the user for all of the proxy's clients.
func rejectCommonName(fs vfs.FS, file string) error {
	data, err := vfs.ReadFile(fs, file, maxCertificateBytes)
	if err != nil {
		return err
	}
	block, _ := pem.Decode(data)
	if block == nil {
		return fmt.Errorf("no certificate found in %s", file)
	}
	cert, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	if cn := cert.Subject.CommonName; cn != "" {
		return fmt.Errorf("cert has non empty Common Name (%s): %s", cn, file)
	}
	return nil
}
