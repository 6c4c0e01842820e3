package tlsconf

import (
	"crypto/tls"
	"errors"
	"io/fs"

	"go.uber.org/zap"

	"keelson/internal/base/vfs"
)

func (s *Side) load(certFile, keyFile string) (*tls.Certificate, error) {
	cert, err := vfs.ReadFile(s.o.FS, certFile, maxFileBytes)
	if err != nil {
		return nil, err
	}
	key, err := vfs.ReadFile(s.o.FS, keyFile, maxFileBytes)
	if err != nil {
		return nil, err
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, err
	}
	return &pair, nil
}

// reload loads a certificate during a handshake. It logs any error, because the handshake would not reveal it.
// The role argument is the word that etcd's log line uses for the certificate, which is "peer" for any server
// certificate.
func (s *Side) reload(certFile, keyFile, role string) (*tls.Certificate, error) {
	pair, err := s.load(certFile, keyFile)
	if err == nil {
		return pair, nil
	}
	msg := "failed to create " + role + " certificate"
	if errors.Is(err, fs.ErrNotExist) {
		msg = "failed to find " + role + " cert files"
	}
	s.o.Logger.Warn(msg, zap.String("cert-file", certFile), zap.String("key-file", keyFile), zap.Error(err))
	return nil, err
}
