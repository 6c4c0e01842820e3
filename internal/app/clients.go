package app

import (
	"fmt"
	"net"
	"net/http"
	"strings"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/config"
	"keelson/internal/frontend/httpserver"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/telemetry/observability"
)

// The client URLs are served in two stages. From the start, they serve the survey and /readyz, which tell an operator
// why the member is not ready. Everything else waits until Node.open is closed, as it would wait in the listen queue
// of etcd.

// logReady is etcd's log line for a member that has begun to serve clients.
const logReady = "ready to serve client requests"

const otherGenerationReason = "the member and its peers belong to different generations; see its log or /readyz"

// acceptClients begins the first stage.
func (n *Node) acceptClients() error {
	limit, err := observability.DescriptorLimit()
	if err != nil {
		return err
	}
	if limit <= reservedDescriptors {
		return fmt.Errorf(
			"file descriptor limit of etcd process is too low; please set higher than %d, it is %d",
			reservedDescriptors,
			limit,
		)
	}
	pages := n.withCommands(n.whenOpen(func(w http.ResponseWriter, r *http.Request) { n.clientPages.ServeHTTP(w, r) }))
	if !n.splitsClients() {
		n.otherHTTP2.Store(&pages)
	}
	conns := httpserver.NewConns(func() int { return max(1, clientConns()-n.consoleConns()) }).EvictIdle(n.out.Clock)
	for _, b := range n.clients {
		handler := pages
		var serve func(net.Listener) error
		switch {
		case b.httpOnly:
		case n.splitsClients():
			handler, serve = n.withCommands(n.grpcOnlyPages()), n.grpc.Serve
		case b.secure:
			// On such a port etcd serves gRPC through net/http, which ignores the keepalive flags, so
			// its clients may ping at any rate.
			serve = n.grpc.ServeWithoutKeepAlive
		default:
			serve = n.grpc.Serve
		}
		n.front(b, conns, handler, serve, n.tls.forClients(b))
	}
	return nil
}

// serveClients begins the second stage.
func (n *Node) serveClients() error {
	if err := n.serveConsole(); err != nil {
		return err
	}
	if err := n.openGateway(); err != nil {
		return err
	}
	n.clientPages = httpserver.NewClientHandler(n.withGateway(n.pages()))
	close(n.open)
	for _, b := range n.clients {
		traffic := "grpc+http"
		switch {
		case b.httpOnly:
			traffic = "http"
		case n.splitsClients():
			traffic = "grpc"
		}
		if n.out.flight == nil { // Scripts wait for this line, so autopilot logs it when clients are admitted.
			n.out.Logger.Info(logReady)
		}
		where := []zap.Field{zap.String("traffic", traffic), zap.String("address", b.Addr().String())}
		if b.plain {
			n.out.Logger.Info("serving client traffic insecurely; this is strongly discouraged!", where...)
		}
		if b.secure {
			n.out.Logger.Info("serving client traffic securely", where...)
		}
	}
	return nil
}

// splitsClients reports whether gRPC and HTTP are served on different URLs.
func (n *Node) splitsClients() bool { return len(n.cfg.Listen.ClientHTTP) > 0 }

// withCommands adds the requests of `etcdctl cluster` to the pages of a client URL.
func (n *Node) withCommands(pages http.Handler) http.Handler {
	guard, name := n.out.Metrics.Guard, commonName(n.cfg)
	if f := n.out.flight; f != nil {
		pages = route(control.Prefix, guard.Handler("http", f.pilot.CommandHandler(name)), pages)
	}
	return route(control.SurveyPath, guard.Handler("http", n.member.surveys.Handler(name)), pages)
}

// whenOpen returns a handler that delays requests until the second stage, and then passes them to next.
func (n *Node) whenOpen(next http.HandlerFunc) http.Handler {
	probes := n.startingProbes()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case isClosed(n.open):
			next(w, r)
			return
		case r.URL.Path == "/readyz" && !n.isStranded():
			probes.ServeHTTP(w, r)
			return
		}
		select {
		case <-n.open:
			next(w, r)
		case <-n.stranded:
			n.serveStranded(w, r, probes)
		case <-n.closing:
			http.Error(w, "the member is shutting down", http.StatusServiceUnavailable)
		case <-r.Context().Done():
		}
	})
}

// startingProbes returns the pages of the first stage, whose /readyz always fails.
func (n *Node) startingProbes() http.Handler {
	pages := n.pages()
	pages.Waiting = n.whyNotReady
	return httpserver.NewClientHandler(pages)
}

// grpcOnlyPages returns the pages of a URL that is meant for gRPC. It serves /readyz only while clients are kept out,
// because etcdctl looks for the reason there.
func (n *Node) grpcOnlyPages() http.Handler {
	probes := n.startingProbes()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path == "/readyz" && (!isClosed(n.open) || n.member.awaitsAdmission()):
			probes.ServeHTTP(w, r)
		case n.out.flight != nil:
			http.NotFound(w, r)
		default:
			panic(http.ErrAbortHandler) // etcd closes the connection too.
		}
	})
}

// whyNotReady returns what a member that has not yet served clients is waiting for.
func (n *Node) whyNotReady() string {
	switch {
	case n.out.flight != nil:
		return n.member.whyNotAdmitted()
	case n.isStranded():
		return otherGenerationReason
	case !n.member.Server.HasLeader():
		return "waiting for a majority of the members to elect a leader; see etcdctl cluster status"
	}
	return "this member is starting, and is catching up with the leader"
}

// isStranded reports whether the member cannot become ready, because its peers belong to another generation. Its
// clients are then rejected, because they would wait forever.
func (n *Node) isStranded() bool {
	return isClosed(n.stranded) && !isClosed(n.open)
}

func (n *Node) serveStranded(w http.ResponseWriter, r *http.Request, probes http.Handler) {
	if r.URL.Path == "/health" || strings.HasPrefix(r.URL.Path, "/livez") {
		probes.ServeHTTP(w, r)
		return
	}
	// This includes /readyz, where etcdctl looks for the reason why its connections are closed.
	w.Header().Set(config.StorageProblemHeader, otherGenerationReason)
	http.Error(w, n.member.Server.Health.Problem(base.ProblemNoMajority), http.StatusServiceUnavailable)
}
