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
)

// Authority is a certificate authority for testing. It keeps its certificate and its unprotected key in Dir,
// as ca.crt and ca.key. Anyone who can read that key can issue certificates for members and users.
type Authority struct {
	Dir   string
	Days  int // validity of new certificates
	FS    vfs.FS
	Clock clock.Clock
}

// Issue writes NAME.crt and NAME.key, replacing any existing files. If hosts (names or IP addresses) are
// given, the certificate is for a member, which can use it as both server and client. Otherwise it is for a
// client, and the name argument is the user name. The first call creates the authority.
func (a Authority) Issue(name string, hosts ...string) error {
	if _, err := a.FS.Stat(path.Join(a.Dir, "ca.crt")); errors.Is(err, fs.ErrNotExist) {
		authority := &x509.Certificate{
			KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
			IsCA:                  true,
			BasicConstraintsValid: true,
		}
		if err := errors.Join(a.FS.MkdirAll(a.Dir), a.make("ca", authority, nil)); err != nil {
			return err
		}
	}
	ca, err := a.load()
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	if len(hosts) > 0 {
		template.ExtKeyUsage = append(template.ExtKeyUsage, x509.ExtKeyUsageServerAuth)
	}
	for _, host := range hosts {
		addHost(template, host)
	}
	return a.make(name, template, &ca)
}

func (a Authority) load() (tls.Certificate, error) {
	cert, err := vfs.ReadFile(a.FS, path.Join(a.Dir, "ca.crt"), maxFileBytes)
	if err != nil {
		return tls.Certificate{}, err
	}
	key, err := vfs.ReadFile(a.FS, path.Join(a.Dir, "ca.key"), maxFileBytes)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}

func (a Authority) make(name string, template *x509.Certificate, ca *tls.Certificate) error {
	template.Subject = pkix.Name{CommonName: name}
	template.NotBefore = a.Clock.Now().Add(-time.Hour) // other clocks may be behind
	template.NotAfter = template.NotBefore.AddDate(0, 0, a.Days)
	cert, key, err := sign(template, ca, elliptic.P256())
	if err != nil {
		return err
	}
	file := path.Join(a.Dir, name)
	return errors.Join(write(a.FS, file+".key", key), write(a.FS, file+".crt", cert))
}
