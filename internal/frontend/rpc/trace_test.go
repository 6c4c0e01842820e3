package rpc

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/state/watch"
)

// fakeTracer records the calls of its methods.
type fakeTracer struct {
	mu    sync.Mutex
	notes []string
	ended chan struct{}
}

func (f *fakeTracer) note(format string, args ...any) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.notes = append(f.notes, fmt.Sprintf(format, args...))
}

func (f *fakeTracer) Begin(ctx context.Context, method string) Trace {
	f.note("%s of %s", method, metadata.ValueFromIncomingContext(ctx, "traceparent"))
	return f
}
func (f *fakeTracer) Request(req any) { f.note("%T", req) }
func (f *fakeTracer) Response([]byte) { f.note("response") }
func (f *fakeTracer) End(err error) {
	f.note("%v", status.Code(err))
	f.ended <- struct{}{}
}

// TestTracerSeesEveryCall checks that hot, streaming and other methods have spans.
func TestTracerSeesEveryCall(t *testing.T) {
	m := &fakeMember{watch: newHubStore(t, watch.Config{}), ttl: func(base.LeaseID) (int64, error) { return 1, nil }}
	tracer := &fakeTracer{ended: make(chan struct{}, 1)}
	m.tracer = tracer
	r := serve(t, m)
	kv, key := pb.NewKVClient(r.conn), []byte("k")
	for name, c := range map[string]struct {
		call func(context.Context) error
		want []string
	}{
		"responded later": {func(ctx context.Context) error { _, err := kv.Put(ctx, &pb.PutRequest{Key: key}); return err },
			[]string{"/etcdserverpb.KV/Put of [p]", "*wire.PutRequest", "response", "OK"}},
		"made while it is sent": {func(ctx context.Context) error {
			_, err := kv.Range(ctx, &pb.RangeRequest{Key: key, Serializable: true})
			return err
		}, []string{"/etcdserverpb.KV/Range of [p]", "*wire.RangeRequest", "OK"}},
		"refused": {func(ctx context.Context) error {
			m.quotaErr = errs.ErrNoSpace
			_, err := kv.Put(ctx, &pb.PutRequest{Key: key})
			m.quotaErr = nil
			if err != nil {
				return nil
			}
			return context.Canceled
		}, []string{"/etcdserverpb.KV/Put of [p]", "*wire.PutRequest", "ResourceExhausted"}},
		"malformed": {func(ctx context.Context) error {
			if _, err := r.invokeRaw(ctx, "/etcdserverpb.KV/Txn", []byte{0xff}); err == nil {
				return context.Canceled
			}
			return nil
		}, []string{"/etcdserverpb.KV/Txn of [p]", "Internal"}},
		"on a goroutine": {func(ctx context.Context) error {
			_, err := pb.NewClusterClient(r.conn).MemberList(ctx, &pb.MemberListRequest{})
			return err
		}, []string{"/etcdserverpb.Cluster/MemberList of [p]", "*etcdserverpb.MemberListRequest", "OK"}},
		"stream of responses": {func(ctx context.Context) error {
			s, err := kv.RangeStream(ctx, &pb.RangeRequest{Key: key})
			if err == nil {
				_, _ = s.Recv() // the end
			}
			return err
		}, []string{"/etcdserverpb.KV/RangeStream of [p]", "*wire.RangeRequest", "OK"}},
		"renewals": {func(ctx context.Context) error {
			s, err := pb.NewLeaseClient(r.conn).LeaseKeepAlive(ctx)
			if err == nil {
				err = s.Send(&pb.LeaseKeepAliveRequest{ID: 1})
			}
			if err == nil {
				_, err = s.Recv()
			}
			_ = s.CloseSend() // the stream has no other way to end
			return err
		}, []string{"/etcdserverpb.Lease/LeaseKeepAlive of [p]", "*wire.LeaseKeepAliveRequest", "response", "OK"}},
		"watchers": {func(ctx context.Context) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			s, err := pb.NewWatchClient(r.conn).Watch(ctx)
			if err == nil {
				err = s.Send(createWatch(&pb.WatchCreateRequest{Key: key}))
			}
			if err == nil {
				_, err = s.Recv()
			}
			return err
		}, []string{"/etcdserverpb.Watch/Watch of [p]", "*wire.WatchCreateRequest", "response", "Canceled"}},
	} {
		tracer.notes = nil
		if err := c.call(metadata.AppendToOutgoingContext(t.Context(), "traceparent", "p")); err != nil {
			t.Fatalf("%s: got error %v, want nil", name, err)
		}
		<-tracer.ended
		if !slices.Equal(tracer.notes, c.want) {
			t.Errorf("%s: the tracer saw %q, want %q", name, tracer.notes, c.want)
		}
	}
}
