package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/peer"

	"keelson/internal/base/memory"
)

// rejection is a Front's report of a rejected connection.
type rejection struct {
	from string
	err  error
}

// secureFront starts a Front that serves plain and TLS connections, unless the adjust function changes that.
type secureFront struct {
	*Front
	client   *tls.Config
	rejected chan rejection
	// The seen field receives the number of certificates of each gRPC request, and the path by which it arrived.
	seen chan string
}

func newSecureFront(t *testing.T, adjust func(*FrontConfig)) *secureFront {
	t.Helper()
	lent := httptest.NewTLSServer(nil) // we only need this server's certificate
	defer lent.Close()
	f := &secureFront{
		client:   lent.Client().Transport.(*http.Transport).TLSClientConfig.Clone(),
		rejected: make(chan rejection, 10),
		seen:     make(chan string, 10),
	}
	way := func(name string) grpc.ServerOption {
		return grpc.UnaryInterceptor(
			func(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
				p, _ := peer.FromContext(ctx)
				info, secure := p.AuthInfo.(credentials.TLSInfo)
				f.seen <- fmt.Sprintf("%s tls=%t h2=%t", name, secure, info.State.NegotiatedProtocol == "h2")
				return next(ctx, req)
			},
		)
	}
	native := grpc.NewServer(grpc.Creds(GRPCCredentials()), way("native"))
	through := grpc.NewServer(grpc.Creds(GRPCCredentials()), way("through HTTP"))
	healthpb.RegisterHealthServer(through, health.NewServer())
	cfg := frontConfig(native)
	cfg.HTTP = &access{next: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Content-Type") == "application/grpc" {
			through.ServeHTTP(w, r)
			return
		}
		hello().ServeHTTP(w, r)
	})}
	cfg.Secure = &Secure{
		Config:   &tls.Config{Certificates: lent.TLS.Certificates, NextProtos: []string{"h2"}},
		Rejected: func(c *tls.Conn, err error) { f.rejected <- rejection{c.RemoteAddr().String(), err} },
	}
	if adjust != nil {
		adjust(&cfg)
	}
	f.Front = Serve(listen(t), cfg)
	t.Cleanup(func() {
		through.Stop()
		native.Stop()
		shutdown(t, f.Front)
	})
	return f
}

// tls returns a client configuration that offers the given protocols.
func (f *secureFront) tls(offers ...string) *tls.Config {
	c := f.client.Clone()
	c.NextProtos = offers
	return c
}

// check makes a gRPC call and returns a description of how the call reached the server.
func (f *secureFront) check(t *testing.T, creds credentials.TransportCredentials) string {
	t.Helper()
	c, err := grpc.NewClient(f.Addr().String(), grpc.WithTransportCredentials(creds))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := healthpb.NewHealthClient(c).Check(within(t), &healthpb.HealthCheckRequest{}); err != nil {
		t.Fatal(err)
	}
	return <-f.seen
}

func TestOnePortForEverything(t *testing.T) {
	f := newSecureFront(t, nil)
	for _, row := range []struct {
		creds credentials.TransportCredentials
		want  string
	}{
		{insecure.NewCredentials(), "native tls=false h2=false"},
		{credentials.NewTLS(f.tls()), "native tls=true h2=true"}, // offers h2 by itself
		{credentials.NewTLS(f.tls("h2", "http/1.1")), "through HTTP tls=true h2=true"},
	} {
		if got := f.check(t, row.creds); got != row.want {
			t.Errorf("gRPC call was served as %q, want %q", got, row.want)
		}
	}
	if got := fetch(t, dial(t, f.Front), "/plain"); !strings.Contains(got, "hello /plain") {
		t.Errorf("response without TLS = %q, want it to contain \"hello /plain\"", got)
	}
	for _, h2 := range []bool{false, true} {
		tr := &http.Transport{TLSClientConfig: f.client.Clone(), ForceAttemptHTTP2: h2}
		r, err := (&http.Client{Transport: tr}).Get("https://" + f.Addr().String() + "/x")
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(r.Body)
		r.Body.Close()
		tr.CloseIdleConnections()
		if string(body) != "hello /x" || (r.ProtoMajor == 2) != h2 || r.Header.Get("Access-Control-Allow-Origin") != "*" {
			t.Errorf("h2=%t: got %s, body %q and header %v; want that protocol, \"hello /x\" and CORS for all",
				h2, r.Proto, body, r.Header)
		}
	}
}

func TestOnlyTLS(t *testing.T) {
	f := newSecureFront(t, func(c *FrontConfig) { c.Secure.Only = true })
	if got := f.check(t, credentials.NewTLS(f.tls())); got != "native tls=true h2=true" {
		t.Errorf("gRPC call was served as %q, want \"native tls=true h2=true\"", got)
	}
	c := dial(t, f.Front)
	if _, err := io.WriteString(c, "GET / HTTP/1.1\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	r := <-f.rejected
	if r.from != c.LocalAddr().String() || r.err.Error() != "tls: first record does not look like a TLS handshake" {
		t.Errorf("rejection = %v, want a TLS record error from %v", r, c.LocalAddr())
	}
}

func TestGarbageOnMixedPort(t *testing.T) {
	f := newSecureFront(t, nil)
	if _, err := dial(t, f.Front).Write([]byte{0, 1, 2, 3, 4, 5, 6, 7}); err != nil {
		t.Fatal(err)
	}
	if r := <-f.rejected; !strings.HasPrefix(r.err.Error(), "tls: first record does not look like") {
		t.Errorf("rejection error = %v, want \"tls: first record does not look like ...\"", r.err)
	}
}

func TestOnlyGRPCWithTLS(t *testing.T) {
	f := newSecureFront(t, func(c *FrontConfig) { c.HTTP = nil })
	if got := f.check(t, credentials.NewTLS(f.tls("h2", "http/1.1"))); got != "native tls=true h2=true" {
		t.Errorf("gRPC call was served as %q, want \"native tls=true h2=true\"", got)
	}
	c, err := tls.Dial("tcp", f.Addr().String(), f.tls("http/1.1"))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if r := <-f.rejected; !errors.Is(r.err, errNoH2) {
		t.Errorf("rejected connection: got error %v, want %v", r.err, errNoH2)
	}
}

func TestOnlyHTTPWithTLS(t *testing.T) {
	f := newSecureFront(t, func(c *FrontConfig) { c.GRPC, c.HTTP, c.Secure.Only = nil, hello(), true })
	tr := &http.Transport{TLSClientConfig: f.tls("h2"), ForceAttemptHTTP2: true}
	r, err := (&http.Client{Transport: tr}).Get("https://" + f.Addr().String() + "/x")
	if err != nil {
		t.Fatal(err)
	}
	defer tr.CloseIdleConnections()
	defer r.Body.Close()
	if r.ProtoMajor != 2 {
		t.Errorf("protocol = %s, want HTTP/2", r.Proto)
	}
}

func TestCheckAfterHandshake(t *testing.T) {
	no := errors.New("not from there")
	f := newSecureFront(t, func(c *FrontConfig) {
		c.Secure.Check = func(_ context.Context, c *tls.Conn) error {
			if !c.ConnectionState().HandshakeComplete {
				return errors.New("too early")
			}
			return no
		}
	})
	c, err := tls.Dial("tcp", f.Addr().String(), f.tls())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Read(make([]byte, 1)); err == nil {
		t.Error("Read succeeded, want the rejected connection to be closed")
	}
	if r := <-f.rejected; !errors.Is(r.err, no) {
		t.Errorf("rejected connection: got error %v, want %v", r.err, no)
	}
}

func TestHandshakeThatStalls(t *testing.T) {
	f := newSecureFront(t, func(c *FrontConfig) { c.HandshakeTimeout, c.Secure.Only = time.Millisecond, true })
	stalled := dial(t, f.Front)
	if _, err := stalled.Write([]byte{0x16, 3, 1}); err != nil {
		t.Fatal(err)
	}
	var late net.Error
	if r := <-f.rejected; !errors.As(r.err, &late) || !late.Timeout() {
		t.Errorf("rejection error = %v, want a timeout", r.err)
	}
}

// TestShutdownDuringHandshake checks that neither a stalled handshake nor a check that waits for DNS
// delays Shutdown, and that neither is logged.
func TestShutdownDuringHandshake(t *testing.T) {
	asked := make(chan struct{})
	f := newSecureFront(t, func(c *FrontConfig) {
		c.HandshakeTimeout = time.Hour
		c.Secure.Check = func(ctx context.Context, _ *tls.Conn) error {
			close(asked)
			<-ctx.Done()
			return ctx.Err()
		}
	})
	c, err := tls.Dial("tcp", f.Addr().String(), f.tls())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	<-asked
	if _, err := dial(t, f.Front).Write([]byte{0x16, 3, 1}); err != nil {
		t.Fatal(err)
	}
	shutdown(t, f.Front)
	select {
	case r := <-f.rejected:
		t.Errorf("got rejection %v, want none during shutdown", r)
	default:
	}
}

// TestChargedTLSConnections checks the context of a request over TLS, and that Shutdown ends an unread response.
func TestChargedTLSConnections(t *testing.T) {
	for _, h2 := range []bool{false, true} {
		failed := make(chan struct{})
		f := newSecureFront(t, func(c *FrontConfig) {
			c.GRPC, c.Memory = nil, memory.New(memory.Config{Total: 1 << 30, Clock: c.Clock})
			c.RejectGRPC = func() bool { return true }
			c.HTTP = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				defer close(failed)
				p, _ := peer.FromContext(r.Context())
				held := memory.FromContext(r.Context()).Held()
				if p.AuthInfo == nil || r.TLS == nil || held < tlsBytes || (r.ProtoMajor == 2) != h2 {
					t.Errorf("%s: got TLS state %v and %d bytes held, want a state and the cost of the connection",
						r.Proto, p.AuthInfo, held)
				}
				var err error
				for piece := make([]byte, 1<<20); err == nil; {
					_, err = w.Write(piece)
				}
			})
		})
		transport := &http.Transport{TLSClientConfig: f.tls(), ForceAttemptHTTP2: h2}
		resp, err := (&http.Client{Transport: transport}).Post("https://"+f.Addr().String(), "application/grpc", nil)
		if err != nil {
			t.Fatal(err)
		}
		expired, cancel := context.WithCancel(t.Context())
		cancel()
		_ = f.Shutdown(expired) // it reports the unfinished request
		<-failed
		resp.Body.Close()
		transport.CloseIdleConnections()
	}
}

// TestHTTP2WithBudgetAvoidsNetHTTP checks that HTTP/2 goes to the server that charges frames and headers.
func TestHTTP2WithBudgetAvoidsNetHTTP(t *testing.T) {
	f := newSecureFront(t, func(c *FrontConfig) {
		c.GRPC, c.Memory = nil, memory.New(memory.Config{Total: 1 << 30, Clock: c.Clock})
		c.HTTP = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if byNetHTTP := r.Context().Value(http.ServerContextKey) != nil; byNetHTTP || r.ProtoMajor != 2 {
				t.Errorf("got %s, served by net/http: %t; want HTTP/2 from package grpcserver", r.Proto, byNetHTTP)
			}
		})
	})
	transport := &http.Transport{TLSClientConfig: f.tls(), ForceAttemptHTTP2: true}
	defer transport.CloseIdleConnections()
	resp, err := (&http.Client{Transport: transport}).Get("https://" + f.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
}
