package jsongateway

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/clock"
	"keelson/internal/server/caller"
)

// clients holds the gateway's gRPC connections, one for each client connection that has active
// requests. This makes the gRPC server's per-client limits (on waiting calls, unread responses and
// canceled calls) apply to each JSON client separately.
type clients struct {
	dial          func() (*grpc.ClientConn, error)
	clock         clock.Clock
	responseBytes int64 // size of each connection.responses pool

	mu struct {
		sync.Mutex
		closed bool
		active map[*connection]struct{}
		byPeer map[*peer.Peer]*connection // active connections that have a peer
		idle   []*connection              // connections kept for reuse
	}
}

// maxIdleConns is how many connections are kept for reuse. Opening one costs as much as several calls.
const maxIdleConns = 16

// connection is one gRPC connection.
type connection struct {
	*grpc.ClientConn
	// spoiled is set if calls were canceled or may still be running, in which case the connection is
	// not reused for another client.
	spoiled atomic.Bool
	// responses is the client's share of the memory for responses, see budget.
	responses *pool
	// The receiving semaphore is held while a response of unknown size is received and waits for memory. Meanwhile
	// other responses stay in the gRPC server, where its limits apply to them.
	receiving *semaphore.Weighted

	// Guarded by clients.mu.
	peer     *peer.Peer
	requests int
}

var errClosed = errors.New("the gateway is closed")

// take returns the gRPC connection for a request. The caller must return it with the give method. Requests that
// arrive on the same client connection have the same peer in their contexts, and share a gRPC connection. A
// request without a peer gets a connection of its own.
func (c *clients) take(ctx context.Context) (*connection, error) {
	p, _ := peer.FromContext(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.closed {
		return nil, errClosed
	}
	one := c.mu.byPeer[p]
	switch n := len(c.mu.idle); {
	case one != nil:
	case n > 0:
		one = c.mu.idle[n-1]
		c.mu.idle = slices.Delete(c.mu.idle, n-1, n)
	default:
		conn, err := c.dial()
		if err != nil {
			return nil, err
		}
		one = &connection{
			ClientConn: conn,
			responses:  newPool(c.clock, c.responseBytes),
			receiving:  semaphore.NewWeighted(1),
		}
	}
	one.requests++
	if one.requests == 1 {
		c.mu.active[one] = struct{}{}
		one.peer = p
		if p != nil {
			c.mu.byPeer[p] = one
		}
	}
	return one, nil
}

// give returns a connection obtained from the take method. After its last request, the connection is kept for
// reuse or closed.
func (c *clients) give(one *connection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	one.requests--
	if one.requests > 0 || c.mu.closed {
		return
	}
	delete(c.mu.active, one)
	delete(c.mu.byPeer, one.peer)
	one.peer = nil
	if !one.spoiled.Load() && len(c.mu.idle) < maxIdleConns {
		c.mu.idle = append(c.mu.idle, one)
		return
	}
	_ = one.Close() // no call is using the connection
}

// close closes all connections and cancels their calls.
func (c *clients) close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.closed = true
	var errs []error
	for one := range c.mu.active {
		errs = append(errs, one.Close())
	}
	for _, one := range c.mu.idle {
		errs = append(errs, one.Close())
	}
	c.mu.idle = nil
	return errors.Join(errs...)
}

// bodyKey is the context key for the *body of a request.
type bodyKey struct{}

// calls is the connection that the generated code uses. It sends each call over the gRPC connection of
// the client that made it.
type calls struct{}

var _ grpc.ClientConnInterface = calls{}

// Invoke implements grpc.ClientConnInterface. It uses a stream so that it can read the header before
// the response.
func (calls) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	b := ctx.Value(bodyKey{}).(*body)
	codec := &responseCodec{CodecV2: encoding.GetCodecV2("proto")}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := b.from.NewStream(ctx, &grpc.StreamDesc{}, method, append(opts, grpc.ForceCodecV2(codec))...)
	if err == nil {
		err = s.SendMsg(args)
	}
	if err == nil {
		err = receive(ctx, s, codec, reply)
	}
	for _, o := range opts {
		if o, ok := o.(grpc.HeaderCallOption); ok { // the client gets these headers
			o.HeaderAddr.Delete(caller.SizeHeader)
		}
	}
	if ctx.Err() != nil {
		b.from.spoiled.Store(true)
	}
	return err
}

// receive receives the response of a unary call once there is memory for it. The server announces the size of
// a large range response, so that response can wait at the server. Other responses wait before they are decoded.
func receive(ctx context.Context, s grpc.ClientStream, codec *responseCodec, reply any) error {
	b := ctx.Value(bodyKey{}).(*body)
	header, _ := s.Header() // RecvMsg returns the error
	if sizes := header[caller.SizeHeader]; len(sizes) > 0 {
		size, _ := strconv.ParseInt(sizes[0], 10, 64) // our own server wrote it
		codec.err = b.awaitResponse(ctx, size)
		return s.RecvMsg(reply)
	}
	codec.err = b.from.receiving.Acquire(ctx, 1)
	if codec.err == nil {
		defer b.from.receiving.Release(1)
		codec.await = func(size int64) error { return b.awaitResponse(ctx, size) }
	}
	return s.RecvMsg(reply)
}

// responseCodec decodes a response only if there is memory for it.
type responseCodec struct {
	encoding.CodecV2
	await func(size int64) error // waits for memory; nil if the wait has already happened
	err   error                  // why memory could not be reserved
}

// Name implements encoding.CodecV2. It returns "" because a name would be added to the content type, which
// clients see.
func (*responseCodec) Name() string { return "" }

// Unmarshal implements encoding.CodecV2.
func (c *responseCodec) Unmarshal(data mem.BufferSlice, v any) error {
	if c.await != nil {
		c.err = c.await(int64(data.Len()))
		c.await = nil
	}
	if c.err != nil {
		return c.err
	}
	return c.CodecV2.Unmarshal(data, v)
}
