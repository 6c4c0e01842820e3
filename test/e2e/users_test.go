package e2e

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc/metadata"
)

// TestUsers tests users and their permissions in a cluster, including after restarts, a snapshot
// transfer to another member, and a restore.
func TestUsers(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	buildTools(t)
	playScript(t, "users.txt")
}

// withPassword returns a client that logs in with a password.
func (m *member) withPassword(name, password string) *clientv3.Client {
	m.t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{m.clientURL()}, Logger: zap.NewNop(), DialTimeout: patience,
		Username: name, Password: password})
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { c.Close() })
	return c
}

// enableAuth adds the users "root" and "ann", and enables authentication. User ann may read and write keys
// below "ann/".
func enableAuth(t *testing.T, c *clientv3.Client) {
	t.Helper()
	ctx := testContext(t)
	must(c.UserAdd(ctx, "root", "r"))(t)
	must(c.UserGrantRole(ctx, "root", "root"))(t)
	must(c.UserAdd(ctx, "ann", "a"))(t)
	must(c.RoleAdd(ctx, "own"))(t)
	must(c.RoleGrantPermission(ctx, "own", "ann/", "ann0", clientv3.PermissionType(clientv3.PermReadWrite)))(t)
	must(c.UserGrantRole(ctx, "ann", "own"))(t)
	must(c.AuthEnable(ctx))(t)
}

// TestUsersOfClientv3 tests the Go client with simple tokens while permissions change.
func TestUsersOfClientv3(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t, "--bcrypt-cost=4")
	enableAuth(t, m.client())
	ctx, ann, root := testContext(t), m.withPassword("ann", "a"), m.withPassword("root", "r")
	denied := func(what string, err error) {
		t.Helper()
		if !errors.Is(err, rpctypes.ErrPermissionDenied) {
			t.Errorf("%s: %v, want %v", what, err, rpctypes.ErrPermissionDenied)
		}
	}
	watch := ann.Watch(ctx, "ann/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	if r := <-watch; !r.Created || r.Err() != nil {
		t.Fatalf("ann's first watch response = %+v, %v; want Created", r, r.Err())
	}
	must(ann.Put(ctx, "ann/1", "v"))(t)
	if r := <-watch; len(r.Events) != 1 {
		t.Fatalf("ann's watch response = %+v, want one event", r)
	}
	for r := range ann.Watch(ctx, "bob/") {
		if !r.Canceled || !strings.Contains(r.Err().Error(), "permission denied") {
			t.Errorf("ann's watch of bob/ = %+v, %v; want it canceled with \"permission denied\"", r, r.Err())
		}
	}
	_, err := ann.Txn(ctx).Then(clientv3.OpPut("ann/1", "w")).Else(clientv3.OpGet("bob/1")).Commit()
	denied("a transaction that reads other keys", err)

	// If a lease has a key that ann may not write, she can neither use nor revoke the lease.
	lease := must(root.Grant(ctx, 60))(t).ID
	must(root.Put(ctx, "bob/1", "v", clientv3.WithLease(lease)))(t)
	_, err = ann.Put(ctx, "ann/2", "v", clientv3.WithLease(lease))
	denied("a key with this lease", err)
	_, err = ann.Revoke(ctx, lease)
	denied("a revocation of the lease", err)
	_, err = ann.TimeToLive(ctx, lease, clientv3.WithAttachedKeys())
	denied("the keys of the lease", err)

	// Locks need the permissions of the user.
	session := must(concurrency.NewSession(ann))(t)
	if err := concurrency.NewMutex(session, "ann/lock").Lock(ctx); err != nil {
		t.Error(err)
	}
	denied("a lock outside", concurrency.NewMutex(session, "lock").Lock(ctx))

	// An existing watch continues after the permission is revoked, but a new watch is rejected.
	must(root.RoleRevokePermission(ctx, "own", "ann/", "ann0"))(t)
	_, err = ann.Get(ctx, "ann/1")
	denied("a read after the role has changed", err)
	must(root.Put(ctx, "ann/9", "still"))(t)
	for {
		r, ok := <-watch
		if !ok || r.Err() != nil {
			t.Fatalf("ann's watch ended: %v", r.Err())
		}
		if last := r.Events[len(r.Events)-1]; string(last.Kv.Key) == "ann/9" {
			break
		}
	}
	must(root.UserChangePassword(ctx, "ann", "b"))(t)
	if _, err := ann.Get(ctx, "ann/1"); !errors.Is(err, rpctypes.ErrAuthFailed) {
		t.Errorf("with the old password: %v", err)
	}

	// After a restart simple tokens are invalid. Clients log in again on their own.
	m.restart()
	must(root.Get(ctx, "ann/1"))(t)
}

// TestUsersOfProxy checks that the cache returns keys only to the user who read them.
func TestUsersOfProxy(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t, "--bcrypt-cost=4")
	enableAuth(t, m.client())
	addr := startProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr)
	ctx := testContext(t)
	ann := must(
		clientv3.New(
			clientv3.Config{
				Endpoints:   []string{addr},
				Logger:      zap.NewNop(),
				DialTimeout: patience,
				Username:    "ann",
				Password:    "a",
			},
		),
	)(
		t,
	)
	t.Cleanup(func() { ann.Close() })
	must(ann.Put(ctx, "ann/1", "v"))(t)
	for range 2 {
		if r := must(ann.Get(ctx, "ann/1", clientv3.WithSerializable()))(t); len(r.Kvs) != 1 {
			t.Errorf("Get(ann/1) as ann = %v, want one key", r.Kvs)
		}
	}
	if _, err := clientOf(t, addr).Get(ctx, "ann/1", clientv3.WithSerializable()); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("a client without a user reads a key that ann has read: %v", err)
	}
}

// TestUsersOfGateway checks that the JSON gateway accepts the token in an HTTP header.
func TestUsersOfGateway(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t, "--bcrypt-cost=4")
	enableAuth(t, m.client())
	token := must(m.client().Authenticate(testContext(t), "ann", "a"))(t).Token
	for _, row := range []struct {
		token, key string
		code       int
		body       string
	}{
		{token, "YW5uLzE=", http.StatusOK, `"header"`},
		{"Bearer " + token, "YW5uLzE=", http.StatusOK, `"header"`},
		{token, "Ym9i", http.StatusForbidden, `{"code":7,"message":"etcdserver: permission denied"}`},
		{"", "YW5uLzE=", http.StatusBadRequest, `{"code":3,"message":"etcdserver: user name is empty"}`},
		{"nonsense", "YW5uLzE=", http.StatusUnauthorized, `{"code":16,"message":"etcdserver: invalid auth token"}`},
	} {
		req := must(
			http.NewRequestWithContext(
				testContext(t),
				http.MethodPost,
				m.clientURL()+"/v3/kv/range",
				bytes.NewBufferString(`{"key":"`+row.key+`"}`),
			),
		)(
			t,
		)
		if row.token != "" {
			req.Header.Set("Authorization", row.token)
		}
		r := must(http.DefaultClient.Do(req))(t)
		// The encoder adds random spaces, on purpose.
		body := strings.ReplaceAll(string(must(io.ReadAll(r.Body))(t)), `, "`, `,"`)
		r.Body.Close()
		if r.StatusCode != row.code || !strings.Contains(body, row.body) {
			t.Errorf("reading with token %q, key %s: got %d %s, want %d and %q",
				row.token, row.key, r.StatusCode, body, row.code, row.body)
		}
	}
}

// TestSignedTokens checks that JWTs expire, and become invalid whenever users change. Clients with a
// password fetch new tokens automatically. Tokens survive a restart, and any program that has the
// key can sign them.
func TestSignedTokens(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	file := newAuthority(t, "tokens").issue("key").keyFile
	m := startMember(t, "--bcrypt-cost=4", "--auth-token=jwt,sign-method=ES256,ttl=1h,priv-key="+file)
	enableAuth(t, m.client())
	ctx, ann, root := testContext(t), m.withPassword("ann", "a"), m.withPassword("root", "r")
	login := func() string { return must(m.client().Authenticate(ctx, "ann", "a"))(t).Token }
	raw := m.client()
	want := func(what, token string, want error) {
		t.Helper()
		if _, err := raw.Get(metadata.AppendToOutgoingContext(ctx, "token", token), "ann/1"); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", what, err, want)
		}
	}
	token := login()
	want("a new token", token, nil)
	must(ann.Put(ctx, "ann/1", "v"))(t)
	must(root.UserAdd(ctx, "bob", "b"))(t)
	want("after a change of users", token, rpctypes.ErrAuthOldRevision)
	must(ann.Put(ctx, "ann/1", "v"))(t)
	token = login()
	m.restart()
	want("after a restart", token, nil)

	key := must(jwt.ParseECPrivateKeyFromPEM(must(os.ReadFile(file))(t)))(t)
	revision := must(raw.AuthStatus(ctx))(t).AuthRevision
	own := func(ttl time.Duration) string {
		claims := jwt.MapClaims{"username": "ann", "revision": revision, "exp": time.Now().Add(ttl).Unix()}
		return must(jwt.NewWithClaims(jwt.SigningMethodES256, claims).SignedString(key))(t)
	}
	want("a token signed by the test", own(time.Hour), nil)
	want("an expired token", own(-time.Second), rpctypes.ErrInvalidAuthToken)
}

// TestUsersByCertificate checks that the common name of a client certificate is the user, except for requests
// to the JSON gateway.
func TestUsersByCertificate(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	ca := newAuthority(t, "clients")
	server := ca.issue("server")
	members := startSecure(t, 1, func(string) []string {
		return []string{
			"--cert-file=" + server.certFile,
			"--key-file=" + server.keyFile,
			"--client-cert-auth",
			"--trusted-ca-file=" + ca.caFile,
			"--peer-auto-tls",
			"--bcrypt-cost=4",
		}
	})
	ctx := testContext(t)
	client := func(name string) *clientv3.Client { return secureClient(t, members[0], ca.client(ca.issue(name))) }
	root, ann, bob := client("root"), client("ann"), client("bob")
	must(root.UserAddWithOptions(ctx, "bob", "", &clientv3.UserAddOptions{NoPassword: true}))(t)
	enableAuth(t, root)
	must(ann.Put(ctx, "ann/1", "v"))(t)
	must(root.Put(ctx, "bob/1", "v"))(t)
	if _, err := bob.Get(ctx, "bob/1"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("bob, who has no role: %v", err)
	}
	if _, err := client("eve").Get(ctx, "ann/1"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("eve, who is no user: %v", err)
	}
	for _, h2 := range []bool{false, true} {
		web := http.Client{Transport: &http.Transport{TLSClientConfig: ca.client(ca.issue("ann")), ForceAttemptHTTP2: h2}}
		r := must(
			web.Post(
				"https://"+members[0].clientAddr+"/v3/kv/range",
				"application/json",
				strings.NewReader(`{"key":"YW5uLzE="}`),
			),
		)(
			t,
		)
		body := string(must(io.ReadAll(r.Body))(t))
		r.Body.Close()
		web.CloseIdleConnections()
		if r.StatusCode != http.StatusBadRequest ||
			!strings.HasPrefix(body, "CommonName of client sending a request against gateway will be ignored") {
			t.Errorf("HTTP/%d request to the gateway = %d %s, want 400 with the CommonName error",
				r.ProtoMajor, r.StatusCode, body)
		}
	}
}

// TestLoginPassesWrongPasswords checks that root can log in while another connection from the same address has a
// backlog of wrong passwords for root.
func TestLoginPassesWrongPasswords(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	enableAuth(t, m.client())
	const flood = 2000
	ctx, attacker := testContext(t), pb.NewAuthClient(m.conn())
	ended := make(chan error, flood)
	for range flood {
		go func() {
			_, err := attacker.Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "wrong"})
			ended <- err
		}()
	}
	for range 5 { // the backlog builds up meanwhile
		if err := <-ended; !errors.Is(err, rpctypes.ErrGRPCAuthFailed) {
			t.Fatalf("login with a wrong password: got error %v, want %v", err, rpctypes.ErrGRPCAuthFailed)
		}
	}
	must(pb.NewAuthClient(m.conn()).Authenticate(ctx, &pb.AuthenticateRequest{Name: "root", Password: "r"}))(t)
	if n := len(ended); n > flood/2 {
		t.Errorf("%d of %d wrong passwords were checked before root's login, want at most half", n, flood)
	}
}
