package tlsconf

import (
	"crypto/tls"
	"errors"
	"io"

	"go.uber.org/zap"
)

// Rejected logs a rejected connection. Connections that closed without a handshake, such as port scans and
// load balancer probes, are logged only at debug level.
func (s *Side) Rejected(c *tls.Conn, err error) {
	level := zap.WarnLevel
	if errors.Is(err, io.EOF) {
		level = zap.DebugLevel
	}
	state := c.ConnectionState()
	fields := []zap.Field{
		zap.String("remote-addr", c.RemoteAddr().String()),
		zap.String("server-name", state.ServerName),
	}
	if len(state.PeerCertificates) > 0 {
		cert := state.PeerCertificates[0]
		ips := make([]string, len(cert.IPAddresses))
		for i, ip := range cert.IPAddresses {
			ips[i] = ip.String()
		}
		fields = append(fields, zap.Strings("ip-addresses", ips), zap.Strings("dns-names", cert.DNSNames))
	}
	s.o.Logger.Log(level, "rejected connection on "+s.o.Endpoint+" endpoint", append(fields, zap.Error(err))...)
}
