package observability

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/sdk/resource"
	"go.opentelemetry.io/otel/sdk/trace"
	semconv "go.opentelemetry.io/otel/semconv/v1.40.0"
	oteltrace "go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"
	"google.golang.org/grpc/stats"
)

// TracingConfig is the configuration of Tracing.
type TracingConfig struct {
	Address     string // host:port of an OTLP collector that speaks gRPC without TLS
	ServiceName string
	InstanceID  string // omitted if empty
	// PerMillion is the number of calls sampled per million. It does not apply if the client is tracing and
	// makes the sampling decision itself.
	PerMillion int
	Logger     *zap.Logger
	// HideKeys leaves keys out of the spans.
	HideKeys bool
}

// Tracing creates OpenTelemetry spans for calls to the member, like etcd, and sends them to a
// collector.
//
//	client's span (W3C traceparent in the metadata)
//	  etcdserverpb.KV/Range      one for each call     TracedCall
//	    range                    one for each request  spans.go
//
// Spans wait in the library's queue, which holds 2048 and drops the rest, so a slow or absent collector
// costs a bounded amount of memory. Close stops the library's goroutines. A nil *Tracing does nothing.
type Tracing struct {
	provider *trace.TracerProvider
	requests oteltrace.Tracer
	// The calls handler creates the span of each call. etcd gives this handler to grpc-go, but here
	// TracedCall invokes it directly.
	calls    stats.Handler
	hideKeys bool
}

// scope is the instrumentation scope of request spans. Dashboards use it.
const scope = "go.etcd.io/etcd"

// NewTracing returns a Tracing. It does not wait for the collector. A wrong address is logged when
// the first spans are sent.
func NewTracing(ctx context.Context, c TracingConfig) (*Tracing, error) {
	exporter, err := otlptracegrpc.New(ctx, otlptracegrpc.WithInsecure(), otlptracegrpc.WithEndpoint(c.Address))
	if err != nil {
		return nil, fmt.Errorf("exporter of spans: %w", err)
	}
	about := []attribute.KeyValue{semconv.ServiceName(c.ServiceName)}
	if c.InstanceID != "" {
		about = append(about, semconv.ServiceInstanceID(c.InstanceID))
	}
	provider := trace.NewTracerProvider(
		trace.WithBatcher(&loggedExporter{SpanExporter: exporter, logger: c.Logger}),
		trace.WithResource(resource.NewSchemaless(about...)),
		trace.WithSampler(trace.ParentBased(sampler(c.PerMillion))),
	)
	return &Tracing{
		provider: provider,
		hideKeys: c.HideKeys,
		requests: provider.Tracer(scope),
		calls: otelgrpc.NewServerHandler(
			otelgrpc.WithTracerProvider(provider),
			otelgrpc.WithMeterProvider(noop.NewMeterProvider()),
			otelgrpc.WithPropagators(
				propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}),
			),
		),
	}, nil
}

func sampler(perMillion int) trace.Sampler {
	if perMillion == 0 {
		return trace.NeverSample()
	}
	return trace.TraceIDRatioBased(float64(perMillion) / 1e6)
}

// flushTimeout limits how long Close spends sending the remaining spans.
const flushTimeout = time.Second

// Close sends the waiting spans within flushTimeout and ends the goroutines.
func (t *Tracing) Close() error {
	if t == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
	defer cancel()
	return t.provider.Shutdown(ctx)
}

// loggedExporter logs once when exports start failing and once when they recover. Without it, the library
// would write plain text to stderr for each failed batch.
type loggedExporter struct {
	trace.SpanExporter
	logger *zap.Logger
	lost   atomic.Int64 // spans lost since the last successful export
}

func (e *loggedExporter) ExportSpans(ctx context.Context, spans []trace.ReadOnlySpan) error {
	if err := e.SpanExporter.ExportSpans(ctx, spans); err != nil {
		if e.lost.Add(int64(len(spans))) == int64(len(spans)) {
			e.logger.Warn("failed to export traces; spans are dropped until the collector responds", zap.Error(err))
		}
		return nil
	}
	if lost := e.lost.Swap(0); lost > 0 {
		e.logger.Info("exporting traces again", zap.Int64("spans-lost", lost))
	}
	return nil
}
