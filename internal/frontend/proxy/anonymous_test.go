package proxy

import (
	"context"
	"errors"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
)

// gatedKV blocks each Range until the test releases it.
type gatedKV struct {
	pb.KVClient
	began    chan struct{}
	response chan error
}

func (k *gatedKV) Range(context.Context, *pb.RangeRequest, ...grpc.CallOption) (*pb.RangeResponse, error) {
	k.began <- struct{}{}
	return nil, <-k.response
}

// TestAnonymousProbesAgain checks that a request never relies on a read that started before it, and
// that waiting requests share one read.
func TestAnonymousProbesAgain(t *testing.T) {
	kv := &gatedKV{began: make(chan struct{}), response: make(chan error)}
	a := &anonymous{ctx: t.Context(), kv: kv}
	first := make(chan error, 1)
	go func() { first <- a.allowed(t.Context()) }()
	<-kv.began
	const callers = 20
	results := make(chan error, callers)
	for range callers {
		go func() { results <- a.allowed(t.Context()) }()
	}
	kv.response <- nil
	if err := <-first; err != nil {
		t.Error(err)
	}
	rejected := errors.New("user name is empty")
	for got := 0; got < callers; {
		select {
		case <-kv.began:
			kv.response <- rejected
		case err := <-results:
			got++
			if !errors.Is(err, rejected) {
				t.Errorf("got error %v, want %v; an earlier request must not authorize this one", err, rejected)
			}
		}
	}
}
