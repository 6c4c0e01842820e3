package web

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
)

// unread is the answer to a client that does not read.
type unread struct {
	*httptest.ResponseRecorder
	gone chan struct{}
}

func (u unread) Write(b []byte) (int, error) {
	<-u.gone
	return len(b), nil
}

// TestUnreadPages: a connection has few requests for costly pages, and delays no other.
func TestUnreadPages(t *testing.T) {
	for _, path := range []string{"/metrics", "/debug/vars"} {
		synctest.Test(t, func(t *testing.T) {
			c, _, _ := testConfig(&member{})
			h, gone := NewClientHandler(c), make(chan struct{})
			for range pagesOfConnection {
				go h.ServeHTTP(unread{httptest.NewRecorder(), gone}, httptest.NewRequest("GET", path, nil))
			}
			synctest.Wait()
			if w := get(h, "GET", path); w.Code != http.StatusTooManyRequests {
				t.Errorf("%s, one more: %d", path, w.Code)
			}
			w, other := httptest.NewRecorder(), httptest.NewRequest("GET", path, nil)
			other.RemoteAddr = "127.0.0.1:1"
			if h.ServeHTTP(w, other); w.Code != http.StatusOK || w.Body.Len() == 0 {
				t.Errorf("%s, another connection: %d", path, w.Code)
			}
			close(gone)
			if synctest.Wait(); get(h, "GET", path).Code != http.StatusOK {
				t.Errorf("%s is still refused", path)
			}
		})
	}
}
