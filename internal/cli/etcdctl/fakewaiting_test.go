package etcdctl

import (
	"context"

	keelsonv1 "keelson/api/keelson/v1"
)

func (o *fakeOperations) Admission(
	_ context.Context,
	r *keelsonv1.AdmissionRequest,
) (*keelsonv1.AdmissionResponse, error) {
	o.fake.note("Admission", r)
	return &keelsonv1.AdmissionResponse{
		MemberId: fakeMember, MemberName: "m1", FairQueueing: true, Seconds: 60,
		Lanes: []*keelsonv1.AdmissionLane{{Name: "vital"}, {Name: "normal"}, {Name: "bulk", Queued: 41}},
		Clients: []*keelsonv1.AdmissionClient{
			{
				Name:      "backup@10.0.7.12",
				CostUs:    100,
				Queued:    41,
				WaitP50Us: 204_800,
				WaitP99Us: 6_553_600,
				Refused:   12,
				Refusals: []*keelsonv1.Refusal{
					{UnixMs: 1_772_323_200_000, Request: "Range /registry/pods/", CostUs: 5010, Text: "waited 5s in the bulk lane"},
				},
			},
			{Name: "apiserver@10.0.0.1", CostUs: 900, WaitP99Us: 400},
		},
		Limits: []*keelsonv1.Limit{
			{Name: "jobs", Match: "prefix=/jobs/", RequestsPerSecond: 500, MaxSizeBytes: 2e9, SizeBytes: 3e8, Refused: 7},
			{Name: "batch", Match: "user=batch-*", WrittenBytesPerSecond: 5e6, MaxWatchers: 2000, Watchers: 3, Priority: "bulk"},
		},
		LimitsError: "line 4: priority: expected vital, normal or bulk",
	}, nil
}
