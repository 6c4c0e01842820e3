package rpc

import (
	"context"
	"runtime/pprof"
	"slices"
	"sync"

	"keelson/internal/base/wire"
	"keelson/internal/frontend/grpcserver"
	"keelson/internal/state/watch"
)

// watchPump sends the queued responses for the streams of a group of connections. Its goroutine runs as long as
// the pump has streams. It first takes the responses of all ready streams and then lets the
// connections write, so that each connection writes once.
//
// A client that does not read does not delay others. Its stream is skipped while the stream's send queue
// is long, and its events stay in the watch hub, which charges the client for them. The stream is
// ready again when the queue has drained. Large responses, and all responses for a backlogged
// connection, are not copied; the hub charges for them until they are sent.
type watchPump struct {
	// Set once.
	info     Info
	observer Observer
	method   MethodObserver

	mu      sync.Mutex
	streams int              // guarded by mu
	list    *watch.ReadyList // guarded by mu; nil while the pump has no streams and no goroutine
}

const (
	// turnResponses and turnBytes limit how much one stream sends before the next stream gets its turn.
	turnResponses = 64
	turnBytes     = 32 << 10
	// The connections write after flushBytes, even if more streams are ready.
	flushBytes = 128 << 10
	// A stream with more than queueHighBytes in its send queue is skipped until the queue has drained to
	// queueLowBytes. Together with turnBytes and one response, this bounds the memory that a client that does not
	// read can use outside the hub. That is about the same amount as with grpc-go.
	queueHighBytes = 32 << 10
	queueLowBytes  = 16 << 10
	// keepMessageBytes is the size of the largest buffer that is kept for the next round.
	keepMessageBytes = 16 << 10
)

// enter adds a stream and returns its ready list.
func (p *watchPump) enter() *watch.ReadyList {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streams++
	if p.list == nil {
		run := &pumpRun{watchPump: p}
		run.list = watch.NewServingList(run.borrowedRound)
		p.list = run.list
		go pprof.Do(context.Background(), pprof.Labels("goroutine", "watch-pump"), func(context.Context) { run.loop() })
	}
	return p.list
}

// leave removes a closed stream.
func (p *watchPump) leave() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.streams--
	if p.streams == 0 {
		p.list.Close()
		p.list = nil
	}
}

// pumpRun is the state of a pump's goroutine, or of the goroutine that runs a borrowed round.
type pumpRun struct {
	*watchPump
	list      *watch.ReadyList
	out       grpcserver.Replies
	responses [turnResponses]watch.Response
	head      []byte // encoded header of the last response
	revision  int64  // the revision encoded in the head field
	header    wire.ResponseHeader
	message   []byte
	// For the current round:
	unflushed int
	sent      int
	events    int
}

func (p *pumpRun) loop() {
	var ready []*watch.Stream
	for {
		var ok bool
		if ready, ok = p.list.Wait(ready); !ok {
			return
		}
		p.round(ready)
	}
}

// borrowedRound is a round on the goroutine of the matcher or the applier, while the pump's goroutine is idle.
// Streams with waiting requests are left to the pump, because serving those requests may take long.
func (p *pumpRun) borrowedRound(ready []*watch.Stream) {
	if !slices.ContainsFunc(ready, hasBacklog) {
		p.round(ready)
		return
	}
	for _, s := range ready {
		p.list.Return(s)
	}
}

func hasBacklog(s *watch.Stream) bool { return s.Owner().(*watchCall).waiting.Load() }

func (p *pumpRun) round(ready []*watch.Stream) {
	started := p.observer.WatchSending()
	p.header = p.info.Header() // the same IDs and term for the whole round
	p.head = p.head[:0]
	for _, s := range ready {
		p.serve(s)
		if p.unflushed >= flushBytes {
			p.flush()
		}
	}
	p.flush()
	p.observer.BytesSent(p.sent)
	if p.events > 0 {
		p.observer.WatchSent(started, p.events, false)
	}
	p.sent, p.events = 0, 0
	clear(p.responses[:])
	if cap(p.message) > keepMessageBytes {
		p.message = nil
	}
}

func (p *pumpRun) flush() {
	p.out.Flush()
	p.unflushed = 0
}

// serve sends the responses of one stream, up to turnBytes.
func (p *pumpRun) serve(s *watch.Stream) {
	f := s.Owner().(*watchCall)
	before := p.sent
	for {
		high, low, limit := queueHighBytes, queueLowBytes, turnBytes
		if f.call.IsBacklogged() {
			f.drainFirst, limit = true, 1
		}
		if f.drainFirst {
			high, low = 0, 0
		}
		if f.sent-f.checked >= int64(low) {
			if f.call.Queued() > high {
				p.flush()
				f.call.OnDrain(low, func() { p.list.Return(s) })
				return
			}
			f.checked, f.drainFirst = f.sent, false
		}
		n, more, err := s.Take(p.responses[:], limit)
		if err != nil {
			f.end(err)
			return
		}
		begin := p.sent
		for i := range p.responses[:n] {
			p.send(f, &p.responses[i])
		}
		f.account.Sent(p.sent - begin)
		f.sent += int64(p.sent - begin)
		p.unflushed += p.sent - begin
		f.catchUpRequests()
		switch {
		case !more:
			return
		case p.sent-before >= turnBytes:
			p.list.Return(s)
			return
		}
	}
}

// send queues one response. Errors are ignored: the stream has ended, and its Done is called.
func (p *pumpRun) send(f *watchCall, r *watch.Response) {
	if len(p.head) == 0 || p.revision != r.HeaderRevision {
		msg := wire.WatchResponse{Header: p.header}
		msg.Header.Revision = r.HeaderRevision
		p.head, p.revision = msg.AppendHeader(p.head[:0]), r.HeaderRevision
	}
	// Count first: another goroutine may write what is queued at any time.
	p.method.Sent()
	p.events += len(r.Events)
	p.message = append(p.message[:0], p.head...)
	switch {
	case len(r.Events) == 0:
		p.appendControl(f, r)
	case r.Shared:
		p.sendShared(f, r)
		return
	default:
		p.message = wire.AppendWatchEvents(p.message, r.WatchID, r.Fragment, r.Events)
	}
	p.sent += len(p.message)
	_ = sendLater(&p.out, f.call, p.message)
}

// appendControl completes the message of a response without events.
func (p *pumpRun) appendControl(f *watchCall, r *watch.Response) {
	if r.Created || r.Canceled { // count the watcher before the client learns of the change
		f.watches(r.WatchID, r.Created, r.Canceled)
	}
	p.observer.WatchSent(p.observer.WatchSending(), 0, r.Created || r.Canceled)
	msg := wire.WatchResponse{WatchID: r.WatchID, Created: r.Created, Canceled: r.Canceled,
		CompactRevision: r.CompactRevision, CancelReason: r.CancelReason}
	p.message = msg.AppendBody(p.message)
	f.trace.Response(p.message)
}

// sendShared queues a response without copying its events.
func (p *pumpRun) sendShared(f *watchCall, r *watch.Response) {
	msg := wire.WatchResponse{WatchID: r.WatchID, Fragment: r.Fragment, Events: r.Events}
	content, size := msg.Shared(p.head)
	size += r.EventBytes
	p.sent += size
	f.drainFirst = true
	_ = sendSharedLater(&p.out, f.call, size, content)
}
