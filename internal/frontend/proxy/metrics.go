package proxy

import (
	"context"
	"net/http"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"keelson/internal/base/clock"
	"keelson/internal/config"
	"keelson/internal/telemetry/observability"
)

// metrics exposes the same metrics as a member. The proxy updates only the proxy and RPC metrics.
type metrics struct {
	observability.ProxyMetrics
	server *observability.Metrics
}

func newMetrics(c clock.Clock) *metrics {
	server := observability.NewMetrics(
		prometheus.NewRegistry(),
		observability.MetricsOptions{ServerVersion: config.Version, KeelsonVersion: config.KeelsonVersion, Clock: c},
	)
	return &metrics{server.Proxy, server}
}

func (m *metrics) handler() http.Handler { return m.server.Handler(nil) }

// series returns the counters of a method.
func (m *metrics) series(fullMethod string, typ string) *observability.MethodSeries {
	service, name, _ := strings.Cut(strings.TrimPrefix(fullMethod, "/"), "/")
	return m.server.GRPC.Method(service, name, typ)
}

// unary counts calls.
func (m *metrics) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, call grpc.UnaryHandler) (any, error) {
	s := m.series(info.FullMethod, "unary")
	started := s.Started()
	s.Received()
	response, err := call(ctx, req)
	if err == nil {
		s.Sent()
	}
	s.Handled(status.Code(err), started)
	return response, err
}

// stream counts streams and their messages.
func (m *metrics) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, call grpc.StreamHandler) error {
	s := m.series(info.FullMethod, observability.StreamType(info.IsClientStream, info.IsServerStream))
	started := s.Started()
	err := call(srv, &countedStream{ss, s})
	s.Handled(status.Code(err), started)
	return err
}

type countedStream struct {
	grpc.ServerStream
	series *observability.MethodSeries
}

func (c *countedStream) RecvMsg(m any) error {
	err := c.ServerStream.RecvMsg(m)
	if err == nil {
		c.series.Received()
	}
	return err
}

func (c *countedStream) SendMsg(m any) error {
	err := c.ServerStream.SendMsg(m)
	if err == nil {
		c.series.Sent()
	}
	return err
}
