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
	"keelson/internal/server"
	"keelson/internal/server/caller"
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

// Metadata and Peer implement server.Client.
func (i identity) Metadata(key string) (string, bool) {
	return i.token, key == "token" && i.token != ""
}
func (i identity) Peer() *peer.Peer { return i.peer }

func (c *clientCall) Metadata(key string) (string, bool) { return c.as.Metadata(key) }
func (c *clientCall) Peer() *peer.Peer                   { return c.as.Peer() }

// Keep implements server.Completion.
func (c *clientCall) Keep(raw []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept = raw
}

// Flusher implements server.Completion. Each call has its own Flusher, so a response that is never flushed is
// never received.
func (c *clientCall) Flusher() server.Flusher { return c }

// Respond implements server.Completion.
func (c *clientCall) Respond(msg []byte, large *wire.Frame, err error) {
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
	if large != nil {
		msg = large.Bytes()
		defer large.Free()
	}
	c.responded, c.resp = true, &callResponse{bytes.Clone(msg), err}
}

// RespondFrom implements server.Completion.
func (c *clientCall) RespondFrom(src server.RangeSource) {
	frame, err := wire.ReadFrame(src.Size(), src)
	src.Close()
	c.Respond(nil, frame, err)
}

// Flush implements server.Flusher.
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
		return c.get(raw)
	case *pb.PutRequest:
		return begin(c, raw, &wire.PutRequest{}, int64(len(raw)), s.PutAsync, inFrame(s.Put))
	case *pb.DeleteRangeRequest:
		return begin(c, raw, &wire.DeleteRangeRequest{}, 0, s.DeleteRangeAsync, inFrame(s.DeleteRange))
	case *pb.TxnRequest:
		return c.txn(raw)
	case *pb.LeaseGrantRequest:
		return begin(c, raw, &wire.LeaseGrantRequest{}, int64(len(raw)), s.LeaseGrantAsync, encoded(s.Leases.LeaseGrant))
	case *pb.LeaseRevokeRequest:
		return begin(c, raw, &wire.LeaseRevokeRequest{}, 0, s.LeaseRevokeAsync, encoded(s.Leases.LeaseRevoke))
	case *pb.CompactionRequest:
		var r wire.CompactionRequest
		if err := r.UnmarshalWire(raw); err != nil {
			return nil, err
		}
		return inFrame(func(ctx context.Context, r *wire.CompactionRequest) (*wire.Frame, caller.RangeSource, error) {
			f, err := s.Compact(ctx, r)
			return f, nil, err
		})(c.ctx, &r)
	}
	panic("sim: no client makes such a call")
}

func (c *clientCall) get(raw []byte) ([]byte, error) {
	s := c.process.Server
	var r wire.RangeRequest
	if err := r.UnmarshalWire(raw); err != nil {
		return nil, err
	}
	msg, large, ok, err := s.ReadNow(&r, c, nil)
	if ok {
		if large != nil {
			msg = bytes.Clone(large.Bytes())
			large.Free()
		}
		return msg, err
	}
	id, ok, err := s.RangeAsync(&r, c)
	clear(raw)
	switch {
	case err != nil:
		return nil, err
	case ok:
		return c.await(id)
	}
	if err := r.UnmarshalWire(c.sent); err != nil {
		return nil, err
	}
	return inFrame(s.Range)(c.ctx, &r)
}

func (c *clientCall) txn(raw []byte) ([]byte, error) {
	s := c.process.Server
	var r wire.TxnRequest
	if err := r.UnmarshalWire(raw); err != nil {
		return nil, err
	}
	for _, ops := range [][]wire.RequestOp{r.Success, r.Failure} {
		for i := range ops {
			if ops[i].Range != nil {
				continue
			}
			return begin(c, raw, &r, int64(len(raw)), func(r *wire.TxnRequest, c server.Completion) (uint64, error) {
				id, _, err := s.TxnAsync(r, c)
				return id, err
			}, inFrame(s.Txn))
		}
	}
	if msg, ok, err := s.TxnNow(&r, c, nil); ok {
		return msg, err
	}
	return inFrame(s.Txn)(c.ctx, &r)
}

// begin starts an asynchronous write and waits for its response. It falls back to a blocking call if the write
// must first wait for free space or for the client's login to be applied.
func begin[Q interface{ UnmarshalWire([]byte) error }](c *clientCall, raw []byte, q Q, cost int64,
	begin func(Q, server.Completion) (uint64, error), blocking func(context.Context, Q) ([]byte, error)) ([]byte, error) {
	if err := q.UnmarshalWire(raw); err != nil {
		return nil, err
	}
	s := c.process.Server
	if cost == 0 || s.Space.HasSpace(cost) {
		id, err := begin(q, c)
		clear(raw)
		if err == nil {
			s.Submit()
			return c.await(id)
		}
		if !errors.Is(err, auth.ErrAhead) {
			return nil, err
		}
	}
	if err := s.Space.CheckQuota(c.ctx, cost); err != nil {
		return nil, err
	}
	if err := q.UnmarshalWire(c.sent); err != nil {
		return nil, err
	}
	return blocking(c.ctx, q)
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

// inFrame wraps a method so that it returns its response as bytes instead of as a frame.
func inFrame[Q any](
	method func(context.Context, Q) (*wire.Frame, caller.RangeSource, error),
) func(context.Context, Q) ([]byte, error) {
	return func(ctx context.Context, q Q) ([]byte, error) {
		f, err := caller.Whole(method(ctx, q))
		if err != nil {
			return nil, err
		}
		defer f.Free()
		return bytes.Clone(f.Bytes()), nil
	}
}

// encoded wraps a method so that it returns its response in encoded form.
func encoded[Q any, A proto.Message](
	method func(context.Context, Q) (A, error),
) func(context.Context, Q) ([]byte, error) {
	return func(ctx context.Context, q Q) ([]byte, error) {
		a, err := method(ctx, q)
		if err != nil {
			return nil, err
		}
		return proto.Marshal(a)
	}
}
