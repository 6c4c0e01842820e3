package rafthttp

import (
	"bufio"
	"cmp"
	"io"
	"slices"

	"go.uber.org/zap"
)

// pump is a goroutine that decodes the messages of one connection and passes them to raft.
//
// When no further message has arrived, the pump lets raft process the last one on the pump's own goroutine, which
// saves waking another. That usually takes microseconds, but raft may apply an entry or serve a read, and these may
// turn out to be slow or hit a stalled disk. The stream must not go unread meanwhile, because it carries heartbeats
// and acknowledgments. RelieveReaders therefore starts a successor for a pump that is busy in raft. The successor
// continues with the same decoder, and the old pump exits when raft returns.
type pump struct {
	stream      *streamReader
	decoder     *decoder
	onHeartbeat func()
	ended       chan<- error // receives the error that ends the connection, from whichever pump is the last
}

// read passes messages to raft until the connection fails. It always returns an error. It calls onHeartbeat for each
// link heartbeat.
func (r *streamReader) read(body io.Reader, onHeartbeat func()) error {
	t := r.p.t
	d := &decoder{
		kind:   r.kind,
		r:      bufio.NewReaderSize(body, wireBuffer),
		own:    t.cfg.ID,
		remote: r.p.id,
		memory: &t.reading,
	}
	ended := make(chan error, 1)
	first := &pump{stream: r, decoder: d, onHeartbeat: onHeartbeat, ended: ended}
	first.start()
	return <-ended
}

// RelieveReaders resumes reading the streams whose goroutines are in Raft.Process. Call it regularly: the interval is
// the longest time for which Raft.Process can hold up a stream.
func (t *Transport) RelieveReaders() {
	var busy []*pump
	t.mu.RLock()
	for _, p := range t.mu.peers {
		for _, r := range p.readers {
			if lent := r.lent.Swap(nil); lent != nil {
				busy = append(busy, lent)
			}
		}
	}
	t.mu.RUnlock()
	// The simulator can replay a seed only if the order does not depend on the map.
	slices.SortStableFunc(busy, func(a, b *pump) int { return cmp.Compare(a.stream.p.id, b.stream.p.id) })
	for _, old := range busy {
		successor := *old
		successor.start()
	}
}

func (p *pump) start() {
	if !p.stream.p.t.spawn("peer-stream-pump", p.run) {
		p.ended <- errStopped
	}
}

func (p *pump) run() {
	cfg := &p.stream.p.t.cfg
	for {
		// Decoding and queuing change no state, so it is safe to dial again after a panic. Processing does change state.
		if err := cfg.Guard.Do("peer stream", p.readAvailable); err != nil {
			p.ended <- err
			return
		}
		p.stream.lent.Store(p)
		cfg.Raft.Process()
		if !p.stream.lent.CompareAndSwap(p, nil) {
			return // a successor has taken over
		}
	}
}

// readAvailable reads until it has queued a message after which nothing more has arrived. Earlier messages wake
// raft's own goroutine, so that a busy stream is decoded and processed in parallel.
func (p *pump) readAvailable() error {
	peer := p.stream.p
	t := peer.t
	for {
		m, n, err := p.decoder.next()
		if err != nil {
			return err
		}
		t.cfg.Metrics.BytesReceived(peer.id, n)
		if t.conflicts(peer.identity.Load()) {
			return errOtherHistory
		}
		if m == nil {
			peer.heardHeartbeat()
			p.onHeartbeat()
			continue
		}
		last := p.decoder.r.Buffered() == 0
		if last {
			err = t.queue(m)
		} else {
			err = t.deliver(m)
		}
		if err == nil && last {
			return nil
		}
		if err != nil {
			t.cfg.Metrics.ReceiveFailed(peer.id)
			const text = "dropped a Raft message that was received"
			if t.gate.open(text) {
				t.logger.Warn(text, append(p.stream.fields(), zap.Stringer("message-type", m.GetType()), zap.Error(err))...)
			}
		}
	}
}
