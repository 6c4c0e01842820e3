package console

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/lifecycle"
)

// brokenCluster lists one member, one user and one lease. Asking for any details panics.
type brokenCluster struct{}

func (c brokenCluster) Member(*pb.Member) grpc.ClientConnInterface { return c }

func (brokenCluster) Members(context.Context) (*pb.MemberListResponse, error) {
	return &pb.MemberListResponse{Header: &pb.ResponseHeader{}, Members: []*pb.Member{{ID: 1}}}, nil
}

func (brokenCluster) Survey(context.Context) (*keelsonv1.SurveyResponse, error) { panic("bug") }

func (brokenCluster) NewStream(
	context.Context,
	*grpc.StreamDesc,
	string,
	...grpc.CallOption,
) (grpc.ClientStream, error) {
	panic("bug")
}

func (brokenCluster) Invoke(_ context.Context, _ string, _, response any, _ ...grpc.CallOption) error {
	switch r := response.(type) {
	case *pb.AuthUserListResponse:
		r.Users = []string{"ann"}
	case *pb.AuthRoleListResponse:
		r.Roles = []string{"reader"}
	case *pb.LeaseLeasesResponse:
		r.Leases = []*pb.LeaseStatus{{ID: 1}}
	case *pb.AuthStatusResponse, *pb.StatusResponse:
	default:
		panic("bug")
	}
	return nil
}

type brokenHost struct{ passwordHost }

func (brokenHost) SignIn(_ context.Context, user, _ string) (*Login, error) {
	return &Login{User: user, Cluster: brokenCluster{}}, nil
}

// TestPanicsAreRecovered covers the goroutines that a request starts, which net/http does not protect.
func TestPanicsAreRecovered(t *testing.T) {
	var panics atomic.Int64
	b := newBrowser()
	b.cfg.Host = brokenHost{}
	b.cfg.Guard = &lifecycle.Guard{Logger: zap.NewNop(), Count: func() { panics.Add(1) }}
	b.signIn("ann", "right")
	for _, path := range []string{"users", "leases", "load"} {
		panics.Store(0)
		w := b.post(path, "{}")
		if w.Code == http.StatusOK || panics.Load() == 0 {
			t.Errorf("%s: got status %d and %d recovered panics, want an error and a panic", path, w.Code, panics.Load())
		}
	}
}
