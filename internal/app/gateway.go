package app

import (
	"keelson/internal/frontend/httpserver"
	"keelson/internal/frontend/jsongateway"
	"keelson/internal/frontend/rpc"
)

// openGateway creates the JSON gateway, unless it is disabled.
func (n *Node) openGateway() (err error) {
	if !n.cfg.GRPC.Gateway {
		return nil
	}
	n.gateway, err = jsongateway.New(jsongateway.Config{
		Services:        n.services,
		Status:          rpc.Status,
		Identify:        n.member.Server.Callers().Identity,
		MaxMessageBytes: rpc.MaxMessageBytes(int(n.cfg.Limits.MaxRequestBytes)),
		Clock:           n.out.Clock,
		Logger:          n.out.Logger,
	})
	return err
}

// withGateway adds the gateway to the pages of a client listener.
func (n *Node) withGateway(pages httpserver.Config) httpserver.Config {
	if n.gateway != nil {
		pages.Gateway = n.gateway
		pages.IgnoresNames = func() bool {
			return n.cfg.ClientTLS.ClientCertAuth && n.member.Server.Machine().Auth.View().Enabled()
		}
	}
	return pages
}

// closeGateway is called after the client connections have been closed.
func (n *Node) closeGateway() {
	if n.gateway != nil {
		n.gateway.Close()
	}
}
