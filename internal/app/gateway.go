package app

import (
	"keelson/internal/frontend/httpserver"
	"keelson/internal/frontend/jsongateway"
	"keelson/internal/frontend/rpc"
)

// openGateway creates the JSON gateway, unless it is disabled.
func (n *Node) openGateway() error {
	if !n.cfg.GRPC.Gateway {
		return nil
	}
	g, err := jsongateway.New(jsongateway.Config{
		Services:        n.services,
		Status:          rpc.Status,
		Identify:        n.member.Server.Callers().Identity,
		MaxMessageBytes: rpc.MaxMessageBytes(int(n.cfg.Limits.MaxRequestBytes)),
		Clock:           n.out.Clock,
		Logger:          n.out.Logger,
	})
	n.gateway.Store(g)
	return err
}

// withGateway adds the gateway to the pages of a client listener.
func (n *Node) withGateway(pages httpserver.Config) httpserver.Config {
	if g := n.gateway.Load(); g != nil {
		pages.Gateway = g
		pages.IgnoresNames = func() bool {
			return n.cfg.ClientTLS.ClientCertAuth && n.member.Server.Machine().Auth.View().Enabled()
		}
	}
	return pages
}

// closeGateway is called after the client connections have been closed.
func (n *Node) closeGateway() {
	if g := n.gateway.Load(); g != nil {
		g.Close()
	}
}
