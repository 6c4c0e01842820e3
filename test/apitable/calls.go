package apitable

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
)

// method describes an RPC and provides constructors for its messages.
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

// unaryMethod returns the RPC that the given command word calls.
func unaryMethod(word string) (method, bool) {
	switch word {
	case "range":
		return rpc[pb.RangeRequest, pb.RangeResponse]("/etcdserverpb.KV/Range"), true
	case "put":
		return rpc[pb.PutRequest, pb.PutResponse]("/etcdserverpb.KV/Put"), true
	case "delete":
		return rpc[pb.DeleteRangeRequest, pb.DeleteRangeResponse]("/etcdserverpb.KV/DeleteRange"), true
	case "txn":
		return rpc[pb.TxnRequest, pb.TxnResponse]("/etcdserverpb.KV/Txn"), true
	case "compact":
		return rpc[pb.CompactionRequest, pb.CompactionResponse]("/etcdserverpb.KV/Compact"), true
	case "hashkv":
		return rpc[pb.HashKVRequest, pb.HashKVResponse]("/etcdserverpb.Maintenance/HashKV"), true
	case "grant":
		return rpc[pb.LeaseGrantRequest, pb.LeaseGrantResponse]("/etcdserverpb.Lease/LeaseGrant"), true
	case "revoke":
		return rpc[pb.LeaseRevokeRequest, pb.LeaseRevokeResponse]("/etcdserverpb.Lease/LeaseRevoke"), true
	case "ttl":
		return rpc[pb.LeaseTimeToLiveRequest, pb.LeaseTimeToLiveResponse]("/etcdserverpb.Lease/LeaseTimeToLive"), true
	case "leases":
		return rpc[pb.LeaseLeasesRequest, pb.LeaseLeasesResponse]("/etcdserverpb.Lease/LeaseLeases"), true
	case "memberlist":
		return rpc[pb.MemberListRequest, pb.MemberListResponse]("/etcdserverpb.Cluster/MemberList"), true
	case "status":
		return rpc[pb.StatusRequest, pb.StatusResponse]("/etcdserverpb.Maintenance/Status"), true
	case "alarm":
		return rpc[pb.AlarmRequest, pb.AlarmResponse]("/etcdserverpb.Maintenance/Alarm"), true
	case "defragment":
		return rpc[pb.DefragmentRequest, pb.DefragmentResponse]("/etcdserverpb.Maintenance/Defragment"), true
	case "moveleader":
		return rpc[pb.MoveLeaderRequest, pb.MoveLeaderResponse]("/etcdserverpb.Maintenance/MoveLeader"), true
	case "health":
		return rpc[healthpb.HealthCheckRequest, healthpb.HealthCheckResponse]("/grpc.health.v1.Health/Check"), true
	case "healthlist":
		return rpc[healthpb.HealthListRequest, healthpb.HealthListResponse]("/grpc.health.v1.Health/List"), true
	}
	return lockingMethod(word)
}

// streamMethod returns the RPC for the stream with the given name.
func streamMethod(name string) (method, bool) {
	switch name {
	case "watch", "watch2":
		return rpc[pb.WatchRequest, pb.WatchResponse]("/etcdserverpb.Watch/Watch"), true
	case "keepalive":
		return rpc[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]("/etcdserverpb.Lease/LeaseKeepAlive"), true
	case "healthwatch":
		return rpc[healthpb.HealthCheckRequest, healthpb.HealthCheckResponse]("/grpc.health.v1.Health/Watch"), true
	case "observe":
		return observeMethod(), true
	}
	return method{}, false
}

func isStream(name string) bool {
	_, ok := streamMethod(name)
	return ok
}

// callOptions lifts the client's message size limits, so that the tests reach the server's.
func callOptions() []grpc.CallOption {
	return []grpc.CallOption{grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.MaxCallSendMsgSize(math.MaxInt32)}
}

// unary runs a command that has a single response.
func (s *scenario) unary(ctx context.Context, word, text string) (string, error) {
	switch word {
	case "raw":
		return s.raw(text)
	case "rawstream":
		return s.rawStream(text)
	case "http2":
		return s.http2(text)
	case "rangestream":
		return s.rangeStream(text)
	}
	m, ok := unaryMethod(word)
	if !ok {
		return "", fmt.Errorf("unknown command %q", word)
	}
	request, response := m.request(), m.response()
	if err := prototext.Unmarshal([]byte(text), request); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(ctx, s.metadata), patience)
	defer cancel()
	if err := s.conn.Invoke(ctx, m.path, request, response, callOptions()...); err != nil {
		return s.errorText(err), nil
	}
	return s.message(response), nil
}

// rangeStream merges the responses, because the API does not define how they are split. Only the last
// response may carry the header and the totals.
func (s *scenario) rangeStream(text string) (string, error) {
	request := &pb.RangeRequest{}
	if err := prototext.Unmarshal([]byte(text), request); err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(s.outgoing(), patience)
	defer cancel()
	in, err := pb.NewKVClient(s.conn).RangeStream(ctx, request, callOptions()...)
	if err != nil {
		return s.errorText(err), nil
	}
	var whole pb.RangeResponse
	ended := false
	for {
		part, err := in.Recv()
		if errors.Is(err, io.EOF) {
			return s.message(&whole), nil
		}
		if err != nil {
			return s.errorText(err), nil
		}
		if ended {
			return "a message after the one with the header", nil
		}
		r := part.GetRangeResponse()
		ended = r.GetHeader() != nil
		if !ended && (r.GetMore() || r.GetCount() != 0) {
			return "totals before the last message", nil
		}
		proto.Merge(&whole, r)
	}
}

// byteCodec sends and receives messages as bytes.
type byteCodec struct{}

func (byteCodec) Name() string { return "proto" }

func (byteCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(v.([]byte))}, nil
}

func (byteCodec) Unmarshal(data mem.BufferSlice, v any) error {
	*v.(*[]byte) = data.Materialize()
	return nil
}

// raw sends raw bytes as a request. The bytes need not be a valid message.
func (s *scenario) raw(text string) (string, error) {
	path, quoted, _ := strings.Cut(text, " ")
	body, err := strconv.Unquote(quoted)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(s.outgoing(), patience)
	defer cancel()
	var resp []byte
	if err := s.conn.Invoke(ctx, path, []byte(body), &resp, grpc.ForceCodecV2(byteCodec{})); err != nil {
		return s.errorText(err), nil
	}
	for _, word := range []string{"range", "put", "delete", "txn", "compact", "grant"} {
		if m, _ := unaryMethod(word); m.path == path {
			response := m.response()
			if err := proto.Unmarshal(resp, response); err != nil {
				return "", err
			}
			return s.message(response), nil
		}
	}
	return "ok", nil
}

// rawStream opens a stream, sends either one message of raw bytes or nothing, and returns the stream's status.
// Use it for streams that fail or that end after a half-close.
func (s *scenario) rawStream(text string) (string, error) {
	path, quoted, some := strings.Cut(text, " ")
	ctx, cancel := context.WithTimeout(s.outgoing(), patience)
	defer cancel()
	desc := &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}
	in, err := s.conn.NewStream(ctx, desc, path, append(callOptions(), grpc.ForceCodecV2(byteCodec{}))...)
	if err != nil {
		return s.errorText(err), nil
	}
	if some {
		body, err := strconv.Unquote(quoted)
		if err != nil {
			return "", err
		}
		if err := in.SendMsg([]byte(body)); err != nil && !errors.Is(err, io.EOF) {
			return "", err
		}
	}
	if err := in.CloseSend(); err != nil {
		return "", err
	}
	for {
		var resp []byte
		if err := in.RecvMsg(&resp); err != nil {
			return s.endText(err), nil
		}
	}
}

// stream is an open stream with its responses.
type stream struct {
	grpc.ClientStream
	method method
	came   chan received
}

type received struct {
	message proto.Message
	err     error // io.EOF for the status OK
}

// send sends a request on the named stream, opening the stream on first use.
func (s *scenario) send(name, text string) error {
	m, _ := streamMethod(name)
	request := m.request()
	if err := prototext.Unmarshal([]byte(text), request); err != nil {
		return err
	}
	st := s.streams[name]
	if st == nil {
		desc := &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}
		in, err := s.conn.NewStream(s.outgoing(), desc, m.path, callOptions()...)
		if err != nil {
			return err
		}
		st = &stream{in, m, make(chan received)}
		s.streams[name] = st
		go st.pump(s.ctx)
	}
	if err := st.SendMsg(request); err != nil && !errors.Is(err, io.EOF) { // after io.EOF, RecvMsg has the error
		return err
	}
	if name == "observe" || name == "healthwatch" {
		return st.CloseSend() // these methods have only one request
	}
	return nil
}

// pump receives responses until the stream or the row ends.
func (st *stream) pump(ctx context.Context) {
	for {
		message := st.method.response()
		err := st.RecvMsg(message)
		select {
		case st.came <- received{message, err}:
		case <-ctx.Done():
			return
		}
		if err != nil {
			return
		}
	}
}

// receive waits for n messages. Set sorted when the messages come from several watchers, whose relative order
// is undefined.
func (s *scenario) receive(name string, n int, sorted bool) ([]string, error) {
	st := s.streams[name]
	if st == nil {
		return nil, fmt.Errorf("stream %s is not open", name)
	}
	var got []string
	for range n {
		r, err := st.next()
		if err != nil {
			return nil, fmt.Errorf("%w; received before:\n%s", err, strings.Join(got, "\n"))
		}
		if r.err != nil {
			got = append(got, s.endText(r.err))
			break
		}
		got = append(got, s.message(r.message))
	}
	if sorted {
		slices.Sort(got)
	}
	return got, nil
}

func (st *stream) next() (received, error) {
	select {
	case r := <-st.came:
		return r, nil
	case <-time.After(patience):
		return received{}, errors.New("timed out waiting for a response")
	}
}

// awaitEnd returns the remaining responses of a stream and its status.
func (s *scenario) awaitEnd(name string) ([]string, error) {
	var got []string
	for {
		r, err := s.streams[name].next()
		if err != nil {
			return nil, err
		}
		if r.err != nil {
			return append(got, s.endText(r.err)), nil
		}
		got = append(got, s.message(r.message))
	}
}

func (s *scenario) endText(err error) string {
	if errors.Is(err, io.EOF) {
		return "end"
	}
	return s.errorText(err)
}

// errorText formats an error for the table. It replaces no-break spaces, which some builds of the
// protobuf library put into their error messages.
func (s *scenario) errorText(err error) string {
	st := status.Convert(err)
	return s.statusText(st.Code(), st.Message())
}

func (s *scenario) statusText(code codes.Code, message string) string {
	message = strings.ReplaceAll(message, "\u00a0", " ")
	return fmt.Sprintf("error %v: %s", code, strings.ReplaceAll(message, s.prefix, "~"))
}
