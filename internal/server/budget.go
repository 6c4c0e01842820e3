package server

import (
	"context"
	"net"
	"sync"

	"golang.org/x/sync/semaphore"

	"keelson/internal/errs"
	"keelson/internal/lifecycle"
)

// unreadAnswers limits the memory for responses that are read while they are sent: the locations of
// their records. Each client has a share of the total. If a client exceeds it, its requests wait
// for its own responses. If all clients together exceed the total, clients with more than a small
// amount get an error. So a client that does not read its responses does not affect others.
type unreadAnswers struct {
	total, client, little int64

	mu  sync.Mutex
	all int64
	by  map[net.Addr]*clientPart // clients that hold memory or wait
}

// clientPart is the memory for the responses of one client.
type clientPart struct {
	sem   *semaphore.Weighted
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
	release = func() {
		p.sem.Release(n)
		u.leave(from, p, n)
	}
	if !u.take(p, n) {
		release()
		return nil, errs.ErrRequestTooManyRequests
	}
	return release, nil
}

func (u *unreadAnswers) enter(from net.Addr) *clientPart {
	u.mu.Lock()
	defer u.mu.Unlock()
	p := u.by[from]
	if p == nil {
		p = &clientPart{sem: semaphore.NewWeighted(u.client)}
		u.by[from] = p
	}
	p.users++
	return p
}

// take counts n bytes if the client may hold them, otherwise it returns false.
func (u *unreadAnswers) take(p *clientPart, n int64) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	before := p.held
	p.held += n
	u.all += n
	return u.all <= u.total || before == 0 || p.held <= u.little
}

func (u *unreadAnswers) leave(from net.Addr, p *clientPart, n int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	p.held -= n
	u.all -= n
	if p.users--; p.users == 0 {
		delete(u.by, from)
	}
}

// holdMuch reports whether all responses together hold more than a quarter of the total.
func (u *unreadAnswers) holdMuch() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.all > u.total/4
}
