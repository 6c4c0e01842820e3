package rpc

import (
	"context"
	"sync"

	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
)

// lists limits the memory of responses that are built as a whole and may be large even though the
// request is small: leases, users, roles and election leaders. Their size is not known in advance.
//
// Each connection has a fixed number of turns, and each call needs a turn. The call keeps its turn until a large
// response has been sent, so a client that does not read delays only its own calls.
type lists struct {
	building chan struct{} // a token for each response that is being built

	memory *semaphore.Weighted // for huge responses that are not sent yet

	mu    sync.Mutex
	turns map[*peer.Peer]*listTurns // connections with calls
}

// listTurns holds the turns of one connection.
type listTurns struct {
	taken chan struct{}
	calls int // guarded by lists.mu
}

const (
	maxListsPerConn  = 8
	maxListsBuilding = 64
	// A response of at least largeListBytes is large. A response of more than hugeListBytes waits if it would push
	// the total over totalListBytes, unless it is the only huge response.
	largeListBytes = 16 << 10
	hugeListBytes  = 4 << 20
	totalListBytes = 256 << 20
)

func newLists() *lists {
	return &lists{
		building: make(chan struct{}, maxListsBuilding),
		memory:   semaphore.NewWeighted(totalListBytes),
		turns:    map[*peer.Peer]*listTurns{},
	}
}

// build takes a turn and runs f, which builds a response and returns its size. If the response has to wait for
// memory, build calls the discard function, which must drop the response, and runs f again after the wait. If
// build succeeds, the caller must call the returned sent function once the response has been sent.
func (l *lists) build(ctx context.Context, f func() (bytes int, err error), discard func()) (sent func(), err error) {
	from, _ := peer.FromContext(ctx)
	turns := l.enter(from)
	if err := takeToken(ctx, turns.taken); err != nil {
		l.leave(from)
		return nil, err
	}
	var held int64
	sent = func() {
		l.memory.Release(held)
		<-turns.taken
		l.leave(from)
	}
	bytes, err := l.run(ctx, f)
	if err == nil && bytes > hugeListBytes {
		need := int64(min(bytes, totalListBytes))
		if l.memory.TryAcquire(need) {
			held = need
			return sent, nil
		}
		discard()
		err = l.memory.Acquire(ctx, need)
		if err == nil {
			held = need
			bytes, err = l.run(ctx, f)
		}
	}
	if err != nil || bytes < largeListBytes {
		sent()
		return func() {}, err
	}
	return sent, nil
}

// run calls f once fewer than maxListsBuilding other responses are being built.
func (l *lists) run(ctx context.Context, f func() (int, error)) (bytes int, err error) {
	if err := takeToken(ctx, l.building); err != nil {
		return 0, err
	}
	defer func() { <-l.building }()
	return f()
}

func takeToken(ctx context.Context, tokens chan<- struct{}) error {
	select {
	case tokens <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l *lists) enter(from *peer.Peer) *listTurns {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.turns[from]
	if t == nil {
		t = &listTurns{taken: make(chan struct{}, maxListsPerConn)}
		l.turns[from] = t
	}
	t.calls++
	return t
}

func (l *lists) leave(from *peer.Peer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.turns[from]
	t.calls--
	if t.calls == 0 {
		delete(l.turns, from)
	}
}

// listing returns a unary method that builds its responses within the limits.
func listing[Req, Resp any](
	l *lists,
	call func(context.Context, *Req) (Resp, error),
) func(context.Context, *Req) (Resp, error) {
	return func(ctx context.Context, req *Req) (resp Resp, err error) {
		sent, err := l.build(ctx, func() (_ int, err error) {
			if resp, err = call(ctx, req); err != nil {
				return 0, err
			}
			if frame, ok := any(resp).(*wire.Frame); ok {
				return len(frame.Bytes()), nil
			}
			return proto.Size(any(resp).(proto.Message)), nil
		}, func() { resp = *new(Resp) })
		if err == nil {
			context.AfterFunc(ctx, sent) // ctx is canceled once the response has been sent
		}
		return resp, err
	}
}
