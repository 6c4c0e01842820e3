package tlsconf

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"net"
	"path"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
)

// SelfSignedOptions describes a self-signed certificate.
type SelfSignedOptions struct {
	Dir   string   // the directory that holds cert.pem and key.pem
	Hosts []string // the "host:port" of each URL that the certificate is for
	Years uint     // the validity period; a year counts as 365 days
	FS    vfs.FS
	Clock clock.Clock
	// Logger logs when a certificate was created and when it expires.
	Logger *zap.Logger
}

// SelfSigned returns the certificate files in o.Dir, generating them if they are missing. It never renews a
// certificate. To renew one, remove the files and restart the member.
func SelfSigned(o SelfSignedOptions) (config.TLSFiles, error) {
	if o.Years == 0 {
		return config.TLSFiles{}, errors.New("selfSignedCertValidity is invalid,it should be greater than 0")
	}
	certFile, keyFile := path.Join(o.Dir, "cert.pem"), path.Join(o.Dir, "key.pem")
	files := config.TLSFiles{CertFile: certFile, KeyFile: keyFile, ClientCertFile: certFile, ClientKeyFile: keyFile}
	_, certErr := o.FS.Stat(certFile)
	_, keyErr := o.FS.Stat(keyFile)
	if certErr == nil && keyErr == nil {
		return files, nil
	}
	cert, key, err := o.make()
	if err != nil {
		return config.TLSFiles{}, fmt.Errorf("cannot generate cert: %w", err)
	}
	if err := o.FS.MkdirAll(o.Dir); err != nil {
		return config.TLSFiles{}, fmt.Errorf("cannot create cert directory: %w", err)
	}
	// A crash may have left only one of the two files. Remove the certificate first and write it last, so that
	// whenever both files exist, they belong together.
	if err := o.FS.Remove(certFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return config.TLSFiles{}, err
	}
	for _, f := range []struct {
		kind, name string
		data       []byte
	}{{"key", keyFile, key}, {"cert", certFile, cert}} {
		if err := write(o.FS, f.name, f.data); err != nil {
			return config.TLSFiles{}, fmt.Errorf("cannot create %s file: %w", f.kind, err)
		}
		o.Logger.Info("created "+f.kind+" file", zap.String("path", f.name))
	}
	return files, nil
}

// write writes a file atomically.
func write(fsys vfs.FS, name string, data []byte) error {
	if err := vfs.WriteFile(fsys, name+".tmp", data); err != nil {
		return err
	}
	return vfs.Move(fsys, name+".tmp", name)
}

// make returns a self-signed certificate and its key as PEM.
func (o *SelfSignedOptions) make() (certPEM, keyPEM []byte, err error) {
	now := o.Clock.Now()
	template := &x509.Certificate{
		Subject:               pkix.Name{Organization: []string{"etcd"}},
		NotBefore:             now,
		NotAfter:              now.AddDate(0, 0, int(365*o.Years)),
		KeyUsage:              x509.KeyUsageKeyEncipherment | x509.KeyUsageDigitalSignature | x509.KeyUsageCRLSign,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
	for _, hostPort := range o.Hosts {
		if host, _, err := net.SplitHostPort(hostPort); err == nil { // Unix sockets have no host
			addHost(template, host)
		}
	}
	o.Logger.Warn(
		"automatically generate certificates",
		zap.Time("certificate-validity-bound-not-after", template.NotAfter),
	)
	return sign(template, nil, elliptic.P521())
}

func addHost(template *x509.Certificate, host string) {
	if ip := net.ParseIP(host); ip != nil {
		template.IPAddresses = append(template.IPAddresses, ip)
	} else {
		template.DNSNames = append(template.DNSNames, host)
	}
}

// sign returns a certificate and its new key in PEM format. If ca is nil, the certificate is self-signed.
func sign(template *x509.Certificate, ca *tls.Certificate, curve elliptic.Curve) (certPEM, keyPEM []byte, err error) {
	if template.SerialNumber, err = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 128)); err != nil {
		return nil, nil, err
	}
	key, err := ecdsa.GenerateKey(curve, rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	if ca == nil {
		ca = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, ca.Leaf, &key.PublicKey, ca.PrivateKey)
	if err != nil {
		return nil, nil, err
	}
	keyDER, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return nil, nil, err
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}),
		pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: keyDER}), nil
}
