package compare

import (
	"context"
	"encoding/binary"
	"errors"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/metadata"
)

// openClientv3 creates the watchers through clientv3, with a goroutine for each.
func (w *watchers) openClientv3(
	ctx context.Context,
	addrs []string,
	conns, streams, each int,
	under string,
) (err error) {
	if w.clients, err = dialClients(ctx, addrs, conns); err != nil {
		return err
	}
	for i := range streams {
		// clientv3 has one stream for all watchers with the same metadata.
		ctx := metadata.AppendToOutgoingContext(ctx, "stream", strconv.Itoa(i))
		for range each {
			responses := w.clients[i%conns].Watch(ctx, under, clientv3.WithPrefix()) // waits for the server
			w.wg.Go(func() { w.receive(responses) })
		}
	}
	return nil
}

func (w *watchers) receive(responses clientv3.WatchChan) {
	for r := range responses {
		if w.measuring.Load() {
			now, began := time.Since(w.base), w.began.Load()
			w.mu.Lock()
			for _, ev := range r.Events {
				if w.byValue {
					began = int64(binary.LittleEndian.Uint64(ev.Kv.Value))
				}
				w.took.Add(now - time.Duration(began))
			}
			w.mu.Unlock()
		}
		w.arrived(int64(len(r.Events)))
	}
	select {
	case w.errs <- errors.New("a watcher has ended"):
	default:
	}
}
