package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// TestMigrationRollback puts each etcd release back on a Keelson data directory, as rolling back a
// package does. etcd must exit without changing a file, and Keelson must then start with its keys.
func TestMigrationRollback(t *testing.T) {
	skipIfShort(t)
	releases := []string{etcdBinary(t, "3.5"), etcdBinary(t, "3.6"), etcdBinary(t, "3.7")}
	for _, test := range []struct {
		name  string
		first string                        // the binary that creates the directory
		then  func(t *testing.T, m *member) // runs before Keelson starts on it
	}{
		{name: "bootstrapped", first: serverBinary},
		{name: "adopted", first: releases[0]},
		{name: "created by an earlier version", first: serverBinary, then: func(t *testing.T, m *member) {
			if err := os.RemoveAll(filepath.Join(m.dataDir(), "member", "snap", "db")); err != nil {
				t.Fatal(err)
			}
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s := defaults()
			s.binary = func(int) string { return test.first }
			c := newCluster(t, 1, s)
			c.boot(1)
			m := c.members[0]
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatalf("unexpected error: %v\nend of the member's log:\n%s", err, m.logTail(3000))
				}
			}
			client := c.client(m)
			defer client.Close()
			check(c.eventually(func(ctx context.Context) error {
				_, err := client.Put(ctx, "key", "value")
				return err
			}))
			check(c.shutDown(m))
			if test.then != nil {
				test.then(t, m)
			}
			m.setBinary(serverBinary)
			c.start(m)
			check(c.awaitServing(m))
			check(c.shutDown(m))

			for _, etcd := range releases {
				checkEtcdFails(t, c, etcd, m)
			}

			c.start(m)
			var got *clientv3.GetResponse
			check(c.eventually(func(ctx context.Context) (err error) {
				got, err = client.Get(ctx, "key")
				return err
			}))
			if got.Count != 1 {
				t.Errorf("after the failed rollback: got %d keys, want 1", got.Count)
			}
		})
	}
}

// TestMigrationDowngrade follows the documented procedure for downgrading a version 3.7 cluster to etcd 3.6.
func TestMigrationDowngrade(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	etcd36 := etcdBinary(t, "3.6")
	s := defaults()
	s.quickReconfig = true
	c := newCluster(t, 1, s)
	c.boot(1)
	old := c.members[0]
	check := func(what string, err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	client := c.client(old)
	defer client.Close()
	check("enabling the downgrade", c.eventually(func(ctx context.Context) error {
		status, err := client.Status(ctx, old.clientURL())
		if err != nil || status.StorageVersion == "3.6.0" {
			return err
		}
		_, err = client.Downgrade(ctx, clientv3.DowngradeEnable, "3.6")
		return errors.Join(err, errors.New("the storage version is not 3.6.0"))
	}))

	// The new member holds the cluster version down from the moment it is added.
	m := c.add(etcd36)
	check("adding the member", c.eventually(func(ctx context.Context) error {
		_, err := client.MemberAddAsLearner(ctx, []string{m.peerURL()})
		if errors.Is(err, rpctypes.ErrPeerURLExist) {
			return nil
		}
		return err
	}))
	_, err := client.Downgrade(t.Context(), clientv3.DowngradeCancel, "")
	check("canceling the downgrade", err)
	// A restart must not bring back the entry that set the version to 3.7.
	check("restarting Keelson", c.shutDown(old))
	c.start(old)
	check("restarting Keelson", c.awaitServing(old))

	peers := fmt.Sprintf("%s=%s,%s=%s", old.name, old.peerURL(), m.name, m.peerURL())
	check("writing the configuration", m.writeConfig(c.set, peers, "existing"))
	c.start(m)
	err = c.eventually(func(ctx context.Context) error {
		list, err := client.MemberList(ctx)
		if err != nil {
			return err
		}
		for _, listed := range list.Members {
			if listed.Name == m.name {
				return nil
			}
		}
		return errors.New("the new member has not published its name")
	})
	if err == nil {
		direct := c.client(m)
		defer direct.Close()
		err = c.eventually(func(ctx context.Context) error {
			_, err := direct.Get(ctx, "key", clientv3.WithSerializable())
			return err
		})
	}
	if err != nil {
		t.Fatalf("etcd 3.6 did not join: %v\n%s", err, m.logTail(3000))
	}
}

// checkEtcdFails checks that etcd exits on the data directory of a stopped member and changes nothing.
func checkEtcdFails(t *testing.T, c *cluster, etcd string, m *member) {
	t.Helper()
	before := digests(t, m.dataDir())
	if err := os.Remove(m.logFile()); err != nil {
		t.Fatal(err)
	}
	m.setBinary(etcd)
	defer m.setBinary(serverBinary)
	c.start(m)
	select {
	case <-m.ended():
	case <-time.After(patience):
		t.Fatalf("%s still runs on Keelson's directory, want it to exit\n%s", etcd, m.logTail(3000))
	}
	const want = "db: is a directory"
	log := m.logTail(1 << 20)
	if !strings.Contains(log, want) {
		t.Fatalf("%s exited on Keelson's directory without logging %q:\n%s", etcd, want, log)
	}
	after := digests(t, m.dataDir())
	if !maps.Equal(before, after) {
		t.Fatalf("%s changed Keelson's directory: got %v, want %v", etcd, after, before)
	}
}

// digests returns the SHA-256 of each file below dir.
func digests(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		b, err := os.ReadFile(name)
		all[name] = fmt.Sprintf("%x", sha256.Sum256(b))
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}
