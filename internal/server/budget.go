package server

import (
	"context"
	"net"
	"sync"

	"golang.org/x/sync/semaphore"

	"keelson/internal/base/lifecycle"
)

// responseBudget limits the memory used by streamed responses, which hold the locations of their records until
// they are sent. Each client has a share of the total. A client that exceeds its share waits until its own
// earlier responses are sent. If all clients together exceed the total, every client that holds more than a
// small guaranteed amount has to wait as well. A client that does not read its responses therefore cannot affect
// other clients.
type responseBudget struct {
	total, client, little int64

	mu    sync.Mutex
	all   int64
	by    map[net.Addr]*clientPart // clients that hold memory or wait
	freed chan struct{}            // closed when memory is released; nil if nobody waits for that
}

// clientPart is the memory for the responses of one client.
type clientPart struct {
	sem *semaphore.Weighted
	// turn is held by a request while it waits for the total budget, so only one request per client waits at a time.
	turn  chan struct{}
	held  int64 // held and users are guarded by responseBudget.mu
	users int   // responses that hold memory or wait
}

const (
	// DefaultResponseBudget is the total if Config.ResponseBudget is 0.
	DefaultResponseBudget = 1 << 30
	// One client may hold 1/clientShare of the total, 128 MiB by default. Each client is guaranteed
	// 1/guaranteedShare of that share, 4 MiB by default.
	clientShare     = 8
	guaranteedShare = 32
	// minHeld is the minimum charge for a response, which covers its goroutine and its view.
	minHeld = 16 << 10
)

func newResponseBudget(total int64) *responseBudget {
	if total <= 0 {
		total = DefaultResponseBudget
	}
	client := max(total/clientShare, 1)
	return &responseBudget{total: total, client: client, little: client / guaranteedShare, by: map[net.Addr]*clientPart{}}
}

// acquire waits until a client may hold the given number of additional bytes. The caller must call release once the
// response has been sent. The from argument is nil for the member's own reads.
func (u *responseBudget) acquire(ctx context.Context, from net.Addr, bytes int64) (release func(), err error) {
	if from == nil {
		return func() {}, nil
	}
	n := min(max(bytes, minHeld), u.client)
	p := u.enter(from)
	if err := p.sem.Acquire(ctx, n); err != nil {
		u.leave(from, p, 0)
		return nil, lifecycle.ContextError(err)
	}
	if err := u.take(ctx, p, n); err != nil {
		p.sem.Release(n)
		u.leave(from, p, 0)
		return nil, lifecycle.ContextError(err)
	}
	return func() {
		p.sem.Release(n)
		u.leave(from, p, n)
	}, nil
}

func (u *responseBudget) enter(from net.Addr) *clientPart {
	u.mu.Lock()
	defer u.mu.Unlock()
	p := u.by[from]
	if p == nil {
		p = &clientPart{sem: semaphore.NewWeighted(u.client), turn: make(chan struct{}, 1)}
		u.by[from] = p
	}
	p.users++
	return p
}

// take waits until the total budget has n more bytes for the client, and then charges them to the client.
func (u *responseBudget) take(ctx context.Context, p *clientPart, n int64) error {
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		freed := u.tryTake(p, n)
		if freed == nil {
			return nil
		}
		select {
		case <-freed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// tryTake counts n bytes and returns nil if the client may hold them. Otherwise it returns a channel
// that is closed when it is worth trying again.
func (u *responseBudget) tryTake(p *clientPart, n int64) <-chan struct{} {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.all+n <= u.total || p.held == 0 || p.held+n <= u.little {
		p.held += n
		u.all += n
		return nil
	}
	if u.freed == nil {
		u.freed = make(chan struct{})
	}
	return u.freed
}

func (u *responseBudget) leave(from net.Addr, p *clientPart, n int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	p.held -= n
	u.all -= n
	if n > 0 && u.freed != nil {
		close(u.freed)
		u.freed = nil
	}
	p.users--
	if p.users == 0 {
		delete(u.by, from)
	}
}

// underPressure reports whether all responses together hold more than a quarter of the total.
func (u *responseBudget) underPressure() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.all > u.total/4
}

// inUse reports whether any response is being sent.
func (u *responseBudget) inUse() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.all > 0
}

// UnderPressure reports whether the responses that clients have not read yet hold much memory, or may
// keep files on disk that the member no longer needs. It does not block.
func (s *Server) UnderPressure() bool {
	if !s.responseBytes.inUse() {
		return false
	}
	retired := s.retiredLog.Load()
	return s.responseBytes.underPressure() || s.revlog.Load().HasObsoleteFiles() ||
		retired != nil && retired.HasObsoleteFiles()
}
