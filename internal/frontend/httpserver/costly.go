package httpserver

import (
	"bytes"
	"net/http"
	"sync"
)

// costlyPages limits pages that take milliseconds to make and are long: the metrics and the
// variables. One page is made at a time, into a buffer. So a client that does not read holds only
// those bytes.
type costlyPages struct {
	making chan struct{}

	mu   sync.Mutex
	open map[string]*pageTurns // by remote address
}

// pageTurns limits the pages that are buffered for one connection.
type pageTurns struct {
	taken    chan struct{}
	requests int // guarded by costlyPages.mu
}

// pagesOfConnection is how many unread pages one connection may have. Its other requests wait.
const pagesOfConnection = 16

func newCostlyPages() *costlyPages {
	return &costlyPages{making: make(chan struct{}, 1), open: map[string]*pageTurns{}}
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
		case c.making <- struct{}{}:
		case <-r.Context().Done():
			return
		}
		page := &bufferedPage{ResponseWriter: w}
		func() {
			defer func() { <-c.making }()
			next.ServeHTTP(page, r)
		}()
		_, _ = w.Write(page.body.Bytes()) // an error means that the client is gone
	})
}

func (c *costlyPages) enter(from string) *pageTurns {
	c.mu.Lock()
	defer c.mu.Unlock()
	turns := c.open[from]
	if turns == nil {
		turns = &pageTurns{taken: make(chan struct{}, pagesOfConnection)}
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

// bufferedPage keeps the body of an answer.
type bufferedPage struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (p *bufferedPage) Write(b []byte) (int, error) { return p.body.Write(b) }
