package server

import (
	"fmt"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/wire"
	"keelson/internal/state/alarm"
)

func (f *fixture) usageOf(r *keelsonv1.UsageRequest) *keelsonv1.UsageResponse {
	f.t.Helper()
	a, err := f.Operations.Usage(f.t.Context(), r)
	must(f.t, err)
	return a
}

// TestUsage checks that the response has the store's sizes, is cached for 10 s, and is available when the
// member is full.
func TestUsage(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { c.QuotaBytes = 1 << 30 })
	for i := range 10 {
		must(t, f.put(&pb.PutRequest{Key: fmt.Appendf(nil, "a/%d", i%5), Value: make([]byte, 100)}))
	}
	_, err := f.Propose(
		t.Context(),
		wire.KindAlarm,
		&pb.AlarmRequest{MemberID: ownID, Action: pb.AlarmRequest_ACTIVATE, Alarm: pb.AlarmType(alarm.NoSpace)},
	)
	must(t, err)
	a := f.usageOf(&keelsonv1.UsageRequest{})
	if g := a.Groups[0]; len(a.Groups) != 1 || g.Name != "a/" || g.Keys != 5 || g.Versions != 10 || g.LiveBytes < 500 ||
		g.HistoryBytes < 500 {
		t.Errorf("groups = %v, want only a/ with 5 keys, 10 versions and 500+ bytes each of live data and history",
			a.Groups)
	}
	if sum := a.Total.LiveBytes + a.Total.HistoryBytes; sum > a.DbSizeInUse || sum < a.DbSizeInUse-100 ||
		a.Revision != 11 ||
		a.MemberId != ownID ||
		a.DbSizeQuota != 1<<30 {
		t.Errorf("usage = %v, want totals close to the size in use, revision 11, this member's ID and a 1 GiB quota",
			a)
	}
	if f.usageOf(&keelsonv1.UsageRequest{}) != a {
		t.Error("an identical request did not get the cached response")
	}
	if f.usageOf(&keelsonv1.UsageRequest{Depth: 2}) == a {
		t.Error("a different request got the cached response")
	}
	a = f.usageOf(&keelsonv1.UsageRequest{})
	if b := f.usageOf(&keelsonv1.UsageRequest{Fresh: true}); a == b {
		t.Error("a request with Fresh got the cached response")
	}
	a = f.usageOf(&keelsonv1.UsageRequest{})
	f.clock.Advance(10 * time.Second)
	if f.usageOf(&keelsonv1.UsageRequest{}) == a {
		t.Error("the cached response was reused after 10 s")
	}
}
