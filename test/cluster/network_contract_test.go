package cluster

import (
	"testing"
	"time"
)

// TestNetworks checks that every kind of network applies the faults of its links, on existing and new
// connections.
func TestNetworks(t *testing.T) {
	for name, make := range map[string]func(*links) (network, error){
		"namespaces": newNamespaces,
		"relays":     func(l *links) (network, error) { return newRelays(l), nil },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l := newLinks(1)
			n, err := make(l)
			if err != nil {
				t.Skipf("this kind of network is not available: %v", err)
			}
			t.Cleanup(n.close)
			if _, err := socketOwner("127.0.0.1:1", "127.0.0.1:1", nil); name == "relays" && err != errNoOwner {
				t.Fatalf("relays cannot find the member that connects: %v", err)
			}
			obeysLinks(t, n, l)
		})
	}
}

func obeysLinks(t *testing.T, n network, l *links) {
	a, b, c := startTalker(t, n, 0), startTalker(t, n, 1), startTalker(t, n, 2)
	a.send(b)
	b.await("received", 1)
	a.await("echoes", 1)

	// Cut one direction: talker b receives from talker a, but b's response does not arrive.
	l.cut(1, 0)
	a.send(b)
	b.await("received", 2)
	a.stays("echoes", 1)
	// The third member is not affected.
	c.send(a)
	c.send(b)
	c.await("echoes", 2)
	b.await("received", 3)
	// The delayed bytes arrive.
	l.restore(1, 0)
	a.await("echoes", 2)

	// Cut the other direction: talker b receives nothing from talker a, even on new connections.
	l.cut(0, 1)
	a.send(b)
	b.stays("received", 3)
	l.heal()
	b.await("received", 4)
	a.await("echoes", 3)

	// With delay and loss everything still arrives.
	l.degrade(0, 1, 30*time.Millisecond, 15)
	start := time.Now()
	for range 20 {
		a.send(b)
	}
	b.await("received", 24)
	if took := time.Since(start); took < 30*time.Millisecond {
		t.Errorf("everything arrived after %v, without the delay", took)
	}
	l.heal()
	a.await("echoes", 23)
	l.split([]int{2}, []int{0, 1})
	c.send(a)
	c.stays("echoes", 2)
}
