package grpcserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/http2"
	"google.golang.org/grpc/test/bufconn"

	"keelson/internal/testing/fakeclock"
)

// testPages is the http.Handler of the tests.
func testPages() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("/health", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, "%s %s %s tls=%v q=%s", r.Method, r.Proto, r.Host, r.TLS != nil, r.URL.Query().Get("q"))
	})
	mux.HandleFunc("/echo", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Trailer", "Sum")
		n, err := io.Copy(w, r.Body)
		w.Header().Set("Sum", fmt.Sprint(n, err))
	})
	mux.HandleFunc("/steps", func(w http.ResponseWriter, r *http.Request) {
		one := make([]byte, 1)
		for {
			if _, err := io.ReadFull(r.Body, one); err != nil {
				return
			}
			_, _ = w.Write(one)
			w.(http.Flusher).Flush()
		}
	})
	mux.HandleFunc("/panic", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	mux.HandleFunc("/wait", func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	return mux
}

// httpClient returns an HTTP/2 client without TLS.
func httpClient(l *bufconn.Listener) *http.Client {
	tr := &http.Transport{
		Protocols:   new(http.Protocols),
		DialContext: func(context.Context, string, string) (net.Conn, error) { return l.Dial() },
	}
	tr.Protocols.SetUnencryptedHTTP2(true)
	return &http.Client{Transport: tr}
}

func ask(t *testing.T, c *http.Client, method, url string, body io.Reader) (*http.Response, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(testContext(t), method, url, body)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	all, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, string(all)
}

func TestHTTP(t *testing.T) {
	l := listen(t, serverOf(t, Config{HTTP: testPages()}))
	c := httpClient(l)
	resp, body := ask(t, c, "GET", "http://there/health?q=x", nil)
	if body != "GET HTTP/2.0 there tls=false q=x" || resp.ContentLength != int64(len(body)) ||
		resp.Header.Get("Content-Type") != "text/plain; charset=utf-8" {
		t.Fatalf("GET /health = %v with body %q, want the handler's plain text response", resp, body)
	}
	large := strings.Repeat("0123456789", 300000)
	resp, body = ask(t, c, "POST", "http://there/echo", strings.NewReader(large))
	if body != large || resp.Trailer.Get("Sum") != fmt.Sprint(len(large), " <nil>") {
		t.Fatalf("POST /echo: got %d bytes and trailer %v, want %d bytes and their count", len(body), resp.Trailer,
			len(large))
	}
	if resp, _ := ask(t, c, "GET", "http://there/nothing", nil); resp.StatusCode != http.StatusNotFound {
		t.Fatalf("GET /nothing: got %s, want 404", resp.Status)
	}
	if resp, body := ask(
		t,
		c,
		"HEAD",
		"http://there/health",
		nil,
	); resp.StatusCode != 200 || body != "" ||
		resp.ContentLength <= 0 {
		t.Fatalf("HEAD /health = %v with body %q, want 200 with a content length and no body", resp, body)
	}
	if _, err := c.Get("http://there/panic"); err == nil {
		t.Fatal("an aborted handler sent a response")
	}
	// gRPC works on the same connection.
	if err := dial(t, l).Invoke(testContext(t), "/test.Inline/Unary", value("x"), new(bytesValue)); err != nil {
		t.Fatal(err)
	}
}

// TestHTTPConversation checks that a response can start before the request has ended.
func TestHTTPConversation(t *testing.T) {
	c := httpClient(listen(t, serverOf(t, Config{HTTP: testPages()})))
	from, to := io.Pipe()
	req, err := http.NewRequestWithContext(testContext(t), "POST", "http://there/steps", from)
	if err != nil {
		t.Fatal(err)
	}
	go func() { _, _ = to.Write([]byte("a")) }()
	resp, err := c.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	one := make([]byte, 1)
	for _, want := range "abc" {
		if _, err := io.ReadFull(resp.Body, one); err != nil || one[0] != byte(want) {
			t.Fatalf("read %v, %v; want the byte %v", one, err, want)
		}
		if want < 'c' {
			if _, err := to.Write([]byte{byte(want) + 1}); err != nil {
				t.Fatal(err)
			}
		}
	}
	_ = to.Close()
	if rest, err := io.ReadAll(resp.Body); err != nil || len(rest) > 0 {
		t.Fatalf("read %q, %v; want the end of the body", rest, err)
	}
}

func TestHTTPGivenUp(t *testing.T) {
	started, ended := make(chan struct{}), make(chan error, 1)
	s := serverOf(t, Config{HTTP: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		close(started)
		<-r.Context().Done()
		_, err := r.Body.Read(make([]byte, 1))
		ended <- err
	})})
	client := raw(t, listen(t, s))
	id := client.open(false, "/wait", "content-type", "")
	<-started
	client.must(client.fr.WriteRSTStream(id, http2.ErrCodeCancel))
	if err := <-ended; !errors.Is(err, context.Canceled) {
		t.Fatalf("handler of a reset stream: got error %v, want %v", err, context.Canceled)
	}
}

// TestHTTPOverTLS checks that HTTP requests and gRPC peers have the TLS state.
func TestHTTPOverTLS(t *testing.T) {
	pages := httptest.NewUnstartedServer(nil)
	pages.EnableHTTP2 = true
	pages.StartTLS() // to get its certificate
	defer pages.Close()
	s := serverOf(t, Config{HTTP: testPages(), ConnInfo: finishHandshake})
	l := bufconn.Listen(64 << 10)
	done := make(chan error, 1)
	go func() {
		done <- s.Serve(tls.NewListener(l, &tls.Config{Certificates: pages.TLS.Certificates, NextProtos: []string{"h2"}}))
	}()
	tr := &http.Transport{
		ForceAttemptHTTP2: true,
		TLSClientConfig:   &tls.Config{RootCAs: pages.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs},
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return l.Dial() },
	}
	c := &http.Client{Transport: tr}
	if _, body := ask(t, c, "GET", "https://example.com/health", nil); body != "GET HTTP/2.0 example.com tls=true q=" {
		t.Fatalf("got body %q, want an HTTP/2 request with TLS state", body)
	}
	s.Stop()
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

// TestHTTPDeadline checks that a handler waits for its client only until the deadline that the handler has set.
func TestHTTPDeadline(t *testing.T) {
	clk := fakeclock.New(time.Unix(100, 0))
	ended := make(chan error)
	s := serverOf(t, Config{Clock: clk, HTTP: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		rc := http.NewResponseController(w)
		err := errors.Join(rc.SetWriteDeadline(clk.Now().Add(time.Minute)), rc.SetReadDeadline(clk.Now().Add(time.Second)),
			rc.SetReadDeadline(time.Time{}), rc.SetWriteDeadline(time.Time{}))
		if err == nil {
			ended <- nil // without a deadline
			err = rc.SetReadDeadline(clk.Now().Add(time.Second))
		}
		if err == nil {
			_, err = r.Body.Read(make([]byte, 1))
		}
		ended <- err
	})})
	client := raw(t, listen(t, s))
	id := client.open(false, "/", "content-type", "text/plain")
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	for {
		select {
		case err := <-ended:
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("handler past its deadline: got error %v, want %v", err, context.DeadlineExceeded)
			}
			wantIn(t, client.until("reset"), fmt.Sprintf("reset %d CANCEL", id))
			return
		default:
			clk.Advance(time.Second)
			runtime.Gosched()
		}
	}
}
