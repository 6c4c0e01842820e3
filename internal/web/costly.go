package web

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
	open map[string]int // requests by remote address
}

// pagesOfConnection is how many requests for them one connection may have.
const pagesOfConnection = 16

func newCostlyPages() *costlyPages {
	return &costlyPages{making: make(chan struct{}, 1), open: map[string]int{}}
}

func (c *costlyPages) limit(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer c.count(r.RemoteAddr, -1)
		if c.count(r.RemoteAddr, 1) > pagesOfConnection {
			http.Error(w, "too many requests for this page on one connection", http.StatusTooManyRequests)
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

func (c *costlyPages) count(from string, n int) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	n += c.open[from]
	if c.open[from] = n; n == 0 {
		delete(c.open, from)
	}
	return n
}

// bufferedPage keeps the body of an answer.
type bufferedPage struct {
	http.ResponseWriter
	body bytes.Buffer
}

func (p *bufferedPage) Write(b []byte) (int, error) { return p.body.Write(b) }
