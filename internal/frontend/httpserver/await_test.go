package httpserver

import (
	"io"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"
)

func TestGRPCConnectionsWaitUntilOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open, served := make(chan struct{}), make(chan net.Conn, 3)
		cfg := frontConfig(nil)
		cfg.OpenGRPC = open
		cfg.GRPC = func(l net.Listener) error {
			for {
				c, err := l.Accept()
				if err != nil {
					return err
				}
				served <- c
			}
		}
		l := bufconn.Listen(1 << 16)
		f := Serve(l, cfg)
		defer shutdown(t, f)
		send := func(text string) net.Conn {
			c, err := l.Dial()
			if err == nil {
				_, err = io.WriteString(c, text)
			}
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = c.Close() })
			synctest.Wait()
			return c
		}
		_ = send(preface).Close() // This client gives up, so it must never reach the server.
		if got := fetch(t, send(""), "/early"); got != "hello /early" {
			t.Errorf("HTTP before gRPC is open: got %q, want %q", got, "hello /early")
		}
		// The second client sends more than is read ahead.
		texts := map[string]bool{preface + "settings": true, preface + strings.Repeat("x", 2*maxReadAhead): true}
		var clients []net.Conn
		for text := range texts {
			clients = append(clients, send(text))
		}
		<-time.After(time.Hour)
		if len(served) != 0 {
			t.Fatalf("got %d served connections before gRPC is open, want 0", len(served))
		}
		close(open)
		synctest.Wait()
		if len(served) != len(texts) {
			t.Fatalf("got %d served connections, want %d", len(served), len(texts))
		}
		for _, c := range clients {
			_ = c.Close() // The server can still read what was sent.
		}
		for range texts {
			got, err := io.ReadAll(<-served)
			if err != nil || !texts[string(got)] {
				t.Errorf("the server read %q, %v, want what a client sent", got, err)
			}
		}
	})
}
