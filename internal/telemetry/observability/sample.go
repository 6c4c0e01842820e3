package observability

import (
	"time"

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
	}
}
