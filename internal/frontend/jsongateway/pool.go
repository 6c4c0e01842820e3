package jsongateway

import (
	"context"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"keelson/internal/base/clock"
)

const (
	// While others are waiting for its memory, a client has stallTime, plus one second for every minRate bytes,
	// to send its request or to read its response.
	stallTime = 30 * time.Second
	minRate   = 1 << 20
	// evictInterval is how long requests wait for a pool before slow clients are disconnected, and how
	// often that is repeated. A short burst therefore costs a paused client nothing.
	evictInterval = 5 * time.Second
)

// pool is a limited amount of memory, granted in order of arrival. A client may hold its share for
// any length of time as long as nobody else is waiting.
type pool struct {
	clock clock.Clock
	size  int64
	sem   *semaphore.Weighted

	mu       sync.Mutex
	timed    map[*grant]time.Time // when each transfer in progress becomes overdue
	waiting  int
	stopWait func() // stops the goroutine that evicts; set while waiting > 0
}

// grant is memory from a pool. Its methods do nothing on a nil grant.
type grant struct {
	pool       *pool
	bytes      int64
	disconnect func() // guarded by pool.mu
}

func newPool(c clock.Clock, size int64) *pool {
	return &pool{clock: c, size: size, sem: semaphore.NewWeighted(size), timed: map[*grant]time.Time{}}
}

// acquire waits for n bytes. If n exceeds the size of the pool, it waits until the pool is unused.
func (p *pool) acquire(ctx context.Context, n int64) (*grant, error) {
	g := &grant{pool: p, bytes: min(n, p.size)}
	if p.sem.TryAcquire(g.bytes) {
		return g, nil
	}
	p.beginWait()
	defer p.endWait()
	if err := p.sem.Acquire(ctx, g.bytes); err != nil {
		return nil, err
	}
	return g, nil
}

func (p *pool) beginWait() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting++
	if p.waiting > 1 {
		return
	}
	ticker := p.clock.NewTicker(evictInterval)
	stop := make(chan struct{})
	var evicting sync.WaitGroup
	evicting.Go(func() {
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C():
				p.evictOverdue()
			case <-stop:
				return
			}
		}
	})
	p.stopWait = func() {
		close(stop)
		evicting.Wait()
	}
}

func (p *pool) endWait() {
	p.mu.Lock()
	p.waiting--
	last, stop := p.waiting == 0, p.stopWait
	p.mu.Unlock()
	if last {
		stop()
	}
}

// evictOverdue disconnects the clients whose transfers are overdue. Their handlers then release the
// memory. The lock is held throughout, because a handler's connection must not be touched after the
// handler has returned.
func (p *pool) evictOverdue() {
	now := p.clock.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	for g, due := range p.timed {
		if !now.Before(due) {
			delete(p.timed, g)
			g.disconnect()
		}
	}
}

// startTransfer records that the grant now depends on the client, which has to send or read n bytes.
// Only the first call has an effect.
func (g *grant) startTransfer(n int64, disconnect func()) {
	if g == nil {
		return
	}
	p := g.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	if g.disconnect == nil {
		g.disconnect = disconnect
		p.timed[g] = p.clock.Now().Add(stallTime + time.Duration(n/minRate)*time.Second)
	}
}

// keep ends the transfer and releases all but n bytes.
func (g *grant) keep(n int64) {
	if g == nil {
		return
	}
	p := g.pool
	p.mu.Lock()
	delete(p.timed, g)
	p.mu.Unlock()
	if n < g.bytes {
		p.sem.Release(g.bytes - n)
		g.bytes = n
	}
}

func (g *grant) release() { g.keep(0) }
