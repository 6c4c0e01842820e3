package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"time"
)

// ALPN names of the HTTP versions.
const (
	alpnHTTP1 = "http/1.1"
	alpnHTTP2 = "h2"
)

// Secure is the TLS configuration of a Front.
type Secure struct {
	// Config is for handshakes. It determines the ALPN protocols.
	Config *tls.Config
	// Check runs after a handshake, until ctx ends at most. An error closes the connection. May be
	// nil. It and Rejected are called from many goroutines.
	Check func(ctx context.Context, c *tls.Conn) error
	// Rejected reports failed connections.
	Rejected func(c *tls.Conn, err error)
	// Only allows TLS connections only. Otherwise plain HTTP is served too.
	Only bool
}

// offering records the ALPN protocols that a client offered. crypto/tls reports only the chosen
// one.
type offering struct {
	net.Conn
	protocols []string // set during the handshake
}

// errNoH2 is grpc-go's text for a gRPC client without ALPN.
var errNoH2 = errors.New("credentials: cannot check peer: missing selected ALPN property")

// secure does the TLS handshake within HandshakeTimeout, and Check within the same time again,
// because it may use DNS.
//
// If both HTTP and gRPC are served it then chooses the server. Clients that offer only h2 are gRPC
// clients and get the gRPC engine. Browsers, curl and probes offer HTTP/1.1 too and get the HTTP
// server. That one passes on gRPC requests by their content type, more slowly.
func (f *Front) secure(c net.Conn) (net.Conn, *queue) {
	s := f.cfg.Secure
	raw := &offering{Conn: c}
	conn := tls.Server(raw, f.handshake)
	err := conn.SetDeadline(f.cfg.Clock.Now().Add(f.cfg.HandshakeTimeout))
	if err == nil {
		err = conn.Handshake()
	}
	if err == nil && s.Check != nil {
		ctx, cancel := context.WithTimeout(f.ctx, f.cfg.HandshakeTimeout)
		err = s.Check(ctx, conn)
		cancel()
	}
	h2 := conn.ConnectionState().NegotiatedProtocol == alpnHTTP2
	if err == nil && f.cfg.HTTP == nil && !h2 {
		err = errNoH2
	}
	if err == nil {
		err = conn.SetDeadline(time.Time{})
	}
	switch {
	case err != nil:
		if f.ctx.Err() == nil {
			s.Rejected(conn, err)
		}
		_ = conn.Close()
		return nil, nil
	case f.cfg.HTTP == nil || f.cfg.GRPC != nil && h2 && (f.cfg.AllHTTP2 || !slices.Contains(raw.protocols, alpnHTTP1)):
		return conn, f.grpcConn
	}
	return conn, f.httpConn
}

// noteOffers returns the TLS configuration for handshakes on an offering.
func noteOffers(s *Secure) *tls.Config {
	if s == nil {
		return nil
	}
	c := s.Config.Clone()
	c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if raw, ok := hello.Conn.(*offering); ok {
			raw.protocols = slices.Clone(hello.SupportedProtos)
		}
		return nil, nil // the same configuration
	}
	return c
}
