package rpc

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"keelson/internal/config"
)

// maintenanceService implements those methods of etcdserverpb.Maintenance that do more than forward the call
// to the server.
type maintenanceService struct {
	maintenance Maintenance
	health      Health
}

// status adds Keelson's version and the current problems as trailers, which etcd's clients ignore.
func (s *maintenanceService) status(ctx context.Context, r *pb.StatusRequest) (*pb.StatusResponse, error) {
	res, err := s.maintenance.Status(ctx, r)
	if err == nil {
		more := metadata.Pairs(config.VersionHeader, config.KeelsonVersion)
		for _, p := range s.health.Problems() {
			more.Append(config.ProblemTrailer, p.Text)
		}
		_ = grpc.SetTrailer(ctx, more) // calls inside the process have no trailers
	}
	return res, err
}

func (s *maintenanceService) snapshot(r *pb.SnapshotRequest, ss grpc.ServerStream) error {
	return s.maintenance.Snapshot(ss.Context(), r, func(m *pb.SnapshotResponse) error { return ss.SendMsg(m) })
}
