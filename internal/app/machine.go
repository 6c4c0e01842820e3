package app

import (
	"cmp"
	"context"
	"net/http"

	"go.uber.org/zap"

	"keelson/internal/config"
	"keelson/internal/config/tlsconf"
	"keelson/internal/frontend/httpserver"
)

// runAutopilot runs the process under --peers until ctx ends or the member fails.
func runAutopilot(ctx context.Context, cfg config.Config, m *processMachine) error {
	out := m.Outside()
	// Self-signed certificates must exist before the first survey.
	sides, err := openSides(&cfg, out)
	if err == nil {
		m.sides = sides
		var a *Autopilot
		a, err = NewAutopilot(cfg, m)
		if err == nil {
			err = a.Run(ctx)
		}
	}
	if err != nil && !waitsForSpace(err, cfg, out) {
		out.Logger.Error("this member cannot continue", zap.Error(err))
	}
	return err
}

// processMachine is the Machine of a real process.
type processMachine struct {
	newOutside func() Outside
	// notifyReady tells the init daemon that startup is over. That is as soon as the ports are served, because the
	// operator's next command may be the one that the member is waiting for.
	notifyReady func()
	sides       sides
}

func (p *processMachine) Outside() Outside {
	out := p.newOutside()
	out.PeerTLS = p.sides.peer
	out.opened = map[string]*tlsconf.Side{"client": p.sides.client, "peer": p.sides.peer}
	return out
}

func (p *processMachine) Start(
	ctx context.Context,
	cfg *config.Config,
	out Outside,
) (*Member, <-chan error, func(), error) {
	n, err := startLogged(ctx, cfg, out)
	if err != nil {
		return nil, nil, nil, err
	}
	failed := make(chan error, 1)
	n.ended.Go(func() {
		select {
		case <-n.Ready():
			p.notifyReady()
		case <-n.Done():
		case <-n.closing:
		}
		select {
		case <-n.Done():
			failed <- cmp.Or(n.Err(), error(errRemoved))
		case <-n.closing:
		}
	})
	return n.member, failed, n.Close, nil
}

func (p *processMachine) Idle(ctx context.Context, cfg *config.Config, out Outside, h IdleHandlers) (func(), error) {
	n := &Node{cfg: cfg, out: out, tls: p.sides}
	if err := n.bind(ctx); err != nil {
		n.closeListeners()
		return nil, err
	}
	n.serveWithoutMember(h)
	stopWatching := n.watchTLS(false)
	p.notifyReady()
	return func() {
		stopWatching()
		shutdown(n.fronts, out.Logger)
		n.closeListeners()
	}, nil
}

// serveWithoutMember serves the handlers and rejects gRPC clients, which then get Unavailable or use another endpoint.
func (n *Node) serveWithoutMember(h IdleHandlers) {
	for _, b := range n.consoles {
		_ = b.Close() // if it stays open, the next bind fails
	}
	n.fronts = append(n.fronts, n.servePeers(h.Peers)...)
	conns := httpserver.NewConns(metricsConns).EvictIdle(n.out.Clock)
	serve := func(b bound, handler http.Handler, secure *httpserver.Secure) {
		n.fronts = append(n.fronts, httpserver.Serve(conns.Limit(b.Listener), httpserver.FrontConfig{
			HTTP: handler, GRPC: closeEach, Secure: secure, Clock: n.out.Clock, Logger: n.out.Logger,
		}))
	}
	for _, b := range n.clients {
		serve(b, h.Clients, n.tls.forClients(b))
	}
	for _, b := range n.metrics {
		serve(b, h.Metrics, n.tls.forMetrics(b, n.cfg.ClientTLS))
	}
}
