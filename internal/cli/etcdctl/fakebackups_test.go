package etcdctl

import (
	"context"
	"time"

	keelsonv1 "keelson/api/keelson/v1"
)

func (*fakeOperations) BackupStatus(
	context.Context,
	*keelsonv1.BackupStatusRequest,
) (*keelsonv1.BackupStatusResponse, error) {
	now := frozenClock{}.Now()
	at := func(d time.Duration) int64 { return now.Add(d).UnixMilli() }
	return &keelsonv1.BackupStatusResponse{
		MemberId:     fakeMember,
		OnDuty:       true,
		Url:          "s3://backups/prod-etcd",
		Recipients:   1,
		BaseRevision: 31662,
		BaseUnixMs:   at(-time.Hour),
		BaseBytes:    4_100_000,
		Verified:     []string{"upload", "content", "members"},
		EqualMembers: 3,
		Members:      3,
		LogRevision:  48120,
		LogUnixMs:    at(-9 * time.Second),
		OldestUnixMs: at(-7 * 24 * time.Hour),
		Gaps: []*keelsonv1.BackupGap{
			{FromUnixMs: at(-50 * time.Hour), ToUnixMs: at(-49 * time.Hour)},
		},
		NextBaseUnixMs: at(23 * time.Hour),
		Generation:     "5f3a9c1e7b2d4086",
		Latest:         "5f3a9c1e7b2d4086:48120@51007",
		Problems:       []string{"the last backup failed: the bucket is not reachable"},
		Notes:          []string{"the latest state can still be restored"},
		Error:          "the bucket is not reachable",
		PinnedBytes:    5_000_000,
	}, nil
}

func (*fakeOperations) BackupNow(
	_ context.Context,
	r *keelsonv1.BackupNowRequest,
) (*keelsonv1.BackupNowResponse, error) {
	if !r.Wait {
		return &keelsonv1.BackupNowResponse{MemberId: fakeMember}, nil
	}
	return &keelsonv1.BackupNowResponse{MemberId: fakeMember, Revision: 48121, Bytes: 4_200_000}, nil
}

func (*fakeOperations) BackupCheck(
	context.Context,
	*keelsonv1.BackupCheckRequest,
) (*keelsonv1.BackupCheckResponse, error) {
	status := &keelsonv1.BackupStatusResponse{Generation: "5f3a9c1e7b2d4086", Latest: "5f3a9c1e7b2d4086:48120@51007"}
	return &keelsonv1.BackupCheckResponse{MemberId: fakeMember, Url: "s3://backups/prod-etcd", Status: status}, nil
}
