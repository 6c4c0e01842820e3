package app

import (
	"context"

	"go.uber.org/zap"

	"keelson/internal/config"
	"keelson/internal/frontend/rpc"
	"keelson/internal/telemetry/observability"
)

// openTracing returns nil if tracing is off. Methods of a nil *observability.Tracing do nothing.
func openTracing(ctx context.Context, cfg *config.Config, lg *zap.Logger) (*observability.Tracing, error) {
	c := cfg.Tracing
	if !c.Enabled {
		return nil, nil
	}
	t, err := observability.NewTracing(ctx, observability.TracingConfig{
		Address: c.Address, ServiceName: c.ServiceName, InstanceID: c.InstanceID, PerMillion: c.PerMillion, Logger: lg,
		HideKeys: !cfg.LogKeys,
	})
	if err != nil {
		return nil, err
	}
	lg.Debug("distributed tracing enabled", zap.String("address", c.Address), zap.String("service-name", c.ServiceName),
		zap.String("service-instance-id", c.InstanceID), zap.Int("sampling-rate", c.PerMillion))
	lg.Info("distributed tracing setup enabled")
	return t, nil
}

// tracer adapts observability.Tracing to the interface that package rpc expects.
type tracer struct{ *observability.Tracing }

func (t tracer) Begin(ctx context.Context, method string) rpc.Trace {
	return t.Tracing.Begin(ctx, method)
}

// closeTracing is called after the last call has ended. Losing spans is not an error.
func (n *Node) closeTracing(lg *zap.Logger) {
	if err := n.tracing.Close(); err != nil {
		lg.Debug("the last spans could not be sent", zap.Error(err))
	}
}
