package clock

import (
	"runtime"
	"time"
)

// Yielder lets short requests overtake a piece of long-running work. Without it, they would wait for the
// end of a time slice, which is 10 ms in Go's scheduler and a few milliseconds in the kernel's.
//
// Unlike a Clock, a Yielder is not injected, because it does not affect any result. The zero value is
// ready for use by one goroutine.
type Yielder struct {
	began time.Time
	given time.Duration // time yielded to other threads
}

// Yield lets other goroutines and threads run. Call it about every 0.1 ms. The first call does
// nothing, so short work is not delayed. At most about a third of the elapsed time is yielded to other
// threads.
func (y *Yielder) Yield() { y.yield(time.Now, yieldThread) }

func (y *Yielder) yield(now func() time.Time, thread func()) {
	if y.began.IsZero() {
		y.began = now()
		return
	}
	runtime.Gosched()
	if before := now(); y.given <= before.Sub(y.began)/3 {
		thread()
		y.given += now().Sub(before)
	}
}
