package transport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

// honestLoad is a heavy load of well-behaved clients. etcd serves it without an error, so Keelson must too.
type honestLoad struct {
	id, name string
	follower bool // the clients use a follower in a cluster of three
	run      func(h *honest) error
}

func honestLoads() []honestLoad {
	// The short form does less work, but still asks for several times as much memory as clients may hold.
	lists, puts, leases, events := 24, 1000, 20_000, 250
	if *memoryFull {
		lists, puts, leases, events = 64, 4000, 50_000, 1000
	}
	return []honestLoad{
		{
			id:   "lists",
			name: fmt.Sprintf("%d lists of 16 MB at once over gRPC, and %[1]d over JSON", lists),
			run:  func(h *honest) error { return h.list(lists) },
		},
		{
			id:   "puts",
			name: fmt.Sprintf("%d puts of 256 KB at once", puts),
			run:  func(h *honest) error { return h.put(puts) },
		},
		{
			id:       "leases",
			name:     fmt.Sprintf("%d leases on one stream at a follower", leases),
			follower: true,
			run:      func(h *honest) error { return h.keepAlive(leases) },
		},
		{
			id:   "watchers",
			name: "20000 watchers of one key",
			run:  func(h *honest) error { return h.watch(20_000) },
		},
		{
			id:   "pause",
			name: fmt.Sprintf("a watcher that pauses for %d events of 1 MB", events),
			run:  func(h *honest) error { return h.pauseAndResume(events) },
		},
	}
}

// honestTimeout ends an honest load that hangs. It leaves enough time for a very busy machine.
const honestTimeout = 3 * time.Minute

// against runs the load against new members.
func (l honestLoad) against(t *testing.T, s setup) *trial {
	size := 1
	if l.follower {
		size = 3
	}
	tr := newTrial(t, s, size)
	tr.loads = []string{l.name}
	ctx, cancel := context.WithTimeout(context.Background(), honestTimeout)
	defer cancel()
	h := &honest{tr.crowd.fork(ctx, tr.token)}
	for i := 1; l.follower && h.isLeader(t); i++ {
		h.member = tr.members[i%size]
	}
	tr.startBystander(t, h.member, false)
	tr.err = l.run(h)
	return tr
}

// honest holds the clients of an honest load.
type honest struct{ *crowd }

// isLeader waits until the member has a leader, and reports whether it is the leader itself.
func (h *honest) isLeader(t *testing.T) bool {
	for maintenance := pb.NewMaintenanceClient(h.dial()); ; h.sleep(10 * time.Millisecond) {
		r, err := maintenance.Status(h.ctx, &pb.StatusRequest{})
		if err == nil && r.Leader != 0 {
			return r.Leader == r.Header.MemberId
		}
		if h.ctx.Err() != nil {
			t.Fatalf("the member has no leader; the last error was %v", err)
		}
	}
}

// connect returns n of etcd's clients, each with its own connection. They are closed at the end of the load.
func (h *honest) connect(n int) ([]*clientv3.Client, error) {
	config := clientv3.Config{Endpoints: []string{h.member.Plain}, DialTimeout: honestTimeout, Logger: zap.NewNop()}
	if h.token != "" {
		config.Username, config.Password = loadUser, loadUser
	}
	clients := make([]*clientv3.Client, n)
	for i := range clients {
		client, err := clientv3.New(config)
		if err != nil {
			return nil, fmt.Errorf("connecting: %w", err)
		}
		context.AfterFunc(h.ctx, func() { client.Close() })
		clients[i] = client
	}
	return clients, nil
}

// allSucceed runs n concurrent calls of f. If any fail, it returns their number and one of their errors.
func allSucceed(n int, f func(i int) error) error {
	errs := make([]error, n)
	parallel(n, func(i int) { errs[i] = f(i) })
	failed := 0
	for _, err := range errs {
		if err != nil {
			failed++
		}
	}
	if failed > 0 {
		return fmt.Errorf("%d of %d failed, for example: %w", failed, n, cmp.Or(errs...))
	}
	return nil
}

// list reads 16 MB n times over gRPC, on n/4 connections, and at the same time n times over JSON.
func (h *honest) list(n int) error {
	const keys, size = 2000, 8 << 10
	if err := h.putMany("r/", keys, size, 0); err != nil {
		return err
	}
	clients, err := h.connect(n / 4)
	if err != nil {
		return err
	}
	return allSucceed(2*n, func(i int) error {
		if i >= n {
			return h.listJSON(keys * size)
		}
		r, err := clients[i%len(clients)].Get(h.ctx, "r/", clientv3.WithPrefix())
		if err == nil && len(r.Kvs) != keys {
			err = fmt.Errorf("a list has %d keys, want %d", len(r.Kvs), keys)
		}
		return err
	})
}

// listJSON lists the prefix "r/", and checks that the response is complete and has at least the given size.
func (h *honest) listJSON(minBytes int64) error {
	resp, err := h.startPost(h.ctx, "/v3/kv/range", strings.NewReader(`{"key":"ci8=","range_end":"cjA="}`))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	n, err := io.Copy(io.Discard, resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || n < minBytes) {
		err = fmt.Errorf("a JSON list got %s with %d bytes, want 200 OK with at least %d", resp.Status, n, minBytes)
	}
	return err
}

// put writes n large values at once, on eight connections.
func (h *honest) put(n int) error {
	clients, err := h.connect(8)
	if err != nil {
		return err
	}
	value := string(text(256 << 10))
	return allSucceed(n, func(i int) error {
		_, err := clients[i%len(clients)].Put(h.ctx, fmt.Sprint("p/", i), value)
		return err
	})
}

// keepAlive grants n leases, and then has one client renew all of them.
func (h *honest) keepAlive(n int) error {
	const granters = 200
	clients, err := h.connect(1)
	if err != nil {
		return err
	}
	client, ids := clients[0], make([]clientv3.LeaseID, n)
	err = allSucceed(granters, func(first int) error {
		for i := first; i < n; i += granters {
			r, err := client.Grant(h.ctx, 600)
			if err != nil {
				return fmt.Errorf("granting a lease: %w", err)
			}
			ids[i] = r.ID
		}
		return nil
	})
	if err != nil {
		return err
	}
	renewals := make([]<-chan *clientv3.LeaseKeepAliveResponse, n)
	for i, id := range ids {
		renewals[i], err = client.KeepAlive(context.Background(), id) // ends when the client is closed
		if err != nil {
			return err
		}
	}
	for i, renewed := range renewals {
		if <-renewed == nil {
			return fmt.Errorf("lease %d of %d was not renewed", i+1, n)
		}
	}
	return nil
}

// watch creates n watchers of one key on 20 connections, and checks that each receives every event.
func (h *honest) watch(n int) error {
	const events = 5
	clients, err := h.connect(20)
	if err != nil {
		return err
	}
	watchers := make([]clientv3.WatchChan, n)
	err = allSucceed(len(clients), func(client int) error {
		for i := client; i < n; i += len(clients) {
			watchers[i] = clients[client].Watch(h.ctx, "w", clientv3.WithCreatedNotify())
			r := <-watchers[i]
			if !r.Created || r.Canceled {
				return fmt.Errorf("watcher %d was not created: %w", i, cmp.Or(r.Err(), h.ctx.Err(), io.EOF))
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for range events {
		if _, err := clients[0].Put(h.ctx, "w", string(text(1000))); err != nil {
			return err
		}
	}
	for i, watcher := range watchers {
		for got := 0; got < events; {
			r, ok := <-watcher
			if !ok || r.Canceled {
				return fmt.Errorf("watcher %d ended after %d events: %w", i, got, cmp.Or(r.Err(), h.ctx.Err(), io.EOF))
			}
			got += len(r.Events)
		}
	}
	return nil
}

// pauseAndResume writes n values of 1 MB while a watcher does not read, and then checks that it receives all of them.
// It uses a stream on the connection of etcd's client, because that client's Watch method never stops reading.
func (h *honest) pauseAndResume(n int) error {
	clients, err := h.connect(2)
	if err != nil {
		return err
	}
	stream, err := pb.NewWatchClient(clients[0].ActiveConnection()).Watch(h.ctx, grpc.MaxCallRecvMsgSize(math.MaxInt32))
	if err != nil {
		return err
	}
	create := &pb.WatchRequest_CreateRequest{CreateRequest: &pb.WatchCreateRequest{Key: []byte("w")}}
	err = stream.Send(&pb.WatchRequest{RequestUnion: create})
	if _, recvErr := stream.Recv(); err != nil || recvErr != nil {
		return errors.Join(err, recvErr)
	}
	value := string(text(1 << 20))
	for range n {
		if _, err := clients[1].Put(h.ctx, "w", value); err != nil {
			return err
		}
	}
	if *memoryFull {
		h.sleep(30 * time.Second) // longer than a member lets a stream stall when other clients need its memory
	}
	for version := int64(0); version < int64(n); {
		r, err := stream.Recv()
		if err == nil && r.Canceled {
			err = errors.New(r.CancelReason)
		}
		if err != nil {
			return fmt.Errorf("the watcher ended after %d of %d events: %w", version, n, err)
		}
		for _, e := range r.Events {
			version++
			if e.Kv.Version != version {
				return fmt.Errorf("the watcher received version %d, want %d", e.Kv.Version, version)
			}
		}
	}
	return nil
}
