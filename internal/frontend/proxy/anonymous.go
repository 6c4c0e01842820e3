package proxy

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// anonymous checks whether the cluster accepts requests without a token, that is, whether
// authentication is off. Changes are not reported, so it sends a small read for each caller.
// Callers that arrive meanwhile share the next one.
type anonymous struct {
	ctx context.Context // ends with the proxy
	kv  pb.KVClient

	mu      sync.Mutex
	next    *asked // starts after the present one; nil if it is not needed
	running bool
}

// asked is one read.
type asked struct {
	done chan struct{}
	err  error // read after done
}

// allowed returns nil if a read that started after the call succeeded.
func (a *anonymous) allowed(ctx context.Context) error {
	a.mu.Lock()
	r := a.next
	if r == nil {
		r = &asked{done: make(chan struct{})}
		a.next = r
	}
	if !a.running {
		a.running = true
		go a.ask() // ends without callers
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
