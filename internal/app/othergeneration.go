package app

import (
	"net"
	"net/http"
	"strings"
	"sync"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/frontend/httpserver"
)

const otherGenerationReason = "the member and its peers belong to different generations; see its log or /readyz"

// serveProbesOnly serves probes on the client URLs of a member that cannot become ready, because its peers belong
// to another generation. Without it, the operator's requests would hang instead of showing the reason. The
// returned function ends this and leaves the listeners open for serveClients.
func (n *Node) serveProbesOnly() (stop func()) {
	probes := httpserver.NewMetricsHandler(n.pages())
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/health" || strings.HasPrefix(r.URL.Path, "/livez") {
			probes.ServeHTTP(w, r)
			return
		}
		// This includes /readyz, where etcdctl looks for the reason why its connections are closed.
		w.Header().Set(config.StorageProblemHeader, otherGenerationReason)
		http.Error(w, n.member.Server.Health.Problem(base.ProblemNoMajority), http.StatusServiceUnavailable)
	})
	conns := httpserver.NewConns(metricsConns).EvictIdle(n.out.Clock)
	var fronts []*httpserver.Front
	for _, b := range n.clients {
		fronts = append(fronts, httpserver.Serve(conns.Limit(borrow(b.Listener)), httpserver.FrontConfig{
			HTTP: handler, GRPC: closeEach, Secure: n.tls.forClients(b), Clock: n.out.Clock, Logger: n.out.Logger,
			Memory: n.member.Memory,
		}))
	}
	return func() { shutdown(fronts, n.out.Logger) }
}

// borrowed is a listener whose Close method leaves the underlying listener open.
type borrowed struct {
	net.Listener
	closed chan struct{}
	once   sync.Once
}

func borrow(l net.Listener) *borrowed { return &borrowed{Listener: l, closed: make(chan struct{})} }

// Accept waits for a connection. The underlying call cannot be interrupted, so after Close it takes one more
// connection and closes it. That client has sent no request yet, and connects again.
func (b *borrowed) Accept() (net.Conn, error) {
	type result struct {
		conn net.Conn
		err  error
	}
	accepted := make(chan result)
	go func() {
		conn, err := b.Listener.Accept()
		select {
		case accepted <- result{conn, err}:
		case <-b.closed:
			if err == nil {
				_ = conn.Close() // nothing was written
			}
		}
	}()
	select {
	case r := <-accepted:
		return r.conn, r.err
	case <-b.closed:
		return nil, net.ErrClosed
	}
}

func (b *borrowed) Close() error {
	b.once.Do(func() { close(b.closed) })
	return nil
}
