package tlsconf

import (
	"crypto/tls"
	"crypto/x509"
	"net"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
)

const (
	// drainPeriod is the time over which untrusted client connections are told to leave, so that their clients do not
	// all reconnect and list their keys at the same moment.
	drainPeriod = 8 * time.Second
	// drainGrace is how long the requests on such a connection then have to finish.
	drainGrace = 2 * time.Second
)

// tracked is an accepted connection with a verified certificate. Its mutable fields are guarded by Side.mu.
type tracked struct {
	conn *tls.Conn
	host string // the remote address without its port
	id   *identity

	verdict verdict
	drainAt time.Time // when to drain the connection; zero if it may stay
	closeAt time.Time // when to close it; zero until it is drained
}

// Track registers an accepted connection after its handshake, so that its certificate is verified again whenever the
// CAs or the revocation list change. The caller must call release when the connection is closed, so the listeners'
// connection limits also bound the memory used here.
func (s *Side) Track(c *tls.Conn, now time.Time) (release func()) {
	state := c.ConnectionState()
	if len(state.VerifiedChains) == 0 {
		return func() {}
	}
	t := &tracked{
		conn:    c,
		id:      &identity{chain: state.PeerCertificates, seen: now},
		verdict: verdict{ca: longestLivedRoot(state.VerifiedChains)},
	}
	t.host, _, _ = net.SplitHostPort(c.RemoteAddr().String()) // A Unix socket has no host.

	s.mu.Lock()
	defer s.mu.Unlock()
	// The files may have changed during the handshake, and then verifyAll may have missed this connection.
	current := s.trust.Load()
	if current.revokes(t.id) || !slices.ContainsFunc(current.cas, t.verdict.ca.Equal) {
		t.verdict = current.verify(t.id, now)
	}
	if !s.isPeer() && t.verdict.err != nil {
		t.drainAt = now
		s.mu.leaving[t] = true
	}
	s.mu.conns[t] = true
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.conns, t)
		delete(s.mu.leaving, t)
	}
}

func (s *Side) isPeer() bool { return s.o.Endpoint == "peer" }

// StillTrusts returns a function that reports whether the certificate of an accepted connection is still trusted, by
// the same rules as for open connections. It is for credentials that were issued over the connection and outlive it.
// The function is cheap unless the files have changed, and returns true if the connection had no verified certificate.
func (s *Side) StillTrusts(state tls.ConnectionState, now func() time.Time) func() bool {
	if len(state.VerifiedChains) == 0 {
		return func() bool { return true }
	}
	// The connection may be older than its certificate's expiry, so the present is not a time at which it was valid.
	id := &identity{chain: state.PeerCertificates, seen: validFrom(state.VerifiedChains[0])}
	var (
		mu      sync.Mutex
		checked uint64 // the serial number of the trust that gave the result
		trusted bool
	)
	return func() bool {
		mu.Lock()
		defer mu.Unlock()
		if current := s.trust.Load(); current.serial != checked {
			checked, trusted = current.serial, current.verify(id, now()).err == nil
		}
		return trusted
	}
}

// validFrom returns the first time at which all certificates of a verified chain were valid.
func validFrom(chain []*x509.Certificate) time.Time {
	return slices.MaxFunc(chain, func(a, b *x509.Certificate) int { return a.NotBefore.Compare(b.NotBefore) }).NotBefore
}

// verifyAll verifies all connections again, and schedules the closing of untrusted client connections. It also cancels
// the closing of connections that are trusted again, because the operator has undone a mistake.
func (s *Side) verifyAll(now time.Time) {
	s.mu.Lock()
	ids := make(map[*tracked]*identity, len(s.mu.conns))
	for t := range s.mu.conns {
		ids[t] = t.id
	}
	s.mu.Unlock()

	// Checking signatures is slow, so do it without the lock, and only once for connections with the same chain.
	current := s.trust.Load()
	byChain, verdicts := map[string]verdict{}, make(map[*identity]verdict, len(ids))
	for _, id := range ids {
		key := chainKey(id.chain)
		v, ok := byChain[key]
		if !ok {
			v = current.verify(id, now)
			byChain[key] = v
		}
		verdicts[id] = v
	}

	untrusted := s.applyVerdicts(verdicts, now)
	switch {
	case untrusted == 0:
	case s.isPeer():
		s.o.Logger.Warn("peer connections are no longer trusted; they stay open, but the peers cannot reconnect",
			zap.Int("connections", untrusted))
	default:
		s.o.Logger.Warn("closing client connections whose certificates are no longer trusted",
			zap.Int("connections", untrusted), zap.Duration("within", drainPeriod+drainGrace))
	}
}

// applyVerdicts stores the results of verifyAll, and returns how many connections have just lost their trust.
func (s *Side) applyVerdicts(verdicts map[*identity]verdict, now time.Time) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	var untrusted []*tracked
	for t := range s.mu.conns {
		v, ok := verdicts[t.id]
		if !ok {
			continue // Track has checked it since.
		}
		switch {
		case v.err == nil:
			t.drainAt, t.closeAt = time.Time{}, time.Time{}
			delete(s.mu.leaving, t)
		case t.verdict.err == nil:
			untrusted = append(untrusted, t)
		}
		t.verdict = v
	}
	if !s.isPeer() {
		for i, t := range untrusted {
			t.drainAt = now.Add(drainPeriod * time.Duration(i) / time.Duration(len(untrusted)))
			s.mu.leaving[t] = true
		}
	}
	return len(untrusted)
}

func chainKey(chain []*x509.Certificate) string {
	var key []byte
	for _, cert := range chain {
		key = append(key, cert.Raw...)
	}
	return string(key)
}

// closeUntrusted closes the connections whose grace period is over, and returns those whose grace period begins.
func (s *Side) closeUntrusted(now time.Time) (drain []*tls.Conn) {
	// Without this margin, a tick that comes a little early would postpone each step to the next tick.
	due := now.Add(RefreshInterval / 2)
	var overdue []*tls.Conn
	s.mu.Lock()
	for t := range s.mu.leaving {
		switch {
		case t.closeAt.IsZero() && t.drainAt.Before(due):
			t.closeAt = now.Add(drainGrace)
			drain = append(drain, t.conn)
		case !t.closeAt.IsZero() && t.closeAt.Before(due):
			delete(s.mu.leaving, t)
			overdue = append(overdue, t.conn)
		}
	}
	s.mu.Unlock()
	for _, c := range overdue {
		// Closing the TLS layer would wait for a client that does not read. An error means that it is closed already.
		_ = c.NetConn().Close()
	}
	return drain
}
