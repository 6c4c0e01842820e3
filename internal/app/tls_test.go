package app

import (
	"strings"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
)

// tlsConfig returns a configuration with the given URLs.
func tlsConfig(t *testing.T, client, peer string) *config.Config {
	t.Helper()
	cfg := config.Default()
	cfg.DataDir = dataDir
	var err error
	if cfg.Listen.Client, err = config.ParseURLs(strings.Split(client, ",")); err != nil {
		t.Fatal(err)
	}
	if cfg.Listen.Peer, err = config.ParseURLs(strings.Split(peer, ",")); err != nil {
		t.Fatal(err)
	}
	return &cfg
}

// opened calls openSides. The lines result holds the logged messages, each with the URLs from its fields.
func opened(fs vfs.FS, cfg *config.Config) (s sides, lines string, err error) {
	core, log := observer.New(zapcore.InfoLevel)
	s, err = openSides(cfg, Outside{FS: fs, Clock: clock.Real{}, Logger: zap.New(core)})
	var b strings.Builder
	for _, e := range log.All() {
		b.WriteString(e.Message)
		for _, f := range e.Context {
			if strings.HasSuffix(f.Key, "-url") {
				b.WriteString(" " + f.String)
			}
		}
		b.WriteString("\n")
	}
	return s, b.String(), err
}

func TestNoTLSAskedFor(t *testing.T) {
	cfg := tlsConfig(t, "http://127.0.0.1:1,unix://s", "http://127.0.0.1:2")
	cfg.ClientTLS = config.TLSFiles{CertFile: "missing", KeyFile: "missing", ClientCertAuth: true}
	s, lines, err := opened(memfs.NewMem(), cfg)
	if err != nil || s.client != nil || s.peer == nil || s.peer.Showing() {
		t.Fatalf("got TLS state %+v, %v; want no client TLS, and peer TLS without a certificate", s, err)
	}
	want := `scheme is http or unix while key and cert files are present; ignoring key and cert files http://127.0.0.1:1
scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for this URL http://127.0.0.1:1
scheme is http or unix while key and cert files are present; ignoring key and cert files unix://s
scheme is http or unix while --client-cert-auth is enabled; ignoring client cert auth for this URL unix://s
`
	if lines != want {
		t.Errorf("got\n%swant\n%s", lines, want)
	}
}

func TestAutoTLSSides(t *testing.T) {
	fs := memfs.NewMem()
	cfg := tlsConfig(t, "http://127.0.0.1:1,https://127.0.0.1:1", "http://127.0.0.1:2")
	cfg.ClientTLS.Auto, cfg.PeerTLS.Auto, cfg.PeerTLS.ClientCertAuth = true, true, true
	s, lines, err := opened(fs, cfg)
	if err != nil || !s.client.Showing() || !s.peer.Client().InsecureSkipVerify {
		t.Fatalf("got TLS state %+v, %v; want a client certificate and no verification of peers", s, err)
	}
	want := `automatically generate certificates
created key file
created cert file
certificates of the other end are not checked with self-signed certificates
starting with peer TLS
scheme is HTTP while key and cert files are present; ignoring key and cert files http://127.0.0.1:2
automatically generate certificates
created key file
created cert file
starting with client TLS
scheme is http or unix while key and cert files are present; ignoring key and cert files http://127.0.0.1:1
`
	if lines != want {
		t.Errorf("got\n%swant\n%s", lines, want)
	}
	if b := (bound{secure: true, plain: true}); s.forClients(b).Only || s.forClients(b).Check != nil ||
		s.forMetrics(b, cfg.ClientTLS).Check == nil {
		t.Error("clients need no address, readers of metrics do")
	}
	if s.forPeers(bound{plain: true}, cfg.PeerTLS) != nil || s.forPeers(bound{secure: true}, cfg.PeerTLS).Check == nil {
		t.Error("members need an address")
	}
	if got := s.forPeers(bound{secure: true}, cfg.PeerTLS).Config.NextProtos; len(got) != 0 {
		t.Errorf("NextProtos for peers = %v, want none", got)
	}

	// Explicitly configured files take precedence over generated files. Here we configure the files generated above.
	cfg.ClientTLS.CertFile, cfg.ClientTLS.KeyFile = dataDir+"/fixtures/client/cert.pem", dataDir+"/fixtures/client/key.pem"
	_, lines, err = opened(fs, cfg)
	if err != nil || !strings.Contains(lines, "ignoring client auto TLS since certs given\nstarting with client TLS\n") {
		t.Errorf("got log %q, %v; want auto TLS to be ignored in favor of the given certificates", lines, err)
	}

	cfg.TLS.SelfSignedYears = 0
	if _, lines, err = opened(
		memfs.NewMem(),
		cfg,
	); err == nil ||
		!strings.HasPrefix(lines, "failed to get peer self-signed certs\n") {
		t.Errorf("got log %q, %v; want a failure to get the peer's self-signed certificates", lines, err)
	}
}

func TestServerNameFromSRV(t *testing.T) {
	cfg := tlsConfig(t, "http://127.0.0.1:1", "http://127.0.0.1:2")
	cfg.Discovery.SRVDomain = "cluster.example"
	s, _, err := opened(memfs.NewMem(), cfg)
	if err != nil || s.peer.Client().ServerName != "cluster.example" {
		t.Errorf("server name = %q, %v; want cluster.example", s.peer.Client().ServerName, err)
	}
}
