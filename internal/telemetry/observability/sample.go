package observability

import (
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"keelson/internal/telemetry/timeseries"
)

// latencies holds the histograms for Sample, which have finer buckets than the ones in /metrics.
type latencies struct{ reads, writes, syncs timeseries.Latency }

func (l *latencies) request(kind string, took time.Duration) {
	switch kind {
	case "Range", "ReadonlyTxn":
		l.reads.Observe(took)
	case "Put", "Txn", "DeleteRange":
		l.writes.Observe(took)
	}
}

// Sample returns the totals since startup.
func (m *Metrics) Sample() *timeseries.Sample {
	received := func(service, name string) float64 {
		return valueOf(m.GRPC.core[method{"etcdserverpb." + service, name}].received)
	}
	return &timeseries.Sample{
		Gets: received("KV", "Range") + received("KV", "RangeStream"),
		Puts: received("KV", "Put"), Txns: received("KV", "Txn"), Deletes: received("KV", "DeleteRange"),
		Leases:    received("Lease", "LeaseGrant") + received("Lease", "LeaseRevoke") + received("Lease", "LeaseKeepAlive"),
		SentBytes: valueOf(m.GRPC.sentBytes), ReceivedBytes: valueOf(m.GRPC.receivedBytes),
		Reads: m.latencies.reads.Counts(), Writes: m.latencies.writes.Counts(), Syncs: m.latencies.syncs.Counts(),
		Unavailable: m.GRPC.failed(codes.Unavailable), DeadlineExceeded: m.GRPC.failed(codes.DeadlineExceeded),
		ResourceExhausted: m.GRPC.failed(codes.ResourceExhausted),
	}
}

// failed returns the number of requests that have ended with a code. Watches and keep-alive streams are left out,
// because they also end with an error when their client goes away.
func (g *GRPC) failed(code codes.Code) (total float64) {
	for _, s := range g.core {
		if s.typ != StreamType(true, true) && s.service != healthpb.Health_ServiceDesc.ServiceName {
			total += valueOf(s.handled[code])
		}
	}
	return total
}
