package cluster

import (
	"context"
	"net"
	"os"
	"os/exec"
	"testing"
)

// A network connects the members and applies the faults of its links. Client connections are never affected by
// faults.
type network interface {
	// place returns the addresses of member number i.
	place(i int) (place, error)
	// start starts the process of member i.
	start(i int, cmd *exec.Cmd) error
	// dial connects a client to a member's client address.
	dial(ctx context.Context, addr string) (net.Conn, error)
	// kind returns "namespaces" or "relays".
	kind() string
	close()
}

// place holds the addresses of a member.
type place struct {
	clientAddr string // host:port, for clients
	peerListen string // host:port the member listens on
	peerAddr   string // host:port the other members use
}

// newNetwork returns a namespace-based network when running as root on Linux, and a relay-based network
// otherwise. Setting KEELSON_CLUSTER_NET=relays forces the use of relays.
func newNetwork(t testing.TB, l *links) network {
	t.Helper()
	var n network
	if os.Getenv("KEELSON_CLUSTER_NET") != "relays" {
		s, err := newNamespaces(l)
		if err != nil {
			t.Logf("no network namespaces (%v): TCP relays on loopback", err)
		} else {
			n = s
		}
	}
	if n == nil {
		n = newRelays(l)
	}
	t.Cleanup(n.close)
	return n
}
