package etcdctl

import (
	"context"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/telemetry/traffic/report"
)

func (o *fakeOperations) Top(_ context.Context, r *keelsonv1.TopRequest) (*keelsonv1.TopResponse, error) {
	o.fake.note("Top", r)
	apiserver := &keelsonv1.Work{
		Name:         "kube-apiserver-etcd-client@10.0.0.1",
		Puts:         18_600,
		Txns:         24_120,
		Gets:         5760,
		Leases:       5820,
		Requests:     54_300,
		WrittenBytes: 72_000_000,
		ReadBytes:    126_000_000,
		CpuUs:        900_000,
		Slow:         3,
		Watchers:     1371,
	}
	backup := &keelsonv1.Work{
		Name:      "backup@10.0.7.12",
		Lists:     2,
		Requests:  2,
		ReadBytes: 177_000_000,
		CpuUs:     1_100_000,
		Slow:      2,
	}
	a := &keelsonv1.TopResponse{
		MemberId:   fakeMember,
		MemberName: "m1",
		Leader:     true,
		Seconds:    60,
		Clients:    []*keelsonv1.Work{apiserver, backup},
		Groups: []*keelsonv1.Work{
			{Name: "leases", Requests: 40_000, WrittenBytes: 24_000_000, ReadBytes: 24_000_000, CpuUs: 800_000},
			{Name: "configmaps", Requests: 5800, WrittenBytes: 30_000_000, ReadBytes: 180_000_000, CpuUs: 1_150_000},
		},
		Keys: []*keelsonv1.Work{
			{Name: "/registry/leases/kube-system/leader", Requests: 9600, WrittenBytes: 18_000_000, CpuUs: 160_000},
		},
	}
	a.Total = report.Sum([]*keelsonv1.TopResponse{{Total: apiserver}, {Total: backup}}).Total
	return a, nil
}

func (o *fakeOperations) Slow(_ context.Context, r *keelsonv1.SlowRequest) (*keelsonv1.SlowResponse, error) {
	o.fake.note("Slow", r)
	if o.off {
		return &keelsonv1.SlowResponse{}, nil
	}
	now := frozenClock{}.Now().UnixMilli()
	return &keelsonv1.SlowResponse{MemberId: fakeMember, MemberName: "m1", Requests: []*keelsonv1.SlowCall{
		{
			UnixMs:        now,
			TookUs:        1_412_000,
			Keys:          52_600,
			ReadingUs:     212_000,
			SendingUs:     1_200_000,
			Client:        "backup@10.0.7.12",
			Request:       "list /registry/configmaps/ (no limit)",
			ResponseBytes: 88_300_000,
		},
		{
			UnixMs:       now - 5116,
			TookUs:       640_000,
			Keys:         1,
			SyncingUs:    610_000,
			RaftUs:       30_000,
			Client:       "kube-apiserver-etcd-client@10.0.0.1",
			Request:      "txn /registry/leases/kube-node-lease/n17",
			RequestBytes: 374,
		},
	}}, nil
}
