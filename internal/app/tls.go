package app

import (
	"context"
	"crypto/tls"
	"fmt"
	"path"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/socket"
	"keelson/internal/config"
	"keelson/internal/config/tlsconf"
	"keelson/internal/frontend/httpserver"
)

// sides is the TLS configuration of a node.
type sides struct {
	peer *tlsconf.Side // never nil, because other members may use https
	// client is nil if no URL for clients or metrics uses TLS.
	client *tlsconf.Side
	clock  clock.Clock
}

// openSides reads the certificates and creates self-signed ones.
func openSides(cfg *config.Config, out Outside) (s sides, err error) {
	listened := cfg.Listen
	s.clock = out.Clock
	if s.peer, err = openSide(cfg, out, "peer", cfg.PeerTLS, listened.Peer); err != nil {
		return s, err
	}
	clients := append(listened.Client[:len(listened.Client):len(listened.Client)], listened.ClientHTTP...)
	files := cfg.ClientTLS
	if !config.AnySecure(clients, listened.Metrics, listened.Console) && !files.Auto {
		warnIgnored(out.Logger, "client", files, clients)
		return s, nil
	}
	s.client, err = openSide(cfg, out, "client", files, clients)
	return s, err
}

// openSide reads or creates one certificate. A self-signed certificate takes its host names from the given URLs.
func openSide(
	cfg *config.Config,
	out Outside,
	endpoint string,
	files config.TLSFiles,
	urls config.URLs,
) (*tlsconf.Side, error) {
	// Self-signed certificates are in the data directory, so they may have to be created again.
	if opened := out.opened[endpoint]; opened != nil && (!files.Auto || files.Given()) {
		return opened, nil
	}
	o := tlsconf.Options{Endpoint: endpoint, Files: files, Policy: cfg.TLS, FS: out.FS, Logger: out.Logger}
	switch {
	case files.Auto && files.Given():
		out.Logger.Warn("ignoring " + endpoint + " auto TLS since certs given")
	case files.Auto:
		signed, err := selfSigned(cfg, out, endpoint, urls)
		if err != nil {
			out.Logger.Error("failed to get "+endpoint+" self-signed certs", zap.Error(err))
			return nil, fmt.Errorf("failed to get %s self-signed certs: %w", endpoint, err)
		}
		if files.ClientCertAuth || files.TrustedCAFile != "" || files.CRLFile != "" {
			out.Logger.Warn(
				"certificates of the other end are not checked with self-signed certificates",
				zap.String("endpoint", endpoint),
				zap.Bool("client-cert-auth", files.ClientCertAuth),
				zap.String("trusted-ca-file", files.TrustedCAFile),
				zap.String("crl-file", files.CRLFile),
			)
		}
		o.Files, o.SelfSigned = signed, true
	}
	if o.Files.Given() {
		out.Logger.Info(
			"starting with "+endpoint+" TLS",
			zap.Stringer("tls-info", o.Files),
			zap.Strings("cipher-suites", cfg.TLS.CipherSuites),
		)
	}
	warnIgnored(out.Logger, endpoint, o.Files, urls)
	if endpoint == "peer" && cfg.Discovery.SRVDomain != "" && o.Files.TrustedCAFile == "" {
		o.ServerName = cfg.Discovery.SRVDomain // the SRV records belong to this domain
	}
	return tlsconf.Open(o)
}

func selfSigned(cfg *config.Config, out Outside, endpoint string, urls config.URLs) (config.TLSFiles, error) {
	o := tlsconf.SelfSignedOptions{
		Dir: path.Join(cfg.DataDir, "fixtures", endpoint), Years: cfg.TLS.SelfSignedYears,
		FS: out.FS, Clock: out.Clock, Logger: out.Logger,
	}
	for _, u := range urls {
		o.Hosts = append(o.Hosts, u.Host)
	}
	return tlsconf.SelfSigned(o)
}

// warnIgnored logs URLs for which the given certificates are not used.
func warnIgnored(lg *zap.Logger, endpoint string, files config.TLSFiles, urls config.URLs) {
	scheme, flag := "http or unix", "--client-cert-auth"
	if endpoint == "peer" {
		scheme, flag = "HTTP", "--peer-client-cert-auth"
	}
	for _, u := range urls {
		if config.IsSecure(u) {
			continue
		}
		if files.Given() {
			lg.Warn(
				"scheme is "+scheme+" while key and cert files are present; ignoring key and cert files",
				zap.String(endpoint+"-url", u.String()),
			)
		}
		if files.ClientCertAuth {
			lg.Warn(
				"scheme is "+scheme+" while "+flag+" is enabled; ignoring client cert auth for this URL",
				zap.String(endpoint+"-url", u.String()),
			)
		}
	}
}

// The following methods configure TLS for the three kinds of listeners. Only clients may use HTTP/2. Peers and
// metrics scrapers must connect from an address that their certificate lists.

func (s sides) forClients(b bound) *httpserver.Secure {
	if !b.secure {
		return nil
	}
	return &httpserver.Secure{
		Config: s.client.Server("h2"), Rejected: s.client.Rejected, Track: s.track(s.client), Only: !b.plain,
	}
}

func (s sides) forMetrics(b bound, files config.TLSFiles) *httpserver.Secure {
	front := s.forClients(b)
	if front != nil && !files.SkipClientSANVerify {
		front.Check = s.client.CheckAddress
	}
	return front
}

func (s sides) forPeers(b bound, files config.TLSFiles) *httpserver.Secure {
	if !b.secure {
		return nil
	}
	front := &httpserver.Secure{
		Config: s.peer.Server(), Rejected: s.peer.Rejected, Track: s.track(s.peer), Only: !b.plain,
	}
	if !files.SkipClientSANVerify {
		front.Check = s.peer.CheckAddress
	}
	return front
}

// toPeers returns the source of the TLS configuration for dialing other members. It is nil in some tests.
func (o Outside) toPeers() func() *tls.Config {
	if o.PeerTLS == nil {
		return nil
	}
	return o.PeerTLS.SharedClient
}

// peerTLSLoads returns the counter that tells the peer transport to replace its connections. It is nil in some tests.
func (o Outside) peerTLSLoads() func() uint64 {
	if o.PeerTLS == nil {
		return nil
	}
	return o.PeerTLS.Loads
}

// listen adds the listener of a URL to a group. One address can serve both with and without TLS.
func (n *Node) listen(ctx context.Context, to []bound, b bound, o httpserver.ListenOptions) ([]bound, error) {
	network, address := config.Address(b.url)
	b.secure, b.plain = config.IsSecure(b.url), !config.IsSecure(b.url)
	for i := range to {
		if net, addr := config.Address(to[i].url); net != network || addr != address {
			continue
		}
		if to[i].httpOnly != b.httpOnly {
			return to, fmt.Errorf(
				"cannot bind both --listen-client-urls and --listen-client-http-urls on the same url %s",
				b.url.String(),
			)
		}
		to[i].secure, to[i].plain = to[i].secure || b.secure, to[i].plain || b.plain
		return to, nil
	}
	l, err := httpserver.Listen(ctx, network, address, o)
	if err != nil {
		return to, err // the error has the address, as in etcd
	}
	b.Listener = socket.WrapListener(l)
	return append(to, b), nil
}
