package httpserver

import (
	"crypto/tls"
	"errors"
	"net"
	"time"
)

// maxReadAhead limits what is read from a connection that waits for FrontConfig.OpenGRPC. Most clients send less than
// 100 bytes before the server's first frame. A connection that sends more still waits, but its end is noticed late.
const maxReadAhead = 1 << 10

// awaitGRPC waits until gRPC is served, and reports whether the connection is still usable. Clients give up and
// reconnect every few seconds, so it reads ahead to notice when they do. Otherwise the abandoned connections would use
// up the descriptors during a long outage.
func (f *Front) awaitGRPC(c net.Conn) bool {
	if f.cfg.GRPC == nil || f.cfg.OpenGRPC == nil {
		return true
	}
	select {
	case <-f.cfg.OpenGRPC:
		return true
	default:
	}
	raw := rewindable(c)
	read := make(chan error, 1)
	go func() { read <- raw.readAhead(maxReadAhead) }()
	select {
	case err := <-read: // Shutdown also ends the read, by closing the connection.
		if err != nil {
			return false
		}
		select {
		case <-f.cfg.OpenGRPC:
			return true
		case <-f.ctx.Done():
			return false
		}
	case <-f.cfg.OpenGRPC:
	}
	if raw.SetReadDeadline(time.Unix(1, 0)) != nil { // A deadline in the past interrupts the read.
		return false
	}
	err := <-read
	netErr, isNet := errors.AsType[net.Error](err)
	interrupted := isNet && netErr.Timeout()
	if err != nil && !interrupted {
		return false
	}
	return raw.SetReadDeadline(time.Time{}) == nil
}

// rewindable returns the layer of an identified connection, below TLS, that can hold bytes for later reads.
func rewindable(c net.Conn) *sniffed {
	secure, ok := c.(*tls.Conn)
	if !ok {
		return c.(*sniffed)
	}
	raw := secure.NetConn().(*offering)
	s, ok := raw.Conn.(*sniffed)
	if !ok {
		s = &sniffed{Conn: raw.Conn}
		raw.Conn = s
	}
	return s
}

// readAhead reads until it holds at least limit bytes for later calls of Read, or until the connection fails.
func (s *sniffed) readAhead(limit int) error {
	var buf [128]byte
	for len(s.head) < limit {
		n, err := s.Conn.Read(buf[:])
		s.head = append(s.head, buf[:n]...)
		if err != nil {
			return err
		}
	}
	return nil
}
