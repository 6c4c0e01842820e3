package rpc

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"keelson/internal/base/memory"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/server/caller"
)

// duplex carries the messages of a Watch or LeaseKeepAlive stream. It is a *grpcserver.Stream, which documents the
// methods, or a *localStream.
type duplex interface {
	caller.Client
	Context() context.Context
	Method() string
	Account() grpcserver.Account
	Memory() *memory.Account
	Send(b []byte) error
	Queued() int
	IsBacklogged() bool
	OnDrain(limit int, f func())
	Throttle(on bool)
	KeepWindow()
	Finish(err error)
	Reset()
}

// openFunc starts the handler of a bidirectional stream.
type openFunc func(duplex) (grpcserver.StreamHandler, error)

// handleStream adds a bidirectional method to the server t and to the local tables.
func (l *Local) handleStream(t *grpcserver.Server, method string, open openFunc) {
	l.duplexes[method] = open
	t.HandleStream(method, func(s *grpcserver.Stream) (grpcserver.StreamHandler, error) { return open(s) })
}

// sendLater is like d.Send, but leaves waking a connection to out.Flush.
func sendLater(out *grpcserver.Replies, d duplex, b []byte) error {
	if remote, ok := d.(*grpcserver.Stream); ok {
		return out.Send(remote, b)
	}
	return d.Send(b)
}

// sendSharedLater is like sendLater, for a message that is not copied; see grpcserver.Replies.SendShared.
func sendSharedLater(out *grpcserver.Replies, d duplex, size int, content io.Reader) error {
	if remote, ok := d.(*grpcserver.Stream); ok {
		return out.SendShared(remote, size, content)
	}
	return d.(*localStream).enqueue(localMessage{shared: content, size: size})
}

// Open starts a bidirectional stream, such as "/etcdserverpb.Watch/Watch". If the method gives up on a client that
// does not read, it calls abort, which must make the caller stop writing and close the stream. The abort function
// must not block, and is not called after Close.
func (l *Local) Open(ctx context.Context, method string, abort func()) (caller.Stream, error) {
	open, ok := l.duplexes[method]
	if !ok {
		return nil, status.Errorf(codes.Unimplemented, "unknown method %s", method)
	}
	s := &localStream{method: method, abort: abort, memory: memory.FromContext(ctx), readable: make(chan struct{}, 1)}
	s.ctx, s.cancel = context.WithCancel(ctx)
	s.Client = caller.FromContext(s.ctx)
	handler, err := open(s)
	if err != nil {
		s.cancel()
		return nil, err
	}
	return &localClient{stream: s, handler: handler}, nil
}

// localStream is the handler's end of a stream that Open has started. It queues responses until the client's
// goroutine takes them, and charges their copies to the client's account.
type localStream struct {
	caller.Client
	ctx      context.Context
	cancel   context.CancelFunc
	method   string
	abort    func()
	memory   *memory.Account
	readable chan struct{} // buffered (1); receives a token when Recv may have something to return

	mu struct {
		sync.Mutex
		queue      []localMessage
		queued     int           // unread bytes, including the response that Recv returned last
		charged    int           // what the queue and that response are charged
		end        error         // io.EOF or a status; nil while the stream is open
		finished   bool          // the handler has ended the stream
		throttled  chan struct{} // closed when requests may be sent again; nil if they may
		drainLimit int
		onDrain    func()
	}
}

// localMessage is a queued response. Either bytes or shared is set.
type localMessage struct {
	bytes  []byte
	shared io.Reader
	size   int
}

// localMessageBytes is the cost of an entry in the queue.
const localMessageBytes = 96

var errStreamEnded = status.Error(codes.Canceled, "the stream has ended")

func (s *localStream) Context() context.Context    { return s.ctx }
func (s *localStream) Method() string              { return s.method }
func (s *localStream) Account() grpcserver.Account { return grpcserver.AccountOf(s.ctx) }
func (s *localStream) Memory() *memory.Account     { return s.memory }
func (s *localStream) IsBacklogged() bool          { return s.memory.Pressure() != memory.None }
func (s *localStream) KeepWindow()                 {} // a local stream has no window

func (s *localStream) Send(b []byte) error {
	return s.enqueue(localMessage{bytes: bytes.Clone(b), size: len(b)})
}

func (s *localStream) enqueue(m localMessage) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.end != nil {
		return errStreamEnded
	}
	s.mu.queue = append(s.mu.queue, m)
	s.mu.queued += m.size
	s.chargeLocked(localMessageBytes + len(m.bytes))
	s.wake()
	return nil
}

func (s *localStream) chargeLocked(n int) {
	s.mu.charged += n
	s.memory.Add(memory.Responses, n)
}

func (s *localStream) wake() {
	select {
	case s.readable <- struct{}{}:
	default:
	}
}

func (s *localStream) Queued() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.queued
}

func (s *localStream) OnDrain(limit int, f func()) {
	s.mu.Lock()
	s.mu.drainLimit, s.mu.onDrain = limit, f
	s.mu.Unlock()
	s.consume(0, 0)
}

// consume records that the client has read some bytes, and releases some of the charge.
func (s *localStream) consume(read, charge int) {
	s.mu.Lock()
	s.mu.queued -= read
	s.chargeLocked(-charge)
	var drained func()
	if s.mu.queued <= s.mu.drainLimit && s.ctx.Err() == nil {
		drained, s.mu.onDrain = s.mu.onDrain, nil
	}
	s.mu.Unlock()
	if drained != nil {
		drained()
	}
}

func (s *localStream) Throttle(on bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case on && s.mu.throttled == nil:
		s.mu.throttled = make(chan struct{})
	case !on && s.mu.throttled != nil:
		close(s.mu.throttled)
		s.mu.throttled = nil
	}
}

func (s *localStream) Finish(err error) { s.end(cmp.Or(err, io.EOF), true) }

// end makes Recv return err after the queued responses. Only the first call has an effect.
func (s *localStream) end(err error, byHandler bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.end == nil {
		s.mu.end, s.mu.finished = err, byHandler
		s.wake()
	}
}

func (s *localStream) Reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ctx.Err() == nil { // Close cancels the context with the lock held
		s.cancel()
		s.abort()
	}
}

// localClient is the client's end of a localStream. It implements caller.Stream.
type localClient struct {
	stream *localStream
	// The current response, which is owned by the goroutine that calls Recv.
	unread, charge int
	shared         io.Reader

	mu      sync.Mutex               // held while the handler runs
	handler grpcserver.StreamHandler // nil after Close
}

func (c *localClient) Send(request []byte) error {
	s := c.stream
	s.mu.Lock()
	throttled, ended := s.mu.throttled, s.mu.end != nil
	s.mu.Unlock()
	if throttled != nil && !ended {
		select {
		case <-throttled:
		case <-s.ctx.Done():
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if ended || s.ctx.Err() != nil {
		return errStreamEnded
	}
	c.handler.Message(request)
	return nil
}

func (c *localClient) CloseSend(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err != nil:
		c.stream.end(err, false)
	case c.handler != nil:
		c.handler.HalfClosed()
	}
}

func (c *localClient) Ready() bool {
	s := c.stream
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.queue) > 0 || s.mu.end != nil
}

func (c *localClient) Recv() (caller.Response, error) {
	s := c.stream
	s.consume(c.unread, c.charge)
	c.unread, c.charge, c.shared = 0, 0, nil
	for !c.Ready() && s.ctx.Err() == nil {
		select {
		case <-s.readable:
		case <-s.ctx.Done():
		}
	}
	if err := s.ctx.Err(); err != nil {
		return caller.Response{}, status.FromContextError(err).Err()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.mu.queue) == 0 {
		return caller.Response{}, s.mu.end
	}
	m := s.mu.queue[0]
	s.mu.queue[0] = localMessage{}
	s.mu.queue = s.mu.queue[1:]
	c.unread, c.charge, c.shared = m.size, localMessageBytes+len(m.bytes), m.shared
	if m.shared != nil {
		return caller.Response{Source: sizedSource{(*sharedResponse)(c), m.size}}, nil
	}
	return caller.Response{Bytes: m.bytes}, nil
}

func (c *localClient) Close() {
	s := c.stream
	s.mu.Lock()
	var err error
	if !s.mu.finished {
		err = cmp.Or(s.mu.end, s.ctx.Err(), context.Canceled)
	}
	s.cancel()
	s.mu.end, s.mu.queue = errStreamEnded, nil
	s.chargeLocked(-s.mu.charged)
	s.mu.Unlock()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.handler.Done(err)
	c.handler = nil
}

// sharedResponse reads the client's current response, and lets the handler see the progress.
type sharedResponse localClient

func (r *sharedResponse) Read(dst []byte) (int, error) {
	n, err := r.shared.Read(dst)
	r.unread -= n
	r.stream.consume(n, 0)
	return n, err
}

func (*sharedResponse) Close() {}

// sizedSource makes a caller.RangeSource of a source that is not a range.
type sizedSource struct {
	grpcserver.Source
	size int
}

func (s sizedSource) Size() int  { return s.size }
func (sizedSource) Count() int64 { return 0 }

// Stream calls a method with one request and a stream of responses, such as "/etcdserverpb.Maintenance/Snapshot",
// and returns its status. It calls send with each response, which is valid only during that call.
func (l *Local) Stream(ctx context.Context, method string, request []byte, send func(caller.Response) error) error {
	desc, ok := l.streams[method]
	if !ok {
		return status.Errorf(codes.Unimplemented, "unknown method %s", method)
	}
	return desc.Handler(nil, &localServerStream{ctx: ctx, codec: l.codec, request: request, send: send})
}

// localServerStream is the grpc.ServerStream of a call to Stream. No streaming method sets headers or trailers.
type localServerStream struct {
	ctx     context.Context
	codec   Codec
	request []byte
	send    func(caller.Response) error
}

func (s *localServerStream) Context() context.Context   { return s.ctx }
func (*localServerStream) SetHeader(metadata.MD) error  { return nil }
func (*localServerStream) SendHeader(metadata.MD) error { return nil }
func (*localServerStream) SetTrailer(metadata.MD)       {}

func (s *localServerStream) RecvMsg(m any) error {
	if err := s.codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(s.request)}, m); err != nil {
		return status.Errorf(codes.Internal, "grpc: failed to unmarshal the received message: %v", err)
	}
	return nil
}

func (s *localServerStream) SendMsg(m any) error {
	encoded, err := s.codec.Marshal(m)
	if err != nil {
		return status.Errorf(codes.Internal, "grpc: error while marshaling: %v", err)
	}
	defer encoded.Free()
	account := memory.FromContext(s.ctx)
	account.Add(memory.Responses, encoded.Len())
	defer account.Add(memory.Responses, -encoded.Len())
	return s.send(caller.Response{Bytes: encoded[0].ReadOnlyData()}) // a Codec returns one buffer
}

// SendFrom implements sourceSender.
func (s *localServerStream) SendFrom(size int, src grpcserver.Source) error {
	defer src.Close()
	return s.send(caller.Response{Source: sizedSource{src, size}})
}
