package compare

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync"
	"sync/atomic"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"keelson/bench/internal/lean"
	"keelson/bench/internal/proc"
)

// withClientv3 returns the workloads, each followed by a copy that uses clientv3, unless oneClient is
// set. The goals apply to the lean client.
func withClientv3(works []work) []work {
	var all []work
	for _, w := range works {
		all = append(all, w)
		if w.oneClient {
			continue
		}
		second := w
		second.name, second.goals = w.name+"/clientv3", nil
		second.run = func(ctx context.Context, s *system) (turn, error) {
			s.clientv3 = true
			defer func() { s.clientv3 = false }()
			return w.run(ctx, s)
		}
		all = append(all, second)
	}
	return all
}

// clients is a set of clients, each with its own connection.
type clients []*clientv3.Client

// dialClients connects n clients, spread over the addresses.
func dialClients(ctx context.Context, addrs []string, n int) (clients, error) {
	var all clients
	for i := range n {
		c, err := proc.Dial(addrs[i%len(addrs)])
		if err == nil {
			all = append(all, c)
			_, err = c.Get(ctx, "x", clientv3.WithSerializable())
		}
		if err != nil {
			all.close()
			return nil, err
		}
	}
	return all, nil
}

func (all clients) close() {
	for _, c := range all {
		c.Close()
	}
}

// messagesOf returns an empty request and an empty response of a method.
func messagesOf(m lean.Method) (request, response proto.Message) {
	switch m {
	case putMethod:
		return &pb.PutRequest{}, &pb.PutResponse{}
	case rangeMethod:
		return &pb.RangeRequest{}, &pb.RangeResponse{}
	case rangeStreamMethod:
		return &pb.RangeRequest{}, &pb.RangeStreamResponse{}
	case txnMethod:
		return &pb.TxnRequest{}, &pb.TxnResponse{}
	case keepAliveMethod:
		return &pb.LeaseKeepAliveRequest{}, &pb.LeaseKeepAliveResponse{}
	case snapshotMethod:
		return &pb.SnapshotRequest{}, &pb.SnapshotResponse{}
	}
	panic("no messages of " + m)
}

// anySize lifts grpc-go's limit on response size, as clientv3 does.
var anySize = grpc.MaxCallRecvMsgSize(math.MaxInt32)

// caller sends the requests of one client in a load. The requests go through clientv3's interceptors and
// balancer, grpc-go and the protobuf library.
type caller struct {
	conn    *grpc.ClientConn
	streams bool // all requests use one stream
	stream  grpc.ClientStream
}

func (c *caller) call(ctx context.Context, m lean.Method, msg []byte) (response proto.Message, err error) {
	request, response := messagesOf(m)
	if err := proto.Unmarshal(msg, request); err != nil {
		return nil, err
	}
	if !c.streams {
		return response, c.conn.Invoke(ctx, string(m), request, response, anySize)
	}
	if c.stream == nil {
		if c.stream, err = c.conn.NewStream(
			ctx,
			&grpc.StreamDesc{ClientStreams: true, ServerStreams: true},
			string(m),
			anySize,
		); err != nil {
			return nil, err
		}
	}
	if err := c.stream.SendMsg(request); err != nil {
		return nil, err
	}
	return response, c.stream.RecvMsg(response)
}

// drainer returns a function that sends one request, reads all its responses, and returns their total size in
// bytes. The function uses the current turn's kind of client. The connection is closed when ctx is done.
func (s *system) drainer(ctx context.Context) (func(m lean.Method, msg []byte) (int, error), error) {
	if !s.clientv3 {
		c, err := lean.Dial(ctx, s.addrs()[0])
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { c.Close() })
		return func(m lean.Method, msg []byte) (int, error) {
			_, bytes, err := c.Drain(m, msg)
			return bytes, err
		}, nil
	}
	all, err := dialClients(ctx, s.addrs(), 1)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, all.close)
	return func(m lean.Method, msg []byte) (bytes int, err error) {
		request, response := messagesOf(m)
		if err := proto.Unmarshal(msg, request); err != nil {
			return 0, err
		}
		stream, err := all[0].ActiveConnection().NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, string(m), anySize)
		if err == nil {
			err = stream.SendMsg(request)
		}
		for ; err == nil; err = stream.RecvMsg(response) {
			bytes += proto.Size(response)
		}
		if errors.Is(err, io.EOF) {
			err = nil
		}
		return bytes, err
	}, nil
}

// run runs a load using the current turn's kind of client.
func (s *system) run(ctx context.Context, l *lean.Closed) (*lean.Result, error) {
	if !s.clientv3 {
		return l.Run(ctx)
	}
	ctx, cancel := context.WithTimeout(ctx, l.Length+stuckLimit)
	defer cancel()
	all, err := dialClients(ctx, l.Addrs, min(l.Conns, l.Clients))
	if err != nil {
		return nil, err
	}
	defer all.close()
	return (&closedRun{Closed: l}).run(ctx, all)
}

// stuckLimit is the timeout that ends a turn if the server stops responding.
const stuckLimit = 15 * time.Minute

// closedRun is a load through clientv3, with a goroutine for each client.
type closedRun struct {
	*lean.Closed
	measuring, over atomic.Bool

	mu     sync.Mutex
	result lean.Result
	wrong  error // the error from a failed Check
}

func (r *closedRun) run(ctx context.Context, all clients) (*lean.Result, error) {
	var wg sync.WaitGroup
	start := func() {
		for n := range r.Clients {
			wg.Go(func() { r.client(ctx, n, &caller{conn: all[n%len(all)].ActiveConnection(), streams: r.Streams}) })
		}
	}
	var err error
	if r.Length == 0 {
		err = r.Edge()
		r.measuring.Store(true)
		start()
		wg.Wait()
	} else {
		start()
		err = errors.Join(sleep(ctx, r.WarmUp), r.Edge())
		r.measuring.Store(true)
		err = errors.Join(err, sleep(ctx, r.Length))
	}
	r.over.Store(true)
	err = errors.Join(err, r.Edge())
	wg.Wait()
	return &r.result, errors.Join(err, r.wrong, ctx.Err())
}

// client sends requests until the load is over. It checks the first response.
func (r *closedRun) client(ctx context.Context, n int, c *caller) {
	var buf []byte
	for first := true; !r.over.Load() && ctx.Err() == nil; first = false {
		m, kind, msg, ok := r.Next(n, buf[:0])
		if !ok {
			return
		}
		buf = msg
		begin := time.Now()
		response, err := c.call(ctx, m, msg)
		took := time.Since(begin)
		r.mu.Lock()
		if err == nil && first && r.Check != nil {
			b, err := proto.Marshal(response)
			if err = errors.Join(err, r.Check(n, kind, b)); err != nil {
				r.wrong = fmt.Errorf("response to client %d: %w", n, err)
			}
		}
		switch {
		case !r.measuring.Load() || r.over.Load():
		case err != nil:
			r.result.Errors++
			r.result.LastError = err
		default:
			r.result.Took[kind].Add(took)
		}
		r.mu.Unlock()
	}
}
