package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"
)

// A call to a network file system may never return, and cannot be interrupted. A dirStore therefore
// makes its calls on another goroutine, one at a time. A hung call ties up only that goroutine, and no
// later call can overtake it. The garbage collector eventually closes its file.

// cancelGrace is how long a call may continue after its context is canceled. A working disk finishes
// and cleans up within this time.
const cancelGrace = 2 * time.Second

var errHangs = errors.New("the file system is not responding (is its server running?)")

// limited runs the call function and returns its result, or errHangs if it takes longer than stalledAfter.
// In that case the function may still be running, so it must not use the caller's memory.
func limited[T any](ctx context.Context, s *dirStore, call func() (T, error)) (T, error) {
	var (
		result, none T
		err          error
	)
	t := s.clock.NewTimer(stalledAfter)
	defer t.Stop()
	for turn, ended, done := s.turn, ctx.Done(), make(chan struct{}); ; {
		select {
		case turn <- struct{}{}:
			turn = nil
			go func() {
				result, err = call()
				<-s.turn
				close(done)
			}()
		case <-done:
			return result, err
		case <-ended:
			ended = nil
			t.Reset(cancelGrace)
		case <-t.C():
			return none, fmt.Errorf("%s: %w", s, errHangs)
		}
	}
}

// do is like the limited function, for a call that returns only an error.
func (s *dirStore) do(ctx context.Context, call func() error) error {
	_, err := limited(ctx, s, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

// limitedFile reads or writes a file of a dirStore.
type limitedFile struct {
	ctx   context.Context
	store *dirStore
	file  io.Closer
	move  func([]byte) (int, error) // the file's Read or Write method
	buf   []byte                    // the buffer passed to f.move
	hung  error                     // set after errHangs, because f.move may still be using buf
}

// pass calls f.move with a copy of b.
func (f *limitedFile) pass(b []byte) (int, error) {
	if f.hung != nil {
		return 0, f.hung
	}
	f.buf = append(f.buf[:0], b...)
	n, err := limited(f.ctx, f.store, func() (int, error) { return f.move(f.buf) })
	if errors.Is(err, errHangs) {
		f.hung = err
	}
	return n, err
}

func (f *limitedFile) Write(b []byte) (int, error) { return f.pass(b) }

func (f *limitedFile) Read(b []byte) (int, error) {
	n, err := f.pass(b)
	return copy(b, f.buf[:n]), err
}

func (f *limitedFile) Close() error {
	if f.hung != nil {
		return f.hung
	}
	return f.store.do(f.ctx, f.file.Close)
}
