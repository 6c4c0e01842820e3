package standard

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"

	"keelson/bench/internal/load"
	"keelson/bench/internal/proc"
)

const (
	keyPrefix  = "/bench/keys/"
	valueBytes = 256
	leaseTTL   = 3600 // seconds, so that no lease expires during a later row
)

// session holds the connections of one row to one cluster.
type session struct {
	plan    *Plan
	row     row
	members []*proc.Member // the leader is the first
	closers []func()
}

func (s *session) onClose(f func()) { s.closers = append(s.closers, f) }

func (s *session) close() {
	for _, f := range s.closers {
		f()
	}
}

// member returns the member to which a client sends its requests.
func (s *session) member(client int) *proc.Member {
	switch s.row.at {
	case leader:
		return s.members[0]
	case follower:
		return s.members[1%len(s.members)]
	}
	return s.members[client%len(s.members)]
}

func (s *session) dial(m *proc.Member) (*clientv3.Client, error) {
	user := ""
	if s.row.login {
		user = userName
	}
	c, err := m.DialAs(user, password)
	if err == nil {
		s.onClose(func() { c.Close() })
	}
	return c, err
}

// dialAll returns a clientv3 client for each of the row's clients. Above the plan's number of connections, they share.
func (s *session) dialAll() ([]*clientv3.Client, error) {
	clients := make([]*clientv3.Client, s.row.clients)
	for i := range clients {
		if i >= s.plan.Conns {
			clients[i] = clients[i%s.plan.Conns]
			continue
		}
		c, err := s.dial(s.member(i))
		if err != nil {
			return nil, err
		}
		clients[i] = c
	}
	return clients, nil
}

func key(i int) string { return fmt.Sprintf("%s%08d", keyPrefix, i) }

func (s *session) randomKey() string { return key(rand.IntN(s.plan.Keys)) }

// fillKeys creates the keys that puts overwrite and gets read.
func fillKeys(ctx context.Context, s *session) error {
	const perTxn = 100
	c, err := s.dial(s.members[0])
	if err != nil {
		return err
	}
	for from := 0; from < s.plan.Keys; from += perTxn {
		var ops []clientv3.Op
		for i := from; i < min(from+perTxn, s.plan.Keys); i++ {
			ops = append(ops, clientv3.OpPut(key(i), load.RandomValue(valueBytes)))
		}
		if _, err := c.Txn(ctx).Then(ops...).Commit(); err != nil {
			return err
		}
	}
	return nil
}

func puts(_ context.Context, s *session) (load.Operation, error) {
	clients, err := s.dialAll()
	return load.Timed(func(ctx context.Context, i int) error {
		_, err := clients[i].Put(ctx, s.randomKey(), load.RandomValue(valueBytes))
		return err
	}), err
}

// gets are linearizable, which is clientv3's default.
func gets(_ context.Context, s *session) (load.Operation, error) {
	clients, err := s.dialAll()
	return load.Timed(func(ctx context.Context, i int) error {
		res, err := clients[i].Get(ctx, s.randomKey())
		if err == nil && len(res.Kvs) != 1 {
			return fmt.Errorf("a get returned %d keys, want 1", len(res.Kvs))
		}
		return err
	}), err
}

// transactions are compare-and-swap updates, in which each client has a key of its own.
func transactions(_ context.Context, s *session) (load.Operation, error) {
	clients, err := s.dialAll()
	revisions := make([]int64, len(clients))
	return load.Timed(func(ctx context.Context, i int) error {
		key := fmt.Sprintf("/bench/%s/%d", s.row.name, i)
		res, err := clients[i].Txn(ctx).
			If(clientv3.Compare(clientv3.ModRevision(key), "=", revisions[i])).
			Then(clientv3.OpPut(key, load.RandomValue(valueBytes))).
			Else(clientv3.OpGet(key)).
			Commit()
		if err != nil {
			return err
		}
		if !res.Succeeded {
			return fmt.Errorf("%s is no longer at revision %d", key, revisions[i])
		}
		revisions[i] = res.Header.Revision
		return nil
	}), err
}

// putsUntilEvent puts a key at the leader. The latency lasts until a watcher at the row's member has the event.
func putsUntilEvent(ctx context.Context, s *session) (load.Operation, error) {
	const key = "/bench/watched"
	writer, err := s.dial(s.members[0])
	if err != nil {
		return nil, err
	}
	watcher, err := s.dial(s.member(0))
	if err != nil {
		return nil, err
	}
	events := watcher.Watch(ctx, key, clientv3.WithCreatedNotify())
	if created := <-events; !created.Created {
		return nil, errors.Join(errors.New("the watcher was not created"), created.Err())
	}
	return func(ctx context.Context, _ int) (time.Duration, error) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		begin := time.Now()
		put := make(chan error, 1)
		go func() {
			_, err := writer.Put(ctx, key, load.RandomValue(valueBytes))
			if err != nil {
				cancel(err)
			}
			put <- err
		}()
		select {
		case res := <-events:
			took := time.Since(begin)
			if len(res.Events) != 1 {
				return 0, errors.Join(fmt.Errorf("a put caused %d events, want 1", len(res.Events)), res.Err())
			}
			return took, <-put
		case <-ctx.Done():
			return 0, context.Cause(ctx)
		}
	}, nil
}

// renewals gives each client a lease and a stream, as clientv3's KeepAlive does. It drives the stream itself, because
// KeepAlive renews only three times per TTL.
func renewals(ctx context.Context, s *session) (load.Operation, error) {
	clients, err := s.dialAll()
	if err != nil {
		return nil, err
	}
	leases := make([]int64, len(clients))
	streams := make([]pb.Lease_LeaseKeepAliveClient, len(clients))
	err = load.Each(len(clients), len(clients), func(i int) error {
		lease, err := clients[i].Grant(ctx, leaseTTL)
		if err != nil {
			return err
		}
		leases[i] = int64(lease.ID)
		streams[i], err = clientv3.RetryLeaseClient(clients[i]).LeaseKeepAlive(ctx)
		return err
	})
	return load.Timed(func(_ context.Context, i int) error {
		if err := streams[i].Send(&pb.LeaseKeepAliveRequest{ID: leases[i]}); err != nil {
			return err
		}
		res, err := streams[i].Recv()
		if err == nil && res.TTL <= 0 {
			return fmt.Errorf("lease %x was not renewed", leases[i])
		}
		return err
	}), err
}

// mutexLocks acquires and releases a free lock with clientv3's concurrency package.
func mutexLocks(_ context.Context, s *session) (load.Operation, error) {
	c, err := s.dial(s.member(0))
	if err != nil {
		return nil, err
	}
	owner, err := concurrency.NewSession(c, concurrency.WithTTL(leaseTTL))
	if err != nil {
		return nil, err
	}
	mutex := concurrency.NewMutex(owner, "/bench/mutex")
	return load.Timed(func(ctx context.Context, _ int) error {
		if err := mutex.Lock(ctx); err != nil {
			return err
		}
		return mutex.Unlock(ctx)
	}), nil
}

// rpcLocks acquires and releases a free lock with the Lock service. The messages are encoded by hand, because their Go
// types are in etcd's server module. An Empty message carries them as unknown fields.
func rpcLocks(ctx context.Context, s *session) (load.Operation, error) {
	const name = "/bench/lock"
	c, err := s.dial(s.member(0))
	if err != nil {
		return nil, err
	}
	lease, err := c.Grant(ctx, leaseTTL)
	if err != nil {
		return nil, err
	}
	// Field 1 is the name in a LockRequest and the key in an UnlockRequest. Field 2 of a LockRequest is the lease.
	firstField := func(s string) []byte {
		return protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), s)
	}
	var lock, unlock emptypb.Empty
	withLeaseTag := protowire.AppendTag(firstField(name), 2, protowire.VarintType)
	lock.ProtoReflect().SetUnknown(protowire.AppendVarint(withLeaseTag, uint64(lease.ID)))
	ownerKey := fmt.Sprintf("%s/%x", name, lease.ID)
	unlock.ProtoReflect().SetUnknown(firstField(ownerKey))
	return load.Timed(func(ctx context.Context, _ int) error {
		var locked emptypb.Empty
		if err := c.ActiveConnection().Invoke(ctx, "/v3lockpb.Lock/Lock", &lock, &locked); err != nil {
			return err
		}
		if !bytes.HasSuffix(locked.ProtoReflect().GetUnknown(), []byte(ownerKey)) {
			return fmt.Errorf("the response to Lock does not end with the key %s", ownerKey)
		}
		return c.ActiveConnection().Invoke(ctx, "/v3lockpb.Lock/Unlock", &unlock, &emptypb.Empty{})
	}), nil
}
