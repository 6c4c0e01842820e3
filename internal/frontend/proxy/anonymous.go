package proxy

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// anonymous checks whether the cluster accepts requests without a token, that is, whether
// authentication is off. The cluster does not announce changes to that setting, so each check needs a
// small read. Callers that arrive while a read is in flight share the next read.
type anonymous struct {
	ctx context.Context // ends with the proxy
	kv  pb.KVClient

	mu      sync.Mutex
	next    *authProbe // starts after the current read; nil if no caller is waiting for it
	running bool
}

// authProbe is one read and its result.
type authProbe struct {
	done chan struct{}
	err  error // valid once the done channel is closed
}

// allowed returns nil if a read that started after the call succeeded.
func (a *anonymous) allowed(ctx context.Context) error {
	a.mu.Lock()
	r := a.next
	if r == nil {
		r = &authProbe{done: make(chan struct{})}
		a.next = r
	}
	if !a.running {
		a.running = true
		go a.ask() // exits when no callers are waiting
	}
	a.mu.Unlock()
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (a *anonymous) ask() {
	for {
		a.mu.Lock()
		r := a.next
		a.next = nil
		a.running = r != nil
		a.mu.Unlock()
		if r == nil {
			return
		}
		ctx, cancel := context.WithTimeout(a.ctx, connectTimeout)
		_, r.err = a.kv.Range(ctx, &pb.RangeRequest{Key: []byte{0}, Serializable: true, CountOnly: true})
		cancel()
		close(r.done)
	}
}
