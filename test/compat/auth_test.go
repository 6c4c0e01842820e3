package compat

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/pem"
	"errors"
	mrand "math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"
)

var (
	rpcAuthEnable     = rpc[pb.AuthEnableRequest, pb.AuthEnableResponse]("/etcdserverpb.Auth/AuthEnable")
	rpcAuthDisable    = rpc[pb.AuthDisableRequest, pb.AuthDisableResponse]("/etcdserverpb.Auth/AuthDisable")
	rpcAuthStatus     = rpc[pb.AuthStatusRequest, pb.AuthStatusResponse]("/etcdserverpb.Auth/AuthStatus")
	rpcAuthenticate   = rpc[pb.AuthenticateRequest, pb.AuthenticateResponse]("/etcdserverpb.Auth/Authenticate")
	rpcUserAdd        = rpc[pb.AuthUserAddRequest, pb.AuthUserAddResponse]("/etcdserverpb.Auth/UserAdd")
	rpcUserGet        = rpc[pb.AuthUserGetRequest, pb.AuthUserGetResponse]("/etcdserverpb.Auth/UserGet")
	rpcUserList       = rpc[pb.AuthUserListRequest, pb.AuthUserListResponse]("/etcdserverpb.Auth/UserList")
	rpcUserDelete     = rpc[pb.AuthUserDeleteRequest, pb.AuthUserDeleteResponse]("/etcdserverpb.Auth/UserDelete")
	rpcChangePassword = rpc[pb.AuthUserChangePasswordRequest, pb.AuthUserChangePasswordResponse](
		"/etcdserverpb.Auth/UserChangePassword",
	)
	rpcGrantRole = rpc[pb.AuthUserGrantRoleRequest, pb.AuthUserGrantRoleResponse](
		"/etcdserverpb.Auth/UserGrantRole",
	)
	rpcRevokeRole = rpc[pb.AuthUserRevokeRoleRequest, pb.AuthUserRevokeRoleResponse](
		"/etcdserverpb.Auth/UserRevokeRole",
	)
	rpcRoleAdd         = rpc[pb.AuthRoleAddRequest, pb.AuthRoleAddResponse]("/etcdserverpb.Auth/RoleAdd")
	rpcRoleGet         = rpc[pb.AuthRoleGetRequest, pb.AuthRoleGetResponse]("/etcdserverpb.Auth/RoleGet")
	rpcRoleList        = rpc[pb.AuthRoleListRequest, pb.AuthRoleListResponse]("/etcdserverpb.Auth/RoleList")
	rpcRoleDelete      = rpc[pb.AuthRoleDeleteRequest, pb.AuthRoleDeleteResponse]("/etcdserverpb.Auth/RoleDelete")
	rpcGrantPermission = rpc[pb.AuthRoleGrantPermissionRequest, pb.AuthRoleGrantPermissionResponse](
		"/etcdserverpb.Auth/RoleGrantPermission",
	)
	rpcRevokePermission = rpc[pb.AuthRoleRevokePermissionRequest, pb.AuthRoleRevokePermissionResponse](
		"/etcdserverpb.Auth/RoleRevokePermission",
	)
)

// opAuth changes and reads users and roles. No user is granted the root role, so authentication stays disabled
// unless another test has enabled it.
func opAuth(r *run, g *gen) error {
	user, guest := pick(g, "ann", "bob", "cy", "cy", "root", ""), pick(g, "ann", "bob", "cy") // root keeps its password
	role := pick(g, "reader", "writer", "writer", "root", "")
	plain := pick(g, "reader", "writer", "none")
	password := pick(g, "secret", "other")
	q := pick(g,
		one{rpcAuthDisable, &pb.AuthDisableRequest{}}, one{rpcAuthStatus, &pb.AuthStatusRequest{}},
		one{rpcAuthenticate, &pb.AuthenticateRequest{Name: user, Password: password}},
		one{rpcUserAdd, &pb.AuthUserAddRequest{Name: user, Password: password}},
		one{rpcUserAdd, &pb.AuthUserAddRequest{Name: guest, Options: &authpb.UserAddOptions{NoPassword: g.chance(2)}}},
		one{rpcUserAdd, &pb.AuthUserAddRequest{Name: user, Password: strings.Repeat("x", 73)}},
		one{rpcUserGet, &pb.AuthUserGetRequest{Name: user}}, one{rpcUserList, &pb.AuthUserListRequest{}},
		one{rpcUserDelete, &pb.AuthUserDeleteRequest{Name: user}},
		one{rpcChangePassword, &pb.AuthUserChangePasswordRequest{Name: user, Password: password}},
		one{rpcChangePassword, &pb.AuthUserChangePasswordRequest{Name: guest, HashedPassword: pick(g, "", "?", "aGFzaA==")}},
		one{rpcGrantRole, &pb.AuthUserGrantRoleRequest{User: user, Role: plain}},
		one{rpcGrantRole, &pb.AuthUserGrantRoleRequest{User: user, Role: plain}},
		one{rpcRevokeRole, &pb.AuthUserRevokeRoleRequest{Name: user, Role: role}},
		one{rpcRoleAdd, &pb.AuthRoleAddRequest{Name: role}}, one{rpcRoleAdd, &pb.AuthRoleAddRequest{Name: role}},
		one{rpcRoleGet, &pb.AuthRoleGetRequest{Role: role}}, one{rpcRoleList, &pb.AuthRoleListRequest{}},
		one{rpcRoleDelete, &pb.AuthRoleDeleteRequest{Role: role}},
		one{rpcGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: g.permission()}},
		one{rpcGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: g.permission()}},
		one{rpcGrantPermission, &pb.AuthRoleGrantPermissionRequest{Name: role, Perm: g.permission()}},
		one{rpcRevokePermission, &pb.AuthRoleRevokePermissionRequest{Role: role, Key: g.key(), RangeEnd: g.rangeEnd()}},
	)
	_, err := r.must(q.m, q.request)
	return err
}

func (g *gen) permission() *authpb.Permission {
	if g.chance(30) {
		return nil
	}
	p := &authpb.Permission{
		PermType: pick(g, authpb.Permission_READ, authpb.Permission_WRITE, authpb.Permission_READWRITE),
		Key:      g.key(),
		RangeEnd: g.rangeEnd(),
	}
	if g.chance(40) {
		p.PermType = 7
	}
	return p
}

// TestAuth sends requests of several users to both servers while authentication is on, with each
// kind of token. Meanwhile the users and their permissions change.
func TestAuth(t *testing.T) {
	t.Parallel()
	for kind, token := range map[string]string{"simple": "simple", "jwt": jwtOption(t)} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			a := &authRun{
				run:    newRunWith(t, func(o *serverOptions) { o.authToken, o.bcryptCost = token, 4 }),
				tokens: map[string][2]string{},
			}
			defer a.close()
			a.kinds = newTally()
			seed := firstSeed(t)
			for least, deadline := seed+5, time.Now().Add(runTime(t)/4); seed < least || time.Now().Before(deadline); seed++ {
				if err := a.play(seed); err != nil {
					t.Fatalf("seed %d: %v\n    %s", seed, err, strings.Join(a.trace[max(0, len(a.trace)-12):], "\n    "))
				}
			}
			t.Logf("%d requests to each server\n%s", a.requests, a.kinds.table())
		})
	}
}

// jwtOption generates a key and returns an --auth-token value that both servers can use.
func jwtOption(t *testing.T) string {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	name := filepath.Join(t.TempDir(), "key.pem")
	text := pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)})
	must(t, os.WriteFile(name, text, 0o600))
	return "jwt,sign-method=RS256,priv-key=" + name
}

// authRun is a pair of servers together with the users' tokens.
type authRun struct {
	*run
	tokens map[string][2]string
}

// play runs one sequence. It enables authentication at the start, and compares everything at
// the end.
func (a *authRun) play(seed uint64) error {
	a.trace = nil
	if err := a.begin(); err != nil {
		return err
	}
	if err := a.prepare(); err != nil {
		return err
	}
	for i := range 80 {
		g := &gen{Rand: mrand.New(mrand.NewPCG(seed, uint64(i))), r: a.run}
		who := pick(g, "root", "root", "root", "ann", "ann", "bob", "bob", "cy", "cy", "", "stranger")
		a.become(who)
		if err := a.perform(g); err != nil {
			return err
		}
	}
	if err := a.begin(); err != nil { // also renews the token of root
		return err
	}
	return a.compareState()
}

// become sets the user that sends subsequent requests. A user who never logged in has an invalid token.
func (a *authRun) become(who string) {
	tokens, ok := a.tokens[who]
	if !ok && who != "" {
		tokens = [2]string{"nonsense", "nonsense"}
	}
	a.notef("as %q", who)
	for i, s := range a.sides {
		s.token = tokens[i]
	}
}

// begin enables authentication, if it is off, and logs in as root.
func (a *authRun) begin() error {
	a.become("")
	for _, q := range []one{
		{rpcUserAdd, &pb.AuthUserAddRequest{Name: "root", Password: "secret"}},
		{rpcGrantRole, &pb.AuthUserGrantRoleRequest{User: "root", Role: "root"}},
		{rpcAuthEnable, &pb.AuthEnableRequest{}},
	} {
		if _, err := a.must(q.m, q.request); err != nil {
			return err
		}
	}
	for _, password := range []string{"secret", "other"} {
		if err := a.login("root", password); err != nil {
			return err
		}
	}
	a.become("root")
	return nil
}

// prepare creates users and permissions for the next requests, if they are missing.
func (a *authRun) prepare() error {
	grant := func(role, key, end string, typ authpb.Permission_Type) one {
		return one{
			rpcGrantPermission,
			&pb.AuthRoleGrantPermissionRequest{
				Name: role,
				Perm: &authpb.Permission{PermType: typ, Key: []byte(key), RangeEnd: []byte(end)},
			},
		}
	}
	all := []one{
		{rpcRoleAdd, &pb.AuthRoleAddRequest{Name: "reader"}}, {rpcRoleAdd, &pb.AuthRoleAddRequest{Name: "writer"}},
		grant("reader", "a", "e", authpb.Permission_READ), grant("reader", "g", "\x00", authpb.Permission_READ),
		grant("writer", "a", "c", authpb.Permission_READWRITE), grant("writer", "h", "", authpb.Permission_WRITE),
	}
	for name, role := range map[string]string{"ann": "reader", "bob": "writer"} {
		all = append(all, one{rpcUserAdd, &pb.AuthUserAddRequest{Name: name, Password: "secret"}},
			one{rpcGrantRole, &pb.AuthUserGrantRoleRequest{User: name, Role: role}})
	}
	for _, q := range all {
		if _, err := a.must(q.m, q.request); err != nil {
			return err
		}
	}
	for _, name := range []string{"root", "ann", "bob"} {
		if err := a.login(name, "secret"); err != nil {
			return err
		}
	}
	return nil
}

// login logs a user in to both servers and stores both tokens, because each server issues its own.
func (a *authRun) login(name, password string) error {
	q := &pb.AuthenticateRequest{Name: name, Password: password}
	body, err := proto.Marshal(q)
	if err != nil {
		return err
	}
	var out [2]response
	var tokens [2]string
	a.each(func(i int, s *side) {
		got, err := call(context.Background(), s.conn, rpcAuthenticate.path, body)
		var r pb.AuthenticateResponse
		if err == nil && proto.Unmarshal(got, &r) == nil {
			tokens[i] = r.Token
		}
		out[i] = interpret(rpcAuthenticate, got, err)
	})
	a.requests++
	a.note(rpcAuthenticate, messageText(q), out)
	if tokens[0] != "" {
		a.tokens[name] = tokens
	}
	return a.equal(rpcAuthenticate.path, out)
}

func (a *authRun) perform(g *gen) error {
	ask := func(m method, q proto.Message) func(*run, *gen) error {
		return func(r *run, _ *gen) error { _, err := r.must(m, q); return err }
	}
	kinds := []operation{
		{"auth", 200, opAuth}, {"range", 100, opRange}, {"range stream", 20, opRangeStream}, {"put", 120, opPut},
		{"delete", 50, opDelete}, {"txn", 120, opTxn}, {"expensive txn", 2, opExpensiveTxn},
		{"grant", 25, opGrant}, {"revoke", 20, opRevoke},
		{"keep alive", 15, opKeepAlive}, {"time to live", 20, opTimeToLive}, {"leases", 15, opLeases},
		{"members", 10, opMemberList}, {"status", 10, opStatus}, {"alarm", 10, opAlarm},
		{"login", 80, func(*run, *gen) error {
			return a.login(pick(g, "ann", "bob", "cy", "root", "none"), pick(g, "secret", "secret", "other", ""))
		}},
		{"make root", 3, ask(rpcGrantRole, &pb.AuthUserGrantRoleRequest{User: "ann", Role: "root"})},
		{"hash", 10, ask(rpcHashKV, &pb.HashKVRequest{})},
		{"defragment", 2, ask(rpcDefragment, &pb.DefragmentRequest{})},
		{"member", 5, ask(rpcMemberRemove, &pb.MemberRemoveRequest{ID: 12345})},
		{"old compaction", 5, ask(rpcCompact, &pb.CompactionRequest{Revision: 1 << 40})},
		{"watch", 60, func(r *run, g *gen) error { return a.watch(g) }},
	}
	total := 0
	for _, kind := range kinds {
		total += kind.weight
	}
	n := g.IntN(total)
	for _, kind := range kinds {
		n -= kind.weight
		if n < 0 {
			return kind.do(a.run, g)
		}
	}
	return errors.New("the sum of the weights is wrong")
}

// watch compares the first response of a stream.
func (a *authRun) watch(g *gen) error {
	q := &pb.WatchCreateRequest{Key: g.key(), RangeEnd: g.rangeEnd(), StartRevision: pick[int64](g, 0, 0, 0, -1)}
	body, err := proto.Marshal(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: q}})
	if err != nil {
		return err
	}
	var out [2]response
	a.each(func(i int, s *side) {
		ctx, cancel := context.WithTimeout(context.Background(), callLimit)
		defer cancel()
		var got []byte
		stream, err := openStream(ctx, s.conn, rpcWatch.path)
		if err == nil {
			err = stream.SendMsg(body)
		}
		if err == nil {
			err = stream.RecvMsg(&got)
		}
		out[i] = interpret(rpcWatch, got, err)
	})
	a.requests++
	a.note(rpcWatch, messageText(q), out)
	return a.equal("watch create", out)
}
