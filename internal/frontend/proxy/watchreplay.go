package proxy

import (
	"context"
	"io"
	"strconv"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"keelson/internal/base/memory"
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
	return context.WithValue(chargeTo(ctx, s.queue.account), readerKey{}, s)
}

// replayStallTime is how long a gRPC stream of replays stays open while its client is not reading.
const replayStallTime = 2 * time.Second

// errReplayStalled has a code that makes clientv3 reopen the stream and resume its watches.
var errReplayStalled = status.Error(codes.Unavailable, "the stream was closed while the client was not reading")

// pacedStream is a gRPC stream of replays that receives only while its client keeps up. clientv3
// reads eagerly and buffers without a limit, so back-pressure has to be applied underneath it.
//
// The memory of a large response may be an overdraft, which must last until the client has read the response. The
// stream therefore leaves that memory with the client's queue (streamQueue.expect), and receives nothing more until
// the response has been queued or dropped. clientv3 drops a response only if its watch has ended, and then it either
// sends a cancel request for that watch or ends the stream. So one of these events always comes, however late.
type pacedStream struct {
	*chargedStream
	ctx    context.Context // clientv3's context, which outlives the stream
	reader *watchStream

	// settled is the result of streamQueue.expect for the last large response, or nil if there was none. Only the
	// caller of RecvMsg uses it.
	settled <-chan struct{}

	watchesMu sync.Mutex
	// watches has an entry for each open watch, by the member's ID. The value is the header of the watch's last large
	// response, or nil if there was none. The map is nil once the stream has ended.
	watches map[int64]*pb.ResponseHeader
}

func newPacedStream(ctx context.Context, s *chargedStream, reader *watchStream) *pacedStream {
	paced := &pacedStream{chargedStream: s, ctx: ctx, reader: reader, watches: map[int64]*pb.ResponseHeader{}}
	// clientv3 does not always close a stream after its last watch, so end it when the client's stream ends.
	stop := context.AfterFunc(reader.ctx, s.cancel)
	context.AfterFunc(s.ctx, func() {
		stop()
		paced.endWatches()
	})
	return paced
}

// SendMsg sends a request. If the request cancels a watch, SendMsg drops the response that the watch has under way.
func (s *pacedStream) SendMsg(m any) error {
	r, _ := m.(*pb.WatchRequest)
	if cancel := r.GetCancelRequest(); cancel != nil {
		s.watchesMu.Lock()
		s.reader.queue.drop(s.watches[cancel.WatchId])
		delete(s.watches, cancel.WatchId)
		s.watchesMu.Unlock()
	}
	return s.chargedStream.SendMsg(m)
}

// endWatches drops the response that is under way when the stream ends.
func (s *pacedStream) endWatches() {
	s.watchesMu.Lock()
	defer s.watchesMu.Unlock()
	for _, header := range s.watches {
		s.reader.queue.drop(header)
	}
	s.watches = nil
}

// RecvMsg waits for the last large response to be queued or dropped, then for the client, and then for a response.
func (s *pacedStream) RecvMsg(m any) error {
	if s.settled != nil {
		<-s.settled
	}
	if err := s.awaitReader(); err != nil {
		s.cancel()
		return err
	}
	if err := s.chargedStream.RecvMsg(m); err != nil {
		return err
	}
	if r, ok := m.(*pb.WatchResponse); ok {
		s.received(r)
	}
	return nil
}

// received keeps track of the open watches, and passes the memory of a large response on to the client's queue.
func (s *pacedStream) received(r *pb.WatchResponse) {
	s.watchesMu.Lock()
	defer s.watchesMu.Unlock()
	_, open := s.watches[r.WatchId]
	switch {
	case r.Canceled:
		delete(s.watches, r.WatchId)
	case r.Created && s.watches != nil:
		s.watches[r.WatchId] = nil
	case !open: // nobody will read the response
		s.swap(nil).Close()
	case s.wasLarge:
		if r.Header == nil { // clientv3 would add a header that the queue does not recognize
			r.Header = &pb.ResponseHeader{}
		}
		s.watches[r.WatchId] = r.Header
		s.settled = s.reader.queue.expect(r.Header, s.swap(nil))
	}
}

// awaitReader waits until the client's queue is short. If that takes too long, it closes the stream, so
// that the member does not hold memory for this stream that other clients' replays may need.
func (s *pacedStream) awaitReader() (err error) {
	gate := s.reader.queue.replayGate()
	if gate == nil {
		return nil
	}
	s.account.Add(memory.Responses, streamWindowBytes)
	defer s.account.Add(memory.Responses, -streamWindowBytes)
	stalled := s.upstream.clock.NewTimer(replayStallTime)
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
