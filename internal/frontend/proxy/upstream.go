package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"math"
	"net"
	"strings"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
)

// Flow control windows of the connections to the cluster. They are fixed, because grpc-go would otherwise grow them
// until each stream that is not being read buffers 16 MiB. Small windows cost little speed, because RecvMsg opens the
// window for the whole of its message. The connection's window is replenished whether or not streams are read, so
// a stalled stream does not block the others.
const (
	streamWindowBytes = 64 << 10 // grpc-go's minimum
	connWindowBytes   = 4 << 20
)

// upstreamStreamBytes is the approximate cost of a gRPC stream to a member, with its goroutines.
const upstreamStreamBytes = 24 << 10

// upstream receives the members' responses within the memory budget. It learns the size of each response
// (sizes.go), and leaves the response at the member until the client's account has paid for it.
type upstream struct {
	sizes        sizeTable
	clock        clock.Clock
	tls          *tls.Config // may be nil
	maxRecvBytes int         // 0 means no limit
	// dial connects to a member. If it is nil, gRPC uses the operating system's network.
	dial func(ctx context.Context, address string) (net.Conn, error)
}

// dialOptions returns the options of a clientv3 client whose first endpoint is given.
func (u *upstream) dialOptions(endpoint string) []grpc.DialOption {
	options := []grpc.DialOption{
		// This replaces clientv3's interceptor, which repeats a call up to 100 times. Retrying is up to the
		// client: only it can get a new token, and only it knows whether a write may be applied twice.
		grpc.WithUnaryInterceptor(u.unary),
		grpc.WithChainStreamInterceptor(u.stream),
		// Calls that bypass clientv3 get the same treatment as those that use it.
		grpc.WithDefaultCallOptions(
			grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(cmp.Or(max(u.maxRecvBytes, 0), math.MaxInt32)),
		),
		grpc.WithTransportCredentials(scanningCredentials{credentialsFor(endpoint, u.tls), &u.sizes}),
		grpc.WithStaticStreamWindowSize(streamWindowBytes), grpc.WithStaticConnWindowSize(connWindowBytes),
	}
	if u.dial != nil {
		options = append(options, grpc.WithContextDialer(u.dial))
	}
	return options
}

// credentialsFor returns the credentials that clientv3 would choose for an endpoint.
func credentialsFor(endpoint string, cfg *tls.Config) credentials.TransportCredentials {
	endpoint = strings.ToLower(endpoint)
	required := strings.HasPrefix(endpoint, "https://") || strings.HasPrefix(endpoint, "unixs:")
	if required || cfg != nil && !strings.HasPrefix(endpoint, "http://") {
		return credentials.NewTLS(cfg)
	}
	return insecure.NewCredentials()
}

// hasShortResponse reports whether the response to a request is known to be no longer than the request, give or take a
// header. These calls reserve nothing for their responses. They include all that may block for long, such as Lock.
func hasShortResponse(method string, req any) bool {
	if put, ok := req.(*pb.PutRequest); ok {
		return !put.PrevKv
	}
	switch method[strings.LastIndexByte(method, '/')+1:] {
	case "Lock", "Unlock", "Campaign", "Proclaim", "Resign", "LeaseGrant", "LeaseRevoke", "Compact",
		"Defragment", "Hash", "HashKV", "MoveLeader", "Authenticate", "UserAdd", "UserChangePassword":
		return true
	}
	return false
}

// errNoMemory means that a read was abandoned because its response does not fit into memory yet.
var errNoMemory = errors.New("there is no memory for the response")

// unary forwards a call, and charges its response to the client's call that ctx carries. The proxy's own calls are
// not charged.
//
// A read whose response has to wait for memory is canceled, and is sent once more when the memory is there. The
// member would otherwise hold that response on the connection that all clients share, and slow that connection down.
func (u *upstream) unary(
	ctx context.Context, method string, req, reply any,
	conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	c := callOf(ctx)
	if c == nil || hasShortResponse(method, req) {
		return invoke(ctx, method, req, reply, conn, opts...)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.held
	if err := c.holdLocked(ctx, before+streamWindowBytes); err != nil {
		return err
	}
	x := exchange{conn: conn, method: method, req: req, opts: opts}
	needed := 0
	b, err := u.exchange(ctx, x, func(size int) error {
		needed = before + size
		if c.readOnly && !c.tryHoldLocked(needed) {
			return errNoMemory
		}
		return c.holdLocked(ctx, needed)
	})
	if errors.Is(err, errNoMemory) {
		if err := c.holdLocked(ctx, needed); err != nil {
			return err
		}
		b, err = u.exchange(ctx, x, func(size int) error { return c.holdLocked(ctx, before+size) })
	}
	if err != nil {
		return err
	}
	return c.decodeResponseLocked(ctx, b, reply)
}

// exchange describes a unary call to a member.
type exchange struct {
	conn   *grpc.ClientConn
	method string
	req    any
	opts   []grpc.CallOption
}

// exchange makes a unary call and returns the encoded response. It calls the reserve function before it receives
// the response, and cancels the call if that function fails.
func (u *upstream) exchange(ctx context.Context, x exchange, reserve func(size int) error) (_ []byte, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ctx, sizes := u.sizes.open(ctx)
	defer func() { sizes.close(err == nil) }()
	stream, err := x.conn.NewStream(ctx, &grpc.StreamDesc{}, x.method, withCodec(x.opts)...)
	if err != nil {
		return nil, err
	}
	err = stream.SendMsg(x.req)
	if err != nil && !errors.Is(err, io.EOF) { // after io.EOF, RecvMsg returns the member's error
		return nil, err
	}
	if size := sizes.next(ctx, stream); u.accepts(size) {
		if err := reserve(size); err != nil {
			return nil, err
		}
	}
	var response bytesMessage
	err = stream.RecvMsg(&response)
	return response.b, err
}

// accepts reports whether RecvMsg would read a message of the given size rather than fail.
func (u *upstream) accepts(size int) bool { return u.maxRecvBytes <= 0 || size <= u.maxRecvBytes }

func withCodec(opts []grpc.CallOption) []grpc.CallOption {
	return append(opts[:len(opts):len(opts)], grpc.ForceCodecV2(codec{}))
}

// payerKey is the context key of the *memory.Account that pays for a stream to a member.
type payerKey struct{}

// chargeTo returns a context whose streams to the cluster, and their responses, are charged to an account.
func chargeTo(ctx context.Context, a *memory.Account) context.Context {
	return context.WithValue(ctx, payerKey{}, a)
}

// stream opens a stream, which is charged if ctx comes from chargeTo, and paced if it carries replays.
func (u *upstream) stream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	account, charged := ctx.Value(payerKey{}).(*memory.Account)
	if !charged {
		return open(ctx, desc, conn, method, opts...)
	}
	s := &chargedStream{upstream: u, account: account}
	s.ctx, s.cancel = context.WithCancel(ctx)
	s.ctx, s.sizes = u.sizes.open(s.ctx)
	account.Add(memory.Requests, memory.Resident(upstreamStreamBytes))
	context.AfterFunc(s.ctx, func() {
		account.Add(memory.Requests, -memory.Resident(upstreamStreamBytes))
		s.sizes.close(false)
		s.swap(nil).Close()
	})
	var err error
	s.ClientStream, err = open(s.ctx, desc, conn, method, withCodec(opts)...)
	if err != nil {
		s.cancel()
		return nil, err
	}
	if reader, ok := ctx.Value(readerKey{}).(*watchStream); ok {
		return newPacedStream(ctx, s, reader), nil
	}
	return s, nil
}

// chargedStream is a stream to a member that reserves memory for each response before it receives the response.
// The memory is released when RecvMsg is called again, or when the stream ends.
type chargedStream struct {
	grpc.ClientStream
	upstream *upstream
	account  *memory.Account
	sizes    *responseSizes
	ctx      context.Context
	cancel   context.CancelFunc // ends the stream

	mu   sync.Mutex
	held *memory.Reservation // for the last response
	// wasLarge reports whether the last response exceeded the window. Only the caller of RecvMsg uses it.
	wasLarge bool
}

// swap replaces the reservation for the last response, and returns the previous one.
func (s *chargedStream) swap(r *memory.Reservation) *memory.Reservation {
	s.mu.Lock()
	defer s.mu.Unlock()
	r, s.held = s.held, r
	return r
}

// RecvMsg implements grpc.ClientStream.
func (s *chargedStream) RecvMsg(m any) error {
	s.swap(nil).Close()
	err := s.receive(m)
	if err != nil {
		s.cancel()
		s.swap(nil).Close()
	}
	return toStatus(err)
}

func (s *chargedStream) receive(m any) error {
	size := s.sizes.next(s.ctx, s.ClientStream)
	held := s.account.Reserve(memory.Responses)
	s.swap(held)
	if s.ctx.Err() != nil { // the function that runs at the end of the stream may have missed the reservation
		return cmp.Or(s.ClientStream.RecvMsg(new(bytesMessage)), s.ctx.Err())
	}
	// The member fills the window without asking, so a response that fits into the window never waits.
	held.Add(streamWindowBytes)
	s.wasLarge = size > streamWindowBytes && s.upstream.accepts(size)
	if s.wasLarge {
		if err := held.Grow(s.ctx, size); err != nil {
			return err
		}
	}
	var response bytesMessage
	if err := s.ClientStream.RecvMsg(&response); err != nil {
		return err
	}
	if n := decodedBytes(response.b, m); s.wasLarge && n > 0 {
		if err := held.Grow(s.ctx, n); err != nil {
			return err
		}
	}
	return decodeOrStatus(response.b, m)
}
