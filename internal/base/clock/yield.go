package clock

import (
	"runtime"
	"time"
)

// Yielder lets short requests pass one piece of long work. Without it they wait for the end of a time
// slice: 10 ms in Go's scheduler, and some milliseconds in that of the kernel.
//
// It is not injected, because it changes no result. The zero value is ready for
// use by one goroutine.
type Yielder struct {
	began time.Time
	given time.Duration // to other threads
}

// Yield lets other goroutines and threads run. Call it about every 0.1 ms. The first call does
// nothing, so short work is not delayed. Other threads get at most a third of the time from it.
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
