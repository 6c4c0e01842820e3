package proxy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/pprof"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// pages returns the handler for HTTP.
func (p *grpcProxy) pages(withPprof bool) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/", http.NotFound)
	mux.Handle("/metrics", p.memberMetrics())
	mux.Handle("/proxy/metrics", p.metrics.handler())
	mux.Handle("/health", p.health(func(ctx context.Context) string { return whyUnhealthy(ctx, p.client) }))
	mux.Handle("/proxy/health", p.health(func(ctx context.Context) string { return whyProxyUnhealthy(ctx, p.self) }))
	if withPprof {
		mux.HandleFunc("/debug/pprof/", pprof.Index)
		mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
		mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
		mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
		mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	}
	return mux
}

// memberMetrics serves the metrics of one member. The same member is used for every request.
func (p *grpcProxy) memberMetrics() http.Handler {
	endpoint := pick(p.client.Endpoints())
	transport := &http.Transport{TLSClientConfig: p.tls.cluster}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		target := endpoint + "/metrics"
		if !strings.HasPrefix(target, "http") {
			scheme := "http"
			if r.TLS != nil {
				scheme = "https"
			}
			target = scheme + "://" + target
		}
		response, err := fetch(r.Context(), transport, target)
		if err != nil {
			p.lg.Debug("fetching metrics", zap.String("target", target), zap.Error(err))
			http.Error(w, "Internal server error", http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "text/plain; version=0.0.4")
		defer response.Body.Close()
		if _, err := io.Copy(w, response.Body); err != nil {
			panic(http.ErrAbortHandler) // the client must not take a truncated page for a complete one
		}
	})
}

func fetch(ctx context.Context, t http.RoundTripper, target string) (*http.Response, error) {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return nil, err
	}
	return t.RoundTrip(q)
}

// healthResponse is the body of the health pages. The fields are encoded in the order listed.
type healthResponse struct {
	Health string `json:"health"`
	Reason string `json:"reason"`
}

// health returns a handler that responds with the result of the why function, where "" means healthy.
func (p *grpcProxy) health(why func(context.Context) string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			w.Header().Set("Allow", http.MethodGet)
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			p.lg.Warn("/health error", zap.Int("status-code", http.StatusMethodNotAllowed))
			return
		}
		response := healthResponse{Health: "true", Reason: why(p.ctx)}
		if response.Reason != "" {
			response.Health = "false"
		}
		body, err := json.Marshal(response)
		if err != nil { // two strings always encode
			panic(err)
		}
		if response.Reason != "" {
			http.Error(w, string(body), http.StatusServiceUnavailable)
			p.lg.Warn("/health error", zap.ByteString("output", body), zap.Int("status-code", http.StatusServiceUnavailable))
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		_, _ = w.Write(body) // fails only if the client has disconnected
		p.lg.Debug("/health OK", zap.Int("status-code", http.StatusOK))
	})
}

// Time limits for the two parts of a health check.
const (
	healthReadPatience  = time.Second
	healthWatchPatience = 3 * time.Second
)

// whyUnhealthy tries a read and returns why it failed, or "". A permission error counts as healthy.
func whyUnhealthy(ctx context.Context, c *clientv3.Client) string {
	ctx, cancel := context.WithTimeout(ctx, healthReadPatience)
	defer cancel()
	if _, err := c.Get(ctx, "a"); err != nil && !errors.Is(err, rpctypes.ErrPermissionDenied) {
		return fmt.Sprintf("GET ERROR:%s", err)
	}
	return ""
}

// whyProxyUnhealthy tries a read and a watch through the proxy itself, and returns why they failed, or "".
func whyProxyUnhealthy(ctx context.Context, c *clientv3.Client) string {
	if c == nil {
		return "no connection to proxy"
	}
	if why := whyUnhealthy(ctx, c); why != "" {
		return why
	}
	ctx, cancel := context.WithTimeout(ctx, healthWatchPatience)
	defer cancel()
	select {
	case <-c.Watch(ctx, "a", clientv3.WithCreatedNotify()):
		return ""
	case <-ctx.Done():
		return "WATCH TIMEOUT"
	}
}
