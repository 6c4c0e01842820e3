package app

import (
	"sync"

	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// followCondition returns the function that applies a change of the member's condition to its
// clients. It must be called from one goroutine at a time.
//
// When the member withdraws from service, it closes all connections, and the listeners reject new gRPC
// connections. Returning errors would not be enough, because etcd's clients spread their calls over all
// connected endpoints and do not retry writes. Closing the connections also ends watches, keepalive streams
// and lock waits, just as when etcd exits. The calls of JSON clients are ended too.
func (n *Node) followCondition() func() {
	wasWithdrawn := false
	return func() {
		n.health.update()
		withdrawn := n.member.Server.Health.Withdrawn()
		if withdrawn && !wasWithdrawn {
			n.grpc.Disconnect()
			if g := n.gateway.Load(); g != nil {
				g.EndCalls()
			}
		}
		wasWithdrawn = withdrawn
	}
}

// grpcHealth is the gRPC health service. It reports NOT_SERVING while the member cannot do its job,
// and during defragmentations registered with addDefragmentations.
type grpcHealth struct {
	*health.Server
	unfit func() string

	mu               sync.Mutex
	defragmentations int
}

func newGRPCHealth(unfit func() string) *grpcHealth {
	return &grpcHealth{Server: health.NewServer(), unfit: unfit}
}

func (h *grpcHealth) addDefragmentations(n int) {
	h.mu.Lock()
	h.defragmentations += n
	h.mu.Unlock()
	h.update()
}

func (h *grpcHealth) update() {
	h.mu.Lock()
	defer h.mu.Unlock()
	status := healthpb.HealthCheckResponse_SERVING
	if h.defragmentations > 0 || h.unfit() != "" {
		status = healthpb.HealthCheckResponse_NOT_SERVING
	}
	h.SetServingStatus("", status)
}
