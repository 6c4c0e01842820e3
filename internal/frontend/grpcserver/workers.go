package grpcserver

// idleWorkers is the maximum number of goroutines that are kept waiting for more work. They are reused because
// their stacks have already grown.
const idleWorkers = 64

// workers run functions that may block, each on its own goroutine.
type workers struct {
	work chan func()
	stop chan struct{}
	idle chan struct{} // one entry for each idle goroutine
}

func newWorkers() workers {
	return workers{work: make(chan func()), stop: make(chan struct{}), idle: make(chan struct{}, idleWorkers)}
}

// run starts f at once.
func (w *workers) run(f func()) {
	select {
	case w.work <- f:
	default:
		go w.loop(f)
	}
}

func (w *workers) loop(f func()) {
	for {
		f()
		select {
		case w.idle <- struct{}{}:
		default:
			return
		}
		select {
		case f = <-w.work:
			<-w.idle
		case <-w.stop:
			return
		}
	}
}

// close stops the idle goroutines. Busy goroutines exit when their current function returns.
func (w *workers) close() { close(w.stop) }

// spawn runs a handler on its own goroutine. GracefulStop waits for it.
func (s *Server) spawn(f func()) {
	s.handlers.Add(1)
	s.workers.run(func() {
		defer s.handlers.Done()
		f()
	})
}
