package httpserver

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
)

// unread is a response writer that simulates a client that does not read.
type unread struct {
	*httptest.ResponseRecorder
	gone chan struct{}
}

func (u unread) Write(b []byte) (int, error) {
	<-u.gone
	return len(b), nil
}

// TestUnreadPages checks that a connection with too many unread pages waits, while others do not.
func TestUnreadPages(t *testing.T) {
	for _, path := range []string{"/metrics", "/debug/vars"} {
		synctest.Test(t, func(t *testing.T) {
			c, _, _ := testConfig(&member{})
			h, gone := NewClientHandler(c), make(chan struct{})
			for range maxPagesPerConn {
				go h.ServeHTTP(unread{httptest.NewRecorder(), gone}, httptest.NewRequest("GET", path, nil))
			}
			synctest.Wait()
			oneMore := make(chan int, 1)
			go func() { oneMore <- get(h, "GET", path).Code }()
			synctest.Wait()
			if len(oneMore) > 0 {
				t.Fatalf("%s beyond the limit: got status %d, want the request to wait", path, <-oneMore)
			}
			w, other := httptest.NewRecorder(), httptest.NewRequest("GET", path, nil)
			other.RemoteAddr = "127.0.0.1:1"
			h.ServeHTTP(w, other)
			if w.Code != http.StatusOK || w.Body.Len() == 0 {
				t.Errorf("GET %s on another connection: got status %d and %d bytes, want 200 and a body",
					path, w.Code, w.Body.Len())
			}
			close(gone)
			if code := <-oneMore; code != http.StatusOK {
				t.Errorf("%s after waiting: got status %d, want 200", path, code)
			}
		})
	}
}
