package httpserver

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"keelson/internal/base/clock"
)

// TestStalledBody checks that reading a stalled request body fails instead of blocking forever.
func TestStalledBody(t *testing.T) {
	result := make(chan error, 1)
	h := http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, err := io.ReadAll(r.Body)
		result <- err
	})
	srv := httptest.NewServer(LimitStalls(h, clock.Real{}, 50*time.Millisecond))
	defer srv.Close()
	c, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := io.WriteString(c, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 10\r\n\r\nhalf"); err != nil {
		t.Fatal(err)
	}
	if err := <-result; !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("read of a stalled body: got error %v, want %v", err, os.ErrDeadlineExceeded)
	}
}

// TestStalledReader checks that writing the response fails if the client does not read it.
func TestStalledReader(t *testing.T) {
	result := make(chan error, 1)
	h := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		chunk := make([]byte, 64<<10)
		for {
			if _, err := w.Write(chunk); err != nil {
				result <- err
				return
			}
		}
	})
	srv := httptest.NewServer(LimitStalls(h, clock.Real{}, 50*time.Millisecond))
	defer srv.Close()
	c, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	if err := <-result; !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("write to a stalled reader: got error %v, want %v", err, os.ErrDeadlineExceeded)
	}
}

// TestNextRequest checks that one request's deadlines do not affect the next request.
func TestNextRequest(t *testing.T) {
	h := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		_, _ = w.Write(b)
		w.(http.Flusher).Flush()
		select { // a streaming response stays open even though its client sends nothing
		case <-r.Context().Done():
			t.Error("the request ended before its handler")
		case <-time.After(120 * time.Millisecond):
		}
	})
	srv := httptest.NewServer(LimitStalls(h, clock.Real{}, 50*time.Millisecond))
	defer srv.Close()
	c, err := net.Dial("tcp", srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	r := bufio.NewReader(c)
	for range 2 {
		if _, err := io.WriteString(c, "POST / HTTP/1.1\r\nHost: x\r\nContent-Length: 5\r\n\r\nhello"); err != nil {
			t.Fatal(err)
		}
		resp, err := http.ReadResponse(r, nil)
		if err != nil {
			t.Fatal(err)
		}
		b, err := io.ReadAll(resp.Body)
		if err != nil || strings.TrimSpace(string(b)) != "hello" {
			t.Fatalf("response = %q, %v; want hello", b, err)
		}
	}
}
