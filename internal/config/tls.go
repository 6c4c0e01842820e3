package config

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
)

// TLSFiles are the certificate files for one side (client or peer).
type TLSFiles struct {
	CertFile, KeyFile             string
	ClientCertFile, ClientKeyFile string
	ClientCertAuth                bool
	TrustedCAFile                 string
	CRLFile                       string
	AllowedCNs                    []string
	AllowedHostnames              []string
	Auto                          bool
	SkipClientSANVerify           bool
	// Dir is the value of --certs-dir, if the certificate, the key and the CA come from there.
	Dir string
}

// Given reports whether a certificate or key file is configured.
func (t TLSFiles) Given() bool { return t.CertFile != "" || t.KeyFile != "" }

// String returns the files in the format of etcd's log lines.
func (t TLSFiles) String() string {
	return fmt.Sprintf(
		"cert = %s, key = %s, client-cert=%s, client-key=%s, trusted-ca = %s, client-cert-auth = %v, crl-file = %s",
		t.CertFile,
		t.KeyFile,
		t.ClientCertFile,
		t.ClientKeyFile,
		t.TrustedCAFile,
		t.ClientCertAuth,
		t.CRLFile,
	)
}

// check returns an error for invalid combinations.
func (t TLSFiles) check() error {
	if len(t.AllowedCNs) > 0 && len(t.AllowedHostnames) > 0 {
		return fmt.Errorf(
			"AllowedCNs and AllowedHostnames are mutually exclusive (cns=%q, hostnames=%q)",
			t.AllowedCNs,
			t.AllowedHostnames,
		)
	}
	if t.Given() && (t.CertFile == "" || t.KeyFile == "") {
		return fmt.Errorf("KeyFile and CertFile must both be present[key: %v, cert: %v]", t.KeyFile, t.CertFile)
	}
	if (t.ClientCertFile == "") != (t.ClientKeyFile == "") {
		return fmt.Errorf("ClientKeyFile and ClientCertFile must both be present or both absent: key: %v, cert: %v]",
			t.ClientKeyFile, t.ClientCertFile)
	}
	return nil
}

// TLSPolicy holds the TLS settings that apply to both client and peer connections.
type TLSPolicy struct {
	CertsDir        string // Parse has already applied it to the client and peer TLSFiles
	CipherSuites    []string
	MinVersion      string
	MaxVersion      string
	SelfSignedYears uint // a year counts as 365 days
}

// Versions returns the minimum and maximum TLS versions as crypto/tls constants. A maximum of 0 means Go's default.
func (p TLSPolicy) Versions() (low, high uint16, err error) {
	if low, err = tlsVersion(p.MinVersion); err != nil {
		return 0, 0, err
	}
	if high, err = tlsVersion(p.MaxVersion); err != nil {
		return 0, 0, err
	}
	if high != 0 && low > high {
		return 0, 0, fmt.Errorf("min version (%s) is greater than max version (%s)", p.MinVersion, p.MaxVersion)
	}
	if low == 0 {
		low = tls.VersionTLS12 // Go itself would do the same
	}
	return low, high, nil
}

// tlsVersion converts a flag value to a crypto/tls version constant. It returns 0 for "".
func tlsVersion(word string) (uint16, error) {
	switch word {
	case "":
		return 0, nil
	case "TLS1.2":
		return tls.VersionTLS12, nil
	case "TLS1.3":
		return tls.VersionTLS13, nil
	}
	return 0, fmt.Errorf("unexpected TLS version %q (must be one of: TLS1.2, TLS1.3)", word)
}

// Suites returns the IDs of p.CipherSuites, or nil to use Go's default. They apply only to TLS 1.2.
func (p TLSPolicy) Suites() ([]uint16, error) {
	if len(p.CipherSuites) == 0 {
		return nil, nil
	}
	ids := make([]uint16, len(p.CipherSuites))
	for i, name := range p.CipherSuites {
		id, ok := cipherSuite(name)
		if !ok {
			return nil, fmt.Errorf("unexpected TLS cipher suite %q", name)
		}
		ids[i] = id
	}
	return ids, nil
}

func cipherSuite(name string) (id uint16, ok bool) {
	switch name { // older names
	case "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305":
		return tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, true
	case "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305":
		return tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, true
	}
	for _, s := range slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()) {
		if s.Name == name {
			return s.ID, true
		}
	}
	return 0, false
}

func (p TLSPolicy) check() error {
	low, _, err := p.Versions()
	if err != nil {
		return err
	}
	if low == tls.VersionTLS13 && len(p.CipherSuites) > 0 {
		return errors.New("cipher suites cannot be configured when only TLS1.3 is enabled")
	}
	_, err = p.Suites()
	return err
}

// checkTLSFiles rejects inconsistent TLS files, and https URLs that have no certificate. Client files are
// checked only if a listener uses them; otherwise they just cause a warning at startup. Peer files are always
// checked, because they are also used for dialing.
func (c *Config) checkTLSFiles() error {
	if err := c.PeerTLS.check(); err != nil {
		return err
	}
	if AnySecure(c.Listen.Client, c.Listen.ClientHTTP, c.Listen.Metrics, c.Listen.Console) {
		if err := c.ClientTLS.check(); err != nil {
			return err
		}
	}
	for _, u := range c.Listen.Peer {
		if IsSecure(u) && !c.PeerTLS.Given() && !c.PeerTLS.Auto {
			_, addr := Address(u)
			return fmt.Errorf("cannot listen on TLS for %s: KeyFile and CertFile are not presented", addr)
		}
	}
	noClient := !c.ClientTLS.Given() && !c.ClientTLS.Auto
	for _, u := range slices.Concat(c.Listen.Client, c.Listen.ClientHTTP) {
		if IsSecure(u) && noClient {
			return fmt.Errorf(
				"TLS key/cert (--cert-file, --key-file) must be provided for client url %s with HTTPS scheme",
				u.String(),
			)
		}
	}
	for _, u := range c.Listen.Metrics {
		if IsSecure(u) && noClient {
			return errors.New("client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url")
		}
	}
	return nil
}

// AnySecure reports whether one of the URLs asks for TLS.
func AnySecure(lists ...URLs) bool {
	return slices.ContainsFunc(lists, func(us URLs) bool { return slices.ContainsFunc(us, IsSecure) })
}
