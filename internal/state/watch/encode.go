package watch

import (
	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// encodeEvent returns the encoding of ev as an mvccpb.Event.
func encodeEvent(ev *base.Event, prev []byte) []byte {
	b := make([]byte, 0, wire.SizeEvent(ev.Delete, ev.KV, ev.Key, ev.Rev.Main, prev))
	return wire.AppendEvent(b, ev.Delete, ev.KV, ev.Key, ev.Rev.Main, prev)
}

// prevReader reads previous values from one view, taken when first needed.
type prevReader struct {
	source Source
	view   SourceView
}

// previousValue returns the value for prev_kv. It is nil for a new key, and when the revision
// before the event is compacted, even if the record still exists. The bytes are valid until the
// view is released.
func (r *prevReader) previousValue(ev *base.Event) ([]byte, error) {
	if ev.Prev.IsZero() {
		return nil, nil
	}
	if r.view == nil {
		r.view = r.source()
	}
	if ev.Rev.Main-1 < r.view.CompactRevision() {
		return nil, nil
	}
	kv, ok, err := r.view.KVAt(ev.Prev)
	if err != nil || !ok {
		return nil, err
	}
	return kv, nil
}

func (r *prevReader) release() {
	if r.view != nil {
		r.view.Release()
		r.view = nil
	}
}

// sharedEvent holds an event's encodings, each of which is built when it is first needed.
type sharedEvent struct {
	plain, withPrev *body
}

// forInterest returns the encoding of ev for an interest.
func (s *sharedEvent) forInterest(i interest, ev *base.Event, r *prevReader) (*body, error) {
	if i&withPrevious == 0 {
		if s.plain == nil {
			s.plain = newBody(encodeEvent(ev, nil))
		}
		return s.plain, nil
	}
	if s.withPrev == nil {
		prev, err := r.previousValue(ev)
		if err != nil {
			return nil, err
		}
		s.withPrev = newBody(encodeEvent(ev, prev))
	}
	return s.withPrev, nil
}

// bytes returns the total size of the encodings built so far.
func (s *sharedEvent) bytes() (n int) {
	for _, b := range [...]*body{s.plain, s.withPrev} {
		if b != nil {
			n += b.bytes
		}
	}
	return n
}
