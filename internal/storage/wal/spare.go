package wal

import (
	"errors"
	"math"
	"strconv"
	"sync"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/vfs"
)

const (
	// retrySpare is how often SpaceOK retries to create a spare.
	retrySpare = time.Second
	// fillChunkBytes is written and synced at once while a spare is filled. A
	// sync of the log may have to wait for one chunk: 2 ms at 125 MB/s.
	fillChunkBytes = 256 << 10
	// fillFromBytes is how much of a segment is written (at most half) before filling the spare begins.
	fillFromBytes = 1 << 20
	// fillBelowBytes is the average batch size below which spares are filled. Filling writes as many
	// extra bytes as the batch has, and saves 12 KiB per sync on ext4, or 4 KiB without a journal.
	fillBelowBytes = 8 << 10
	// averagedBatches is roughly the number of recent batches in that average.
	averagedBatches = 64
)

// spare keeps the next segment ready: a locked, preallocated file named 0.tmp or
// 1.tmp. It exists long before it is needed, so a full disk is detected one
// segment ahead, and Append never waits for an allocation.
//
//	idle --request--> making --> ready --take--> making (the one after)
//	                    |                 ^
//	                    +--> failed --retry (making)
//
// The fill method overwrites the ready spare with zeros in the background. Without that, each
// sync of the log also has to write file system metadata, because the blocks are
// only reserved: on ext4 a sync after 4 to 16 KiB takes 185-205 us instead of
// 115-120 us. The cost is that each byte of the log is written twice, so it is
// done only while batches are small.
type spare struct {
	// Set once.
	opts     Options
	requests chan request // never full, because it holds at most one request of each kind
	stop     chan struct{}
	stopped  chan struct{}

	state struct {
		sync.Mutex
		changed sync.Cond // uses the state mutex; signaled at every change of phase, and when filling ends
		phase   phase
		file    vfs.File // set in the ready phase
		size    int64    // size of the spare in the ready phase, otherwise of the segment before it
		name    string   // set in the ready phase
		err     error    // set in the failed phase
		tried   time.Time
		count   int   // number of spares created, which determines the file name
		filling bool  // a fillIt request is queued or being served
		due     int64 // offset up to which the spare should be zeroed
		filled  int64 // offset up to which zeros have been written, or are being written
	}

	// The writing mutex is held by the take method and while zeros are written. So zeros are never
	// written to a file that the log uses, and a sync here cannot consume a write error that belongs to
	// the log. It must be locked before the state mutex.
	writing sync.Mutex
	zeros   []byte // guarded by the writing mutex
}

type phase uint8

const (
	making phase = iota
	ready
	failed
	closed
)

type request uint8

const (
	makeOne request = iota
	fillIt
)

// newSpare starts creating the segment that follows a segment of the given size.
func newSpare(opts Options, size int64) *spare {
	s := &spare{
		opts:     opts,
		requests: make(chan request, 2),
		stop:     make(chan struct{}),
		stopped:  make(chan struct{}),
	}
	s.state.changed.L = &s.state
	s.state.size = size
	s.requests <- makeOne
	go s.run()
	return s
}

// run creates and fills spares until the close method is called.
func (s *spare) run() {
	defer close(s.stopped)
	for {
		select {
		case <-s.stop:
			return
		case r := <-s.requests:
			if r == fillIt {
				s.fillReady()
			} else {
				s.makeNext()
			}
		}
	}
}

func (s *spare) makeNext() {
	s.state.Lock()
	name := s.opts.path(strconv.Itoa(s.state.count%2) + spareSuffix)
	size, failedBefore := s.state.size, s.state.err != nil
	s.state.Unlock()
	size = s.opts.nextBytes(size)
	file, err := makeSegmentFile(s.opts.FS, name, size)
	if err != nil && !failedBefore { // on a full disk this is retried every second
		s.opts.Logger.Warn("cannot prepare the next log segment", zap.String("path", name), zap.Error(err))
	}
	s.state.Lock()
	defer s.state.Unlock()
	s.state.tried = s.opts.Clock.Now()
	s.state.file, s.state.name, s.state.err = file, name, err
	s.state.filling, s.state.due, s.state.filled = false, 0, 0
	s.state.phase = ready
	if err != nil {
		s.state.phase = failed
	} else {
		s.state.size = size
		s.state.count++
	}
	s.state.changed.Broadcast()
}

// requestLocked starts creating a spare. At most one such request is pending, because the
// "making" phase only ends when that request has been served.
func (s *spare) requestLocked() {
	s.state.phase = making
	s.requests <- makeOne
}

// take returns the spare and starts creating the next spare. It waits while a spare is
// being created, and retries once after a failure.
func (s *spare) take() (file vfs.File, name string, size int64, err error) {
	for retried := false; ; retried = true {
		s.state.Lock()
		s.awaitLocked()
		s.state.Unlock()

		s.writing.Lock()
		s.state.Lock()
		again := false
		switch s.state.phase {
		case ready:
			file, name, size, err = s.state.file, s.state.name, s.state.size, nil
			s.state.file = nil
			s.requestLocked()
		case failed:
			file, err = nil, s.state.err
			again = !retried
			if again {
				s.requestLocked()
			}
		case closed:
			err = ErrClosed
		case making: // the check method has just started another attempt
			again = true
		}
		s.state.Unlock()
		s.writing.Unlock()
		if !again {
			return file, name, size, err
		}
	}
}

// awaitLocked waits until no spare is being made.
func (s *spare) awaitLocked() {
	for s.state.phase == making {
		s.state.changed.Wait()
	}
}

// check implements SpaceOK. It returns nil unless creating a spare failed. If a spare was just taken, check
// waits for its successor, because a whole segment may be written before the next call. While a failed
// attempt is being retried, check returns the failure.
func (s *spare) check() error {
	s.state.Lock()
	defer s.state.Unlock()
	if s.state.err == nil {
		s.awaitLocked()
	}
	switch {
	case s.state.phase == closed:
		return ErrClosed
	case s.state.err == nil:
		return nil
	}
	err := s.state.err
	if s.state.phase == failed && s.opts.Clock.Now().Sub(s.state.tried) >= retrySpare {
		s.requestLocked()
	}
	return err
}

// ready returns the size of the spare, if there is one.
func (s *spare) ready() (size int64, ok bool) {
	s.state.Lock()
	defer s.state.Unlock()
	return s.state.size, s.state.phase == ready
}

// await waits while a spare is being created and reports whether there is one.
func (s *spare) await() bool {
	s.state.Lock()
	defer s.state.Unlock()
	s.awaitLocked()
	return s.state.phase == ready
}

// retry immediately tries again to create the spare, if the last attempt failed.
func (s *spare) retry() {
	s.state.Lock()
	defer s.state.Unlock()
	if s.state.phase == failed {
		s.requestLocked()
	}
}

// RetrySpare tries at once to create the next segment, if that has failed, and waits for the result.
func (w *WAL) RetrySpare() {
	w.spare.await()
	w.spare.retry()
	w.spare.await()
}

// fill schedules another share of the spare to be zeroed. The zeros are thus written at the pace of
// the log, rather than in a burst that would delay the log's syncs.
func (s *spare) fill(share float64) {
	if s.opts.NoSync {
		return
	}
	s.state.Lock()
	defer s.state.Unlock()
	if s.state.phase != ready {
		return
	}
	s.state.due = min(s.state.due+int64(math.Ceil(share*float64(s.state.size))), s.state.size)
	if !s.state.filling && s.state.filled < s.state.due {
		s.state.filling = true
		s.requests <- fillIt
	}
}

// fillReady writes the zeros that are due, unless the spare is taken or closed. After an
// error the file is deleted: after a failed sync its content is unknown.
func (s *spare) fillReady() {
	for {
		select {
		case <-s.stop:
			return
		default:
		}
		if !s.fillChunk() {
			return
		}
	}
}

// nextChunk returns where the next zeros go. The returned file is nil if no zeros are due.
func (s *spare) nextChunk() (file vfs.File, off, bytes int64) {
	s.state.Lock()
	defer s.state.Unlock()
	if s.state.phase != ready || s.state.filled >= s.state.due {
		s.state.filling = false
		s.state.changed.Broadcast()
		return nil, 0, 0
	}
	off = s.state.filled
	s.state.filled = min(off+fillChunkBytes, s.state.size)
	return s.state.file, off, s.state.filled - off
}

func (s *spare) fillChunk() (more bool) {
	s.writing.Lock()
	defer s.writing.Unlock()
	file, off, bytes := s.nextChunk()
	if file == nil {
		return false
	}
	if s.zeros == nil {
		s.zeros = make([]byte, fillChunkBytes)
	}
	_, err := file.WriteAt(s.zeros[:bytes], off)
	if err == nil {
		err = file.SyncData()
	}
	if err == nil {
		return true
	}
	s.opts.Logger.Warn("cannot fill the next log segment", zap.Error(err))
	s.state.Lock()
	defer s.state.Unlock()
	s.state.phase, s.state.file = failed, nil
	s.state.err = errors.Join(err, file.Close(), s.opts.FS.Remove(s.state.name))
	s.state.changed.Broadcast()
	return false
}

// close stops the goroutine and deletes an unused spare.
func (s *spare) close() {
	close(s.stop)
	<-s.stopped
	s.state.Lock()
	defer s.state.Unlock()
	if s.state.phase == ready {
		err := errors.Join(s.state.file.Close(), s.opts.FS.Remove(s.state.name))
		if err != nil {
			s.opts.Logger.Warn("cannot remove the unused log segment", zap.String("path", s.state.name), zap.Error(err))
		}
	}
	s.state.phase, s.state.file = closed, nil
	s.state.changed.Broadcast()
}
