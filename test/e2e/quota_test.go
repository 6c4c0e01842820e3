package e2e

import (
	"errors"
	"net/http"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestQuota fills a member up to its quota, and recovers as documented: compact, defragment, disarm
// the alarm.
func TestQuota(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t, "--quota-backend-bytes=8388608")
	ctx, cli := testContext(t), m.client()
	lease := must(cli.Grant(ctx, 1000))(t).ID
	must(cli.Put(ctx, "leased", "1", clientv3.WithLease(lease)))(t)
	must(cli.Put(ctx, "victim", "1"))(t)
	value := strings.Repeat("x", 200_000)
	n := 0
	for ; n < 100; n++ {
		if _, err := cli.Put(ctx, "big", value); err != nil {
			if !errors.Is(err, rpctypes.ErrNoSpace) {
				t.Fatal(err)
			}
			break
		}
	}
	if n < 30 || n > 42 {
		t.Errorf("the quota of 8 MiB was reached after %d values of 200 kB", n)
	}
	rejected := func(when string) {
		t.Helper()
		if _, err := cli.Put(ctx, "small", "1"); !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("%s: Put() = %v, want ErrNoSpace", when, err)
		}
		if _, err := cli.Txn(ctx).Then(clientv3.OpPut("small", "1")).Commit(); !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("%s: Txn() = %v, want ErrNoSpace", when, err)
		}
		if _, err := cli.Grant(ctx, 10); !errors.Is(err, rpctypes.ErrNoSpace) {
			t.Errorf("%s: Grant() = %v, want ErrNoSpace", when, err)
		}
	}
	rejected("full")
	list := must(cli.AlarmList(ctx))(t).Alarms
	if len(list) != 1 || list[0].Alarm != pb.AlarmType_NOSPACE {
		t.Errorf("AlarmList() = %v, want one NOSPACE alarm", list)
	}
	if code, body := m.get(
		"/health",
	); code != http.StatusServiceUnavailable ||
		body != `{"health":"false","reason":"ALARM NOSPACE"}`+"\n" {
		t.Errorf("GET /health = %d %q, want 503 with the reason ALARM NOSPACE", code, body)
	}
	if code, _ := m.get("/readyz"); code != http.StatusOK {
		t.Errorf("/readyz: %d, but a member with this alarm is still ready", code)
	}

	// The alarm is part of the replicated state.
	m.kill()
	m.start()
	rejected("restarted")

	// Reads and requests that free space still work.
	if d := must(cli.Delete(ctx, "victim"))(t); d.Deleted != 1 {
		t.Errorf("Delete(victim) = %v, want 1 key deleted", d)
	}
	if x := must(
		cli.Txn(ctx).Then(clientv3.OpDelete("victim"), clientv3.OpGet("big")).Commit(),
	)(
		t,
	); len(
		x.Responses[1].GetResponseRange().Kvs,
	) != 1 {
		t.Errorf("Txn() without puts = %v, want one key from its range", x)
	}
	must(cli.KeepAliveOnce(ctx, lease))(t)
	r := must(cli.Revoke(ctx, lease))(t)
	must(cli.Compact(ctx, r.Header.Revision, clientv3.WithCompactPhysical()))(t)
	must(cli.Defragment(ctx, m.clientURL()))(t)
	if s := must(
		cli.Status(ctx, m.clientURL()),
	)(
		t,
	); s.DbSize > 2_000_000 || len(s.Errors) != 1 ||
		!strings.Contains(s.Errors[0], "NOSPACE") {
		t.Errorf("after compaction and defragmentation: %d bytes, errors %q", s.DbSize, s.Errors)
	}
	rejected("not disarmed")
	must(cli.AlarmDisarm(ctx, &clientv3.AlarmMember{}))(t)
	must(cli.Put(ctx, "small", "1"))(t)
	if code, _ := m.get("/health"); code != http.StatusOK {
		t.Errorf("GET /health after the alarm = %d, want 200", code)
	}
	if r := must(cli.Get(ctx, "big"))(t); string(r.Kvs[0].Value) != value || r.Kvs[0].Version != int64(n) {
		t.Errorf("the big value: %d bytes, version %d, want version %d", len(r.Kvs[0].Value), r.Kvs[0].Version, n)
	}
}
