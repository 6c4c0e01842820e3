package server

import (
	"context"
	"net"
	"sync"

	"golang.org/x/sync/semaphore"

	"keelson/internal/base/lifecycle"
)

// unreadAnswers limits the memory for responses that are read while they are sent: the locations of
// their records. Each client has a share of the total. If a client exceeds it, its requests wait
// for its own responses. If all clients together exceed the total, the same happens to clients with
// more than a small amount. So a client that does not read its responses does not affect others.
type unreadAnswers struct {
	total, client, little int64

	mu    sync.Mutex
	all   int64
	by    map[net.Addr]*clientPart // clients that hold memory or wait
	freed chan struct{}            // closed when memory is released; nil if nobody waits for that
}

// clientPart is the memory for the responses of one client.
type clientPart struct {
	sem *semaphore.Weighted
	// turn is held by the one request of the client that may wait for the total.
	turn  chan struct{}
	held  int64 // guarded by unreadAnswers.mu, as users
	users int   // responses that hold memory or wait
}

const (
	// DefaultAnswerBytes is the total if Config.AnswerBytes is 0.
	DefaultAnswerBytes = 1 << 30
	// clientShare: one client may hold this part of the total, 128 MiB by default. littleShare: a
	// small amount is this part of that, 4 MiB.
	clientShare = 8
	littleShare = 32
	// leastHeld is counted for each response: a goroutine and a view.
	leastHeld = 16 << 10
)

func newUnreadAnswers(total int64) *unreadAnswers {
	if total <= 0 {
		total = DefaultAnswerBytes
	}
	client := max(total/clientShare, 1)
	return &unreadAnswers{total: total, client: client, little: client / littleShare, by: map[net.Addr]*clientPart{}}
}

// acquire waits until a client may hold more bytes. The caller must call release when the response
// is sent. from is nil for reads of the member itself.
func (u *unreadAnswers) acquire(ctx context.Context, from net.Addr, bytes int64) (release func(), err error) {
	if from == nil {
		return func() {}, nil
	}
	n := min(max(bytes, leastHeld), u.client)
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

func (u *unreadAnswers) enter(from net.Addr) *clientPart {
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

// take waits until the total allows the client n more bytes, and counts them.
func (u *unreadAnswers) take(ctx context.Context, p *clientPart, n int64) error {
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
func (u *unreadAnswers) tryTake(p *clientPart, n int64) <-chan struct{} {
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

func (u *unreadAnswers) leave(from net.Addr, p *clientPart, n int64) {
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

// holdMuch reports whether all responses together hold more than a quarter of the total.
func (u *unreadAnswers) holdMuch() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.all > u.total/4
}

// holdAny reports whether any response is being sent.
func (u *unreadAnswers) holdAny() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.all > 0
}

// UnderPressure reports whether the responses that clients have not read yet hold much memory, or may
// keep files on disk that the member no longer needs. It does not block.
func (s *Server) UnderPressure() bool {
	if !s.unreadBytes.holdAny() {
		return false
	}
	retired := s.retiredLog.Load()
	return s.unreadBytes.holdMuch() || s.revlog.Load().HasObsoleteFiles() || retired != nil && retired.HasObsoleteFiles()
}
