package app

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"keelson/internal/frontend/rpc"
)

// defragAtStart defragments in the background if that would free at least the configured threshold. Unlike
// etcd, the member serves in the meantime, because defragmentation does not block requests.
func (m *Member) defragAtStart() {
	threshold := int64(m.cfg.Storage.BootstrapDefragMB) << 20
	if threshold <= 0 {
		return
	}
	st := m.Server.Log().Stats()
	fields := []zap.Field{
		zap.Int64("current-db-size-bytes", st.Bytes),
		zap.Int64("current-db-size-in-use-bytes", st.LiveBytes),
		zap.Int64("bootstrap-defrag-threshold-bytes", threshold),
	}
	if st.Bytes-st.LiveBytes < threshold {
		m.out.Logger.Info("Skipping defragmentation", fields...)
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	m.background.Go(func() {
		<-m.stopping
		cancel()
	})
	m.background.Go(func() {
		if err := m.Server.Space.Defragment(ctx); err != nil {
			m.out.Logger.Warn("failed to defragment", append(fields, zap.Error(err))...)
		}
	})
}

// notServingWhileDefragmenting reports NOT_SERVING to load balancers during a defragmentation (the
// feature gate StopGRPCServiceOnDefrag). Requests are still served.
type notServingWhileDefragmenting struct {
	rpc.Maintenance
	health *grpcHealth
}

func (a notServingWhileDefragmenting) Defragment(
	ctx context.Context,
	r *pb.DefragmentRequest,
) (*pb.DefragmentResponse, error) {
	a.health.addDefragmentations(1)
	defer a.health.addDefragmentations(-1)
	return a.Maintenance.Defragment(ctx, r)
}
