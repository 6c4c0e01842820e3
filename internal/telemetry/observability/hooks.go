package observability

import (
	"strconv"
	"sync"
	"time"

	"keelson/internal/base"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// outcomes is a histogram with the labels "kind" and "success". It looks up each series once, because
// building label sets costs more than counting.
type outcomes struct {
	child func(kind, success string) prometheus.Observer
	known sync.Map // maps a kind to its *[2]prometheus.Observer (failed, succeeded)
}

func (o *outcomes) observe(kind string, took time.Duration, ok bool) {
	pair, found := o.known.Load(kind)
	if !found {
		// As in etcd, a series is created only when it is first used.
		pair, _ = o.known.LoadOrStore(kind, new([2]lazyObserver))
	}
	i := 0
	if ok {
		i = 1
	}
	pair.(*[2]lazyObserver)[i].get(o.child, kind, ok).Observe(took.Seconds())
}

type lazyObserver struct {
	once sync.Once
	o    prometheus.Observer
}

func (l *lazyObserver) get(
	child func(kind, success string) prometheus.Observer,
	kind string,
	ok bool,
) prometheus.Observer {
	l.once.Do(func() { l.o = child(kind, strconv.FormatBool(ok)) })
	return l.o
}

// ServerHooks implements the metrics interface of package server.
type ServerHooks struct{ m *Metrics }

// ServerHooks returns the hooks of m.
func (m *Metrics) ServerHooks() ServerHooks { return ServerHooks{m} }

// ProposalPending adds delta to the number of waiting proposals.
func (h ServerHooks) ProposalPending(delta int) { h.m.Server.ProposalsPending.Add(float64(delta)) }

// ProposalFailed counts a proposal that ended without a result.
func (h ServerHooks) ProposalFailed() { h.m.Server.ProposalsFailed.Inc() }

// ReadIndexSlow counts a read-index round that was repeated.
func (h ServerHooks) ReadIndexSlow() { h.m.Server.SlowReadIndexes.Inc() }

// ReadIndexFailed counts a failed read-index round.
func (h ServerHooks) ReadIndexFailed() { h.m.Server.ReadIndexesFailed.Inc() }

// Request records the latency and outcome of a request.
func (h ServerHooks) Request(kind string, took time.Duration, ok bool) {
	h.m.Server.requestDuration.observe(kind, took, ok)
	h.m.latencies.request(kind, took)
}

// Applied records how long a raft entry took to apply.
func (h ServerHooks) Applied(kind string, took time.Duration, ok bool) {
	h.m.Server.applyDuration.observe(kind, took, ok)
}

// SlowApply counts an entry that took longer to apply than the warning threshold.
func (h ServerHooks) SlowApply() { h.m.Server.SlowApply.Inc() }

// RangeServed records how long a range took to read.
func (h ServerHooks) RangeServed(took time.Duration, ok bool) {
	h.m.Server.rangeDuration.observe("", took, ok)
}

// Operation counts the operations of a request on the store.
func (h ServerHooks) Operation(puts, deletes, txns, ranges int, putBytes int64) {
	add(h.m.MVCC.Puts, puts)
	add(h.m.MVCC.Deletes, deletes)
	add(h.m.MVCC.Txns, txns)
	add(h.m.MVCC.Ranges, ranges)
	if putBytes > 0 {
		h.m.MVCC.PutBytes.Add(float64(putBytes))
	}
}

func add(c prometheus.Counter, n int) {
	if n > 0 {
		c.Add(float64(n))
	}
}

// LeaseGranted counts a granted lease with the given TTL in seconds.
func (h ServerHooks) LeaseGranted(ttl int64) {
	h.m.Lease.Granted.Inc()
	h.m.Lease.TTL.Observe(float64(ttl))
}

// LeaseRevoked counts a revoked lease.
func (h ServerHooks) LeaseRevoked() { h.m.Lease.Revoked.Inc() }

// LeaseRenewed counts a keepalive.
func (h ServerHooks) LeaseRenewed() { h.m.Lease.Renewed.Inc() }

// LeaseExpired counts an expired lease.
func (h ServerHooks) LeaseExpired() { h.m.Lease.Expired.Inc() }

// LeaderChanged counts a new leader.
func (h ServerHooks) LeaderChanged() { h.m.Server.LeaderChanges.Inc() }

// CompactionDone records a finished compaction. The keys argument is the number of revisions that it removed.
func (h ServerHooks) CompactionDone(keys int64, took time.Duration, at time.Time) {
	h.m.MVCC.LastCompaction.Set(float64(at.Unix()))
	h.m.MVCC.CompactedKeys.Add(float64(keys))
	h.m.MVCC.CompactionTotal.Observe(milliseconds(took))
}

// CheckpointTaken records a checkpoint. It also counts as etcd's backend commit, because it makes
// the store durable.
func (h ServerHooks) CheckpointTaken(took time.Duration) {
	h.m.Snap.SaveTotal.Observe(took.Seconds())
	h.m.Disk.BackendCommit.Observe(took.Seconds())
	h.m.Disk.CommitRebalance.Observe(0)
}

// DefragDone records a finished defragmentation.
func (h ServerHooks) DefragDone(took time.Duration) { h.m.Disk.BackendDefrag.Observe(took.Seconds()) }

// Defragmenting records whether a defragmentation is in progress.
func (h ServerHooks) Defragmenting(underWay bool) { SetFlag(h.m.Disk.DefragInflight, underWay) }

// HashTook records how long it took to hash the whole state.
func (h ServerHooks) HashTook(d time.Duration) { h.m.MVCC.HashDuration.Observe(d.Seconds()) }

// HashKVTook records how long it took to hash the key space at a revision.
func (h ServerHooks) HashKVTook(d time.Duration) { h.m.MVCC.HashRevDuration.Observe(d.Seconds()) }

// SnapshotTook records how long it took to stream a snapshot to a client.
func (h ServerHooks) SnapshotTook(d time.Duration) { h.m.Disk.BackendSnapshot.Observe(d.Seconds()) }

// CompactionSliceTook records the duration of one slice of a compaction.
func (h ServerHooks) CompactionSliceTook(d time.Duration) {
	h.m.MVCC.CompactionPause.Observe(milliseconds(d))
}

// CompactionIndexTook records the duration of the longest slice of a compaction.
func (h ServerHooks) CompactionIndexTook(d time.Duration) {
	h.m.MVCC.IndexCompactionPause.Observe(milliseconds(d))
}

// CheckpointEncodeTook records how long it took to encode a checkpoint.
func (h ServerHooks) CheckpointEncodeTook(d time.Duration) {
	h.m.Snap.Marshalling.Observe(d.Seconds())
	h.m.Disk.CommitSpill.Observe(d.Seconds())
}

// CheckpointSyncTook records how long it took to sync a checkpoint.
func (h ServerHooks) CheckpointSyncTook(d time.Duration) {
	h.m.Snap.Fsync.Observe(d.Seconds())
	h.m.Disk.CommitWrite.Observe(d.Seconds())
}

// InstallSyncTook records how long a received snapshot took to sync.
func (h ServerHooks) InstallSyncTook(d time.Duration) { h.m.Snap.DBFsync.Observe(d.Seconds()) }

// StateReceived records how long it took to receive a snapshot from another member.
func (m *Metrics) StateReceived(took time.Duration) { m.Snap.DBSaveTotal.Observe(took.Seconds()) }

// Alarm records that an alarm was raised or disarmed.
func (h ServerHooks) Alarm(member base.MemberID, kind string, raised bool) {
	SetFlag(h.m.Server.Alarms.WithLabelValues(member.String(), kind), raised)
}

// AuthRevision sets the revision of the auth store, which holds users and roles.
func (h ServerHooks) AuthRevision(revision uint64) { h.m.Server.AuthRevision.Set(float64(revision)) }

// QuotaWarning sets the percentage of the space quota that triggered the last warning.
func (h ServerHooks) QuotaWarning(percent int) { h.m.Server.QuotaWarning.Set(float64(percent)) }

// HealthReported counts a response to /health.
func (m *Metrics) HealthReported(healthy bool) {
	if healthy {
		m.Server.HealthSuccess.Inc()
	} else {
		m.Server.HealthFailures.Inc()
	}
}

// HealthChecked records the result of one health check. The kind is "livez" or "readyz".
func (m *Metrics) HealthChecked(kind, name string, ok bool) {
	status := "error"
	if ok {
		status = "success"
	}
	SetFlag(m.Server.healthcheck.WithLabelValues(kind, name), ok)
	m.Server.healthchecks.WithLabelValues(kind, name, status).Inc()
}

// Problem records whether the member has a problem of the given kind. Unknown kinds are ignored.
func (h ServerHooks) Problem(kind string, present bool) {
	if g, ok := h.m.Server.problems[kind]; ok {
		SetFlag(g, present)
	}
}

// Syncs returns the number and total duration of the syncs that WALSynced has recorded.
func (h ServerHooks) Syncs() (n uint64, took time.Duration) {
	var now dto.Metric
	if err := h.m.Disk.WALFsync.Write(&now); err != nil {
		panic(err) // cannot fail
	}
	return now.GetHistogram().GetSampleCount(), time.Duration(now.GetHistogram().GetSampleSum() * float64(time.Second))
}

// CertificateEnds records when this member's certificate for the given endpoint ("client" or "peer") expires.
func (m *Metrics) CertificateEnds(endpoint string, at time.Time) {
	m.Server.certificateEnds.WithLabelValues(endpoint).Set(float64(at.Unix()))
}

// TLSReloadFailures counts TLS files of the given endpoint ("client" or "peer") that could not be reloaded.
func (m *Metrics) TLSReloadFailures(endpoint string, n int) {
	m.Server.tlsReloadFailures.WithLabelValues(endpoint).Add(float64(n))
}

// WALWritten records a write to the raft log.
func (m *Metrics) WALWritten(bytes int, took time.Duration) {
	m.Disk.WALWriteBytes.Add(float64(bytes))
	m.Disk.WALWrite.Observe(took.Seconds())
}

// WALSynced records one sync of the raft log.
func (m *Metrics) WALSynced(took time.Duration) {
	m.Disk.WALFsync.Observe(took.Seconds())
	m.latencies.syncs.Observe(took)
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// PromoteSucceeded counts a learner that became a voter.
func (h ServerHooks) PromoteSucceeded() { h.m.Server.LearnerPromoteSuccesses.Inc() }

// PromoteFailed counts a rejected promotion.
func (h ServerHooks) PromoteFailed(reason string) {
	const maxReasonBytes = 256
	h.m.Server.LearnerPromoteFailures.WithLabelValues(h.m.promoteReasons.value(reason, maxReasonBytes)).Inc()
}

// ClusterVersion sets the cluster version, "major.minor".
func (h ServerHooks) ClusterVersion(before, now string) { h.m.SetClusterVersion(before, now) }

// SnapshotApplying records whether a received snapshot is being installed.
func (h ServerHooks) SnapshotApplying(underWay bool) {
	SetFlag(h.m.Server.SnapshotApplyInProgress, underWay)
}

// HeartbeatLate counts a heartbeat that this leader sent late.
func (h ServerHooks) HeartbeatLate() { h.m.Server.HeartbeatSendFailures.Inc() }
