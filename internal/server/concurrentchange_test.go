package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
)

// Time passes between the moment a member makes a decision and the moment the decision takes effect. These tests
// change permissions, terms and views in that interval.

// turningContext and turningClient call their turn function when the member asks for the client's token, which
// happens after it has read the auth store.
type turningContext struct {
	context.Context
	turn func()
}

func (c turningContext) Value(key any) any {
	if fmt.Sprintf("%T", key) == "metadata.mdIncomingKey" {
		c.turn()
	}
	return c.Context.Value(key)
}

type turningClient struct {
	*told
	early, late func() // called when the member asks for the client, and when it accepts the request
}

func (c turningClient) Metadata(key string) (string, bool) {
	c.early()
	return c.told.Metadata(key)
}

func (c turningClient) Keep(raw []byte) {
	c.told.Keep(raw)
	c.late()
}

// TestRightsChangeMeanwhile revokes a client's permissions after its request was accepted, on every path.
// The request must not change anything or return later writes.
func TestRightsChangeMeanwhile(t *testing.T) {
	f := newRoundsFixture(t, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	root := caller.AsRoot(context.Background())
	ask := func(kind wire.Kind, m proto.Message) {
		t.Helper()
		_, _, err := f.Users.AuthRequest(root, kind, m)
		must(t, err)
	}
	write := func(value string) {
		t.Helper()
		_, err := caller.Whole(f.Put(caller.Blocking(root),
			putRequest(t, &pb.PutRequest{Key: []byte("ann/1"), Value: []byte(value)})))
		must(t, err)
	}
	key := []byte("ann/1")
	get := rangeRequest(t, &pb.RangeRequest{Key: key})
	serializable := rangeRequest(t, &pb.RangeRequest{Key: key, Serializable: true})
	sorted := rangeRequest(t, &pb.RangeRequest{Key: key, SortTarget: pb.RangeRequest_MOD})
	getTxn := txnRequest(t, txnOf(rangeOp(&pb.RangeRequest{Key: key, Serializable: true})))
	listTxn := txnRequest(t, txnOf(rangeOp(&pb.RangeRequest{Key: key, RangeEnd: []byte("ann/2")})))
	put := putRequest(t, &pb.PutRequest{Key: key, Value: []byte("ann's")})
	putTxn := txnRequest(
		t,
		&pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}}}},
	)
	del := &wire.DeleteRangeRequest{}
	must(t, del.UnmarshalWire(mustMarshal(t, &pb.DeleteRangeRequest{Key: key})))
	submit := func(c turningClient, err error) error {
		if err != nil {
			return err
		}
		f.Submit()
		return c.once(t).err
	}
	one := func(_ any, err error) error { return err }
	sendNothing := func(s caller.RangeSource) error {
		s.Close()
		return errors.New("a message was sent")
	}
	for _, way := range []struct {
		name string
		late bool // the permissions are revoked after the request was accepted, not before
		call func(c turningClient, ctx context.Context) error
	}{
		{"range at once", false, func(c turningClient, _ context.Context) error {
			return one(start(f.Reads.Range, serializable, c))
		}},
		{"pending range", true, func(c turningClient, _ context.Context) error {
			return submit(c, one(start(f.Reads.Range, get, c)))
		}},
		{"blocking range", false, func(_ turningClient, ctx context.Context) error {
			return one(f.Reads.Range(caller.Blocking(ctx), get))
		}},
		{"range from a source", false, func(_ turningClient, ctx context.Context) error {
			c := caller.Blocking(ctx)
			c.Large = true
			return one(f.Reads.Range(c, get))
		}},
		{"range stream", false, func(_ turningClient, ctx context.Context) error {
			return f.Reads.RangeStream(ctx, get, sendNothing)
		}},
		{"sorted range stream", false, func(_ turningClient, ctx context.Context) error {
			return f.Reads.RangeStream(ctx, sorted, sendNothing)
		}},
		{"read-only txn at once", false, func(c turningClient, _ context.Context) error {
			return one(start(f.Txn, getTxn, c))
		}},
		{"blocking read-only txn", false, func(_ turningClient, ctx context.Context) error {
			return one(f.Txn(caller.Blocking(ctx), getTxn))
		}},
		{"read-only txn from a source", false, func(_ turningClient, ctx context.Context) error {
			return one(f.Txn(caller.Blocking(ctx), listTxn))
		}},
		{"history", false, func(_ turningClient, ctx context.Context) error {
			return one(f.Operations.History(ctx, &keelsonv1.HistoryRequest{Key: key}))
		}},
		{"keys of a lease", false, func(_ turningClient, ctx context.Context) error {
			return one(f.Leases.LeaseTimeToLive(ctx, &wire.LeaseTimeToLiveRequest{ID: 7, Keys: true}))
		}},
		{"async put", true, func(c turningClient, _ context.Context) error { return submit(c, one(start(f.Put, put, c))) }},
		{
			"async delete",
			true,
			func(c turningClient, _ context.Context) error { return submit(c, one(start(f.DeleteRange, del, c))) },
		},
		{"async txn", true, func(c turningClient, _ context.Context) error {
			_, err := start(f.Txn, putTxn, c)
			return submit(c, err)
		}},
		{"put", false, func(_ turningClient, ctx context.Context) error {
			return one(caller.Whole(f.Put(caller.Blocking(ctx), put)))
		}},
		{
			"delete",
			false,
			func(_ turningClient, ctx context.Context) error {
				return one(caller.Whole(f.DeleteRange(caller.Blocking(ctx), del)))
			},
		},
		{"txn", false, func(_ turningClient, ctx context.Context) error {
			return one(caller.Whole(f.Txn(caller.Blocking(ctx), putTxn)))
		}},
	} {
		t.Run(way.name, func(t *testing.T) {
			write("old")
			_, err := f.leaseGrant(root, &wire.LeaseGrantRequest{ID: 7, TTL: 600})
			must(t, err)
			token := login(t, f.Server, "ann", "a")
			turn := sync.OnceFunc(func() {
				ask(
					wire.KindAuthRoleRevokePermission,
					&pb.AuthRoleRevokePermissionRequest{Role: "own", Key: []byte("ann/"), RangeEnd: []byte("ann0")},
				)
				write("secret")
			})
			c := turningClient{told: toldAs(token), early: func() {}, late: func() {}}
			if way.late {
				c.late = turn
			} else {
				c.early = turn
			}
			wantErr(t, "the response", way.call(c, turningContext{withMeta("token", token), turn}), errs.ErrAuthOldRevision)
			now, err := caller.Whole(f.Reads.Range(caller.Blocking(root), get))
			must(t, err)
			if !strings.Contains(string(now.Bytes()), "secret") {
				t.Error("the client changed what it had no right to")
			}
			_, err = f.leaseRevoke(root, &wire.LeaseRevokeRequest{ID: 7})
			must(t, err)
			ask(wire.KindAuthRoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "own",
				Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("ann/"), RangeEnd: []byte("ann0")}})
		})
	}
}

// turningTokens calls its turn function between the password check and the proposal of the login.
type turningTokens struct {
	auth.Tokens
	turn func()
}

func (t turningTokens) Word() (string, error) {
	t.turn()
	return t.Tokens.Word()
}

// TestLoginChangesMeanwhile checks that a login succeeds only if the user can still log in when the entry
// is applied.
func TestLoginChangesMeanwhile(t *testing.T) {
	for name, c := range map[string]struct {
		kind wire.Kind
		m    proto.Message
		want error
	}{
		"another password": {wire.KindAuthUserChangePassword, &pb.AuthUserChangePasswordRequest{Name: "ann", Password: "b"}, errs.ErrAuthFailed},
		"no user":          {wire.KindAuthUserDelete, &pb.AuthUserDeleteRequest{Name: "ann"}, errs.ErrAuthFailed},
		"no auth":          {wire.KindAuthDisable, &pb.AuthDisableRequest{}, errs.ErrAuthNotEnabled},
		"another right":    {wire.KindAuthUserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: "own"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			turn := func() {}
			f := newFixture(t, true, func(cfg *Config) {
				withUsers(t, cfg)
				cfg.Tokens = turningTokens{cfg.Tokens, func() { turn() }}
			})
			enableAuth(t, f.Server)
			turn = sync.OnceFunc(func() {
				_, _, err := f.Users.AuthRequest(caller.AsRoot(context.Background()), c.kind, c.m)
				must(t, err)
			})
			r, err := f.Users.Authenticate(t.Context(), &pb.AuthenticateRequest{Name: "ann", Password: "a"})
			wantErr(t, "the login", err, c.want)
			if err == nil { // and the token has the current permissions
				_, err := caller.Whole(f.Reads.Range(caller.Blocking(withMeta("token", r.Token)),
					rangeRequest(t, &pb.RangeRequest{Key: []byte("ann/1")})))
				wantErr(t, "a read", err, errs.ErrPermissionDenied)
			}
		})
	}
}

// expiring is a metrics implementation that stalls the revocation of an expired lease after the leader decided
// on it.
type expiring struct {
	quiet
	expired func()
}

func (m expiring) LeaseExpired() { m.expired() }

// TestRevocationOfThePast checks that a lease survives if a leader decides to revoke it but loses
// leadership before proposing the revocation, and the client renews the lease with the next leader.
func TestRevocationOfThePast(t *testing.T) {
	var armed atomic.Uint64 // the ID of the member that is stopped
	decided, goOn := make(chan struct{}), make(chan struct{})
	release := sync.OnceFunc(func() { close(goOn) })
	c := newCluster(t, 3, func(id base.MemberID, cfg *Config) {
		cfg.Metrics = expiring{expired: func() {
			if armed.CompareAndSwap(uint64(id), 0) {
				close(decided)
				<-goOn
			}
		}}
	})
	t.Cleanup(release)
	old := c.leader()
	armed.Store(uint64(old.id))
	c.grant(old, 7, 5)
	must(t, c.run("a put", func() error { return old.put(&pb.PutRequest{Key: []byte("k"), Lease: 7}) }))
	c.until("the lease to be over", func() bool { return closed(decided) })
	l := c.replace(old)
	if ttl, err := c.renew(l, 7); err != nil || ttl != 5 {
		t.Fatalf("renewal at the next leader = %d, %v; want 5, nil", ttl, err)
	}
	release()
	for range 20 { // two seconds in total
		c.advance(100 * time.Millisecond)
		must(t, c.run("a read", func() error { return old.Linearize(context.Background()) }))
		if _, ok := l.cfg.Machine.Leases.Lookup(7); !ok {
			t.Fatal("a deposed leader revoked the lease")
		}
	}
}

// replace makes another member the leader and waits until the old leader has noticed.
func (c *testCluster) replace(old *node) (l *node) {
	c.t.Helper()
	c.cutOff(old.id, true)
	c.leader() // wait for the new leader
	c.cutOff(old.id, false)
	l = c.leader()
	if l == old {
		c.t.Fatal("the old leader leads again")
	}
	return l
}

// TestRemainingTimeOfThePast checks that a deposed leader cannot put a lease's old remaining TTL into the
// log after the next leader has renewed the lease.
func TestRemainingTimeOfThePast(t *testing.T) {
	c := newCluster(t, 3, nil)
	old := c.leader()
	c.grant(old, 7, 60)
	term := old.leader.Term()
	l := c.replace(old)
	if _, err := c.renew(l, 7); err != nil {
		t.Error(err)
	}
	_, err := old.ProposeAsLeader(context.Background(), term, wire.KindLeaseCheckpoint,
		&pb.LeaseCheckpointRequest{Checkpoints: []*pb.LeaseCheckpoint{{ID: 7, Remaining_TTL: 1}}})
	if err == nil {
		t.Error("ProposeAsLeader on a deposed leader succeeded, want an error")
	}
	must(t, c.run("a read", func() error { return l.Linearize(context.Background()) }))
	if in, ok := l.cfg.Machine.Leases.Lookup(7); !ok || in.Remaining != 0 {
		t.Fatalf("Lookup(7) = %+v, %v; want a lease without a checkpointed remaining time", in, ok)
	}
}

// versionMetrics is a metrics implementation with a callback for the cluster version.
type versionMetrics struct {
	noClusterMetrics
	told chan string
}

func (v versionMetrics) ClusterVersion(_, now string) { v.told <- now }

// TestAppliedIsVisible checks that the view has all entries up to the applied index.
func TestAppliedIsVisible(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	decided := make(chan string, 8)
	f := newFixture(t, true, func(c *Config) { c.ClusterMetrics = versionMetrics{told: decided} })
	revision := func() int64 {
		v := f.kv.View()
		defer v.Release()
		return v.Revision()
	}
	await(t, decided, "the cluster version, the last entry that no client asks for")
	must(t, f.put(&pb.PutRequest{Key: []byte("k")}))
	behind := revision() - int64(f.Applied()) // from here on each entry makes one revision
	var wrote atomic.Bool
	done := later(func() error {
		defer wrote.Store(true)
		put := putRequest(t, &pb.PutRequest{Key: []byte("k")})
		for range 20_000 {
			fr, err := caller.Whole(f.Put(caller.Blocking(context.Background()), put))
			if err != nil {
				return err
			}
			fr.Free()
		}
		return nil
	})
	for !wrote.Load() {
		applied := int64(f.Applied())
		if seen := revision(); seen < applied+behind {
			t.Fatalf("at applied index %d the view's revision = %d, want at least %d", applied, seen, applied+behind)
		}
	}
	if err := await(t, done, "the writes"); err != nil && !errors.Is(err, errs.ErrStopped) {
		t.Fatalf("writes: got error %v, want nil or ErrStopped", err)
	}
}
