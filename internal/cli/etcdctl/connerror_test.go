package etcdctl

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"

	"keelson/internal/config"
	"keelson/internal/testing/ports"
)

// TestCause checks that the error for a call that reached no server includes the cause and a hint.
func TestCause(t *testing.T) {
	quiet := log.New(io.Discard, "", 0)
	secure := httptest.NewUnstartedServer(nil)
	secure.Config.ErrorLog = quiet
	secure.EnableHTTP2 = true
	secure.StartTLS()
	defer secure.Close()
	strict := httptest.NewUnstartedServer(nil)
	strict.Config.ErrorLog = quiet
	strict.EnableHTTP2 = true
	strict.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	strict.StartTLS()
	defer strict.Close()
	plain := httptest.NewServer(nil)
	defer plain.Close()
	withdrawn := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(config.StorageProblemHeader, "the disk is full")
		http.Error(w, "not ready", http.StatusServiceUnavailable)
	}))
	defer withdrawn.Close()
	trusting := secure.Client().Transport.(*http.Transport).TLSClientConfig
	closed := ports.Address(t)

	host := func(s *httptest.Server) string { return s.Listener.Addr().String() }
	for _, row := range []struct {
		name, endpoint string
		tls            *tls.Config
		want           string // empty if the server responds
	}{
		{"nothing listens", closed, nil, "connection refused"},
		{"unknown host", "http://nowhere.invalid:1", nil, "nowhere.invalid"},
		{"unknown authority", "https://" + host(secure), nil, "--cacert"},
		{"plain to TLS", "http://" + host(secure), trusting, "try https://" + host(secure)},
		{"TLS to plain", "https://" + host(plain), nil, "does not speak TLS"},
		{"no client certificate", host(strict), trusting, "check --cert and --key"},
		{"member rejects gRPC", host(withdrawn), nil, ": the disk is full)"},
		{"reachable", host(secure), trusting, ""},
	} {
		t.Run(row.name, func(t *testing.T) {
			c := &ctl{Process: Process{Dial: (&net.Dialer{}).DialContext}}
			err := c.explain(t.Context(), context.DeadlineExceeded, clientv3.Config{TLS: row.tls}, row.endpoint)
			if !strings.HasPrefix(err.Error(), context.DeadlineExceeded.Error()) || !strings.Contains(err.Error(), row.want) ||
				row.want == "" && err != context.DeadlineExceeded {
				t.Errorf("explain() = %q, want the deadline error with cause %q", err, row.want)
			}
			if again := c.withCause(err, clientv3.Config{}, closed); row.want != "" && again != err {
				t.Errorf("withCause() = %v, want the error unchanged because it already has a cause", again)
			}
		})
	}
	c := &ctl{Process: Process{Dial: (&net.Dialer{}).DialContext}}
	if err := c.withCause(io.EOF, clientv3.Config{}, closed); err != io.EOF {
		t.Errorf("an error from the server got a cause: %v", err)
	}
}
