package e2e

import (
	"context"
	"errors"
	"fmt"
	"sort"
	"strings"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
)

// TestServiceRegistry tests the recipe for service discovery. Instances register with a lease and keep
// renewing it. Clients list the instances and then watch from the revision of that list. Some instances revoke
// their lease, while others stop without revoking it.
func TestServiceRegistry(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	ctx := testContext(t)

	one := register(ctx, t, m, "10.0.0.1:80", 5)
	two := register(ctx, t, m, "10.0.0.2:80", 60)
	d := discover(ctx, t, m)
	d.expect("10.0.0.1:80 10.0.0.2:80")

	three := register(ctx, t, m, "10.0.0.3:80", 10) // it is renewed across restarts
	d.next(ctx)
	d.expect("10.0.0.1:80 10.0.0.2:80 10.0.0.3:80")

	must(two.cli.Revoke(ctx, two.lease))(t) // a graceful shutdown
	d.next(ctx)
	d.expect("10.0.0.1:80 10.0.0.3:80")

	one.die() // the lease is not renewed any more
	d.next(ctx)
	d.expect("10.0.0.3:80")

	// After a restart of the member, the running instance is still registered, and the watch
	// continues.
	m.restart()
	again := register(ctx, t, m, "10.0.0.1:80", 60)
	d.next(ctx)
	d.expect("10.0.0.1:80 10.0.0.3:80")

	// The same holds after the member is killed.
	m.kill()
	m.start()
	must(again.cli.Revoke(ctx, again.lease))(t)
	d.next(ctx)
	d.expect("10.0.0.3:80")
	three.die()
	d.next(ctx)
	d.expect("")
}

// instance is one instance of the service.
type instance struct {
	cli   *clientv3.Client
	lease clientv3.LeaseID
	die   context.CancelFunc
}

func register(ctx context.Context, t *testing.T, m *member, addr string, ttl int64) instance {
	t.Helper()
	cli := m.client()
	g := must(cli.Grant(ctx, ttl))(t)
	alive, die := context.WithCancel(ctx)
	t.Cleanup(die)
	keep := must(cli.KeepAlive(alive, g.ID))(t)
	go func() {
		for range keep { // renewed
		}
	}()
	key := "services/web/" + addr
	x := must(cli.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, addr, clientv3.WithLease(g.ID))).Commit())(t)
	if !x.Succeeded {
		t.Fatalf("%s is registered already", addr)
	}
	return instance{cli, g.ID, die}
}

// discovery is a client that follows the instances of the service.
type discovery struct {
	t     *testing.T
	addrs map[string]string
	watch clientv3.WatchChan
}

func discover(ctx context.Context, t *testing.T, m *member) *discovery {
	t.Helper()
	cli := m.client()
	d := &discovery{t: t, addrs: map[string]string{}}
	r := must(cli.Get(ctx, "services/web/", clientv3.WithPrefix()))(t)
	for _, kv := range r.Kvs {
		d.addrs[string(kv.Key)] = string(kv.Value)
	}
	d.watch = cli.Watch(
		clientv3.WithRequireLeader(ctx),
		"services/web/",
		clientv3.WithPrefix(),
		clientv3.WithRev(r.Header.Revision+1),
	)
	return d
}

// next waits for a change.
func (d *discovery) next(ctx context.Context) {
	d.t.Helper()
	select {
	case r := <-d.watch:
		if r.Err() != nil {
			d.t.Fatal(r.Err())
		}
		for _, e := range r.Events {
			if e.Type == mvccpb.DELETE {
				delete(d.addrs, string(e.Kv.Key))
			} else {
				d.addrs[string(e.Kv.Key)] = string(e.Kv.Value)
			}
		}
	case <-ctx.Done():
		d.t.Fatalf("there was no event; known: %v", d.addrs)
	}
}

func (d *discovery) expect(want string) {
	d.t.Helper()
	var got []string
	for _, a := range d.addrs {
		got = append(got, a)
	}
	sort.Strings(got)
	if s := strings.Join(got, " "); s != want {
		d.t.Errorf("the service is at %q, want %q", s, want)
	}
}

// TestLeaderElection tests the recipe for elections. Several candidates campaign. The leader
// proclaims a value, and then resigns or stops, and the next candidate leads. Observers get each
// leader once, in order.
func TestLeaderElection(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	ctx := testContext(t)
	sessions := make([]*concurrency.Session, 3)
	candidates := make([]*concurrency.Election, 3)
	for i, ttl := range []int{60, 5, 60} { // the second one will expire
		sessions[i] = must(concurrency.NewSession(m.client(), concurrency.WithTTL(ttl)))(t)
		candidates[i] = concurrency.NewElection(sessions[i], "election")
	}
	observer := concurrency.NewElection(must(concurrency.NewSession(m.client()))(t), "election")
	if _, err := observer.Leader(ctx); !errors.Is(err, concurrency.ErrElectionNoLeader) {
		t.Errorf("leader before the election: %v", err)
	}
	seen := observer.Observe(ctx)
	expect := func(want string) {
		t.Helper()
		r, ok := <-seen
		if !ok || string(r.Kvs[0].Value) != want {
			t.Fatalf("observed %v, want %s", r, want)
		}
	}

	if err := candidates[0].Campaign(ctx, "zero"); err != nil {
		t.Fatal(err)
	}
	expect("zero")
	won := make([]chan error, 3)
	for i := 1; i < 3; i++ {
		won[i] = make(chan error, 1)
		go func() { won[i] <- candidates[i].Campaign(ctx, fmt.Sprintf("candidate %d", i)) }()
		// Candidates lead in the order of their keys, so start the next candidate only when this one is
		// waiting.
		eventually(t, "the candidate waits", func() bool {
			r, err := m.client().Get(ctx, "election/", clientv3.WithPrefix(), clientv3.WithCountOnly())
			return err == nil && r.Count == int64(i+1)
		})
	}
	if err := candidates[0].Proclaim(ctx, "zero, still"); err != nil {
		t.Fatal(err)
	}
	expect("zero, still")
	select {
	case err := <-won[1]:
		t.Fatalf("a second candidate's campaign returned (error %v) while the first was the leader", err)
	default:
	}

	if err := candidates[0].Resign(ctx); err != nil {
		t.Fatal(err)
	}
	if err := <-won[1]; err != nil {
		t.Fatal(err)
	}
	expect("candidate 1")
	if err := candidates[0].Proclaim(ctx, "again"); !errors.Is(err, concurrency.ErrElectionNotLeader) {
		t.Errorf("proclaim after resign: %v", err)
	}

	sessions[1].Orphan() // the lease is neither renewed nor revoked, as after a crash
	if err := <-won[2]; err != nil {
		t.Fatal(err)
	}
	expect("candidate 2")
	if err := candidates[1].Proclaim(ctx, "undead"); !errors.Is(err, concurrency.ErrElectionNotLeader) {
		t.Errorf("proclaim after the lease has expired: %v", err)
	}
	r := must(observer.Leader(ctx))(t)
	if string(r.Kvs[0].Value) != "candidate 2" || string(r.Kvs[0].Key) != candidates[2].Key() {
		t.Errorf("Leader() = %v, want candidate 2", r.Kvs)
	}
	// The leader survives a restart of the member.
	m.restart()
	if err := candidates[2].Proclaim(ctx, "after the restart"); err != nil {
		t.Error(err)
	}
	expect("after the restart")
}
