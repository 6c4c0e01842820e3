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
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"

	keelsonv1 "keelson/api/keelson/v1"
)

const operationsPath = "/keelson.v1.Operations/"

// isStatusMethod reports whether a method of Operations only describes a member.
func isStatusMethod(name string) bool {
	return strings.HasSuffix(name, "Status") || slices.Contains([]string{"Series", "Top", "Slow", "Admission"}, name)
}

// IsMemberMethod reports whether the console calls a gRPC method on particular members.
func IsMemberMethod(fullName string) bool {
	if name, ok := strings.CutPrefix(fullName, operationsPath); ok {
		return isStatusMethod(name)
	}
	return fullName == pb.Maintenance_Status_FullMethodName || fullName == pb.Maintenance_MoveLeader_FullMethodName ||
		fullName == pb.Lease_LeaseLeases_FullMethodName
}

// nameOf returns the name of a member. One that has not started yet has none.
func nameOf(m *pb.Member) string { return printable(cmp.Or(m.Name, hexID(m.ID))) }

// answerOf is the answer of one member, or its error.
type answerOf[T any] struct {
	ID     string    `json:"id"`
	Name   string    `json:"name"`
	Answer T         `json:"answer,omitempty"`
	Error  *apiError `json:"error,omitempty"`
}

// askEach asks members at the same time. The answers are sorted by name.
func askEach[T any](
	ctx context.Context,
	x *call,
	members []*pb.Member,
	ask func(context.Context, *pb.Member, grpc.ClientConnInterface) (T, error),
) []answerOf[T] {
	ctx, cancel := context.WithTimeout(ctx, x.memberTimeout)
	defer cancel()
	all := make([]answerOf[T], len(members))
	var calls sync.WaitGroup
	for i, m := range members {
		calls.Go(func() {
			var a T
			err := x.guard.Do(guardTask, func() (err error) {
				a, err = ask(ctx, m, x.Cluster.Member(m))
				return err
			})
			all[i] = answerOf[T]{hexID(m.ID), nameOf(m), a, asAPIError(err)}
		})
	}
	calls.Wait()
	slices.SortFunc(
		all,
		func(a, b answerOf[T]) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) },
	)
	return all
}

// askOperations calls a method of Operations on all members. It fails if none of them answers.
func askOperations[T proto.Message](
	ctx context.Context,
	x *call,
	method string,
	request proto.Message,
) ([]answerOf[T], error) {
	m := keelsonv1.File_api_keelson_v1_operations_proto.Services().ByName(
		"Operations",
	).Methods().ByName(
		protoreflect.Name(method),
	)
	if m == nil || !isStatusMethod(method) {
		return nil, badRequest("Members have no such status.")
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
		func(ctx context.Context, _ *pb.Member, conn grpc.ClientConnInterface) (zero T, _ error) {
			a := response.New().Interface()
			if err := conn.Invoke(ctx, operationsPath+method, request, a); err != nil {
				return zero, err
			}
			return a.(T), nil
		},
	)
	for _, a := range all {
		if a.Error == nil {
			return all, nil
		}
		if err == nil || a.Error.Kind != "unavailable" { // a refusal says more than a timeout
			err = a.Error
		}
	}
	return nil, err
}

// statusOfMembers calls a method such as ScrubStatus on all members. A page for a new feature needs no
// path of its own.
func statusOfMembers(ctx context.Context, x *call, q struct{ Method string }) (any, error) {
	if q.Method == "Series" {
		return nil, badRequest("Series have their own path: JSON has no NaN.")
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

// backups returns the state of the backups. The leader makes them and knows most. Only one member is
// asked, since it has to list the repository.
func backups(ctx context.Context, x *call, _ none) (any, error) { return x.backupStatus(ctx) }

func (x *call) backupStatus(ctx context.Context) (*keelsonv1.BackupStatusResponse, error) {
	if _, leader, err := x.leader(ctx); err == nil {
		if a, err := keelsonv1.NewOperationsClient(leader).BackupStatus(ctx, &keelsonv1.BackupStatusRequest{}); err == nil {
			return a, nil
		}
	}
	return x.operations().BackupStatus(ctx, &keelsonv1.BackupStatusRequest{})
}
