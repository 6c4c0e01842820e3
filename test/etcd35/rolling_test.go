package etcd35

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestRunningCluster upgrades the members of a running etcd cluster to Keelson, one after the other,
// with the same flags and data, while a client writes. No acknowledged write is lost.
func TestRunningCluster(t *testing.T) {
	keelson := build(t, filepath.Join("..", ".."), "./cmd/etcd")
	for version, old := range map[string]string{
		"3.5": build(t, ".", "./program"),
		"3.6": build(t, filepath.Join("..", "etcd36"), "."),
	} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			replaceMembers(t, old, keelson)
		})
	}
}

func replaceMembers(t *testing.T, old, keelson string) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	members := []*member{newMember(t, "a"), newMember(t, "b"), newMember(t, "c")}
	var cluster, endpoints []string
	for _, m := range members {
		cluster = append(cluster, m.name+"="+m.peer)
		endpoints = append(endpoints, m.client)
	}
	flags := strings.Join(cluster, ",")
	for _, m := range members {
		m.start(t, old, flags, "new")
	}
	all := dial(t, endpoints...)
	var lease *clientv3.LeaseGrantResponse
	eventually(ctx, t, "a lease", func(ctx context.Context) (err error) {
		lease, err = all.Grant(ctx, 3600)
		return err
	})
	eventually(ctx, t, "a key with a lease", func(ctx context.Context) error {
		_, err := all.Put(ctx, "leased", "v", clientv3.WithLease(lease.ID))
		return err
	})

	replaced, acked := make(chan struct{}), make(chan int)
	go func() {
		n := 0
		defer func() { acked <- n }()
		for {
			select {
			case <-replaced:
				return
			default:
			}
			eventually(ctx, t, "a write", func(ctx context.Context) error {
				_, err := all.Put(ctx, fmt.Sprintf("key/%06d", n), "v")
				return err
			})
			n++
		}
	}()
	for _, m := range members {
		m.stop(t)
		m.start(t, keelson, flags, "new")
		one := dial(t, m.client)
		eventually(ctx, t, "a read from "+m.name, func(ctx context.Context) error {
			_, err := one.Get(ctx, "leased")
			return err
		})
	}
	close(replaced)
	n := <-acked

	var hashes []uint32
	for _, m := range members {
		one := dial(t, m.client)
		keys, err := one.Get(ctx, "key/", clientv3.WithPrefix(), clientv3.WithCountOnly())
		if err != nil || keys.Count != int64(n) {
			t.Errorf("%s has %v of %d keys, %v", m.name, keys, n, err)
		}
		hash, err1 := one.HashKV(ctx, m.client, keys.Header.Revision)
		ttl, err2 := one.TimeToLive(ctx, lease.ID, clientv3.WithAttachedKeys())
		status, err3 := one.Status(ctx, m.client)
		if err := errors.Join(err1, err2, err3); err != nil {
			t.Fatal(err)
		}
		hashes = append(hashes, hash.Hash)
		if len(ttl.Keys) != 1 || !strings.HasPrefix(status.Version, "3.7.") {
			t.Errorf("%s: lease %+v, version %s; want one attached key and version 3.7", m.name, ttl, status.Version)
		}
	}
	if hashes[0] != hashes[1] || hashes[0] != hashes[2] {
		t.Errorf("the members' hashes = %v, want all equal", hashes)
	}
	t.Logf("%d writes", n)
}
