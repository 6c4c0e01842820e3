package proxy

import (
	"fmt"
	"io"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

func TestReplayPoolKeepsClientsApart(t *testing.T) {
	dialed := 0
	pool := newReplayPool(func() (clientv3.Watcher, io.Closer, error) {
		dialed++
		return &fakeCluster{}, nil, nil
	})
	acquire := func(address string, wantDialed int) (clientv3.Watcher, func()) {
		t.Helper()
		conn, release, err := pool.acquire(address)
		if err != nil || dialed != wantDialed {
			t.Fatalf("a replay for %s: got %d connections and error %v, want %d", address, dialed, err, wantDialed)
		}
		return conn, release
	}
	busy, release := acquire("busy", 1)
	acquire("busy", 1)
	release()
	for range 3 { // an idle connection is used again
		conn, release := acquire("brief", 2)
		if conn == busy {
			t.Error("a second client got the connection of the first, want its own")
		}
		release()
	}
	for i := range 2 * replayConnections {
		acquire(fmt.Sprint(i), min(2+i, replayConnections))
	}
}
