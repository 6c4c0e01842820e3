package httpserver

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/test/bufconn"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/testing/fakeclock"
)

// hello is an HTTP handler that responds to every path.
func hello() http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprintf(w, "hello %s", r.URL.Path) })
}

func frontConfig(srv *grpc.Server) FrontConfig {
	cfg := FrontConfig{HTTP: hello(), Clock: clock.Real{}, Logger: zap.NewNop()}
	if srv != nil {
		healthpb.RegisterHealthServer(srv, health.NewServer())
		cfg.GRPC = srv.Serve
	}
	return cfg
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := Listen(t.Context(), "tcp", "127.0.0.1:0", ListenOptions{ReusePort: true, ReuseAddress: true})
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// within is a generous timeout for events that are expected to happen. It is not meant to measure speed.
func within(t *testing.T) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	t.Cleanup(cancel)
	return ctx
}

func shutdown(t *testing.T, f *Front) {
	t.Helper()
	if err := f.Shutdown(within(t)); err != nil {
		t.Errorf("Shutdown = %v, want nil", err)
	}
	if f.Err() != nil {
		t.Errorf("Err() after Shutdown = %v, want nil", f.Err())
	}
}

func dial(t *testing.T, f *Front) net.Conn {
	t.Helper()
	c, err := net.Dial(f.Addr().Network(), f.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// fetch sends an HTTP/1.1 request on c and returns the body.
func fetch(t *testing.T, c net.Conn, path string) string {
	t.Helper()
	if _, err := fmt.Fprintf(c, "GET %s HTTP/1.1\r\nHost: x\r\n\r\n", path); err != nil {
		t.Fatal(err)
	}
	resp, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

func checkGRPC(t *testing.T, target string) {
	t.Helper()
	conn, err := grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	resp, err := healthpb.NewHealthClient(conn).Check(within(t), &healthpb.HealthCheckRequest{})
	if err != nil || resp.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("gRPC health check = %v, %v; want SERVING", resp, err)
	}
}

func TestBothProtocolsOnOnePort(t *testing.T) {
	srv := grpc.NewServer()
	f := Serve(listen(t), frontConfig(srv))
	checkGRPC(t, f.Addr().String())
	c := dial(t, f)
	for _, path := range []string{"/a", "/b"} { // kept alive
		if got := fetch(t, c, path); got != "hello "+path {
			t.Errorf("response body = %q, want %q", got, "hello "+path)
		}
	}
	// Upgrading to h2c is not supported, so the response is HTTP/1.1.
	up := dial(t, f)
	fmt.Fprint(
		up,
		"GET /u HTTP/1.1\r\nHost: x\r\nConnection: Upgrade, HTTP2-Settings\r\n"+
			"Upgrade: h2c\r\nHTTP2-Settings: AAMAAABkAAQAAP__\r\n\r\n",
	)
	if line, err := bufio.NewReader(up).ReadString('\n'); err != nil || line != "HTTP/1.1 200 OK\r\n" {
		t.Errorf("response to an h2c upgrade = %q, %v; want HTTP/1.1 200", line, err)
	}
	// Garbage goes to the HTTP server.
	bad := dial(t, f)
	fmt.Fprint(bad, "\x16\x03\x01\x02\x00\r\n\r\n")
	if line, err := bufio.NewReader(bad).ReadString('\n'); err != nil || !strings.HasPrefix(line, "HTTP/1.1 400 ") {
		t.Errorf("response to garbage = %q, %v; want status 400", line, err)
	}
	srv.GracefulStop()
	shutdown(t, f)
}

// TestPrefaceByteByByte checks that protocol detection does not depend on packet boundaries.
func TestPrefaceByteByByte(t *testing.T) {
	got := make(chan []byte, 1)
	cfg := frontConfig(nil)
	cfg.GRPC = func(l net.Listener) error {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		defer c.Close()
		buf := make([]byte, len(preface)+3)
		_, err = io.ReadFull(c, buf)
		got <- buf
		return err
	}
	f := Serve(listen(t), cfg)
	c := dial(t, f)
	for _, b := range []byte(preface + "xyz") {
		if _, err := c.Write([]byte{b}); err != nil {
			t.Fatal(err)
		}
	}
	if b := <-got; string(b) != preface+"xyz" {
		t.Errorf("the gRPC server read %q, want the preface followed by xyz", b)
	}
	shutdown(t, f)
}

// TestHalfOpen checks that IdleTimeout closes a connection that never reveals its protocol, and that
// other connections are served in the meantime.
func TestHalfOpen(t *testing.T) {
	srv := grpc.NewServer()
	cfg := frontConfig(srv)
	cfg.IdleTimeout = 500 * time.Millisecond
	f := Serve(listen(t), cfg)
	silent, stalled := dial(t, f), dial(t, f)
	if _, err := stalled.Write([]byte(preface[:9])); err != nil {
		t.Fatal(err)
	}
	if got := fetch(t, dial(t, f), "/x"); got != "hello /x" {
		t.Errorf("response body = %q, want \"hello /x\"", got)
	}
	for _, c := range []net.Conn{silent, stalled} {
		if n, err := c.Read(make([]byte, 1)); err == nil {
			t.Errorf("Read returned %d bytes, want the connection to be closed", n)
		}
	}
	f.mu.Lock()
	if n := len(f.mu.unknown); n != 0 {
		t.Errorf("%d unclassified connections are still held, want 0", n)
	}
	f.mu.Unlock()
	srv.Stop()
	shutdown(t, f)
}

// TestSlowHeaders checks that a connection is closed if it reveals its protocol but then stalls.
func TestSlowHeaders(t *testing.T) {
	cfg := frontConfig(grpc.NewServer())
	cfg.HeaderTimeout = 100 * time.Millisecond
	f := Serve(listen(t), cfg)
	c := dial(t, f)
	if _, err := c.Write([]byte("GET / HTTP/1.1\r\nHost")); err != nil {
		t.Fatal(err)
	}
	if _, err := io.Copy(io.Discard, c); err != nil && !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("reading after incomplete headers: got error %v, want the server to close the connection", err)
	}
	shutdown(t, f)
}

// TestShutdownEndsHalfOpen checks that Shutdown leaves no goroutine behind, whatever state the clients
// are in.
func TestShutdownEndsHalfOpen(t *testing.T) {
	srv := grpc.NewServer()
	f := Serve(listen(t), frontConfig(srv))
	var conns []net.Conn
	for range 50 {
		conns = append(conns, dial(t, f))
	}
	fetch(t, dial(t, f), "/") // once this returns, all earlier connections have been accepted
	srv.Stop()
	shutdown(t, f)
	select {
	case <-f.Done():
	default:
		t.Error("Done is not closed after Shutdown")
	}
	for _, c := range conns {
		if _, err := c.Read(make([]byte, 1)); err == nil {
			t.Error("a connection is still open after Shutdown")
		}
	}
	if _, err := net.Dial("tcp", f.Addr().String()); err == nil {
		t.Error("Dial succeeded after Shutdown, want an error")
	}
	shutdown(t, f) // a second call is harmless
}

// counted is a listener that counts the connections that it has accepted.
type counted struct {
	net.Listener
	mu       sync.Mutex
	accepted int
}

func (c *counted) Accept() (net.Conn, error) {
	conn, err := c.Listener.Accept()
	if err == nil {
		c.mu.Lock()
		c.accepted++
		c.mu.Unlock()
	}
	return conn, err
}

func (c *counted) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.accepted
}

func TestConnectionLimit(t *testing.T) {
	cfg := frontConfig(grpc.NewServer())
	l := &counted{Listener: listen(t)}
	f := Serve(LimitConns(l, 1), cfg)
	first, second := dial(t, f), dial(t, f)
	fetch(t, first, "/")
	if n := l.count(); n != 1 {
		t.Errorf("%d connections were accepted, want 1", n)
	}
	_ = first.Close()
	if got := fetch(t, second, "/2"); got != "hello /2" {
		t.Errorf("response body = %q, want \"hello /2\"", got)
	}
	shutdown(t, f)
}

func TestOneProtocolOnly(t *testing.T) {
	f := Serve(listen(t), frontConfig(nil))
	if got := fetch(t, dial(t, f), "/m"); got != "hello /m" {
		t.Errorf("response body = %q, want \"hello /m\"", got)
	}
	shutdown(t, f)

	srv := grpc.NewServer()
	cfg := frontConfig(srv)
	cfg.HTTP = nil
	f = Serve(listen(t), cfg)
	checkGRPC(t, f.Addr().String())
	srv.GracefulStop()
	shutdown(t, f)
}

// failing is a listener that first runs out of file descriptors and then fails permanently.
type failing struct {
	net.Listener
	errs chan error
}

func (f *failing) Accept() (net.Conn, error) { return nil, <-f.errs }

func TestAcceptFails(t *testing.T) {
	broken := errors.New("broken")
	l := &failing{listen(t), make(chan error, 2)}
	clk := fakeclock.New(time.Unix(0, 0))
	cfg := frontConfig(grpc.NewServer())
	cfg.Clock = clk
	l.errs <- &net.OpError{Op: "accept", Err: syscall.EMFILE}
	l.errs <- broken
	f := Serve(l, cfg)
	clk.BlockUntil(1) // the accept loop backs off before it retries
	if f.Err() != nil {
		t.Errorf("Err() during the accept backoff = %v, want nil", f.Err())
	}
	clk.Advance(time.Second)
	select {
	case <-f.Done():
	case <-within(t).Done():
		t.Fatal("timed out waiting for the front to stop after Accept failed")
	}
	if !errors.Is(f.Err(), broken) {
		t.Errorf("Err() = %v, want %v", f.Err(), broken)
	}
}

func TestUnixSocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "s")
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	stale.SetUnlinkOnClose(false)
	_ = stale.Close() // the file stays, as after a crash
	l, err := Listen(t.Context(), "unix", path, ListenOptions{FS: vfs.OS{}})
	if err != nil {
		t.Fatal(err)
	}
	srv := grpc.NewServer()
	f := Serve(l, frontConfig(srv))
	checkGRPC(t, "unix:"+path)
	if got := fetch(t, dial(t, f), "/s"); got != "hello /s" {
		t.Errorf("response body = %q, want \"hello /s\"", got)
	}
	srv.GracefulStop()
	shutdown(t, f)
	if _, err := Listen(t.Context(), "unix", filepath.Join(path, "no", "dir"), ListenOptions{FS: vfs.OS{}}); err == nil {
		t.Error("Listen in a missing directory succeeded, want an error")
	}
	file := filepath.Join(t.TempDir(), "precious")
	if err := os.WriteFile(file, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Listen(
		t.Context(),
		"unix",
		file,
		ListenOptions{FS: vfs.OS{}},
	); err == nil ||
		!strings.Contains(err.Error(), "is not a socket") {
		t.Errorf("Listen on a regular file: got error %v, want \"is not a socket\"", err)
	}
	if _, err := os.Stat(file); err != nil {
		t.Error(err)
	}
}

func TestAddressInUse(t *testing.T) {
	l, err := Listen(t.Context(), "tcp", "127.0.0.1:0", ListenOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if _, err := Listen(
		t.Context(),
		"tcp",
		l.Addr().String(),
		ListenOptions{},
	); err == nil ||
		!strings.Contains(err.Error(), "bind: address already in use") {
		t.Errorf("error = %v, want address already in use", err)
	}
}

// FuzzClassify checks that input is classified as HTTP/2 if and only if it begins with the preface,
// however it is split into reads.
func FuzzClassify(f *testing.F) {
	seeds := []string{
		"", "P", "PRI", "POST / HTTP/1.1\r\n", preface, preface + "\x00", "PRI * HTTP/2.0\r\n\r\nSN", "\x16\x03\x01",
	}
	for _, s := range seeds {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		got := protocolUnknown
		for n := 1; n <= len(data) && got == protocolUnknown; n++ {
			got = classify(data[:n])
		}
		want := protocolHTTP1
		switch {
		case strings.HasPrefix(string(data), preface):
			want = protocolHTTP2
		case strings.HasPrefix(preface, string(data)):
			want = protocolUnknown
		}
		if got != want {
			t.Errorf("classification of %q = %v, want %v", data, got, want)
		}
	})
}

// A client may connect long before it sends its first request.
func TestLateFirstRequest(t *testing.T) {
	for _, withGRPC := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			cfg := frontConfig(nil)
			if withGRPC {
				srv := grpc.NewServer()
				defer srv.Stop()
				cfg = frontConfig(srv)
			}
			l := bufconn.Listen(1 << 10)
			f := Serve(l, cfg)
			defer shutdown(t, f)
			c, err := l.Dial()
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			<-time.After(time.Hour) // virtual time
			if got := fetch(t, c, "/late"); got != "hello /late" {
				t.Errorf("with gRPC %v: got %q, want the page", withGRPC, got)
			}
		})
	}
}

// The default of --max-concurrent-streams is too large for net/http, which would allow only 250.
func TestUnlimitedStreams(t *testing.T) {
	f := newSecureFront(t, func(c *FrontConfig) { c.GRPC, c.MaxConcurrentStreams = nil, math.MaxInt })
	c, err := tls.Dial("tcp", f.Addr().String(), f.tls("h2"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	frame, err := http2.NewFramer(c, c).ReadFrame()
	if err != nil {
		t.Fatal(err)
	}
	got, _ := frame.(*http2.SettingsFrame).Value(http2.SettingMaxConcurrentStreams)
	if got != math.MaxInt32 {
		t.Errorf("got a limit of %d streams, want %d", got, math.MaxInt32)
	}
}
