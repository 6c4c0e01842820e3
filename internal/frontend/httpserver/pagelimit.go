package httpserver

import (
	"bytes"
	"net/http"
	"sync/atomic"

	"keelson/internal/base/memory"
)

// costlyPages serves the pages that are large and take milliseconds to render: /metrics and /debug/vars. It
// renders one page at a time into a buffer, so a client that does not read its response holds only that buffer.
type costlyPages struct {
	rendering chan struct{}
}

// firstPageBytes is the size that is expected of a page until it has been rendered once.
const firstPageBytes = 64 << 10

func newCostlyPages() *costlyPages { return &costlyPages{rendering: make(chan struct{}, 1)} }

// limit wraps the handler of one page. A request waits until it has memory for the largest rendering so far.
func (c *costlyPages) limit(next http.Handler) http.Handler {
	var largest atomic.Int64
	largest.Store(firstPageBytes)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		held := memory.Reserve(r.Context(), memory.Responses)
		defer held.Close()
		expected := int(largest.Load())
		if held.Grow(r.Context(), expected) != nil { // the client is gone
			return
		}
		select {
		case c.rendering <- struct{}{}:
		case <-r.Context().Done():
			return
		}
		page := &bufferedPage{ResponseWriter: w}
		func() {
			defer func() { <-c.rendering }()
			next.ServeHTTP(page, r)
			largest.Store(max(largest.Load(), int64(page.body.Cap())))
		}()
		held.Add(page.body.Cap() - expected)
		_, _ = w.Write(page.body.Bytes()) // fails only if the client has disconnected
	})
}

// bufferedPage buffers the body of a response.
type bufferedPage struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (p *bufferedPage) Write(b []byte) (int, error) { return p.body.Write(b) }
