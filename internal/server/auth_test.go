package server

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/errs"
	"keelson/internal/base/wire"
	"keelson/internal/server/authsvc"
	"keelson/internal/server/caller"
	"keelson/internal/state/auth"
	"keelson/internal/testing/fakeclock"
)

// withUsers configures a server with simple tokens and fast password hashes.
func withUsers(t *testing.T, c *Config) {
	t.Helper()
	var err error
	c.Logins.BcryptCost = 4
	c.Tokens, err = auth.NewTokens(
		auth.TokenConfig{Kind: "simple", Now: c.Clock.(*fakeclock.Clock).Now, Secret: rand.Reader},
	)
	must(t, err)
}

// enableAuth enables authentication. It creates root, and ann with permissions for "ann/...".
func enableAuth(t *testing.T, s *Server) {
	t.Helper()
	ask := func(kind wire.Kind, m proto.Message) {
		t.Helper()
		_, _, err := s.Users.AuthRequest(context.Background(), kind, m)
		must(t, err)
	}
	ask(wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: "root", Password: "r"})
	ask(wire.KindAuthUserGrantRole, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"})
	ask(wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: "ann", Password: "a"})
	ask(wire.KindAuthRoleAdd, &pb.AuthRoleAddRequest{Name: "own"})
	ask(wire.KindAuthRoleGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: "own",
		Perm: &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte("ann/"), RangeEnd: []byte("ann0")}})
	ask(wire.KindAuthUserGrantRole, &pb.AuthUserGrantRoleRequest{User: "ann", Role: "own"})
	ask(wire.KindAuthEnable, &pb.AuthEnableRequest{})
}

func login(t *testing.T, s *Server, name, password string) (token string) {
	t.Helper()
	r, err := s.Users.Authenticate(context.Background(), &pb.AuthenticateRequest{Name: name, Password: password})
	must(t, err)
	return r.Token
}

func withMeta(pairs ...string) context.Context {
	return metadata.NewIncomingContext(context.Background(), metadata.Pairs(pairs...))
}

// toldAs returns a Completion for a client that sends the given token.
func toldAs(token string) *told {
	c := newTold()
	c.Client = caller.FromContext(withMeta("token", token))
	return c
}

func wantErr(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got error %v, want %v", what, err, want)
	}
}

// TestPermissionsOnEveryWay checks that asynchronous, immediate and blocking requests have the same
// permissions.
func TestPermissionsOnEveryWay(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	ann, root := login(t, f.Server, "ann", "a"), login(t, f.Server, "root", "r")
	for _, row := range []struct {
		token, key string
		want       error
	}{
		{ann, "ann/1", nil}, {ann, "bob/1", errs.ErrPermissionDenied}, {root, "bob/1", nil},
		{"x.1", "ann/1", errs.ErrInvalidAuthToken}, {"Bearer " + ann, "ann/1", nil},
	} {
		what := row.key + " with " + row.token
		ctx := withMeta("authorization", row.token)
		p := &pb.PutRequest{Key: []byte(row.key)}
		_, err := caller.Whole(f.Put(caller.Blocking(ctx), putRequest(t, p)))
		wantErr(t, "put "+what, err, row.want)
		c := toldAs(row.token)
		if _, err = start(f.Put, putRequest(t, p), c); err == nil {
			f.Submit()
			err = c.once(t).err
		}
		wantErr(t, "async put "+what, err, row.want)

		r := rangeRequest(t, &pb.RangeRequest{Key: []byte(row.key)})
		_, err = caller.Whole(f.Reads.Range(caller.Blocking(ctx), r))
		wantErr(t, "range "+what, err, row.want)
		_, ok, err := inline(f.Reads.Range, r, toldAs(row.token))
		wantErr(t, "range at once "+what, err, row.want)
		if !ok {
			t.Errorf("range %s was declined, want it served at once", what)
		}
		err = f.Reads.RangeStream(ctx, r, func(s caller.RangeSource) error { s.Close(); return nil })
		wantErr(t, "stream "+what, err, row.want)

		x := txnRequest(t, &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte(row.key)}}})
		_, err = caller.Whole(f.Txn(caller.Blocking(ctx), x))
		wantErr(t, "txn "+what, err, row.want)
		_, _, err = inline(f.Txn, x, toldAs(row.token))
		wantErr(t, "txn at once "+what, err, row.want)
	}
	if _, err := caller.Whole(
		f.Put(caller.Blocking(context.Background()), putRequest(t, &pb.PutRequest{Key: []byte("ann/1")})),
	); !errors.Is(
		err,
		errs.ErrUserEmpty,
	) {
		t.Errorf("Put without a user: got error %v, want %v", err, errs.ErrUserEmpty)
	}
	must(t, f.Read(context.Background(), true)) // as the health page does
}

// TestWhoMayWhat checks the permissions of requests that are not about keys.
func TestWhoMayWhat(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	ann, root := withMeta("token", login(t, f.Server, "ann", "a")), withMeta("token", login(t, f.Server, "root", "r"))
	grant := func(ctx context.Context, id base.LeaseID) error {
		_, err := f.leaseGrant(ctx, &wire.LeaseGrantRequest{ID: id, TTL: 60})
		return err
	}
	must(t, grant(root, 7))
	_, err := caller.Whole(f.Put(caller.Blocking(root), putRequest(t, &pb.PutRequest{Key: []byte("bob/1"), Lease: 7})))
	must(t, err)
	one := func(_ any, err error) error { return err }
	for _, row := range []struct {
		what        string
		call        func(ctx context.Context) error
		noUser, ann error
	}{
		{"grant", func(ctx context.Context) error { return grant(ctx, 0) }, errs.ErrUserEmpty, nil},
		{
			"renew",
			func(ctx context.Context) error { return one(f.Leases.LeaseRenew(ctx, 7)) },
			errs.ErrUserEmpty,
			errs.ErrPermissionDenied,
		},
		{
			"renew nothing",
			func(ctx context.Context) error { return one(f.Leases.LeaseRenew(ctx, 8)) },
			errs.ErrUserEmpty,
			errs.ErrLeaseNotFound,
		},
		{"time to live", func(ctx context.Context) error {
			return one(f.Leases.LeaseTimeToLive(ctx, &wire.LeaseTimeToLiveRequest{ID: 7}))
		}, errs.ErrUserEmpty, nil},
		{"its keys", func(ctx context.Context) error {
			return one(f.Leases.LeaseTimeToLive(ctx, &wire.LeaseTimeToLiveRequest{ID: 7, Keys: true}))
		}, errs.ErrUserEmpty, errs.ErrPermissionDenied},
		{
			"leases",
			func(ctx context.Context) error { return one(f.Leases.LeaseLeases(ctx)) },
			errs.ErrUserEmpty,
			errs.ErrPermissionDenied,
		},
		{"status", func(ctx context.Context) error { return one(f.Maintenance.Status(ctx, nil)) }, errs.ErrUserEmpty, nil},
		{
			"members",
			func(ctx context.Context) error { return one(f.Cluster.MemberList(ctx, &pb.MemberListRequest{})) },
			errs.ErrUserEmpty,
			nil,
		},
		{
			"alarms",
			func(ctx context.Context) error { return one(f.Maintenance.Alarm(ctx, &pb.AlarmRequest{})) },
			errs.ErrUserEmpty,
			nil,
		},
		{"disarm", func(ctx context.Context) error {
			return one(f.Maintenance.Alarm(ctx, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE}))
		}, errs.ErrUserEmpty, errs.ErrPermissionDenied},
		{
			"hash",
			func(ctx context.Context) error { return one(f.Maintenance.HashKV(ctx, &pb.HashKVRequest{})) },
			errs.ErrUserEmpty,
			errs.ErrPermissionDenied,
		},
		{"remove a member", func(ctx context.Context) error {
			return one(f.Cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: ownID + 1}))
		}, errs.ErrUserEmpty, errs.ErrPermissionDenied},
		{"promote", func(ctx context.Context) error {
			return one(f.Cluster.MemberPromote(ctx, &pb.MemberPromoteRequest{ID: ownID + 1}))
		}, errs.ErrUserEmpty, errs.ErrPermissionDenied},
		{"snapshot", func(ctx context.Context) error {
			return f.Maintenance.Snapshot(ctx, nil, func(*pb.SnapshotResponse) error { return nil })
		}, errs.ErrUserEmpty, errs.ErrPermissionDenied},
		{
			"defragment",
			func(ctx context.Context) error { return one(f.Maintenance.Defragment(ctx, nil)) },
			errs.ErrUserEmpty,
			errs.ErrPermissionDenied,
		},
		{"downgrade", func(ctx context.Context) error {
			return one(f.Versions.Downgrade(ctx, &pb.DowngradeRequest{Action: pb.DowngradeRequest_CANCEL}))
		}, errs.ErrUserEmpty, errs.ErrPermissionDenied},
		{"compact", func(ctx context.Context) error {
			var r wire.CompactionRequest
			must(t, r.UnmarshalWire([]byte{1 << 3, 2}))
			return one(f.Compact(ctx, &r))
		}, errs.ErrUserEmpty, errs.ErrPermissionDenied},
		{"revoke", func(ctx context.Context) error {
			return one(f.leaseRevoke(ctx, &wire.LeaseRevokeRequest{ID: 7}))
		}, errs.ErrUserEmpty, errs.ErrPermissionDenied},
	} {
		wantErr(t, row.what+" without a user", row.call(context.Background()), row.noUser)
		wantErr(t, row.what+" by ann", row.call(ann), row.ann)
		if err := row.call(root); errors.Is(err, errs.ErrPermissionDenied) || errors.Is(err, errs.ErrUserEmpty) {
			t.Errorf("%s by root: got error %v, want it permitted", row.what, err)
		}
	}
	if got := f.Callers().WatchRejection(
		ann,
		base.KeyRange{Key: []byte("bob/")},
	); got != "rpc error: code = PermissionDenied desc = etcdserver: permission denied" {
		t.Errorf("ann's watch of bob's keys: got rejection %q, want permission denied", got)
	}
	if got := f.Callers().WatchRejection(
		context.Background(),
		base.KeyRange{},
	); got != "rpc error: code = InvalidArgument desc = etcdserver: user name is empty" {
		t.Errorf("watch without a user: got rejection %q, want \"user name is empty\"", got)
	}
	if got, ok := f.Callers().WatchRejectionNow(
		caller.FromContext(ann),
		base.KeyRange{Key: []byte("ann/"), End: []byte("ann0")},
	); got != "" ||
		!ok {
		t.Errorf("WatchRejectionNow for ann's own keys = %q, %v; want \"\", true", got, ok)
	}
}

// TestWhoReadsALease checks that a user that may only read the keys of a lease can neither renew nor revoke
// it.
func TestWhoReadsALease(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	root := withMeta("token", login(t, f.Server, "root", "r"))
	_, _, err := f.Users.AuthRequest(
		root,
		wire.KindAuthRoleGrantPermission,
		&pb.AuthRoleGrantPermissionRequest{Name: "own",
			Perm: &authpb.Permission{PermType: authpb.READ, Key: []byte("bob/1")}},
	)
	must(t, err)
	_, err = f.leaseGrant(root, &wire.LeaseGrantRequest{ID: 7, TTL: 60})
	must(t, err)
	_, err = caller.Whole(f.Put(caller.Blocking(root), putRequest(t, &pb.PutRequest{Key: []byte("bob/1"), Lease: 7})))
	must(t, err)
	ann := withMeta("token", login(t, f.Server, "ann", "a"))
	_, err = f.Leases.LeaseTimeToLive(ann, &wire.LeaseTimeToLiveRequest{ID: 7, Keys: true})
	must(t, err)
	_, err = f.Leases.LeaseRenew(ann, 7)
	wantErr(t, "renew", err, errs.ErrPermissionDenied)
	_, err = f.leaseRevoke(ann, &wire.LeaseRevokeRequest{ID: 7})
	wantErr(t, "revoke", err, errs.ErrPermissionDenied)
}

// TestLeaseEndsUnderAuth checks that the leader revokes expired leases as root.
func TestLeaseEndsUnderAuth(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	root := withMeta("token", login(t, f.Server, "root", "r"))
	_, err := f.leaseGrant(root, &wire.LeaseGrantRequest{ID: 7, TTL: 2})
	must(t, err)
	_, err = caller.Whole(f.Put(caller.Blocking(root), putRequest(t, &pb.PutRequest{Key: []byte("k"), Lease: 7})))
	must(t, err)
	gone, _ := f.cfg.Machine.Leases.Gone(7)
	advanceUntil(f, 500*time.Millisecond, gone, "the lease to end")
}

// TestTokenEnds checks that each use of a simple token extends its lifetime, and that an unused token expires.
func TestTokenEnds(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	ann := withMeta("token", login(t, f.Server, "ann", "a"))
	for range 3 {
		f.clock.Advance(4 * time.Minute)
		must(t, f.callers.CheckKnown(ann))
	}
	f.clock.Advance(6 * time.Minute)
	wantErr(t, "after six minutes", f.callers.CheckKnown(ann), errs.ErrInvalidAuthToken)
}

// TestCommonName checks that the verified certificate identifies the user if there is no token. Requests from the
// gateway are an exception, because they carry the gateway's certificate.
func TestCommonName(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c); c.ClientCertAuth = true })
	enableAuth(t, f.Server)
	as := func(name string, pairs ...string) context.Context {
		info := credentials.TLSInfo{State: tls.ConnectionState{
			VerifiedChains: [][]*x509.Certificate{{{Subject: pkix.Name{CommonName: name}}}}}}
		return peer.NewContext(withMeta(pairs...), &peer.Peer{AuthInfo: info})
	}
	put := func(ctx context.Context) error {
		_, err := caller.Whole(f.Put(caller.Blocking(ctx), putRequest(t, &pb.PutRequest{Key: []byte("ann/1")})))
		return err
	}
	wantErr(t, "ann", put(as("ann")), nil)
	wantErr(t, "bob", put(as("bob")), errs.ErrPermissionDenied)
	wantErr(t, "the gateway", put(as("ann", caller.MetaGateway, "*/*")), errs.ErrUserEmpty)
	wantErr(t, "a token counts more", put(as("ann", "token", "nonsense")), errs.ErrInvalidAuthToken)
	wantErr(t, "without a common name", f.callers.CheckKnown(as("")), nil)
	wantErr(t, "but not root", f.callers.CheckRoot(as("")), errs.ErrUserEmpty)
	f.callers.Certificates = false
	wantErr(t, "without the flag", put(as("ann")), errs.ErrUserEmpty)
}

// TestTokenIsAhead checks that a request with an unknown token waits if the token's login may be in the log but not
// applied yet. Otherwise the token is invalid.
func TestTokenIsAhead(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	token := fmt.Sprintf("abcdefghijklmnop.%d", f.Applied()) // the index of the next entry
	for what, err := range map[string]error{
		"put": func() error {
			_, err := start(f.Put, putRequest(t, &pb.PutRequest{Key: []byte("k")}), toldAs(token))
			return err
		}(),
		"grant": func() error {
			_, err := start(f.LeaseGrant, &wire.LeaseGrantRequest{TTL: 5}, toldAs(token))
			return err
		}(),
	} {
		wantErr(t, what, err, caller.ErrWouldBlock)
	}
	r := rangeRequest(t, &pb.RangeRequest{Key: []byte("k")})
	if _, ok, _ := inline(f.Reads.Range, r, toldAs(token)); ok {
		t.Error("a read was served inline")
	}
	if _, ok := f.Callers().WatchRejectionNow(toldAs(token), base.KeyRange{}); ok {
		t.Error("a watch was checked inline")
	}
	_, err := caller.Whole(f.Reads.Range(caller.Blocking(withMeta("token", token)), r))
	wantErr(t, "an unknown token", err, errs.ErrInvalidAuthToken)
}

// TestTokensOfMembers checks that all members know a token after a login on one member. A member that
// lags waits until it has applied the login. Tokens from logins before startup are invalid.
func TestTokensOfMembers(t *testing.T) {
	c := newCluster(t, 3, func(_ base.MemberID, cfg *Config) { withUsers(t, cfg) })
	l := c.leader()
	result(c, "users", later(func() error { enableAuth(t, l.Server); return nil }))
	token := ""
	result(c, "a login", later(func() error { token = login(t, l.Server, "ann", "a"); return nil }))
	for _, nd := range c.all() {
		must(t, result(c, "a read", later(func() error {
			_, err := caller.Whole(nd.Reads.Range(caller.Blocking(withMeta("token", token)),
				rangeRequest(t, &pb.RangeRequest{Key: []byte("ann/1")})))
			return err
		})))
	}
	tokens := l.cfg.Tokens
	tokens.ForgetAll()
	restarted := l.usersConfig()
	restarted.Recovered, restarted.RecoveredTerm = l.Applied()+1, l.rep.State().Term
	must(t, l.OnApply(t.Context(), func() { l.Users = authsvc.New(restarted) }))
	result(c, "another login", later(func() error { token = login(t, l.Server, "ann", "a"); return nil }))
	if _, ok := tokens.Identify(token, 1); ok {
		t.Error("a login from before startup produced a valid token")
	}
}

// TestAuthIsEnabledWhileReading checks that a read that was admitted without a user sees nothing that was written
// after authentication was enabled.
func TestAuthIsEnabledWhileReading(t *testing.T) {
	f := newRoundsFixture(t, func(c *Config) { withUsers(t, c) })
	c := turningClient{told: newTold(), late: func() { enableAuth(t, f.Server) }}
	_, err := start(f.Reads.Range, rangeRequest(t, &pb.RangeRequest{Key: []byte("k")}), c)
	must(t, err)
	wantErr(t, "the read", c.once(t).err, errs.ErrAuthOldRevision)
}

// TestRightsComeBack checks that after permissions are granted again, a member that has not applied the grant
// yet does not reject the client on any read path.
func TestRightsComeBack(t *testing.T) {
	c := newCluster(t, 3, func(_ base.MemberID, cfg *Config) { withUsers(t, cfg) })
	l := c.leader()
	ask := func(kind wire.Kind, m proto.Message) {
		t.Helper()
		must(t, c.run("a change of rights", func() error {
			_, _, err := l.Users.AuthRequest(caller.AsRoot(context.Background()), kind, m)
			return err
		}))
	}
	result(c, "users", later(func() error { enableAuth(t, l.Server); return nil }))
	ask(wire.KindAuthUserRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: "ann", Role: "own"})
	token := ""
	result(c, "a login", later(func() error { token = login(t, l.Server, "ann", "a"); return nil }))
	behind := c.others(l)[0]
	c.until("the other member to know all this", func() bool { return behind.Applied() == l.Applied() })
	c.cutOff(behind.id, true)
	ask(wire.KindAuthUserGrantRole, &pb.AuthUserGrantRoleRequest{User: "ann", Role: "own"})

	get := rangeRequest(t, &pb.RangeRequest{Key: []byte("ann/1")})
	async := toldAs(token)
	_, err := start(behind.Reads.Range, get, async)
	if errors.Is(err, caller.ErrWouldBlock) {
		blocking := later(func() error {
			_, err := caller.Whole(behind.Reads.Range(caller.Blocking(withMeta("token", token)), get))
			return err
		})
		c.cutOff(behind.id, false)
		must(t, result(c, "a read", blocking))
		return
	}
	must(t, err)
	c.cutOff(behind.id, false)
	must(t, result(c, "an asynchronous read", async.got).err)
}

// TestRejectedCallersCostNothing checks that a request without permission gets the same error as if it were
// applied, but is not proposed.
func TestRejectedCallersCostNothing(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	ann := login(t, f.Server, "ann", "a")
	f.until(
		0,
		"the cluster's version, which is written on its own",
		func() bool { return f.cfg.Machine.Members.Version() != "" },
	)
	before := f.rep.Committed()
	put := putRequest(t, &pb.PutRequest{Key: []byte("bob/1"), Value: make([]byte, 100<<10)})
	txn := txnRequest(t, &pb.TxnRequest{Success: []*pb.RequestOp{putOp("bob/1")}})
	for _, row := range []struct {
		who  string
		ctx  context.Context
		want error
	}{
		{"no user", context.Background(), errs.ErrUserEmpty},
		{"an unknown token", withMeta("token", "x.1"), errs.ErrInvalidAuthToken},
		{"ann", withMeta("token", ann), errs.ErrPermissionDenied},
	} {
		_, err := caller.Whole(f.Put(caller.Blocking(row.ctx), put))
		wantErr(t, row.who+" puts", err, row.want)
		_, err = caller.Whole(f.Txn(caller.Blocking(row.ctx), txn))
		wantErr(t, row.who+" runs a transaction", err, row.want)
		_, err = caller.Whole(f.DeleteRange(caller.Blocking(row.ctx),
			&wire.DeleteRangeRequest{Raw: []byte("\x0a\x01b"), Key: []byte("b")}))
		wantErr(t, row.who+" deletes", err, row.want)
		_, _, err = f.Users.AuthRequest(row.ctx, wire.KindAuthRoleAdd, &pb.AuthRoleAddRequest{Name: "r"})
		wantErr(t, row.who+" adds a role", err, row.want)
		c := newTold()
		c.Client = caller.FromContext(row.ctx)
		_, err = start(f.Put, put, c)
		wantErr(t, row.who+" begins a put", err, row.want)
	}
	if n := f.rep.Committed() - before; n != 0 {
		t.Errorf("rejected callers wrote %d log entries, want 0", n)
	}
	if _, err := caller.Whole(
		f.Put(caller.Blocking(withMeta("token", ann)), putRequest(t, &pb.PutRequest{Key: []byte("ann/1")})),
	); err != nil {
		t.Errorf("ann's Put of her own key: got error %v, want nil", err)
	}
}

// TestOpenPeerPortIsWarnedOf checks that the warning about an open peer port is logged when authentication is
// enabled, and at no other time.
func TestOpenPeerPortIsWarnedOf(t *testing.T) {
	const start = "authentication does not protect the peer port"
	for _, urls := range [][]string{nil, {"http://10.0.0.1:2380"}} {
		f, lines := observed(t, func(c *Config) {
			withUsers(t, c)
			c.Logins.OpenPeerURLs = urls
		})
		warnings := func() (n int) {
			for _, l := range lines.All() {
				if strings.HasPrefix(l.Message, start) {
					n++
				}
			}
			return n
		}
		if n := warnings(); n != 0 {
			t.Errorf("got %d warnings with authentication disabled, want 0", n)
		}
		enableAuth(t, f.Server)
		if n := warnings(); n != len(urls) {
			t.Errorf("peer URLs %v: got %d warnings, want %d", urls, n, len(urls))
		}
	}
}

// TestStrangersWriteLittle checks that a client without permissions cannot fill the raft log.
func TestStrangersWriteLittle(t *testing.T) {
	f := newFixture(t, true, func(c *Config) { withUsers(t, c) })
	enableAuth(t, f.Server)
	nobody, ann := context.Background(), withMeta("token", login(t, f.Server, "ann", "a"))
	long := strings.Repeat("x", f.cfg.MaxRequestBytes/2)
	pad := func(m proto.Message, text string) proto.Message {
		m.ProtoReflect().SetUnknown(protowire.AppendString(protowire.AppendTag(nil, 99, protowire.BytesType), text))
		return m
	}
	nested := func() *pb.TxnRequest {
		return &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{}}}}}
	}
	for i, row := range []struct {
		ctx  context.Context
		kind wire.Kind
		m    proto.Message
		want error
	}{
		{nobody, wire.KindAuthStatus, pad(&pb.AuthStatusRequest{}, long), nil},
		{nobody, wire.KindAuthStatus, pad(&pb.AuthStatusRequest{}, long+long+"x"), errs.ErrRequestTooLarge},
		{nobody, wire.KindAuthUserGet, &pb.AuthUserGetRequest{Name: long}, errs.ErrUserEmpty},
		{nobody, wire.KindAuthUserGet, pad(&pb.AuthUserGetRequest{}, long), errs.ErrUserNotFound},
		{nobody, wire.KindAuthRoleGet, &pb.AuthRoleGetRequest{Role: long}, errs.ErrUserEmpty},
		{ann, wire.KindAuthUserGet, &pb.AuthUserGetRequest{Name: long}, errs.ErrPermissionDenied},
		{ann, wire.KindAuthUserGet, pad(&pb.AuthUserGetRequest{Name: "ann"}, long), nil},
		{ann, wire.KindAuthRoleGet, &pb.AuthRoleGetRequest{Role: long}, errs.ErrPermissionDenied},
		{ann, wire.KindAuthRoleGet, pad(&pb.AuthRoleGetRequest{Role: "own"}, long), nil},
		{ann, wire.KindAlarm, pad(&pb.AlarmRequest{}, long), nil},
		{nobody, wire.KindTxn, nested(), nil},
		{nobody, wire.KindTxn, pad(nested(), long), errs.ErrUserEmpty},
	} {
		f.largest.now.Store(0)
		var err error
		if r, ok := row.m.(*pb.TxnRequest); ok {
			_, err = caller.Whole(f.Txn(caller.Blocking(row.ctx), txnRequest(t, r)))
		} else {
			_, err = f.Propose(row.ctx, row.kind, row.m)
		}
		wantErr(t, fmt.Sprint("row ", i), err, row.want)
		if n := f.largest.now.Load(); n > 1024 {
			t.Errorf("row %d: the largest proposal has %d bytes, want at most 1024", i, n)
		}
	}
}
