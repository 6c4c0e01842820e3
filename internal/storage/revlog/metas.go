package revlog

import (
	"errors"
	"runtime"
	"sync"

	"keelson/internal/base"
)

const (
	// metaBatch is the length of a batch: 350 KB of Meta, so large that the cost of
	// channel operations does not matter.
	metaBatch = 4096
	// metasAhead is how many batches of a segment may be buffered.
	metasAhead = 4
	// keySlabBytes is the size of a buffer for keys read from a segment.
	keySlabBytes = 256 << 10
)

// Metas yields the Meta of every live record above the given revision, in revision order. It reads
// several sidecars in parallel, and skips segments that end before that revision. A batch is valid until
// yield returns, but its keys stay valid. If yield returns an error, Metas stops and returns that error.
// Only the applier may call Metas.
func (l *Log) Metas(after base.Revision, yield func(batch []Meta) error) error {
	v := l.Publish()
	defer v.Release()
	l.mu.Lock()
	dead := l.deadLocked(v)
	l.mu.Unlock()
	r := metaReader{
		log:    l,
		quit:   make(chan struct{}),
		free:   make(chan []Meta, metasAhead*2),
		active: v.info,
		after:  after,
	}
	defer r.workers.Wait()
	defer close(r.quit)

	for _, feed := range r.start(v, dead) {
		for b := range feed {
			if b.err != nil {
				return b.err
			}
			if err := yield(b.metas); err != nil {
				return err
			}
			r.recycle(b.metas)
		}
	}
	return nil
}

// metaReader holds the state of a single call to Metas.
type metaReader struct {
	log     *Log
	active  SegmentInfo
	after   base.Revision
	quit    chan struct{} // closed when Metas returns
	free    chan []Meta   // batches for reuse
	workers sync.WaitGroup
}

type metaItem struct {
	metas []Meta
	err   error
}

// start reads the segments of v, each into its own channel. The readers are started in
// order, so the segment that is being consumed always has a running reader.
func (r *metaReader) start(v *View, dead []marks) []chan metaItem {
	sources := v.sources()
	feeds := make([]chan metaItem, len(sources))
	for i := range feeds {
		feeds[i] = make(chan metaItem, metasAhead)
	}
	running := make(chan struct{}, runtime.GOMAXPROCS(0))
	r.workers.Go(func() {
		for i, src := range sources {
			select {
			case running <- struct{}{}:
			case <-r.quit:
				return
			}
			r.workers.Go(func() {
				info := r.active
				if i < len(v.set.sealed) {
					info = v.set.sealed[i].info
				}
				r.read(src, info, &dead[i], feeds[i])
				close(feeds[i])
				<-running
			})
		}
	})
	return feeds
}

// read sends the Metas of one segment.
func (r *metaReader) read(src *source, info SegmentInfo, dead *marks, feed chan<- metaItem) {
	if dead.count == info.Records || !r.after.Less(info.Last) {
		return
	}
	var side *sidecar
	if info.Sealed {
		// Without a usable sidecar the segment itself is read.
		side, _ = readSidecar(r.log.opts.FS, r.log.opts.Dir, info, src.file.key)
	}
	var err error
	if side != nil {
		err = r.fromSidecar(src, side, dead, feed)
	} else {
		err = r.fromSegment(src, dead, feed)
	}
	if err != nil && !errors.Is(err, errQuit) {
		r.send(feed, metaItem{err: err})
	}
}

var errQuit = errors.New("the consumer is gone")

func (r *metaReader) fromSidecar(src *source, side *sidecar, dead *marks, feed chan<- metaItem) error {
	for i := 0; side.left > 0; {
		batch := r.batch(side.left)
		for ; side.left > 0 && len(batch) < cap(batch); i++ {
			n := len(batch)
			batch = batch[:n+1]
			if _, err := side.next(&batch[n]); err != nil {
				return &CorruptError{File: sidecarName(r.log.opts.Dir, src.file.id), Reason: err.Error()}
			}
			if dead.has(i) || !r.after.Less(batch[n].Rev) {
				batch = batch[:n]
			}
		}
		if len(batch) > 0 && !r.send(feed, metaItem{metas: batch}) {
			return errQuit
		}
	}
	return nil
}

// fromSegment reads the records themselves and copies their keys.
func (r *metaReader) fromSegment(src *source, dead *marks, feed chan<- metaItem) error {
	next, found := src.tab.find(r.after)
	if found {
		next++
	}
	var (
		batch = r.batch(int64(len(src.tab.pos) - next))
		slab  []byte
		gone  bool
	)
	all := base.Revision{Main: 1<<63 - 1, Sub: 1<<63 - 1}
	_, err := src.scan(next, all, func(rec Record) bool {
		next++
		if dead.has(next - 1) {
			return true
		}
		m := rec.Meta
		if len(m.Key) > cap(slab)-len(slab) {
			slab = make([]byte, 0, max(min(keySlabBytes, int(src.end)), len(m.Key)))
		}
		at := len(slab)
		slab = append(slab, m.Key...)
		m.Key = slab[at:len(slab):len(slab)]
		batch = append(batch, m)
		if len(batch) == cap(batch) {
			gone = !r.send(feed, metaItem{metas: batch})
			batch = r.batch(metaBatch)
		}
		return !gone
	})
	switch {
	case err != nil:
		return err
	case gone || len(batch) > 0 && !r.send(feed, metaItem{metas: batch}):
		return errQuit
	}
	return nil
}

// batch returns an empty batch. It reuses a recycled batch, or allocates space for up to the given number of Metas.
func (r *metaReader) batch(want int64) []Meta {
	select {
	case b := <-r.free:
		return b[:0]
	default:
		return make([]Meta, 0, max(1, min(want, metaBatch)))
	}
}

func (r *metaReader) recycle(b []Meta) {
	select {
	case r.free <- b:
	default:
	}
}

func (r *metaReader) send(feed chan<- metaItem, b metaItem) bool {
	select {
	case feed <- b:
		return true
	case <-r.quit:
		return false
	}
}
