package sim

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state"
	"keelson/internal/state/auth"
)

// Client requests take the same paths as in internal/frontend/rpc (call.go): immediate,
// asynchronous, or blocking. As on a real connection, the memory of an asynchronous request is
// overwritten as soon as the method returns.

// clientCall is one request. For an asynchronous request, it also acts as the Completion and the Flusher.
type clientCall struct {
	ctx     context.Context // carries the client's token and peer information
	process *process
	as      identity
	sent    []byte // copy of the request
	done    chan callResponse

	mu        sync.Mutex
	kept      []byte
	responded bool
	resp      *callResponse // set by Respond, taken by Flush
}

type callResponse struct {
	msg []byte
	err error
}

// identity holds a client's token, certificate and address. The zero value has none of them. Only requests that
// have an address are subject to admission control.
type identity struct {
	token string
	peer  *peer.Peer
}

// operator is an identity with a certificate for the root user.
var operator = identity{peer: &peer.Peer{AuthInfo: credentials.TLSInfo{State: tls.ConnectionState{
	VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: auth.Root}}}}}}}}

func (i identity) context(ctx context.Context) context.Context {
	if i.token != "" {
		ctx = metadata.NewIncomingContext(ctx, metadata.Pairs("token", i.token))
	}
	if i.peer != nil {
		ctx = peer.NewContext(ctx, i.peer)
	}
	return ctx
}

// Metadata and Peer implement caller.Client.
func (i identity) Metadata(key string) (string, bool) {
	return i.token, key == "token" && i.token != ""
}
func (i identity) Peer() *peer.Peer { return i.peer }

func (c *clientCall) Metadata(key string) (string, bool) { return c.as.Metadata(key) }
func (c *clientCall) Peer() *peer.Peer                   { return c.as.Peer() }

// Keep implements caller.Completion.
func (c *clientCall) Keep(raw []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept = raw
}

// Flusher implements caller.Completion. Each call has its own Flusher, so a response that is never flushed is
// never received.
func (c *clientCall) Flusher() caller.Flusher { return c }

// Respond implements caller.Completion.
func (c *clientCall) Respond(r caller.Response, err error) {
	var msg []byte
	if err == nil {
		msg, err = r.AppendTo(nil)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	cl := c.process.node.c
	if c.responded {
		cl.problem("%s responded to a call twice", c.process.node.name)
		return
	}
	if !bytes.Equal(c.kept, c.sent) {
		cl.problem("%s changed a request before responding to it", c.process.node.name)
	}
	c.responded, c.resp = true, &callResponse{msg, err}
}

// Flush implements caller.Flusher.
func (c *clientCall) Flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.resp != nil {
		c.done <- *c.resp
		c.resp = nil
	}
}

// carry sends a request to the member and decodes the response.
func (l *process) carry(ctx context.Context, as identity, request, resp proto.Message) error {
	raw, err := proto.Marshal(request)
	if err != nil {
		return err
	}
	c := &clientCall{ctx: as.context(ctx), process: l, as: as, sent: bytes.Clone(raw), done: make(chan callResponse, 1)}
	msg, err := c.serve(request, raw)
	if err != nil {
		return err
	}
	return proto.Unmarshal(msg, resp)
}

// serve dispatches the request the same way as the real front end. It overwrites raw.
func (c *clientCall) serve(request proto.Message, raw []byte) ([]byte, error) {
	s := c.process.Server
	if r, ok := request.(*pb.RangeRequest); s.IsLearner() && !(ok && r.Serializable) {
		return nil, errDown // a real client would try another member
	}
	switch request.(type) {
	case *pb.RangeRequest:
		return c.read(func() ([]byte, error) { return serveHot(c, raw, &wire.RangeRequest{}, 0, s.Reads.Range) })
	case *pb.PutRequest:
		return serveHot(c, raw, &wire.PutRequest{}, int64(len(raw)), s.Put)
	case *pb.DeleteRangeRequest:
		return serveHot(c, raw, &wire.DeleteRangeRequest{}, 0, s.DeleteRange)
	case *pb.TxnRequest:
		var r wire.TxnRequest
		if err := r.UnmarshalWire(raw); err != nil {
			return nil, err
		}
		if state.IsReadOnly(&r) {
			return c.read(func() ([]byte, error) { return serveHot(c, raw, &r, 0, s.Txn) })
		}
		return serveHot(c, raw, &r, int64(len(raw)), s.Txn)
	case *pb.LeaseGrantRequest:
		return serveHot(c, raw, &wire.LeaseGrantRequest{}, int64(len(raw)), s.LeaseGrant)
	case *pb.LeaseRevokeRequest:
		return serveHot(c, raw, &wire.LeaseRevokeRequest{}, 0, s.LeaseRevoke)
	case *pb.CompactionRequest:
		var r wire.CompactionRequest
		if err := r.UnmarshalWire(raw); err != nil {
			return nil, err
		}
		f, err := s.Compact(c.ctx, &r)
		return bytesOf(caller.Response{Frame: f}, err)
	}
	panic("sim: no client makes such a call")
}

// read serves a read in another goroutine, so that the client can time out while the read waits for a stalled disk.
func (c *clientCall) read(serve func() ([]byte, error)) ([]byte, error) {
	done := make(chan callResponse, 1)
	c.process.node.c.ending.Go(func() {
		msg, err := serve()
		done <- callResponse{msg, err}
	})
	select {
	case r := <-done:
		return r.msg, r.err
	case <-c.ctx.Done():
		return nil, c.ctx.Err()
	}
}

// serveHot makes a request without a context, as a connection's reader does, and repeats it with one if it would
// block. The cost is what the request needs of the space quota.
func serveHot[Q interface{ UnmarshalWire([]byte) error }](
	c *clientCall,
	raw []byte,
	q Q,
	cost int64,
	serve func(*caller.Call, Q) (caller.Response, error),
) ([]byte, error) {
	if err := q.UnmarshalWire(raw); err != nil {
		return nil, err
	}
	s := c.process.Server
	first := &caller.Call{Client: c, Completion: c}
	if cost == 0 || s.Space.HasSpace(cost) {
		resp, err := serve(first, q)
		clear(raw)
		if first.Pending != 0 {
			s.Submit()
			return c.await(first.Pending)
		}
		if !errors.Is(err, caller.ErrWouldBlock) {
			return bytesOf(resp, err)
		}
	}
	if cost > 0 {
		if err := s.Space.CheckQuota(c.ctx, cost); err != nil {
			return nil, err
		}
	}
	if err := q.UnmarshalWire(c.sent); err != nil {
		return nil, err
	}
	second := first.WithContext(c.ctx)
	return bytesOf(serve(&second, q))
}

// await waits for the response to an asynchronous request. If the client cancels, Abandon is called as soon as the
// member's machine is not paused, and the server must still respond.
func (c *clientCall) await(id uint64) ([]byte, error) {
	select {
	case a := <-c.done:
		return a.msg, a.err
	case <-c.ctx.Done():
		c.process.node.c.ending.Go(func() {
			c.process.node.pause.pass(context.Background())
			c.process.Server.Abandon(id, c.ctx.Err())
			<-c.done
		})
		return nil, c.ctx.Err()
	}
}

// bytesOf reads and releases a response.
func bytesOf(r caller.Response, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	return r.AppendTo(nil)
}
