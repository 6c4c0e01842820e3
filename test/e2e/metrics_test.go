package e2e

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// startThree starts a three-member cluster without TLS. Every member gets the extra flags.
func startThree(t *testing.T, extra ...string) []*member {
	t.Helper()
	members := make([]*member, 3)
	var initial []string
	for i := range members {
		members[i] = newMember(t, filepath.Join(t.TempDir(), "data"))
		initial = append(initial, fmt.Sprintf("m%d=http://%s", i, members[i].peerAddr))
	}
	for i, m := range members {
		m.args = append([]string{fmt.Sprintf("--name=m%d", i), "--initial-cluster=" + strings.Join(initial, ",")}, extra...)
		m.launch()
	}
	for i, m := range members {
		if !m.awaitReady() {
			t.Fatalf("m%d did not start:\n%s", i, m.Log.Tail(20))
		}
	}
	return members
}

// sample holds the sum of all series of a metric, and the number of those series.
type sample struct {
	series int
	sum    float64
}

// samples holds a member's metrics by name. A histogram appears under three names, ending in _bucket, _sum and
// _count.
type samples map[string]sample

func (m *member) metrics() samples {
	m.t.Helper()
	code, body := m.get("/metrics")
	if code != 200 {
		m.t.Fatalf("GET /metrics = %d, want 200", code)
	}
	all := samples{}
	for line := range strings.Lines(body) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		at := strings.LastIndexByte(line, ' ')
		v, err := strconv.ParseFloat(line[at+1:], 64)
		if err != nil {
			m.t.Fatalf("parsing the metric line %q: %v", line, err)
		}
		name, _, _ := strings.Cut(line[:at], "{")
		s := all[name]
		all[name] = sample{s.series + 1, s.sum + v}
	}
	return all
}

// facts reads a list from a file and returns the words of each line.
func facts(t *testing.T, file string) (lines [][]string) {
	t.Helper()
	f, err := os.Open(file)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for s := bufio.NewScanner(f); s.Scan(); {
		if words := strings.Fields(s.Text()); len(words) > 0 && words[0] != "#" {
			lines = append(lines, words)
		}
	}
	return lines
}

// unmoved returns the metrics that may stay 0 in this test, with the reason.
func unmoved() map[string]string {
	all := map[string]string{}
	for reason, names := range map[string]string{
		"nothing fails": "etcd_server_heartbeat_send_failures_total etcd_server_slow_apply_total etcd_server_slow_read_indexes_total " +
			"etcd_server_read_indexes_failed_total etcd_server_proposals_failed_total etcd_server_health_failures etcd_network_server_stream_failures_total " +
			"etcd_network_peer_received_failures_total etcd_network_snapshot_send_failures etcd_network_snapshot_receive_failures",
		"not 0 only for a moment": "etcd_server_snapshot_apply_in_progress_total etcd_server_proposals_pending etcd_disk_defrag_inflight " +
			"etcd_network_snapshot_send_inflights_total etcd_network_snapshot_receive_inflights_total " +
			"etcd_debugging_mvcc_slow_watcher_total etcd_debugging_mvcc_pending_events_total",
		"there is no learner": "etcd_server_is_learner etcd_server_learner_promote_successes",
		"Keelson's read views delay nothing, so they are not counted": "etcd_mvcc_db_open_read_transactions",
		"parts of etcd that Keelson does not have": "etcd_debugging_disk_backend_commit_rebalance_duration_seconds etcd_debugging_disk_backend_commit_spill_duration_seconds " +
			"etcd_debugging_disk_backend_commit_write_duration_seconds etcd_debugging_store_reads_total etcd_debugging_store_writes_total " +
			"etcd_debugging_store_expires_total etcd_debugging_store_watch_requests_total etcd_debugging_store_watchers etcd_grpc_proxy_watchers_coalescing_total " +
			"etcd_grpc_proxy_events_coalescing_total etcd_grpc_proxy_cache_keys_total etcd_grpc_proxy_cache_hits_total etcd_grpc_proxy_cache_misses_total",
		"authentication is off":  "etcd_debugging_auth_revision",
		"the alarm is disarmed":  "etcd_debugging_server_alarms",
		"depends on the machine": "process_cpu_seconds_total process_virtual_memory_max_bytes",
	} {
		for _, name := range strings.Fields(names) {
			all[name] = reason
		}
	}
	return all
}

// TestMetricsOfCluster checks that after traffic on three members, every etcd metric exists, and that
// each metric that should change has changed on at least one member.
func TestMetricsOfCluster(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	members := startThree(t, "--metrics=extensive", "--snapshot-count=20", "--snapshot-catchup-entries=5")
	for _, m := range members {
		idle := m.metrics()
		for _, f := range facts(t, "../../internal/telemetry/observability/testdata/metrics.txt") {
			name := f[1]
			if f[0] == "H" || f[0] == "S" {
				name += "_count"
			}
			if _, there := idle[name]; !there && len(f) < 3 && !strings.HasPrefix(f[1], "etcd_debugging_store_") {
				t.Errorf("%s is not there from the start", name)
			}
		}
	}
	counted := []samples{traffic(t, members)}
	var after []samples
	for _, m := range members {
		after = append(after, m.metrics())
	}
	counted = append(counted, after...)
	why := unmoved()
	for _, f := range facts(t, "../../internal/telemetry/observability/testdata/metrics.txt") {
		name := f[1]
		if f[0] == "H" || f[0] == "S" {
			name += "_count"
		}
		var total sample
		for _, s := range counted {
			total.series, total.sum = total.series+s[name].series, total.sum+s[name].sum
		}
		_, excused := why[f[1]]
		switch {
		case excused:
		case total.series == 0:
			t.Errorf("%s is on no member after traffic", name)
		case total.sum == 0:
			t.Errorf("%s did not move on any member", name)
		}
	}
	for _, f := range facts(t, "testdata/mixin-metrics.txt") {
		for i, s := range after {
			if s[f[0]].series == 0 && !strings.HasPrefix(f[0], "etcd_network_peer_sent_failures") {
				t.Errorf("m%d has no %s, which dashboards and alerts ask for", i, f[0])
			}
		}
	}
}

// traffic exercises everything that the metrics count. It also kills one member, and returns that
// member's metrics from before the kill.
func traffic(t *testing.T, members []*member) (lost samples) {
	t.Helper()
	ctx := testContext(t)
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	first := members[0].client()
	events := first.Watch(ctx, "k", clientv3.WithPrefix())
	for i := range 30 {
		_, err := first.Put(ctx, fmt.Sprintf("k%d", i%7), "v")
		ok(err)
	}
	for n := 0; n < 30; {
		n += len((<-events).Events)
	}
	ok(first.RequestProgress(ctx))
	<-events
	_, err := first.Get(ctx, "k", clientv3.WithPrefix())
	ok(err)
	_, err = first.Delete(ctx, "k0")
	ok(err)
	_, err = first.Txn(
		ctx,
	).If(clientv3.Compare(clientv3.Version("k1"), ">", 0)).Then(
		clientv3.OpPut("k1", "w"),
		clientv3.OpGet("k2"),
	).Commit()
	ok(err)
	leases(ctx, t, first)
	maintenance(ctx, t, members)
	lost = members[2].metrics()
	changes(ctx, t, members)
	for _, path := range []string{"/health", "/livez", "/readyz"} {
		if code, body := members[0].get(path); code != 200 {
			t.Errorf("GET %s: got %d %s, want 200", path, code, body)
		}
	}
	return lost
}

// leases grants, renews and revokes leases, and lets one expire.
func leases(ctx context.Context, t *testing.T, c *clientv3.Client) {
	t.Helper()
	l, err := c.Grant(ctx, 60)
	if err == nil {
		_, err = c.KeepAliveOnce(ctx, l.ID)
	}
	if err == nil {
		_, err = c.Revoke(ctx, l.ID)
	}
	if err == nil {
		l, err = c.Grant(ctx, 1)
	}
	if err != nil {
		t.Fatal(err)
	}
	eventually(t, "a lease expires", func() bool {
		r, err := c.TimeToLive(ctx, l.ID)
		return err == nil && r.TTL == -1
	})
}

// maintenance makes the maintenance calls on each member: compaction, defragmentation, hashes,
// snapshots, alarms.
func maintenance(ctx context.Context, t *testing.T, members []*member) {
	t.Helper()
	c := members[0].client()
	r, err := c.Get(ctx, "k1")
	if err == nil {
		_, err = c.Compact(ctx, r.Header.Revision, clientv3.WithCompactPhysical())
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range members {
		if _, err := c.Defragment(ctx, m.clientURL()); err != nil {
			t.Fatal(err)
		}
		if _, err := c.HashKV(ctx, m.clientURL(), 0); err != nil {
			t.Fatal(err)
		}
		if _, err := pb.NewMaintenanceClient(m.conn()).Hash(ctx, &pb.HashRequest{}); err != nil {
			t.Fatal(err)
		}
	}
	body, err := c.Snapshot(ctx)
	if err == nil {
		_, err = io.Copy(io.Discard, body)
	}
	if err != nil {
		t.Fatal(err)
	}
	alarms := pb.NewMaintenanceClient(members[0].conn())
	if _, err := alarms.Alarm(
		ctx,
		&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE},
	); err != nil {
		t.Fatal(err)
	}
	if s := members[0].metrics()["etcd_debugging_server_alarms"]; s.sum != 1 {
		t.Errorf("an alarm is shown as %v", s)
	}
}

// changes transfers leadership and keeps a member stopped until it needs a snapshot to catch up. After
// the restart, that member also reports an alarm that was raised in the meantime.
func changes(ctx context.Context, t *testing.T, members []*member) {
	t.Helper()
	c := members[0].client()
	members[2].kill()
	for i := range 60 {
		// The stopped member may have been the leader, in which case requests forwarded to it are lost.
		eventually(t, "a key is deleted", func() bool {
			_, err := c.Delete(ctx, fmt.Sprintf("k%d", i))
			return err == nil
		})
	}
	eventually(t, "messages to the stopped member fail", func() bool {
		return members[0].metrics()["etcd_network_peer_sent_failures_total"].sum+
			members[1].metrics()["etcd_network_peer_sent_failures_total"].sum > 0
	})
	members[2].start()
	eventually(
		t,
		"a snapshot arrives",
		func() bool { return members[2].metrics()["etcd_network_snapshot_receive_success"].sum > 0 },
	)
	eventually(
		t,
		"the alarm is shown",
		func() bool { return members[2].metrics()["etcd_debugging_server_alarms"].sum == 1 },
	)
	status := func(m *member) *clientv3.StatusResponse {
		st, err := c.Status(ctx, m.clientURL())
		if err != nil {
			t.Fatal(err)
		}
		return st
	}
	for i, m := range members {
		st := status(m)
		if st.Leader != st.Header.MemberId {
			continue
		}
		to := status(members[(i+1)%3]).Header.MemberId
		if _, err := m.client().MoveLeader(ctx, to); err != nil {
			t.Fatal(err)
		}
		break
	}
	// A voter cannot be promoted.
	if _, err := c.MemberPromote(ctx, status(members[1]).Header.MemberId); err == nil {
		t.Error("a voter was promoted")
	}
	alarms := pb.NewMaintenanceClient(members[0].conn())
	if _, err := alarms.Alarm(
		ctx,
		&pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: 1, Alarm: pb.AlarmType_NOSPACE},
	); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Put(ctx, "k", "still here"); err != nil {
		t.Fatal(err)
	}
	for _, m := range members { // they are measured only sometimes
		eventually(t, "round trips are measured", func() bool {
			return m.metrics()["etcd_network_peer_round_trip_time_seconds_count"].sum > 0
		})
	}
}
