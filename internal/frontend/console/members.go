package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	keelsonv1 "keelson/api/keelson/v1"
)

const operationsPath = "/keelson.v1.Operations/"

// isStatusMethod reports whether the named method of the Operations service only reports on a member's state.
func isStatusMethod(name string) bool {
	return strings.HasSuffix(name, "Status") || slices.Contains([]string{"Series", "Top", "Slow", "Admission"}, name)
}

// IsMemberMethod reports whether the console calls a gRPC method on specific members, rather than on
// any member.
func IsMemberMethod(fullName string) bool {
	if name, ok := strings.CutPrefix(fullName, operationsPath); ok {
		return isStatusMethod(name)
	}
	return fullName == pb.Maintenance_Status_FullMethodName || fullName == pb.Maintenance_MoveLeader_FullMethodName ||
		fullName == pb.Lease_LeaseLeases_FullMethodName
}

// nameOf returns a member's name, or its ID if the member has not started yet and so has no name.
func nameOf(m *pb.Member) string { return printable(cmp.Or(m.Name, hexID(m.ID))) }

// memberResult is one member's response or error.
type memberResult[T any] struct {
	ID       string    `json:"id"`
	Name     string    `json:"name"`
	Response T         `json:"answer,omitempty"`
	Error    *apiError `json:"error,omitempty"`
}

// askEach calls the ask function for all members concurrently. The results are sorted by member name.
func askEach[T any](
	ctx context.Context,
	x *call,
	members []*pb.Member,
	ask func(context.Context, *pb.Member, grpc.ClientConnInterface) (T, error),
) []memberResult[T] {
	ctx, cancel := context.WithTimeout(ctx, x.memberTimeout)
	defer cancel()
	all := make([]memberResult[T], len(members))
	var calls sync.WaitGroup
	for i, m := range members {
		calls.Go(func() {
			var a T
			err := x.guard.Do(guardTask, func() (err error) {
				a, err = ask(ctx, m, x.Cluster.Member(m))
				return err
			})
			all[i] = memberResult[T]{hexID(m.ID), nameOf(m), a, asAPIError(err)}
		})
	}
	calls.Wait()
	slices.SortFunc(
		all,
		func(a, b memberResult[T]) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) },
	)
	return all
}

// askOperations calls an Operations method on all members. It fails only if every call fails.
func askOperations[T proto.Message](
	ctx context.Context,
	x *call,
	method string,
	request proto.Message,
) ([]memberResult[T], error) {
	service := keelsonv1.File_api_keelson_v1_operations_proto.Services().ByName("Operations")
	m := service.Methods().ByName(protoreflect.Name(method))
	if m == nil || !isStatusMethod(method) {
		return nil, badRequest("Unknown status method.")
	}
	response, err := protoregistry.GlobalTypes.FindMessageByName(m.Output().FullName())
	if err != nil {
		return nil, err
	}
	list, err := x.Cluster.Members(ctx)
	if err != nil {
		return nil, err
	}
	all := askEach(
		ctx,
		x,
		list.Members,
		func(ctx context.Context, member *pb.Member, conn grpc.ClientConnInterface) (zero T, _ error) {
			a := response.New().Interface()
			err := conn.Invoke(ctx, operationsPath+method, request, a)
			if status.Code(err) == codes.Unimplemented {
				err = scrapedSeries(x.Cluster, member, request, a, err)
			}
			if err != nil {
				return zero, err
			}
			return a.(T), nil
		},
	)
	for _, a := range all {
		if a.Error == nil {
			return all, nil
		}
		if err == nil || a.Error.Kind != "unavailable" { // a rejection is more informative than a timeout
			err = a.Error
		}
	}
	return nil, err
}

// statusOfMembers calls a status method such as ScrubStatus on all members. It is generic so that a
// page for a new feature does not need a route of its own.
func statusOfMembers(ctx context.Context, x *call, q struct{ Method string }) (any, error) {
	if q.Method == "Series" {
		return nil, badRequest("Use /api/series for time series, because plain JSON cannot represent NaN.")
	}
	return askOperations[proto.Message](ctx, x, q.Method, &emptypb.Empty{})
}

// leader returns the members, and a connection to the leader.
func (x *call) leader(ctx context.Context) ([]*pb.Member, grpc.ClientConnInterface, error) {
	list, err := x.Cluster.Members(ctx)
	if err != nil {
		return nil, nil, err
	}
	s, err := pb.NewMaintenanceClient(x.Cluster).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return nil, nil, err
	}
	for _, m := range list.Members {
		if m.ID == s.Leader {
			return list.Members, x.Cluster.Member(m), nil
		}
	}
	return nil, nil, rpctypes.ErrGRPCNoLeader
}

// backups returns the backup status. It prefers to ask the leader, which makes the backups and so has the
// most complete information. It queries only one member because the call lists the backup repository.
func backups(ctx context.Context, x *call, _ none) (any, error) {
	if _, leader, err := x.leader(ctx); err == nil {
		if a, err := keelsonv1.NewOperationsClient(leader).BackupStatus(ctx, &keelsonv1.BackupStatusRequest{}); err == nil {
			return a, nil
		}
	}
	return x.operations().BackupStatus(ctx, &keelsonv1.BackupStatusRequest{})
}
