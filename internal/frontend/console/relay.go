package console

import (
	"context"
	"math"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
)

// Through returns a connection to the member with the given ID, whose calls are relayed by the member behind conn.
// A call fails with the code Unimplemented if either member runs etcd or if IsMemberMethod rejects the method, and with
// Unavailable if either member cannot be reached. The caller may then try the member's own client URLs.
func Through(conn grpc.ClientConnInterface, member uint64) grpc.ClientConnInterface {
	return relayConn{keelsonv1.NewOperationsClient(conn), member}
}

type relayConn struct {
	via    keelsonv1.OperationsClient
	member uint64
}

func (c relayConn) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	if !IsMemberMethod(method) {
		return status.Errorf(codes.Unimplemented, "%s is not relayed to other members", method)
	}
	message, err := proto.Marshal(request.(proto.Message))
	if err != nil {
		return err
	}
	call := &keelsonv1.RelayRequest{MemberId: c.member, Method: method, Request: message}
	result, err := c.via.Relay(ctx, call, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	if err != nil {
		return err
	}
	for _, o := range options {
		if t, ok := o.(grpc.TrailerCallOption); ok {
			*t.TrailerAddr = metadata.MD{}
			for _, field := range result.GetTrailer() {
				t.TrailerAddr.Append(field.GetKey(), string(field.GetValue()))
			}
		}
	}
	if result.GetCode() != 0 {
		return status.Error(codes.Code(result.GetCode()), result.GetError())
	}
	return proto.Unmarshal(result.GetResponse(), response.(proto.Message))
}

func (relayConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, status.Error(codes.Unimplemented, "streams are not relayed to other members")
}

// memberConn reaches a member through a relay if it can, and otherwise directly.
type memberConn struct {
	grpc.ClientConnInterface // the direct connection
	relay                    grpc.ClientConnInterface
}

func (c memberConn) Invoke(ctx context.Context, method string, request, response any, opts ...grpc.CallOption) error {
	err := c.relay.Invoke(ctx, method, request, response, opts...)
	if status.Code(err) != codes.Unimplemented && status.Code(err) != codes.Unavailable {
		return err
	}
	directErr := c.ClientConnInterface.Invoke(ctx, method, request, response, opts...)
	unreached := status.Code(directErr) == codes.Unavailable || status.Code(directErr) == codes.DeadlineExceeded
	if unreached && status.Code(err) == codes.Unavailable {
		return err // What another member sees says more, because the client may have no route to this member at all.
	}
	return directErr
}
