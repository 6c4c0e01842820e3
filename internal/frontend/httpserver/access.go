package httpserver

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"go.uber.org/zap"
)

// access checks requests before they reach the client handler. It rejects plain HTTP with an unexpected
// Host header, sets the CORS headers, and rewrites the gateway's old /v3beta/ paths. It also rejects
// gateway requests whose client certificate has a common name, because the gateway would ignore that name.
type access struct {
	hosts   []string // an empty list or "*" allows all hosts
	origins []string // an empty list or "*" allows all origins
	// ignoresNames is Config.IgnoresNames.
	ignoresNames func() bool

	next http.Handler
	lg   *zap.Logger
}

func (a *access) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if rest, ok := strings.CutPrefix(r.URL.Path, "/v3beta/"); ok {
		r.URL.Path = "/v3/" + rest
	}
	if host := hostname(r); r.TLS == nil && !allowed(a.hosts, host) {
		a.lg.Warn("rejecting HTTP request to prevent DNS rebinding attacks", zap.String("host", host))
		http.Error(w, unexpectedHost(host), http.StatusMisdirectedRequest)
		return
	}
	if a.ignoresNames != nil && forGateway(r.URL.Path) && hasName(r) && a.ignoresNames() {
		http.Error(
			w,
			"CommonName of client sending a request against gateway will be ignored and not used as expected",
			http.StatusBadRequest,
		)
		return
	}
	if allowed(a.origins, "*") {
		allowOrigin(w, "*")
	} else if origin := r.Header.Get("Origin"); allowed(a.origins, origin) {
		allowOrigin(w, origin)
	}
	if !a.maySocket(r) {
		http.Error(w, "This origin is not allowed to open a WebSocket; add it to --cors to allow it.", http.StatusForbidden)
		return
	}
	if r.Method == http.MethodOptions {
		w.WriteHeader(http.StatusOK)
		return
	}
	a.next.ServeHTTP(w, r)
}

// forGateway reports whether the gateway serves a path.
func forGateway(path string) bool {
	return strings.HasPrefix(path, "/v3/") || strings.HasPrefix(path, "/keelson/")
}

// maySocket reports false for a WebSocket request from an origin that is not allowed. The check is
// needed because browsers do not apply CORS to WebSockets.
func (a *access) maySocket(r *http.Request) bool {
	origin := r.Header.Get("Origin")
	if origin == "" || allowed(a.origins, origin) || !strings.EqualFold(r.Header.Get("Upgrade"), "websocket") {
		return true
	}
	u, err := url.Parse(origin)
	return err == nil && strings.EqualFold(u.Host, r.Host) // this member's own page
}

// hasName reports whether any of the client's verified certificates has a common name.
func hasName(r *http.Request) bool {
	if r.TLS == nil {
		return false
	}
	return slices.ContainsFunc(r.TLS.VerifiedChains, func(chain []*x509.Certificate) bool {
		return len(chain) > 0 && chain[0].Subject.CommonName != ""
	})
}

func allowed(list []string, s string) bool {
	return len(list) == 0 || slices.Contains(list, "*") || slices.Contains(list, s)
}

// hostname returns the Host header without the port.
func hostname(r *http.Request) string {
	if host, _, err := net.SplitHostPort(r.Host); err == nil {
		return host
	}
	return r.Host
}

func allowOrigin(w http.ResponseWriter, origin string) {
	h := w.Header()
	h.Add("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
	h.Add("Access-Control-Allow-Origin", origin)
	h.Add("Access-Control-Allow-Headers", "accept, content-type, authorization")
}

func unexpectedHost(host string) string {
	return fmt.Sprintf(`
This server does not expect to be called %q, so it rejected the request.

A web page could otherwise reach it under a name of its own ("DNS rebinding", CVE-2018-5702).
To allow the name, add it to the list in the configuration, for example with --host-whitelist %q,
or use HTTPS, where every name is accepted.
`, host, host)
}
