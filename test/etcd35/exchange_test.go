package etcd35

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
)

// mixed is a cluster of etcd and Keelson members that grows one member at a time.
type mixed struct {
	*testing.T
	ctx     context.Context
	cluster string // the value of --initial-cluster
	members []*member
}

// TestLogAndSnapshots sends the log and snapshots from etcd to Keelson and back. After each step,
// all members must agree on the keys and on the members.
func TestLogAndSnapshots(t *testing.T) {
	keelson := build(t, filepath.Join("..", ".."), "./cmd/etcd")
	t.Run("3.5", func(t *testing.T) { logAndSnapshots(t, build(t, ".", "./program"), keelson, true) })
	t.Run("3.6", func(t *testing.T) { logAndSnapshots(t, build(t, filepath.Join("..", "etcd36"), "."), keelson, false) })
}

func logAndSnapshots(t *testing.T, old, keelson string, hasV2 bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
	defer cancel()
	c := &mixed{T: t, ctx: ctx}
	a := c.newMember("a")
	if hasV2 {
		a.flags = append(a.flags, "--enable-v2")
	}
	c.cluster = "a=" + a.peer
	a.start(t, old, c.cluster, "new")
	c.put(a, "k1", "k2", "k3")

	b := c.join("b", keelson, a)
	c.agree("Keelson has joined from the first entry")

	a.kill()
	a.flags = append(a.flags, "--advertise-client-urls="+a.client+",http://moved.invalid:1")
	a.start(t, old, c.cluster, "existing")
	c.put(a, "k4")
	if hasV2 {
		c.putV2(a)
	}
	c.agree("etcd has restarted with other client URLs")
	if hasV2 {
		c.wantLog(b, "skipped a write to the v2 API")
	}

	// To etcd, a range end that is present but empty would mean all keys from k1 on.
	emptyEnd := &pb.DeleteRangeRequest{Key: []byte("k1"), XXX_unrecognized: []byte{2<<3 | 2, 0}}
	if _, err := pb.NewKVClient(dial(t, b.client).ActiveConnection()).DeleteRange(ctx, emptyEnd); err != nil {
		t.Fatal(err)
	}
	c.agree("a delete with an empty range end")

	// etcd would drop the range from this transaction and carry out the put.
	future := clientv3.OpGet("k2", clientv3.WithRev(1000))
	_, err := dial(t, b.client).Txn(ctx).Then(future, clientv3.OpPut("never", "")).Commit()
	if !errors.Is(err, rpctypes.ErrFutureRev) {
		t.Errorf("a transaction that reads a future revision: got %v, want %v", err, rpctypes.ErrFutureRev)
	}
	c.agree("a transaction that failed")

	c.moveLeader(a)
	c.dropOldEntries(a)
	third := c.join("c", keelson, a)
	c.agree("Keelson has received a snapshot")
	c.wantLog(third, "received a state from another member")

	c.moveLeader(third)
	d := c.join("d", old, third)
	c.agree("etcd has received a snapshot")
	c.wantLog(d, "applied snapshot")
	d.kill()
	d.start(t, old, c.cluster, "existing")
	c.agree("etcd has restarted from that snapshot")

	for _, m := range []*member{a, d} {
		m.kill()
		m.start(t, keelson, c.cluster, "existing")
		c.agree(m.name + " was killed and adopted")
	}
}

// TestLostDatabase rebuilds a member from its raft log alone.
func TestLostDatabase(t *testing.T) {
	old, keelson := build(t, ".", "./program"), build(t, filepath.Join("..", ".."), "./cmd/etcd")
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c := &mixed{T: t, ctx: ctx}
	a := c.newMember("a")
	a.flags = append(a.flags, "--snapshot-count=2")
	a.start(t, old, "a="+a.peer, "new")
	c.put(a, "k1", "k2", "k3", "k4")
	a.stop(t)
	if err := os.Remove(filepath.Join(a.dir, "member", "snap", "db")); err != nil {
		t.Fatal(err)
	}
	a.start(t, keelson, "a="+a.peer, "new")
	c.put(a, "k5")
	if got, err := dial(t, a.client).Get(ctx, "k", clientv3.WithPrefix()); err != nil || got.Count != 5 {
		t.Errorf("keys after the rebuild = %v, %v; want 5 keys", got, err)
	}
	c.wantLog(a, "rebuilding the data from the raft log")
}

func (c *mixed) newMember(name string) *member {
	m := newMember(c.T, name)
	m.flags = []string{"--unsafe-no-fsync", "--snapshot-count=100", "--strict-reconfig-check=false"}
	c.members = append(c.members, m)
	return m
}

// join adds a learner through another member, and promotes it.
func (c *mixed) join(name, program string, via *member) *member {
	c.Helper()
	m, client := c.newMember(name), dial(c.T, via.client)
	added, err := client.MemberAddAsLearner(c.ctx, []string{m.peer})
	if err != nil {
		c.Fatal(err)
	}
	c.agreeOnCount(len(c.members))
	c.cluster += "," + name + "=" + m.peer
	m.start(c.T, program, c.cluster, "existing")
	eventually(c.ctx, c.T, "promoting "+name, func(ctx context.Context) error {
		_, err := client.MemberPromote(ctx, added.Member.ID)
		return err
	})
	return m
}

// agreeOnCount waits until every running member lists n members, because a joining member may ask any of them.
func (c *mixed) agreeOnCount(n int) {
	c.Helper()
	for _, m := range c.members[:n-1] {
		client := dial(c.T, m.client)
		eventually(c.ctx, c.T, "the member list of "+m.name, func(ctx context.Context) error {
			list, err := client.MemberList(ctx)
			if err == nil && len(list.Members) != n {
				return fmt.Errorf("got %d members, want %d", len(list.Members), n)
			}
			return err
		})
	}
}

func (c *mixed) put(m *member, keys ...string) {
	c.Helper()
	client := dial(c.T, m.client)
	for _, key := range keys {
		eventually(c.ctx, c.T, "putting "+key, func(ctx context.Context) error {
			_, err := client.Put(ctx, key, "v")
			return err
		})
	}
}

// putV2 writes a v2 key with a TTL, which also makes the leader propose SYNC requests.
func (c *mixed) putV2(m *member) {
	c.Helper()
	eventually(c.ctx, c.T, "a v2 put", func(ctx context.Context) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPut, m.client+"/v2/keys/k?value=v&ttl=600", nil)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode >= 300 {
			return fmt.Errorf("status %s", resp.Status)
		}
		return nil
	})
}

// dropOldEntries writes more than the 5,000 entries that etcd keeps before its last snapshot.
func (c *mixed) dropOldEntries(m *member) {
	client := dial(c.T, m.client)
	var wg sync.WaitGroup
	for range 53 {
		wg.Add(1)
		go func() {
			defer wg.Done()
			for done := 0; done < 100 && c.ctx.Err() == nil; {
				if _, err := client.Put(c.ctx, "filler", ""); err == nil {
					done++
				}
			}
		}()
	}
	wg.Wait()
}

func (c *mixed) moveLeader(to *member) {
	c.Helper()
	client := dial(c.T, to.client)
	eventually(c.ctx, c.T, "moving the leadership to "+to.name, func(ctx context.Context) error {
		status, err := client.Status(ctx, to.client)
		if err != nil || status.Leader == status.Header.MemberId {
			return err
		}
		for _, m := range c.members {
			_, _ = dial(c.T, m.client).MoveLeader(ctx, status.Header.MemberId) // only the leader accepts it
		}
		return fmt.Errorf("the leader is %x", status.Leader)
	})
}

// agree waits until all members have the same keys and the same list of members.
func (c *mixed) agree(after string) {
	c.Helper()
	var clients []*clientv3.Client
	for _, m := range c.members {
		clients = append(clients, dial(c.T, m.client))
	}
	eventually(c.ctx, c.T, after, func(ctx context.Context) error {
		var want string
		for i, client := range clients {
			keys, err := client.Get(ctx, "", clientv3.WithPrefix())
			if err != nil {
				return err
			}
			list, err := client.MemberList(ctx)
			if err != nil {
				return err
			}
			got := fmt.Sprint(keys.Kvs, list.Members)
			if i == 0 {
				want = got
			}
			if got != want {
				return fmt.Errorf("%s has %s, but %s has %s", c.members[i].name, got, c.members[0].name, want)
			}
		}
		return nil
	})
}

func (c *mixed) wantLog(m *member, text string) {
	c.Helper()
	log, err := os.ReadFile(m.dir + ".log")
	if err != nil || !strings.Contains(string(log), text) {
		c.Errorf("the log of %s does not contain %q (%v)", m.name, text, err)
	}
}
