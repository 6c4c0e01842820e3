package rpc

import (
	"maps"
	"slices"
	"sync/atomic"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"keelson/internal/base/errs"
	"keelson/internal/server/closure"
)

// TestClosedMemberRejectsEveryMethod takes the methods from the server's own tables, so it covers new methods too.
func TestClosedMemberRejectsEveryMethod(t *testing.T) {
	m := &fakeMember{}
	var open, exempt atomic.Bool
	m.closed.Add(closure.Reason{
		Err: func() error {
			if open.Load() {
				return nil
			}
			return errs.ErrAuthBeingSetUp
		},
		Exempt: func(request any) bool {
			_, ok := request.(*pb.StatusRequest)
			return ok && exempt.Load()
		},
	})
	r := serve(t, m)
	call := func(method string) error {
		stream, err := r.conn.NewStream(t.Context(), &grpc.StreamDesc{ServerStreams: true}, method)
		if err != nil {
			return err
		}
		_ = stream.SendMsg(&emptypb.Empty{}) // RecvMsg returns the status
		return stream.RecvMsg(&emptypb.Empty{})
	}
	methods := slices.Concat(
		slices.Collect(maps.Keys(r.local.hotMethods)), slices.Collect(maps.Keys(r.local.unary)),
		slices.Collect(maps.Keys(r.local.streams)), slices.Collect(maps.Keys(r.local.duplexes)),
	)
	if len(methods) < 60 {
		t.Fatalf("found %d methods, want at least 60", len(methods))
	}
	for _, method := range methods {
		got := status.Convert(call(method))
		if got.Code() != codes.Unavailable || got.Message() != errs.ErrAuthBeingSetUp.Text {
			t.Errorf("%s returned %v, want Unavailable and %q", method, got, errs.ErrAuthBeingSetUp.Text)
		}
	}

	const statusMethod, listMethod = "/etcdserverpb.Maintenance/Status", "/etcdserverpb.Cluster/MemberList"
	exempt.Store(true)
	if err := call(statusMethod); err != nil {
		t.Errorf("the exempt method returned %v, want success", err)
	}
	wantError(t, call(listMethod), errs.ErrAuthBeingSetUp)
	open.Store(true)
	if err := call(listMethod); err != nil {
		t.Errorf("the open member returned %v, want success", err)
	}
}
