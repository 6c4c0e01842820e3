package proxy

import (
	"context"
	"io"
	"strconv"
	"sync"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"keelson/internal/base/clock"
)

// replayConnections limits the connections to each member that carry replays.
const replayConnections = 16

// replayPool holds the connections for replays. They are separate from the connection that carries
// feeds and calls, which would otherwise wait behind history. A member divides its memory and its
// bandwidth by connection, so each client connection that is catching up gets its own replay connection.
// When all replay connections are in use, the connection with the fewest clients is shared.
type replayPool struct {
	dial func() (clientv3.Watcher, io.Closer, error) // must not wait for the network

	mu      sync.Mutex
	conns   [replayConnections]replayConn
	clients map[string]*replayClient // by address
	closed  bool
}

// replayConn is dialed on first use and stays open.
type replayConn struct {
	watcher clientv3.Watcher
	closer  io.Closer
	clients int
}

// replayClient is a client connection that has replays.
type replayClient struct {
	conn    *replayConn
	replays int
}

func newReplayPool(dial func() (clientv3.Watcher, io.Closer, error)) *replayPool {
	return &replayPool{dial: dial, clients: map[string]*replayClient{}}
}

// clientAddress identifies the connection that a call arrived on.
func clientAddress(ctx context.Context) string {
	p, ok := peer.FromContext(ctx)
	if !ok || p.Addr == nil {
		return ""
	}
	return p.Addr.String()
}

// acquire returns the connection to use for a replay of the client at the given address. The caller must call
// the returned release function when the replay has ended.
func (p *replayPool) acquire(address string) (_ clientv3.Watcher, release func(), err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, nil, errClosing()
	}
	client := p.clients[address]
	if client == nil {
		conn := p.leastUsedLocked()
		if conn.watcher == nil {
			conn.watcher, conn.closer, err = p.dial()
			if err != nil {
				return nil, nil, err
			}
		}
		conn.clients++
		client = &replayClient{conn: conn}
		p.clients[address] = client
	}
	client.replays++
	return client.conn.watcher, func() { p.release(address) }, nil
}

func (p *replayPool) leastUsedLocked() *replayConn {
	best := &p.conns[0]
	for i := range p.conns {
		if p.conns[i].clients < best.clients {
			best = &p.conns[i]
		}
	}
	return best
}

func (p *replayPool) release(address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	client := p.clients[address]
	client.replays--
	if client.replays == 0 {
		client.conn.clients--
		delete(p.clients, address)
	}
}

// close closes the connections. The proxy's context must have ended.
func (p *replayPool) close() {
	p.mu.Lock()
	p.closed = true
	conns := p.conns
	p.mu.Unlock()
	for _, conn := range conns {
		if conn.closer != nil {
			_ = conn.closer.Close() // only reports that the context has ended
		}
	}
}

// streamMetadataKey names the client stream in the metadata of a replay. Members ignore it, but
// clientv3 opens a separate gRPC stream for each distinct set of metadata.
const streamMetadataKey = "proxy-stream"

// readerKey is the context key of the *watchStream that a gRPC stream of replays belongs to.
type readerKey struct{}

// replayContext returns the context for a replay of one of the stream's watchers.
func (s *watchStream) replayContext(ctx context.Context) context.Context {
	ctx = metadata.AppendToOutgoingContext(s.id.outgoing(ctx), streamMetadataKey, strconv.FormatUint(s.number, 10))
	return context.WithValue(ctx, readerKey{}, s)
}

// Flow control windows of the connections for replays. They are fixed, because gRPC would otherwise
// grow them until each stream that is not being read buffers 16 MiB. The connection's window is
// replenished whether or not streams are read, so a stalled stream does not block the others.
const (
	replayStreamWindow = 256 << 10
	replayConnWindow   = 4 << 20
)

// replayOptions returns the additional options of a connection for replays.
func replayOptions(c clock.Clock) []grpc.DialOption {
	pace := func(
		ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
		open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		reader, ok := ctx.Value(readerKey{}).(*watchStream)
		if !ok {
			return open(ctx, desc, conn, method, opts...)
		}
		streamCtx, cancel := context.WithCancel(ctx)
		// clientv3 does not always close a stream after its last watch, so end it when the client's stream ends.
		forget := context.AfterFunc(reader.ctx, cancel)
		context.AfterFunc(streamCtx, func() { forget() })
		stream, err := open(streamCtx, desc, conn, method, opts...)
		if err != nil {
			cancel()
			return nil, err
		}
		return &pacedStream{ClientStream: stream, ctx: ctx, cancel: cancel, reader: reader, clock: c}, nil
	}
	return []grpc.DialOption{
		grpc.WithChainStreamInterceptor(pace),
		grpc.WithStaticStreamWindowSize(replayStreamWindow), grpc.WithStaticConnWindowSize(replayConnWindow),
	}
}

// replayStallTime is how long a gRPC stream of replays stays open while its client is not reading.
const replayStallTime = 2 * time.Second

// errReplayStalled has a code that makes clientv3 reopen the stream and resume its watches.
var errReplayStalled = status.Error(codes.Unavailable, "the stream was closed while the client was not reading")

// pacedStream is a gRPC stream of replays that receives only while its client keeps up. clientv3
// reads eagerly and buffers without a limit, so back-pressure has to be applied underneath it.
type pacedStream struct {
	grpc.ClientStream
	ctx    context.Context    // clientv3's context, which the cancel field does not cancel
	cancel context.CancelFunc // closes the stream
	reader *watchStream
	clock  clock.Clock
}

// RecvMsg waits for the client and then receives a response.
func (s *pacedStream) RecvMsg(m any) error {
	err := s.awaitReader()
	if err == nil {
		err = s.ClientStream.RecvMsg(m)
	}
	if err != nil {
		s.cancel()
	}
	return err
}

// awaitReader waits until the client's queue has space. If that takes too long, it closes the stream, so
// that the member does not hold memory for this stream that other clients' replays may need.
func (s *pacedStream) awaitReader() (err error) {
	gate := s.reader.queue.replayGate()
	if gate == nil {
		return nil
	}
	stalled := s.clock.NewTimer(replayStallTime)
	defer stalled.Stop()
	for {
		select {
		case <-stalled.C():
			s.cancel()
			err = errReplayStalled
		case <-gate:
			return err
		case <-s.reader.ctx.Done():
			return s.reader.ctx.Err()
		case <-s.ctx.Done():
			return s.ctx.Err()
		}
	}
}
