package rafthttp

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
)

// TestUnixSocket checks that peers can listen on Unix sockets.
func TestUnixSocket(t *testing.T) {
	t.Chdir(t.TempDir())
	a, b := newNode(t, 1, nil), newNode(t, 2, nil)
	l, err := net.Listen("unix", "a:1")
	if err != nil {
		t.Fatal(err)
	}
	s := &http.Server{Handler: a.Handler()}
	go s.Serve(l)
	defer s.Close()
	a.AddPeer(2, []string{b.server.URL})
	b.AddPeer(1, []string{"unix://a:1"})
	eventually(t, "streams in the file system", func() bool { return a.connected(2) && b.connected(1) })
	if err := b.SendSnapshot(t.Context(), snapshotMessage(2, 1, 9), FormatDB, writeText("body")); err != nil {
		t.Error(err)
	}
}

// TestTLS checks that the client uses HTTP/1.1 even if the server offers h2, and that it trusts a CA that was
// added after the Transport was created.
func TestTLS(t *testing.T) {
	a := newNode(t, 1, nil)
	s := httptest.NewUnstartedServer(a.Handler())
	s.EnableHTTP2 = true
	s.StartTLS()
	defer s.Close()
	roots := s.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	var current atomic.Pointer[tls.Config]
	current.Store(&tls.Config{RootCAs: x509.NewCertPool()})
	b := newNode(t, 2, func(c *Config) { c.TLS = current.Load })
	current.Store(&tls.Config{RootCAs: roots, NextProtos: []string{"h2", "http/1.1"}})
	b.AddPeer(1, []string{s.URL})
	a.AddPeer(2, []string{b.server.URL})
	eventually(t, "streams over TLS", func() bool { return a.connected(2) })
	a.Send([]*pb.Message{heartbeat(1, 2, 1)})
	b.raft.until(t, "a message", func() bool { return len(b.raft.got) == 1 })
	b.RemovePeer(1)
	a.RemovePeer(2)
}

// TestRequestConnectionsAreReused checks that a second wave of concurrent requests needs no new
// connections.
func TestRequestConnectionsAreReused(t *testing.T) {
	const concurrent = 64
	var arrived sync.WaitGroup
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		arrived.Done()
		arrived.Wait()
	}))
	defer server.Close()
	var dials atomic.Int64
	client := newRequestTripper(Config{
		DialTimeout: time.Minute, WriteTimeout: time.Minute,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			dials.Add(1)
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	})
	client.tcp.IdleConnTimeout = 0 // a busy machine may take longer between the waves
	defer client.closeIdle()
	for range 2 {
		arrived.Add(concurrent)
		var wave sync.WaitGroup
		for range concurrent {
			wave.Go(func() {
				resp, err := (&http.Client{Transport: client}).Get(server.URL)
				if err != nil {
					t.Error(err)
					arrived.Done()
					return
				}
				resp.Body.Close()
			})
		}
		wave.Wait()
	}
	if got := dials.Load(); got != concurrent {
		t.Errorf("connections for two waves of %d requests = %d, want %d", concurrent, got, concurrent)
	}
}
