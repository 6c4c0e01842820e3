package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
	"time"

	"keelson/internal/base/memory"
)

// ALPN names of the HTTP versions.
const (
	alpnHTTP1 = "http/1.1"
	alpnHTTP2 = "h2"
)

// Secure is the TLS configuration of a Front.
type Secure struct {
	// Config is used for TLS handshakes. It determines the ALPN protocols.
	Config *tls.Config
	// Check runs after a handshake and must return when ctx is done. If it returns an error, the
	// connection is closed. It may be nil. Check and Rejected are called concurrently.
	Check func(ctx context.Context, c *tls.Conn) error
	// Rejected is called for each connection that fails the handshake or Check.
	Rejected func(c *tls.Conn, err error)
	// Track is called for each accepted connection, and its result when that connection is closed, possibly more
	// than once. It may be nil.
	Track func(c *tls.Conn) (release func())
	// Only restricts the listener to TLS connections. Otherwise plain HTTP is served too.
	Only bool
}

// offering is a connection that records whether the client offered HTTP/1.1, because crypto/tls reports
// only the protocol that was chosen.
type offering struct {
	net.Conn
	offersHTTP1 bool   // set during the handshake
	release     func() // the result of Secure.Track; may be nil

	// tracking guards release, because the tracker may close the connection before Track has returned.
	tracking sync.Mutex
}

// Close implements net.Conn.
func (o *offering) Close() error {
	o.tracking.Lock()
	release := o.release
	o.tracking.Unlock()
	if release != nil {
		release()
	}
	return o.Conn.Close()
}

// errNoH2 is grpc-go's text for a gRPC client without ALPN.
var errNoH2 = errors.New("credentials: cannot check peer: missing selected ALPN property")

// secure performs the TLS handshake within HandshakeTimeout. Secure.Check then gets the same amount of time
// again, because it may use DNS.
//
// If both HTTP and gRPC are served, secure also chooses the server. Clients that offer only h2 are gRPC
// clients and go to the gRPC server. Browsers, curl and probes also offer HTTP/1.1 and go to the HTTP
// server, which recognizes gRPC requests by their content type and forwards them on a slower path.
func (f *Front) secure(c net.Conn) (net.Conn, *queue) {
	s := f.cfg.Secure
	if charged := accountedBelow(c); charged != nil {
		charged.account.Add(memory.Connections, memory.Resident(tlsBytes))
	}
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
	if err == nil && s.Track != nil {
		raw.tracking.Lock()
		raw.release = s.Track(conn)
		raw.tracking.Unlock()
	}
	switch {
	case err != nil:
		if f.ctx.Err() == nil {
			s.Rejected(conn, err)
		}
		_ = conn.Close()
		return nil, nil
	case h2 && f.cfg.Memory != nil: // see startHTTP2
		return conn, f.grpcConn
	case f.cfg.HTTP == nil || f.cfg.GRPC != nil && h2 && (f.cfg.AllHTTP2 || !raw.offersHTTP1):
		return conn, f.grpcConn
	}
	return conn, f.httpConn
}

// noteOffers returns a TLS configuration that records the client's ALPN protocols in its offering.
func noteOffers(s *Secure) *tls.Config {
	if s == nil {
		return nil
	}
	c := s.Config.Clone()
	c.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if raw, ok := hello.Conn.(*offering); ok {
			raw.offersHTTP1 = slices.Contains(hello.SupportedProtos, alpnHTTP1)
		}
		if s.Config.GetConfigForClient != nil {
			return s.Config.GetConfigForClient(hello)
		}
		return nil, nil // keep using the same configuration
	}
	return c
}
