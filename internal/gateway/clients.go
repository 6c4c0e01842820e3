package gateway

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/peer"

	"keelson/internal/caller"
)

// clients is the gRPC connections of the gateway, one for each client connection with requests. So
// the gRPC server's limits for a client (waiting calls, unread answers, cancelled calls) apply to
// each client separately.
type clients struct {
	dial          func() (*grpc.ClientConn, error)
	streamedBytes int64 // of connection.streamed

	mu struct {
		sync.Mutex
		closed bool
		active map[*connection]struct{}
		byPeer map[*peer.Peer]*connection // active ones with a peer
		idle   []*connection              // to be used again
	}
}

// idleClients is how many connections are kept for reuse. Opening one costs as much as some calls.
const idleClients = 16

// connection is one gRPC connection.
type connection struct {
	*grpc.ClientConn
	// spoiled is set if calls were cancelled or may still run. Then it is not reused for another
	// client.
	spoiled atomic.Bool
	// The memory of the client's requests and answers, see budget.
	requestBytes, answerBytes atomic.Int64
	streamed                  *semaphore.Weighted

	// Guarded by clients.mu.
	peer     *peer.Peer
	requests int
}

var errClosed = errors.New("the gateway is closed")

// take returns the connection for a request, until give. Requests of one client connection have the
// same peer in their contexts. A request without a peer gets its own.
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
		one = &connection{ClientConn: conn, streamed: semaphore.NewWeighted(c.streamedBytes)}
	}
	if one.requests++; one.requests == 1 {
		c.mu.active[one] = struct{}{}
		if one.peer = p; p != nil {
			c.mu.byPeer[p] = one
		}
	}
	return one, nil
}

// give ends a request. After the last one the connection is reused or closed.
func (c *clients) give(one *connection) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if one.requests--; one.requests > 0 || c.mu.closed {
		return
	}
	delete(c.mu.active, one)
	delete(c.mu.byPeer, one.peer)
	if one.peer = nil; !one.spoiled.Load() && len(c.mu.idle) < idleClients {
		c.mu.idle = append(c.mu.idle, one)
		return
	}
	_ = one.Close() // no call needs it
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

// calls is used by the generated code. It sends each call over the connection of its client.
type calls struct{}

var _ grpc.ClientConnInterface = calls{}

// Invoke implements grpc.ClientConnInterface. It uses a stream to see the header before the answer.
func (calls) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	b := ctx.Value(bodyKey{}).(*body)
	codec := &answerCodec{CodecV2: encoding.GetCodecV2("proto"), body: b}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := b.from.NewStream(ctx, &grpc.StreamDesc{}, method, append(opts, grpc.ForceCodecV2(codec))...)
	if err == nil {
		err = s.SendMsg(args)
	}
	if err == nil {
		header, _ := s.Header() // RecvMsg returns the error
		for _, text := range header[caller.SizeHeader] {
			if n, err := strconv.Atoi(text); err == nil && !codec.admits(n) {
				cancel()
			}
		}
		err = s.RecvMsg(reply)
	}
	for _, o := range opts {
		if o, ok := o.(grpc.HeaderCallOption); ok { // the client gets these headers
			o.HeaderAddr.Delete(caller.SizeHeader)
		}
	}
	if ctx.Err() != nil {
		b.from.spoiled.Store(true)
	}
	return cmp.Or(codec.refusal, err)
}
