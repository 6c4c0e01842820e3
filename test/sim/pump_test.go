package sim

import (
	"context"
	"time"

	"keelson/internal/state/watch"
)

// pumped is a watch stream that is served the same way as in internal/frontend/rpc (watch_pump.go): whenever
// the stream appears in a ReadyList, some of its events are taken.
type pumped struct {
	*watch.Stream
	list      *watch.ReadyList
	responses chan watch.Response // closed at the end of the stream
	closed    chan struct{}
}

func newPumped(h *watch.Hub) *pumped {
	p := &pumped{list: watch.NewReadyList(), responses: make(chan watch.Response), closed: make(chan struct{})}
	p.Stream = h.NewServedStream(p.list, p, nil)
	go p.run()
	return p
}

// Retry implements watch.Owner. It is never called, because the stream has no memory account to wait for.
func (p *pumped) Retry(time.Time) {}

// These limit how much is taken from a stream in one turn. They are low, so that most changes need several turns.
const (
	turnResponses = 3
	turnBytes     = 512
)

func (p *pumped) run() {
	defer close(p.responses)
	var ready []*watch.Stream
	for {
		var ok bool
		if ready, ok = p.list.Wait(ready); !ok {
			return
		}
		for _, s := range ready {
			var turn [turnResponses]watch.Response
			n, more, err := s.Take(turn[:], turnBytes)
			if err != nil {
				return
			}
			for _, r := range turn[:n] {
				select {
				case p.responses <- r:
				case <-p.closed:
					return
				}
			}
			if more {
				p.list.Return(s)
			}
		}
	}
}

// Next waits for the next response.
func (p *pumped) Next(ctx context.Context) (watch.Response, error) {
	select {
	case r, ok := <-p.responses:
		if !ok {
			return r, watch.ErrClosed
		}
		return r, nil
	case <-ctx.Done():
		return watch.Response{}, ctx.Err()
	}
}

// Stalled implements watch.Owner.
func (p *pumped) Stalled() { p.Stream.Close() }

// Close ends the stream.
func (p *pumped) Close() {
	close(p.closed)
	p.Stream.Close()
	p.list.Close()
}
