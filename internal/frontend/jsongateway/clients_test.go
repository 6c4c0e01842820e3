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

// TestClientsApart: a client that has used up what the gRPC server allows one client
// holds up no other.
func TestClientsApart(t *testing.T) {
	f, _, url := newTestGateway(t, grpc.MaxConcurrentStreams(1))
	for range 3 {
		answer, err := http.Post(url+"/v3/watch", "application/json", strings.NewReader(`{"create_request":{}}`))
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			answer.Body.Close()
			<-f.ended
		}()
	}
	if answer, body := post(t, url+"/v3/kv/range", "{}"); answer.StatusCode != 200 {
		t.Errorf("%s %s while others watch", answer.Status, body)
	}
}

// TestAddressesOfClients: the gRPC server bounds what one client may hold by the address of
// its connection, which must be no other client's.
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
		t.Errorf("3 connections have %d addresses", len(seen))
	}
}

// TestConnections: requests of one client share a connection, those of two never do, and
// one is used again only if no call on it was given up.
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
		t.Fatalf("the connections of a client are %p and %p, that of another one %p", first, again, other)
	}
	g.clients.give(first)
	if take(a) != first {
		t.Error("a client that has a request got another connection")
	}
	g.clients.give(first)
	g.clients.give(first)
	if take(b) != other || take(new(peer.Peer)) != first {
		t.Error("an idle connection is not reused")
	}
	ctx, cancel := context.WithCancel(context.WithValue(t.Context(), bodyKey{}, &body{from: first}))
	cancel()
	if err := (calls{}).Invoke(ctx, "/etcdserverpb.KV/Range", nil, nil); err == nil {
		t.Error("a call that was given up succeeds")
	}
	g.clients.give(first)
	if take(new(peer.Peer)) == first {
		t.Error("a connection on which a call was given up is used again")
	}
}
