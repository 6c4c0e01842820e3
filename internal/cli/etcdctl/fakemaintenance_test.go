package etcdctl

import (
	"context"
	"crypto/sha256"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

func (f *fakeServer) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if f.keelson != "" {
		if err := grpc.SetTrailer(
			ctx,
			metadata.Pairs(
				"x-keelson-version",
				f.keelson,
				"x-keelson-trouble-bin",
				"more",
				"x-keelson-trouble-bin",
				"m\u00fcde",
			),
		); err != nil {
			return nil, err
		}
	}
	return &pb.StatusResponse{
		Header: fakeHeader(85), Version: "3.7.1", DbSize: 344064, Leader: fakeMember, RaftIndex: 149, RaftTerm: 2,
		RaftAppliedIndex: 148, DbSizeInUse: 131072, StorageVersion: "3.7.0", DbSizeQuota: 2147483648,
		Errors:        []string{"memberID:5 alarm:NOSPACE", "more"},
		DowngradeInfo: &pb.DowngradeInfo{Enabled: true, TargetVersion: "3.6.0"},
	}, nil
}

// HashKV rejects revisions above 100.
func (f *fakeServer) HashKV(_ context.Context, r *pb.HashKVRequest) (*pb.HashKVResponse, error) {
	f.note("HashKV", r)
	if r.Revision > 100 {
		return nil, rpctypes.ErrGRPCFutureRev
	}
	return &pb.HashKVResponse{Header: fakeHeader(85), Hash: 256635974, CompactRevision: 13, HashRevision: 85}, nil
}

func (f *fakeServer) Alarm(_ context.Context, r *pb.AlarmRequest) (*pb.AlarmResponse, error) {
	f.note("Alarm", r)
	alarms := []*pb.AlarmMember{
		{MemberID: fakeMember, Alarm: pb.AlarmType_NOSPACE},
		{MemberID: 5, Alarm: pb.AlarmType_CORRUPT},
	}
	if r.Action == pb.AlarmRequest_DEACTIVATE {
		alarms = []*pb.AlarmMember{{MemberID: r.MemberID, Alarm: r.Alarm}}
	}
	return &pb.AlarmResponse{Header: fakeHeader(86), Alarms: alarms}, nil
}

func (f *fakeServer) Defragment(context.Context, *pb.DefragmentRequest) (*pb.DefragmentResponse, error) {
	return &pb.DefragmentResponse{Header: fakeHeader(86)}, nil
}

func (f *fakeServer) MoveLeader(_ context.Context, r *pb.MoveLeaderRequest) (*pb.MoveLeaderResponse, error) {
	f.note("MoveLeader", r)
	if r.TargetID == 5 {
		return nil, rpctypes.ErrGRPCBadLeaderTransferee
	}
	return &pb.MoveLeaderResponse{}, nil
}

// Downgrade accepts one older version.
func (f *fakeServer) Downgrade(_ context.Context, r *pb.DowngradeRequest) (*pb.DowngradeResponse, error) {
	f.note("Downgrade", r)
	if r.Action != pb.DowngradeRequest_CANCEL && r.Version != "3.6" {
		return nil, rpctypes.ErrGRPCInvalidDowngradeTargetVersion
	}
	return &pb.DowngradeResponse{Header: fakeHeader(93), Version: "3.7"}, nil
}

func (f *fakeServer) Snapshot(_ *pb.SnapshotRequest, s pb.Maintenance_SnapshotServer) error {
	blob := []byte(strings.Repeat("database", 64)) // one sector
	sum := sha256.Sum256(blob)
	if err := s.Send(
		&pb.SnapshotResponse{Header: fakeHeader(86), RemainingBytes: 32, Blob: blob, Version: "3.7.0"},
	); err != nil {
		return err
	}
	return s.Send(&pb.SnapshotResponse{Header: fakeHeader(86), Blob: sum[:], Version: "3.7.0"})
}
