package grpcserver

import "container/heap"

// streamHeap is a heap of streams. Each stream records its position in the heap, so that it can be removed.
type streamHeap struct {
	streams []*stream
	before  func(a, b *stream) bool
	place   func(s *stream) *int32 // the stream's position, counted from 1, or 0 if it is not in the heap
}

func (h *streamHeap) has(s *stream) bool { return *h.place(s) > 0 }

// top returns the first stream, or nil if the heap is empty.
func (h *streamHeap) top() *stream {
	if len(h.streams) == 0 {
		return nil
	}
	return h.streams[0]
}

func (h *streamHeap) add(s *stream) { heap.Push(h, s) }

// remove removes a stream if it is in the heap.
func (h *streamHeap) remove(s *stream) {
	if at := *h.place(s); at > 0 {
		heap.Remove(h, int(at-1))
	}
}

// The methods below implement heap.Interface.
func (h *streamHeap) Len() int { return len(h.streams) }

func (h *streamHeap) Less(i, j int) bool { return h.before(h.streams[i], h.streams[j]) }

func (h *streamHeap) Swap(i, j int) {
	l := h.streams
	l[i], l[j] = l[j], l[i]
	*h.place(l[i]), *h.place(l[j]) = int32(i+1), int32(j+1)
}

func (h *streamHeap) Push(x any) {
	s := x.(*stream)
	h.streams = append(h.streams, s)
	*h.place(s) = int32(len(h.streams))
}

func (h *streamHeap) Pop() any {
	last := len(h.streams) - 1
	s := h.streams[last]
	h.streams[last] = nil
	h.streams = h.streams[:last]
	*h.place(s) = 0
	return s
}
