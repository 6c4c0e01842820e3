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

// reload is load for a handshake. It logs an error, because the handshake does not show it. role is
// etcd's name for the owner of the certificate: "peer" for each server.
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
