package transport

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	testpb "google.golang.org/grpc/interop/grpc_testing"
)

// TestHTTP fetches pages with net/http's client over HTTP/2, in plaintext with prior knowledge and
// with TLS. It compares the responses with the ones from net/http's server.
func TestHTTP(t *testing.T) {
	names := []string{netHTTP}
	if slices.Contains(engines(t), keelson) {
		names = append(names, keelson)
	}
	servers := make([]*server, len(names))
	for i, name := range names {
		servers[i] = start(t, serverConfig{Engine: name, Streams: 100, Pages: true})
	}
	for _, security := range []string{"plaintext", "tls"} {
		for _, c := range httpCases() {
			t.Run(security+"/"+c.name, func(t *testing.T) {
				want := c.ask(t, servers[0].browser(t, security == "tls"))
				t.Logf("%s: %s", names[0], want)
				for i, s := range servers[1:] {
					if got := c.ask(t, s.browser(t, security == "tls")); got != want {
						t.Errorf("%s: got %s, want %s", names[i+1], got, want)
					}
				}
			})
		}
	}
}

// browser is an HTTP/2 client with the URL of a server.
type browser struct {
	*http.Client
	base string
}

func (s *server) browser(t *testing.T, secure bool) browser {
	t.Helper()
	protocols := new(http.Protocols)
	transport := &http.Transport{Protocols: protocols}
	t.Cleanup(transport.CloseIdleConnections)
	if !secure {
		protocols.SetUnencryptedHTTP2(true)
		return browser{&http.Client{Transport: transport, Timeout: responseTimeout}, "http://" + s.Plain}
	}
	protocols.SetHTTP2(true)
	config, err := s.clientTLS()
	if err != nil {
		t.Fatal(err)
	}
	transport.TLSClientConfig = config
	return browser{&http.Client{Transport: transport, Timeout: responseTimeout}, "https://" + s.TLS}
}

// tell returns a response as text, without values that always differ.
func (b browser) tell(resp *http.Response, err error) string {
	if err != nil {
		return "error " + strings.ReplaceAll(err.Error(), b.base, "")
	}
	defer resp.Body.Close()
	content, err := io.ReadAll(resp.Body)
	text := strings.ReplaceAll(string(content), strings.SplitAfter(b.base, "//")[1], "ADDRESS")
	if len(content) > 500 {
		text = fmt.Sprintf("%d bytes with sum %x", len(content), sha256.Sum256(content))
	}
	var header []string
	for _, name := range slices.Sorted(maps.Keys(resp.Header)) {
		if name == "Date" {
			header = append(header, name) // without its value
			continue
		}
		header = append(header, fmt.Sprintf("%s=%q", name, resp.Header[name]))
	}
	var stream http2.StreamError
	if errors.As(err, &stream) {
		err = fmt.Errorf("stream reset with %v", stream.Code)
	}
	return fmt.Sprintf(
		"%s %s %v length=%d body=%q err=%v",
		resp.Proto,
		resp.Status,
		header,
		resp.ContentLength,
		text,
		err,
	)
}

func (b browser) request(t *testing.T, method, path string, content io.Reader, header ...string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), method, b.base+path, content)
	if err != nil {
		t.Fatal(err)
	}
	for i := 0; i < len(header); i += 2 {
		if header[i] == "Host" {
			r.Host = header[i+1]
			continue
		}
		r.Header.Add(header[i], header[i+1])
	}
	return b.tell(b.Do(r))
}

type httpCase struct {
	name string
	ask  func(t *testing.T, b browser) string
}

func httpCases() []httpCase {
	ask := func(name, method, path string, header ...string) httpCase {
		return httpCase{name, func(t *testing.T, b browser) string { return b.request(t, method, path, nil, header...) }}
	}
	cases := []httpCase{
		ask("health", "GET", "/health"),
		ask("health HEAD", "HEAD", "/health"),
		ask("request", "GET", "/request?a=b&c=%20d"),
		ask("headers", "GET", "/request", "X-Several", "one", "X-Several", "two", "Cookie", "a=b", "Cookie", "c=d"),
		ask("another host", "GET", "/request", "Host", "elsewhere"),
		ask("no such page", "GET", "/nowhere"),
		ask("method not allowed", "DELETE", "/health"),
		ask("path to clean", "GET", "/a/../health"),
		ask("large answer", "GET", "/large"),
		ask("aborted answer", "GET", "/abort"),
		{"body of known length", func(t *testing.T, b browser) string {
			return b.request(t, "POST", "/echo", strings.NewReader("hello"))
		}},
		{"body of unknown length", func(t *testing.T, b browser) string {
			return b.request(t, "POST", "/echo", io.MultiReader(strings.NewReader("hel"), strings.NewReader("lo")))
		}},
		{"large body", func(t *testing.T, b browser) string {
			return b.request(t, "POST", "/echo", bytes.NewReader(make([]byte, 3<<20)))
		}},
		{"json that is no grpc", func(t *testing.T, b browser) string {
			return b.request(t, "POST", "/echo", strings.NewReader("{}"), "Content-Type", "application/json")
		}},
		{"conversation", converseWith},
		{"given up", giveUp},
	}
	for _, code := range []string{"200", "204", "304", "404", "503"} {
		cases = append(cases, ask("status "+code, "GET", "/status/"+code))
	}
	return cases
}

// converseWith sends words one at a time, each after the response to the previous word.
func converseWith(t *testing.T, b browser) string {
	r, w := io.Pipe()
	request, err := http.NewRequestWithContext(t.Context(), "POST", b.base+"/converse", r)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := b.Do(request)
	if err != nil {
		return b.tell(resp, err)
	}
	defer resp.Body.Close()
	var received []string
	for _, word := range []string{"one", "two", "three"} {
		io.WriteString(w, word)
		buffer := make([]byte, len(word)+2)
		if _, err := io.ReadFull(resp.Body, buffer); err != nil {
			t.Fatal(err)
		}
		received = append(received, string(buffer))
	}
	w.Close()
	return fmt.Sprint(received) + b.tell(resp, nil)
}

// giveUp cancels a request during its response. The next request on the connection must still work.
func giveUp(t *testing.T, b browser) string {
	ctx, cancel := context.WithCancel(t.Context())
	request, err := http.NewRequestWithContext(ctx, "GET", b.base+"/large", nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := b.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	io.ReadFull(resp.Body, make([]byte, 1000))
	cancel()
	// The client may return the rest of the received bytes, or an error.
	io.Copy(io.Discard, resp.Body)
	resp.Body.Close()
	return "given up, then " + b.request(t, "GET", "/health", nil)
}

// TestPagesAndCallsTogether sends HTTP page requests and gRPC calls over one connection.
func TestPagesAndCallsTogether(t *testing.T) {
	if !slices.Contains(engines(t), keelson) {
		return
	}
	s := start(t, serverConfig{Engine: keelson, Streams: 100, Pages: true})
	w, err := dialWire(s.Plain, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := w.hello(); err != nil {
		t.Fatal(err)
	}
	w.open(true, ":method", "GET", ":scheme", "http", ":authority", "a", ":path", "/health")
	w.call(ordinaryUnary, body(&testpb.SimpleRequest{ResponseSize: 100}))
	w.open(true, ":method", "GET", ":scheme", "http", ":authority", "a", ":path", "/nowhere")
	w.call(inlineUnary, body(&testpb.SimpleRequest{ResponseSize: 100}))
	if err := w.flush(); err != nil {
		t.Fatal(err)
	}
	want := map[uint32]string{1: "200", 3: "200 grpc-status=0", 5: "404", 7: "200 grpc-status=0"}
	if got := w.statuses(t, len(want)); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// statuses reads until n streams have ended, and returns their status.
func (w *wire) statuses(t *testing.T, n int) map[uint32]string {
	t.Helper()
	w.SetReadDeadline(deadline())
	w.from.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	result, open := map[uint32]string{}, n
	for open > 0 {
		f, err := w.from.ReadFrame()
		if err != nil {
			t.Fatalf("ReadFrame() failed: %v; received so far: %v", err, result)
		}
		if h, ok := f.(*http2.MetaHeadersFrame); ok {
			for _, field := range h.Fields {
				switch field.Name {
				case ":status":
					result[h.StreamID] = field.Value
				case "grpc-status":
					result[h.StreamID] += " grpc-status=" + field.Value
				}
			}
		}
		if f.Header().StreamID != 0 && f.Header().Flags.Has(http2.FlagDataEndStream) &&
			f.Header().Type <= http2.FrameHeaders {
			open--
		}
	}
	return result
}
