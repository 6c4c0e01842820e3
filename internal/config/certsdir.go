package config

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
)

// The names of the files in a certificate directory. They are also the keys of a Kubernetes TLS secret that
// cert-manager writes, so such a secret can be mounted as the directory.
const (
	CAFileName   = "ca.crt"
	CertFileName = "tls.crt"
	KeyFileName  = "tls.key"
)

// OpenCertsDir returns the TLS settings for the value of a --certs-dir flag, after checking that the files
// are readable.
func OpenCertsDir(dir string, readFile func(name string) ([]byte, error)) (TLSFiles, error) {
	t := TLSFiles{
		Dir:            dir,
		CertFile:       filepath.Join(dir, CertFileName),
		KeyFile:        filepath.Join(dir, KeyFileName),
		TrustedCAFile:  filepath.Join(dir, CAFileName),
		ClientCertAuth: true,
	}
	for _, name := range []string{t.CertFile, t.KeyFile, t.TrustedCAFile} {
		_, err := readFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			return TLSFiles{}, fmt.Errorf("--certs-dir: %s does not exist; name a directory that contains ca.crt, "+
				"tls.crt and tls.key, such as certs/NAME from 'etcdutl certs'", name)
		}
		if err != nil {
			return TLSFiles{}, fmt.Errorf("--certs-dir: %w; make the files readable by the user that runs this process", err)
		}
	}
	return t, nil
}

// useCertsDir turns on TLS with verified certificates for both clients and peers, if --certs-dir is set.
func (p *parser) useCertsDir() error {
	c := &p.c
	if c.TLS.CertsDir == "" {
		return nil
	}
	if err := p.checkReplacedByCertsDir(); err != nil {
		return err
	}
	files, err := OpenCertsDir(c.TLS.CertsDir, p.in.ReadFile)
	if err != nil {
		return err
	}
	for _, t := range []*TLSFiles{&c.ClientTLS, &c.PeerTLS} {
		t.Dir, t.CertFile, t.KeyFile, t.TrustedCAFile = files.Dir, files.CertFile, files.KeyFile, files.TrustedCAFile
		t.ClientCertAuth = true
	}

	peer, client := c.defaultURLs()
	if !p.given["listen-peer-urls"] {
		c.Listen.Peer = peer
	}
	if !p.given["initial-advertise-peer-urls"] {
		c.Advertise.Peer = peer
	}
	if !p.given["listen-client-urls"] {
		c.Listen.Client = client
	}
	if !p.given["advertise-client-urls"] {
		c.Advertise.Client = client
	}
	return nil
}

// checkReplacedByCertsDir rejects the settings that contradict --certs-dir. Letting either side win could
// leave a port less protected than the operator believes.
func (p *parser) checkReplacedByCertsDir() error {
	replaced := []string{
		"cert-file", "key-file", "trusted-ca-file", "auto-tls",
		"peer-cert-file", "peer-key-file", "peer-trusted-ca-file", "peer-auto-tls",
		"peer-client-cert-file", "peer-client-key-file",
	}
	for _, s := range p.table {
		value := s.String()
		switch {
		case slices.Contains(replaced, s.name) && value != "" && value != "false":
		case (s.name == "client-cert-auth" || s.name == "peer-client-cert-auth") && p.given[s.name] && value == "false":
		default:
			continue
		}
		return fmt.Errorf("--certs-dir provides all certificates and always verifies them, so it cannot be used with "+
			"%s; remove one of them", p.spell(s))
	}
	return nil
}

// defaultURLs returns the default peer and client URLs, which use TLS if --certs-dir is set.
func (c Config) defaultURLs() (peer, client URLs) {
	peer, client = mustURLs(DefaultPeerURL), mustURLs(DefaultClientURL)
	if c.TLS.CertsDir != "" {
		peer[0].Scheme, client[0].Scheme = "https", "https"
	}
	return peer, client
}
