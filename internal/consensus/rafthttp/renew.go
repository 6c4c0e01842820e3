package rafthttp

import (
	"context"
	"io"

	"go.uber.org/zap"
)

// A stream stays open for months, and with it the certificates of its handshake. A member that has loaded another
// certificate or other CAs therefore replaces the streams that it reads.
//
// It keeps reading the old connection while it requests the new one. The peer ends the old response only when it has
// accepted the new request, so a wrong file leaves the stream as it is. The member reads the old response to its end
// before it turns to the new one, so messages are neither lost nor reordered.

// headerRenewal marks a request for a stream whose previous connection still works. The peer then lets a write to that
// connection finish. etcd ignores the header, and may drop queued messages as with any reconnection.
const headerRenewal = "X-Keelson-Renewal"

// openStream is the response to a request for a stream.
type openStream struct {
	body   io.ReadCloser
	cancel context.CancelFunc
	loads  uint64 // Config.TLSLoads before the dial
}

// open requests the stream.
func (r *streamReader) open(ctx context.Context, renewal bool) (*openStream, error) {
	t := r.p.t
	loads := t.cfg.TLSLoads()
	ctx, cancel := context.WithCancel(ctx)
	resp, err := r.dial(ctx, renewal)
	if err != nil {
		cancel()
		return nil, err
	}
	// The files are now known to work, so the connections that are kept for single requests can go too.
	previous := t.keptLoads.Swap(loads)
	if previous != loads {
		t.pipelines.renew()
		t.requests.renew()
	}
	return &openStream{body: resp.Body, cancel: cancel, loads: loads}, nil
}

// follow reads s until it ends. It returns the replacement of s, if there is one, and the error that ended s.
func (r *streamReader) follow(ctx context.Context, s *openStream) (next *openStream, err error) {
	t := r.p.t
	defer s.body.Close()
	defer s.cancel()
	ended, replacement := make(chan struct{}), make(chan *openStream, 1)
	renewing := false
	err = r.read(notingReader{s.body, &r.p.contact}, func() {
		if renewing || t.cfg.TLSLoads() == s.loads {
			return
		}
		renewing = t.spawn("peer-stream-renewal", func() {
			defer close(replacement)
			t.cfg.Guard.Run("peer stream", func() { replacement <- r.replace(ctx, s, ended) })
		})
	})
	close(ended)
	if renewing {
		next = <-replacement
	}
	return next, err
}

// replace dials until it has a replacement for old, and then waits for old to end. It returns nil if old ends first.
func (r *streamReader) replace(ctx context.Context, old *openStream, ended <-chan struct{}) *openStream {
	t := r.p.t
	defer r.p.contact.redialErr.Store(nil)
	for {
		next, err := r.openInTurn(ctx, ended)
		if err == nil {
			r.p.contact.redialErr.Store(nil)
			t.logger.Info("replaced a stream after a change of the TLS files", r.fields()...)
			if !r.awaitEnd(ctx, ended) {
				old.cancel() // Whoever is at the other end must not be able to keep the old connection in use.
			}
			return next
		}
		if err == errStreamEnded || r.awaitEnd(ctx, ended) {
			return nil
		}
		r.p.contact.redialErr.Store(&err)
		const text = "cannot connect to a peer with the new TLS files; keeping the old connection"
		if t.gate.open(text) {
			t.logger.Warn(text, append(r.fields(), zap.Error(err))...)
		}
	}
}

// openInTurn requests a replacement when no other stream is doing so.
func (r *streamReader) openInTurn(ctx context.Context, ended <-chan struct{}) (*openStream, error) {
	t := r.p.t
	select {
	case t.renewal <- struct{}{}:
	case <-ended:
		return nil, errStreamEnded
	}
	defer func() { <-t.renewal }()
	return r.open(ctx, true)
}

// awaitEnd reports whether the connection or the session ends within ReadTimeout.
func (r *streamReader) awaitEnd(ctx context.Context, ended <-chan struct{}) bool {
	cfg := &r.p.t.cfg
	timer := cfg.Clock.NewTimer(cfg.ReadTimeout)
	defer timer.Stop()
	select {
	case <-ended:
	case <-ctx.Done():
	case <-timer.C():
		return false
	}
	return true
}
