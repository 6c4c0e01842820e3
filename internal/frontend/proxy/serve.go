package proxy

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/memory"
	"keelson/internal/frontend/grpcserver"
)

// registrar adds services to the proxy's server. It charges the requests and responses to the client's account, and
// applies the interceptors.
type registrar struct {
	server  *grpcserver.Server
	memory  *memory.Budget
	metrics *metrics
	logger  *callLogger // nil unless calls are logged
	// undecodedKV is set if nothing in the proxy looks into the responses of the KV service.
	undecodedKV bool
}

// RegisterService implements grpc.ServiceRegistrar.
func (r registrar) RegisterService(desc *grpc.ServiceDesc, impl any) {
	prefix := "/" + desc.ServiceName + "/"
	for _, m := range desc.Methods {
		r.server.HandleUnary(prefix+m.MethodName, r.unary(prefix+m.MethodName, m.Handler, impl))
	}
	streams := grpc.ServiceDesc{ServiceName: desc.ServiceName, Streams: slices.Clone(desc.Streams)}
	for i, d := range desc.Streams {
		streams.Streams[i].Handler = r.stream(prefix+d.StreamName, d)
	}
	r.server.RegisterService(&streams, impl)
}

// forwardBytes is the approximate cost of a unary call to a member, beyond what the server charges for the
// client's call.
const forwardBytes = 12 << 10

func (r registrar) unary(method string, handle grpc.MethodHandler, impl any) func(*grpcserver.Call) {
	undecoded := r.undecodedKV && strings.HasPrefix(method, "/"+pb.KV_ServiceDesc.ServiceName+"/")
	waits := method == "/v3lockpb.Lock/Lock" || method == "/v3electionpb.Election/Campaign"
	return func(client *grpcserver.Call) {
		request := bytes.Clone(client.Message())
		if waits {
			client.Park()
		}
		account := client.Memory()
		account.Add(memory.Requests, forwardBytes)
		client.Go(func(ctx context.Context) {
			defer account.Add(memory.Requests, -forwardBytes)
			c := &call{client: client, method: method, undecoded: undecoded, budgetBytes: r.memory.Total()}
			c.reservation = account.Reserve(memory.Responses)
			defer c.reservation.Close()
			ctx = context.WithValue(ctx, callKey{}, c)
			decodeRequest := func(m any) error { return c.decodeRequest(ctx, request, m) }
			reply, err := handle(impl, ctx, decodeRequest, r.intercept)
			var response *bytesMessage
			if err == nil {
				response, err = c.encodeResponse(ctx, reply)
			}
			if err == nil {
				err = client.ReplyFrom(response.size(), &messageSource{b: response.b}, func() {})
			}
			if err != nil {
				client.Fail(toStatus(err))
			}
		})
	}
}

func (r registrar) intercept(
	ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	if r.logger == nil {
		return r.metrics.unary(ctx, req, info, handle)
	}
	return r.metrics.unary(ctx, req, info, func(ctx context.Context, req any) (any, error) {
		return r.logger.unary(ctx, req, info, handle)
	})
}

// readerBytes is the approximate cost of the goroutines and buffers that the proxy adds to a stream on which the client
// sends many requests, beyond what the server charges for the stream's handler.
const readerBytes = 4 << 10

func (r registrar) stream(method string, d grpc.StreamDesc) grpc.StreamHandler {
	info := &grpc.StreamServerInfo{FullMethod: method, IsClientStream: d.ClientStreams, IsServerStream: d.ServerStreams}
	handle := d.Handler
	if r.logger != nil {
		handle = func(impl any, ss grpc.ServerStream) error { return r.logger.stream(impl, ss, info, d.Handler) }
	}
	return func(impl any, ss grpc.ServerStream) error {
		s := &clientStream{ServerStream: ss, reservation: memory.Reserve(ss.Context(), memory.Requests)}
		defer s.reservation.Close()
		if d.ClientStreams {
			s.reservation.Add(memory.Resident(readerBytes))
		}
		return r.metrics.stream(impl, s, info, handle)
	}
}

// smallBytes is how much memory a request or a response may take without being charged, because the fixed cost of
// a call or a stream covers it.
const smallBytes = 4 << 10

// call holds the memory of a client's unary call, from its request until its response has been written.
type call struct {
	client *grpcserver.Call // valid until it gets its response
	method string
	// If undecoded is set, the member's response becomes the unknown fields of an otherwise empty message. That passes
	// it through clientv3 and the cache as it is, in a fraction of the memory that decoding it would take.
	undecoded bool
	// If opaque is set, the same is true of the request, which is a transaction; see decodeRequest.
	opaque      bool
	budgetBytes int64
	readOnly    bool // set when the request is decoded
	reservation *memory.Reservation

	// The mutex is held while waiting for memory, which only one goroutine at a time may do.
	mu   sync.Mutex
	held int
}

type callKey struct{}

// callOf returns the client's call that ctx belongs to, or nil.
func callOf(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// holdLocked waits until the call holds at least n bytes.
func (c *call) holdLocked(ctx context.Context, n int) error {
	if n <= max(c.held, smallBytes) {
		return nil
	}
	if err := c.reservation.Grow(ctx, n-c.held); err != nil {
		return toStatus(err)
	}
	c.held = n
	return nil
}

// tryHoldLocked is like holdLocked, but returns false instead of waiting.
func (c *call) tryHoldLocked(n int) bool {
	if n <= max(c.held, smallBytes) {
		return true
	}
	if !c.reservation.TryGrow(n - c.held) {
		return false
	}
	c.held = n
	return true
}

// tryGrow adds n bytes to what the call holds if that needs no waiting, and reports whether it did.
func (c *call) tryGrow(n int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tryHoldLocked(c.held + n)
}

func (c *call) decodeRequest(ctx context.Context, b []byte, m any) error {
	// The request is decoded, copied into a clientv3 operation and back, and encoded again.
	const copies = 4
	c.mu.Lock()
	defer c.mu.Unlock()
	cost := copies * decodedBytes(b, m)
	// A transaction of many tiny operations can take more than the whole budget once it is decoded. Only the member
	// knows how many operations it accepts, so such a transaction is forwarded as it is.
	if txn, ok := m.(*pb.TxnRequest); ok && c.undecoded && int64(cost) > c.budgetBytes {
		txn.ProtoReflect().SetUnknown(b)
		c.opaque = true
		return c.holdLocked(ctx, len(b))
	}
	if err := c.holdLocked(ctx, cost); err != nil {
		return err
	}
	if err := decodeOrStatus(b, m); err != nil {
		return err
	}
	c.readOnly = isRead(c.method, m)
	if c.readOnly {
		c.client.SetReadOnly()
	}
	return nil
}

// decodeResponseLocked decodes a member's response, whose encoded size the call holds already.
func (c *call) decodeResponseLocked(ctx context.Context, b []byte, reply any) error {
	if m, ok := reply.(proto.Message); ok && c.undecoded {
		m.ProtoReflect().SetUnknown(b)
		return nil
	}
	if n := decodedBytes(b, reply); n > smallBytes {
		if err := c.holdLocked(ctx, c.held+n); err != nil {
			return err
		}
	}
	return decodeOrStatus(b, reply)
}

// encodeResponse encodes the response to the client. Afterward the call holds the memory for that and nothing else.
func (c *call) encodeResponse(ctx context.Context, reply any) (*bytesMessage, error) {
	response, err := encode(reply)
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if surplus := c.held - response.size(); surplus > 0 {
		c.reservation.Add(-surplus)
		c.held -= surplus
	}
	return response, c.holdLocked(ctx, response.size())
}

// isRead reports whether a request changes nothing, so that it may be sent twice and its response may be dropped.
// It need not recognize reads whose responses are always short.
func isRead(method string, req any) bool {
	if txn, ok := req.(*pb.TxnRequest); ok {
		return !writes(txn)
	}
	switch method[strings.LastIndexByte(method, '/')+1:] {
	case "Range", "LeaseTimeToLive", "LeaseLeases", "Leader", "Status", "MemberList",
		"UserGet", "UserList", "RoleGet", "RoleList":
		return true
	}
	return false
}

func writes(txn *pb.TxnRequest) bool {
	isWrite := func(op *pb.RequestOp) bool {
		if nested := op.GetRequestTxn(); nested != nil {
			return writes(nested)
		}
		return op.GetRequestRange() == nil
	}
	return slices.ContainsFunc(txn.Success, isWrite) || slices.ContainsFunc(txn.Failure, isWrite)
}

// clientStream is a client's stream that charges the last request until the handler asks for the next one, and that
// sends long responses without copying them.
type clientStream struct {
	grpc.ServerStream
	reservation *memory.Reservation
	held        int // for the last request; used only by RecvMsg
}

// RecvMsg implements grpc.ServerStream. It does not wait for memory, because a request is at most a small multiple
// of what the server has just released for it.
func (s *clientStream) RecvMsg(m any) error {
	s.hold(0)
	var request bytesMessage
	if err := s.ServerStream.RecvMsg(&request); err != nil {
		return err
	}
	if n := max(len(request.b), decodedBytes(request.b, m)); n > smallBytes {
		s.hold(n)
	}
	return decodeOrStatus(request.b, m)
}

func (s *clientStream) hold(n int) {
	if n != s.held {
		s.reservation.Add(n - s.held)
		s.held = n
	}
}

// SendMsg implements grpc.ServerStream. The caller must have charged a long bytesMessage, which the server reads only
// as fast as the client does.
func (s *clientStream) SendMsg(m any) error {
	const longBytes = 16 << 10
	response, encoded := m.(*bytesMessage)
	sender, canStream := s.ServerStream.(interface {
		SendFrom(size int, src grpcserver.Source) error
	})
	if encoded && canStream && response.size() > longBytes {
		return sender.SendFrom(response.size(), &messageSource{head: response.head, b: response.b})
	}
	return s.ServerStream.SendMsg(m)
}
