package readsvc

import (
	"context"
	"sync/atomic"
	"time"

	"keelson/internal/base/lifecycle"
	"keelson/internal/base/wire"
)

// coldReads detects gets whose value is not in the page cache. Such a get runs on its own goroutine, because
// otherwise the requests behind it would wait for the disk too. Asking the kernel costs a system call, so we
// only ask for a while after a slow get.
type coldReads struct {
	checks  atomic.Int32  // number of upcoming gets to check
	waiting chan struct{} // a semaphore with diskWaits slots
}

const (
	// slowGet is the duration above which a get counts as slow. It is less than a read from a fast disk takes, but
	// many times more than a get from memory.
	slowGet = 50 * time.Microsecond
	// These are the numbers of gets to check after a slow get, which may only have been preempted, and after a
	// cold get.
	checksAfterSlow = 16
	checksAfterCold = 1024
	// diskWaits is how many gets may wait for the disk at once. Each occupies a thread; the rest queue behind them.
	diskWaits = 16
)

// cachedValues is the subset of *mvcc.View that coldReads uses.
type cachedValues interface {
	Prefetch(key []byte) bool
	Await(key []byte)
}

// took records the duration of each get that was read inline.
func (c *coldReads) took(d time.Duration) {
	if d > slowGet && c.checks.Load() < checksAfterSlow {
		c.checks.Store(checksAfterSlow)
	}
}

// isCold reports whether the value of key is known not to be cached. If so, it has started reading the value
// from disk.
func (c *coldReads) isCold(v cachedValues, key []byte) bool {
	if c.checks.Load() <= 0 {
		return false
	}
	if v.Prefetch(key) {
		c.checks.Add(-1)
		return false
	}
	c.checks.Store(checksAfterCold)
	return true
}

// await waits until the value of key is in the page cache. It runs on the get's own goroutine.
func (c *coldReads) await(ctx context.Context, v cachedValues, key []byte) error {
	if c.checks.Load() <= 0 || v.Prefetch(key) {
		return nil
	}
	select {
	case c.waiting <- struct{}{}:
		v.Await(key)
		<-c.waiting
		return nil
	case <-ctx.Done():
		return lifecycle.ContextError(lifecycle.Cause(ctx))
	}
}

// isGet reports whether r reads the current value of one key.
func isGet(r *wire.RangeRequest) bool {
	return r.Range().IsSingle() && r.Revision == 0 && !r.CountOnly && !r.KeysOnly
}
