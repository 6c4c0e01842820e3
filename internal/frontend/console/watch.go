package console

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	batchInterval = 250 * time.Millisecond
	// batchEvents is the maximum number of events that a batch lists. Older events are only counted.
	batchEvents = 250
)

type watchRequest struct{ Prefix Key }

// batch is one line of the streamed response. The last line may carry an error instead of events.
type batch struct {
	Time   int64     `json:"time"`
	Count  int       `json:"count"`
	Events []event   `json:"events,omitempty"` // the oldest first
	Error  *apiError `json:"error,omitempty"`
}

type event struct {
	listedKey
	Kind     string `json:"kind"` // new, changed or deleted
	Revision int64  `json:"revision"`
	Bytes    int    `json:"bytes"`
}

// batcher collects the next batch. It never waits for the browser, so the watcher does not fall behind.
type batcher struct {
	mu       sync.Mutex
	starting int // watchers that the member has not confirmed yet
	next     batch
}

// watch streams the events under a prefix, without values. It sends the first line only after all
// watchers have been created.
func (c *Console) watch(ctx context.Context, x *call, q watchRequest) (any, error) {
	parts, err := x.readableParts(ctx, prefixSpan(q.Prefix))
	if err != nil {
		return nil, err
	}
	var receiving sync.WaitGroup
	defer receiving.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := pb.NewWatchClient(x.Cluster).Watch(clientv3.WithRequireLeader(ctx))
	if err != nil {
		return nil, err
	}
	b := &batcher{starting: len(parts)}
	receive := x.guarded(func() error { return b.receive(stream) })
	receiving.Go(func() { cancel(receive()) })
	for _, s := range parts {
		create := &pb.WatchCreateRequest{Key: []byte(s.from), RangeEnd: s.end(), Fragment: true}
		request := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}
		_ = stream.Send(request) // the receiving goroutine reports any error
	}
	t := c.cfg.Clock.NewTicker(batchInterval)
	defer t.Stop()
	for {
		select {
		case <-t.C():
		case <-ctx.Done():
			return batch{Error: asAPIError(context.Cause(ctx))}, nil
		}
		next, started := b.take()
		if c.sessionOf(x.r) == nil {
			return batch{Error: asAPIError(signInError("Your session has ended."))}, nil
		}
		next.Time = x.now().UnixMilli()
		if started && x.send(next) != nil {
			return nil, nil // the browser is gone
		}
	}
}

func (b *batcher) receive(stream pb.Watch_WatchClient) error {
	for {
		res, err := stream.Recv()
		switch {
		case err != nil:
			return err
		case strings.Contains(res.CancelReason, rpctypes.ErrPermissionDenied.Error()):
			return rpctypes.ErrGRPCPermissionDenied
		case res.Canceled:
			return errors.New("the member canceled the watch: " + res.CancelReason)
		}
		b.add(res)
	}
}

func (b *batcher) add(res *pb.WatchResponse) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if res.Created {
		b.starting--
	}
	b.next.Count += len(res.Events)
	for _, e := range res.Events {
		kind := "changed"
		if e.Type == mvccpb.Event_DELETE {
			kind = "deleted"
		} else if e.Kv.Version == 1 {
			kind = "new"
		}
		kept := b.next.Events[max(len(b.next.Events)+1-batchEvents, 0):]
		b.next.Events = append(kept, event{listed(e.Kv.Key), kind, e.Kv.ModRevision, len(e.Kv.Value)})
	}
}

func (b *batcher) take() (next batch, started bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.starting > 0 {
		return batch{}, false
	}
	next, b.next = b.next, batch{}
	return next, true
}
