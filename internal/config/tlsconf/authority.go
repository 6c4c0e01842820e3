package tlsconf

import (
	"crypto/elliptic"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io/fs"
	"path"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
)

// CAKeyFileName is the name of the file in Authority.Dir that holds the CA's private key.
const CAKeyFileName = "ca.key"

// Authority is a simple certificate authority. It keeps its certificate and its unprotected key in Dir,
// as ca.crt and ca.key. Anyone who can read that key can issue certificates for members and users.
type Authority struct {
	Dir   string
	Days  int // validity of new certificates
	FS    vfs.FS
	Clock clock.Clock
}

// Issue writes a certificate, its key and the CA's certificate to the subdirectory with the given name, in the
// layout of --certs-dir. It replaces any existing files. If hosts (names or IP addresses) are given, the
// certificate is for a member, which can use it as both server and client. Otherwise it is for a client, and the
// name argument is the user name. The first call creates the authority.
func (a Authority) Issue(name string, hosts ...string) error {
	if _, err := a.FS.Stat(path.Join(a.Dir, config.CAFileName)); errors.Is(err, fs.ErrNotExist) {
		authority := &x509.Certificate{
			Subject:               pkix.Name{CommonName: "ca"},
			KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
			IsCA:                  true,
			BasicConstraintsValid: true,
		}
		if err := a.make(authority, nil, path.Join(a.Dir, config.CAFileName), path.Join(a.Dir, CAKeyFileName)); err != nil {
			return err
		}
	}
	caCert, err := vfs.ReadFile(a.FS, path.Join(a.Dir, config.CAFileName), maxFileBytes)
	if err != nil {
		return err
	}
	caKey, err := vfs.ReadFile(a.FS, path.Join(a.Dir, CAKeyFileName), maxFileBytes)
	if err != nil {
		return err
	}
	ca, err := tls.X509KeyPair(caCert, caKey)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject:     pkix.Name{CommonName: name},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	if len(hosts) > 0 {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	for _, host := range hosts {
		addHost(template, host)
	}
	dir := path.Join(a.Dir, name)
	if err := a.make(template, &ca, path.Join(dir, config.CertFileName), path.Join(dir, config.KeyFileName)); err != nil {
		return err
	}
	return write(a.FS, path.Join(dir, config.CAFileName), caCert)
}

// make signs a new certificate, with its own key if ca is nil, and writes the two files.
func (a Authority) make(template *x509.Certificate, ca *tls.Certificate, certFile, keyFile string) error {
	template.NotBefore = a.Clock.Now().Add(-time.Hour) // other clocks may be behind
	template.NotAfter = template.NotBefore.AddDate(0, 0, a.Days)
	cert, key, err := sign(template, ca, elliptic.P256())
	if err != nil {
		return err
	}
	if err := a.FS.MkdirAll(path.Dir(certFile)); err != nil {
		return err
	}
	return errors.Join(write(a.FS, keyFile, key), write(a.FS, certFile, cert))
}
