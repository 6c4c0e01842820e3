package httpserver

import (
	"bytes"
	"net/http"
	"sync"
)

// costlyPages limits the pages that are large and take milliseconds to render: /metrics and
// /debug/vars. It renders one page at a time into a buffer, so a client that does not read its
// response holds only that buffer.
type costlyPages struct {
	rendering chan struct{}

	mu   sync.Mutex
	open map[string]*pageTurns // by remote address
}

// pageTurns limits the pages that are buffered for one connection.
type pageTurns struct {
	taken    chan struct{}
	requests int // guarded by costlyPages.mu
}

// maxPagesPerConn is how many unread pages one connection may have. Its other requests wait.
const maxPagesPerConn = 16

func newCostlyPages() *costlyPages {
	return &costlyPages{rendering: make(chan struct{}, 1), open: map[string]*pageTurns{}}
}

func (c *costlyPages) limit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		turns := c.enter(r.RemoteAddr)
		defer c.leave(r.RemoteAddr)
		select {
		case turns.taken <- struct{}{}:
			defer func() { <-turns.taken }()
		case <-r.Context().Done():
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
		}()
		_, _ = w.Write(page.body.Bytes()) // fails only if the client has disconnected
	})
}

func (c *costlyPages) enter(from string) *pageTurns {
	c.mu.Lock()
	defer c.mu.Unlock()
	turns := c.open[from]
	if turns == nil {
		turns = &pageTurns{taken: make(chan struct{}, maxPagesPerConn)}
		c.open[from] = turns
	}
	turns.requests++
	return turns
}

func (c *costlyPages) leave(from string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	turns := c.open[from]
	turns.requests--
	if turns.requests == 0 {
		delete(c.open, from)
	}
}

// bufferedPage buffers the body of a response.
type bufferedPage struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (p *bufferedPage) Write(b []byte) (int, error) { return p.body.Write(b) }
