package observability

import (
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
)

// TestPeerHooks checks that each event updates the same series as in etcd, with member IDs in hexadecimal.
func TestPeerHooks(t *testing.T) {
	m, _ := newTestMetrics(false)
	h := m.PeerHooks(0xabc)
	h.PeerActive(0xdef, true)
	h.PeerActive(0xdef, false)
	h.PeerActive(0x2, true)
	h.KnownPeers([]base.MemberID{0xabc, 0xdef}, []base.MemberID{0x1})
	h.BytesSent(0xdef, 7)
	h.SendFailed(0xdef)
	h.BytesReceived(0xdef, 9)
	h.ReceiveFailed(0xdef)
	h.RoundTrip(0xdef, time.Millisecond)
	h.SnapshotSending(0xdef, 1)
	h.SnapshotSent(0xdef, time.Second, true)
	h.SnapshotSent(0xdef, time.Second, false)
	h.SnapshotReceiving(0xdef, 1)
	h.SnapshotReceived(0xdef, time.Second, true)
	h.SnapshotReceived(0xdef, time.Second, false)
	text := scrape(t, m, func() {})
	for _, want := range []string{
		`etcd_network_active_peers{Local="abc",Remote="def"} 0`,
		`etcd_network_active_peers{Local="abc",Remote="2"} 1`,
		`etcd_network_disconnected_peers_total{Local="abc",Remote="def"} 1`,
		`etcd_network_known_peers{Local="abc",Remote="abc"} 1`,
		`etcd_network_known_peers{Local="abc",Remote="def"} 1`,
		`etcd_network_known_peers{Local="abc",Remote="1"} 0`,
		`etcd_network_peer_sent_bytes_total{To="def"} 7`,
		`etcd_network_peer_sent_failures_total{To="def"} 1`,
		`etcd_network_peer_received_bytes_total{From="def"} 9`,
		`etcd_network_peer_received_failures_total{From="def"} 1`,
		`etcd_network_peer_round_trip_time_seconds_count{To="def"} 1`,
		`etcd_network_snapshot_send_inflights_total{To="def"} 1`,
		`etcd_network_snapshot_send_success{To="def"} 1`,
		`etcd_network_snapshot_send_failures{To="def"} 1`,
		`etcd_network_snapshot_send_total_duration_seconds_count{To="def"} 1`,
		`etcd_network_snapshot_receive_inflights_total{From="def"} 1`,
		`etcd_network_snapshot_receive_success{From="def"} 1`,
		`etcd_network_snapshot_receive_failures{From="def"} 1`,
		`etcd_network_snapshot_receive_total_duration_seconds_count{From="def"} 1`,
	} {
		if !strings.Contains(text, want+"\n") {
			t.Errorf("there is no line %s", want)
		}
	}
}
