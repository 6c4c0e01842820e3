package jsongateway

import (
	"context"
	"net"
	"net/http"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
)

// TestClientsApart checks that a client that has reached the gRPC server's per-client limit does not
// block other clients.
func TestClientsApart(t *testing.T) {
	f, _, url := newTestGateway(t, grpc.MaxConcurrentStreams(1))
	for range 3 {
		resp, err := http.Post(url+"/v3/watch", "application/json", strings.NewReader(`{"create_request":{}}`))
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			resp.Body.Close()
			<-f.ended
		}()
	}
	if resp, body := post(t, url+"/v3/kv/range", "{}"); resp.StatusCode != 200 {
		t.Errorf("range while other clients watch = %s %q, want 200", resp.Status, body)
	}
}

// TestAddressesOfClients checks that each connection has a distinct address, because the gRPC server
// applies its per-client limits by address.
func TestAddressesOfClients(t *testing.T) {
	l := newLink()
	seen := map[net.Addr]bool{}
	for range 3 {
		go l.dial(t.Context(), "")
		far, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer far.Close()
		seen[far.RemoteAddr()] = true
	}
	if len(seen) != 3 {
		t.Errorf("3 connections have %d distinct addresses, want 3", len(seen))
	}
}

// TestConnections checks that requests share a connection only if they come from the same client, and
// that a connection is reused only if none of its calls was canceled.
func TestConnections(t *testing.T) {
	_, g, _ := newTestGateway(t)
	take := func(p *peer.Peer) *connection {
		t.Helper()
		one, err := g.clients.take(peer.NewContext(t.Context(), p))
		if err != nil {
			t.Fatal(err)
		}
		return one
	}
	a, b := new(peer.Peer), new(peer.Peer)
	first, again, other := take(a), take(a), take(b)
	if first != again || first == other {
		t.Fatalf("one client got %p and %p, another got %p; want one connection each", first, again, other)
	}
	g.clients.give(first)
	if take(a) != first {
		t.Error("a client with a request in flight got a second connection")
	}
	g.clients.give(first)
	g.clients.give(first)
	if take(b) != other || take(new(peer.Peer)) != first {
		t.Error("an idle connection is not reused")
	}
	ctx, cancel := context.WithCancel(context.WithValue(t.Context(), bodyKey{}, &body{from: first}))
	cancel()
	if err := (calls{}).Invoke(ctx, "/etcdserverpb.KV/Range", nil, nil); err == nil {
		t.Error("Invoke of an abandoned call succeeded, want an error")
	}
	g.clients.give(first)
	if take(new(peer.Peer)) == first {
		t.Error("the connection of an abandoned call was reused")
	}
}
