package observability

import (
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"keelson/internal/base"
)

// PeerHooks implements the metrics interface of package rafthttp.
type PeerHooks struct {
	m              *Metrics
	local          string
	sent, received *memberCounters
}

// PeerHooks returns the hooks of m for the local member with the given ID.
func (m *Metrics) PeerHooks(local base.MemberID) PeerHooks {
	return PeerHooks{
		m: m, local: local.String(),
		sent:     &memberCounters{vec: m.Network.PeerSentBytes},
		received: &memberCounters{vec: m.Network.PeerReceivedBytes},
	}
}

// memberCounters remembers the counters of a vector whose label is a member ID. They are updated for every message,
// and looking up a label would cost several times as much as the update. It has no more entries than the vector.
type memberCounters struct {
	vec  *prometheus.CounterVec
	byID sync.Map // from base.MemberID to prometheus.Counter
}

func (c *memberCounters) add(id base.MemberID, n int) {
	counter, ok := c.byID.Load(id)
	if !ok {
		counter = c.vec.WithLabelValues(id.String())
		c.byID.Store(id, counter)
	}
	counter.(prometheus.Counter).Add(float64(n))
}

// PeerActive records whether a peer is active.
func (h PeerHooks) PeerActive(peer base.MemberID, active bool) {
	SetFlag(h.m.Network.ActivePeers.WithLabelValues(h.local, peer.String()), active)
	if !active {
		h.m.Network.DisconnectedPeers.WithLabelValues(h.local, peer.String()).Inc()
	}
}

// KnownPeers sets the gauge to 1 for the current members, including the local member, and to 0 for the members
// that are gone.
func (h PeerHooks) KnownPeers(now, gone []base.MemberID) {
	for _, id := range now {
		h.m.Network.KnownPeers.WithLabelValues(h.local, id.String()).Set(1)
	}
	for _, id := range gone {
		h.m.Network.KnownPeers.WithLabelValues(h.local, id.String()).Set(0)
	}
}

// BytesSent counts bytes written to a peer.
func (h PeerHooks) BytesSent(to base.MemberID, n int) {
	h.sent.add(to, n)
}

// SendFailed counts a message that could not be sent.
func (h PeerHooks) SendFailed(to base.MemberID) {
	h.m.Network.PeerSentFailures.WithLabelValues(to.String()).Inc()
}

// BytesReceived counts bytes read from a peer. The ID is 0 if the sender is unknown.
func (h PeerHooks) BytesReceived(from base.MemberID, n int) {
	h.received.add(from, n)
}

// ReceiveFailed counts a received message that could not be used.
func (h PeerHooks) ReceiveFailed(from base.MemberID) {
	h.m.Network.PeerReceivedFailures.WithLabelValues(from.String()).Inc()
}

// RoundTrip records a sample of the smoothed round-trip time.
func (h PeerHooks) RoundTrip(to base.MemberID, took time.Duration) {
	h.m.Network.PeerRoundTrip.WithLabelValues(to.String()).Observe(took.Seconds())
}

// SnapshotSending adds delta to the number of snapshots being sent to a peer.
func (h PeerHooks) SnapshotSending(to base.MemberID, delta int) {
	h.m.Network.SnapshotSending.WithLabelValues(to.String()).Add(float64(delta))
}

// SnapshotSent records the outcome of sending a snapshot.
func (h PeerHooks) SnapshotSent(to base.MemberID, took time.Duration, ok bool) {
	if !ok {
		h.m.Network.SnapshotSendFailures.WithLabelValues(to.String()).Inc()
		return
	}
	h.m.Network.SnapshotSent.WithLabelValues(to.String()).Inc()
	h.m.Network.SnapshotSendDuration.WithLabelValues(to.String()).Observe(took.Seconds())
}

// SnapshotReceiving adds delta to the number of snapshots being received from a peer.
func (h PeerHooks) SnapshotReceiving(from base.MemberID, delta int) {
	h.m.Network.SnapshotReceiving.WithLabelValues(from.String()).Add(float64(delta))
}

// SnapshotReceived records the outcome of receiving a snapshot.
func (h PeerHooks) SnapshotReceived(from base.MemberID, took time.Duration, ok bool) {
	if !ok {
		h.m.Network.SnapshotReceiveFailed.WithLabelValues(from.String()).Inc()
		return
	}
	h.m.Network.SnapshotReceived.WithLabelValues(from.String()).Inc()
	h.m.Network.SnapshotReceiveDuration.WithLabelValues(from.String()).Observe(took.Seconds())
}
