package proc

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// CommonName is the name in the certificate of a cluster with TLS.
const CommonName = "bench"

// NewTLSCluster is like NewCluster, but the client and peer ports require mutual TLS. Use Member.Dial
// and Member.HTTP to connect.
func NewTLSCluster(bin, dir string, n int, more Settings) (*Cluster, error) {
	certFile, keyFile := filepath.Join(dir, "cert.pem"), filepath.Join(dir, "key.pem")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if err := writeCertificate(certFile, keyFile); err != nil {
		return nil, err
	}
	pair, err := tls.LoadX509KeyPair(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	config := &tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: x509.NewCertPool()}
	config.RootCAs.AddCert(pair.Leaf)
	security := Settings{"cert-file": certFile, "key-file": keyFile, "trusted-ca-file": certFile, "client-cert-auth": true}
	settings := Settings{"client-transport-security": security, "peer-transport-security": security}
	maps.Copy(settings, more)
	return newCluster(bin, dir, n, settings, config)
}

// writeCertificate writes a self-signed certificate for 127.0.0.1 that members and clients share.
func writeCertificate(certFile, keyFile string) error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: CommonName},
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(7 * 24 * time.Hour),
		IPAddresses:           []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IsCA:                  true,
		BasicConstraintsValid: true,
	}
	cert, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	if err := os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}), 0o600); err != nil {
		return err
	}
	return os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600)
}

// Dial connects a new client to the member, with TLS if the member requires it.
func (m *Member) Dial() (*clientv3.Client, error) { return m.DialAs("", "") }

// DialAs is like Dial, but the client logs in with a password, unless the user name is empty.
func (m *Member) DialAs(user, password string) (*clientv3.Client, error) {
	config := clientConfig(m.ClientURL)
	config.TLS = m.TLS()
	config.Username = user
	config.Password = password
	return clientv3.New(config)
}

func clientConfig(urls ...string) clientv3.Config {
	return clientv3.Config{Endpoints: urls, DialTimeout: 30 * time.Second, Logger: zap.NewNop()}
}

// TLS returns a copy of the TLS configuration for the member's clients, or nil if it does not use TLS.
func (m *Member) TLS() *tls.Config { return m.tls.Clone() }

// HTTP returns a client for the member's pages, with TLS if the member requires it.
func (m *Member) HTTP() *http.Client {
	if m.tls == nil {
		return http.DefaultClient
	}
	return &http.Client{Transport: &http.Transport{TLSClientConfig: m.tls.Clone(), DisableKeepAlives: true}}
}
