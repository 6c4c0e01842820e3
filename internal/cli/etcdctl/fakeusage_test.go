package etcdctl

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
)

func (o *fakeOperations) Usage(_ context.Context, r *keelsonv1.UsageRequest) (*keelsonv1.UsageResponse, error) {
	if o.etcd {
		return nil, status.Error(codes.Unimplemented, "unknown service keelson.v1.Operations")
	}
	o.fake.note("Usage", r)
	a := &keelsonv1.UsageResponse{
		MemberId:        fakeMember,
		MemberName:      "m2",
		Revision:        48120,
		CompactRevision: 31618,
		CompactUnixMs:   frozenClock{}.Now().Add(-5 * time.Minute).UnixMilli(),
		DbSize:          41_000_000,
		DbSizeInUse:     25_300_000,
		DbSizeQuota:     2_147_483_648,
		TookUs:          4120,
		Total: &keelsonv1.UsageGroup{
			Keys:         5907,
			LiveBytes:    17_700_000,
			HistoryBytes: 7_600_000,
			Versions:     24669,
			LargestBytes: 1_047_850,
		},
	}
	switch {
	case r.LargestKeys > 0:
		a.Groups = []*keelsonv1.UsageGroup{
			{Name: "/registry/configmaps/shop/big-00", Keys: 1, LiveBytes: 1_047_850, Versions: 1, LargestBytes: 1_047_850},
			{Name: `"\x1b[2J"`, HistoryBytes: 99, Versions: 2},
		}
	case len(r.Prefix) > 0:
		a.Groups = []*keelsonv1.UsageGroup{
			{Name: string(r.Prefix) + "a/", Keys: 2, LiveBytes: 90, Versions: 2, LargestBytes: 45},
		}
	default:
		a.Groups = []*keelsonv1.UsageGroup{
			{
				Name:         "configmaps",
				Kind:         true,
				Keys:         5447,
				LiveBytes:    17_500_000,
				HistoryBytes: 4_100_000,
				Versions:     7595,
				LargestBytes: 1_047_850,
			},
			{Name: "leases", Kind: true, Keys: 32, LiveBytes: 6500, HistoryBytes: 3_400_000, Versions: 16420, LargestBytes: 374},
			{
				Name:         "apiregistration.k8s.io/apiservices",
				Kind:         true,
				Keys:         21,
				LiveBytes:    20_000,
				Versions:     21,
				LargestBytes: 1000,
			},
			{Name: "compact_rev_key", Keys: 1, LiveBytes: 60, Versions: 1, LargestBytes: 60},
		}
	}
	return a, nil
}
