package compat

import (
	"context"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
)

// callLimit is the timeout for a call. It should expire only if something hangs.
const callLimit = 30 * time.Second

// rawCodec sends and receives messages as bytes, so that requests can be invalid and no part of a
// response is dropped.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(v.([]byte))}, nil
}

func (rawCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}

var _ encoding.CodecV2 = rawCodec{}

// dial connects to a server without the retries of clientv3.
func dial(target string, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	return grpc.NewClient(strings.TrimPrefix(target, "http://"), append(more,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(1<<30), grpc.MaxCallSendMsgSize(1<<30)))...)
}

// call sends a unary request as bytes.
func call(ctx context.Context, conn *grpc.ClientConn, method string, request []byte) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, callLimit)
	defer cancel()
	var response []byte
	err := conn.Invoke(ctx, method, request, &response, grpc.ForceCodecV2(rawCodec{}))
	return response, err
}

// openStream opens a stream of any kind. Its messages are bytes.
func openStream(ctx context.Context, conn *grpc.ClientConn, method string) (grpc.ClientStream, error) {
	desc := &grpc.StreamDesc{StreamName: method, ServerStreams: true, ClientStreams: true}
	return conn.NewStream(ctx, desc, method, grpc.ForceCodecV2(rawCodec{}))
}

// method is one RPC with the types of its messages.
type method struct {
	path     string
	request  func() proto.Message
	response func() proto.Message
}

func rpc[Q, A any, PQ interface {
	*Q
	proto.Message
}, PA interface {
	*A
	proto.Message
}](path string) method {
	return method{path, func() proto.Message { return PQ(new(Q)) }, func() proto.Message { return PA(new(A)) }}
}

var (
	rpcRange       = rpc[pb.RangeRequest, pb.RangeResponse]("/etcdserverpb.KV/Range")
	rpcRangeStream = rpc[pb.RangeRequest, pb.RangeStreamResponse]("/etcdserverpb.KV/RangeStream")
	rpcPut         = rpc[pb.PutRequest, pb.PutResponse]("/etcdserverpb.KV/Put")
	rpcDelete      = rpc[pb.DeleteRangeRequest, pb.DeleteRangeResponse]("/etcdserverpb.KV/DeleteRange")
	rpcTxn         = rpc[pb.TxnRequest, pb.TxnResponse]("/etcdserverpb.KV/Txn")
	rpcCompact     = rpc[pb.CompactionRequest, pb.CompactionResponse]("/etcdserverpb.KV/Compact")
	rpcWatch       = rpc[pb.WatchRequest, pb.WatchResponse]("/etcdserverpb.Watch/Watch")
	rpcGrant       = rpc[pb.LeaseGrantRequest, pb.LeaseGrantResponse]("/etcdserverpb.Lease/LeaseGrant")
	rpcRevoke      = rpc[pb.LeaseRevokeRequest, pb.LeaseRevokeResponse]("/etcdserverpb.Lease/LeaseRevoke")
	rpcKeepAlive   = rpc[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]("/etcdserverpb.Lease/LeaseKeepAlive")
	rpcTimeToLive  = rpc[pb.LeaseTimeToLiveRequest, pb.LeaseTimeToLiveResponse]("/etcdserverpb.Lease/LeaseTimeToLive")
	rpcLeases      = rpc[pb.LeaseLeasesRequest, pb.LeaseLeasesResponse]("/etcdserverpb.Lease/LeaseLeases")
	rpcMemberList  = rpc[pb.MemberListRequest, pb.MemberListResponse]("/etcdserverpb.Cluster/MemberList")
	rpcStatus      = rpc[pb.StatusRequest, pb.StatusResponse]("/etcdserverpb.Maintenance/Status")
	rpcAlarm       = rpc[pb.AlarmRequest, pb.AlarmResponse]("/etcdserverpb.Maintenance/Alarm")
	rpcHashKV      = rpc[pb.HashKVRequest, pb.HashKVResponse]("/etcdserverpb.Maintenance/HashKV")
)

// response is one server's response in a comparable form.
type response struct {
	message proto.Message // nil after an error
	err     error
}

// interpret decodes a response and removes the values that may legitimately differ between servers.
func interpret(m method, body []byte, err error) response {
	if err != nil {
		return response{err: err}
	}
	message := m.response()
	if err := proto.Unmarshal(body, message); err != nil {
		return response{err: fmt.Errorf("undecodable response: %w", err)}
	}
	normalize(message)
	return response{message: message}
}

// text returns a readable form of the response.
func (a response) text() string {
	if a.err != nil {
		return errorText(a.err)
	}
	return messageText(a.message)
}

// same compares errors by code and text, and messages by all fields.
func (a response) same(b response) bool {
	if a.err != nil || b.err != nil {
		return a.err != nil && b.err != nil && errorText(a.err) == errorText(b.err)
	}
	return proto.Equal(a.message, b.message)
}

// errorText returns the code and message of an error. It replaces no-break spaces, which some builds
// of the protobuf library deliberately put into their error messages.
func errorText(err error) string {
	s := status.Convert(err)
	return fmt.Sprintf("%v: %s", s.Code(), strings.ReplaceAll(s.Message(), "\u00a0", " "))
}

// messageText returns a stable text with all fields of a message, including unknown ones.
func messageText(m proto.Message) string {
	text := prototext.MarshalOptions{EmitUnknown: true, AllowPartial: true}.Format(m)
	return strings.ReplaceAll(text, "  ", " ")
}

// normalize masks the values that depend on the member rather than on its data, by replacing each such value
// that is set with 1. It leaves the revision unchanged.
func normalize(m proto.Message) {
	if h, ok := m.(interface{ GetHeader() *pb.ResponseHeader }); ok {
		normaliseHeader(h.GetHeader())
	}
	switch m := m.(type) {
	case *pb.AuthenticateResponse:
		if m.Token != "" {
			m.Token = "token"
		}
	case *pb.LeaseTimeToLiveResponse:
		// The order of keys is not defined.
		sortBytes(m.Keys)
	case *pb.LeaseLeasesResponse:
		sortLeases(m.Leases)
	case *pb.AlarmResponse:
		sortAlarms(m.Alarms)
	case *pb.MemberListResponse:
		for _, member := range m.Members {
			member.ID = min(member.ID, 1)
			for i := range member.PeerURLs {
				member.PeerURLs[i] = "url"
			}
			for i := range member.ClientURLs {
				member.ClientURLs[i] = "url"
			}
		}
	case *pb.StatusResponse:
		// Sizes, the position in the log and the term may differ between the members.
		m.Leader, m.RaftTerm = min(m.Leader, 1), min(m.RaftTerm, 1)
		m.RaftIndex, m.RaftAppliedIndex = min(m.RaftIndex, 1), min(m.RaftAppliedIndex, 1)
		m.DbSize, m.DbSizeInUse = min(m.DbSize, 1), min(m.DbSizeInUse, 1)
		for i := range m.Errors {
			m.Errors[i] = strings.ReplaceAll(m.Errors[i], "  ", " ")
		}
		sortStrings(m.Errors)
	}
}

func normaliseHeader(h *pb.ResponseHeader) {
	if h == nil {
		return
	}
	h.ClusterId, h.MemberId, h.RaftTerm = min(h.ClusterId, 1), min(h.MemberId, 1), min(h.RaftTerm, 1)
}
