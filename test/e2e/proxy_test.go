package e2e

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"keelson/test/harness"
)

// startProxy starts `etcd gateway` or `etcd grpc-proxy` on an address and waits
// until it serves. It is killed at the end of the test.
func startProxy(t *testing.T, args ...string) (addr string) {
	t.Helper()
	addr, _ = startLoggedProxy(t, args...)
	return addr
}

func startLoggedProxy(t *testing.T, args ...string) (addr string, log *harness.Log) {
	t.Helper()
	addr = freeAddr(t)
	args = append(args, "--listen-addr="+addr)
	if args[0] == "grpc-proxy" &&
		!slices.ContainsFunc(args, func(a string) bool { return strings.HasPrefix(a, "--advertise-client-url") }) {
		args = append(args, "--advertise-client-url="+addr)
	}
	cmd := exec.Command(etcdBinary(), args...)
	cmd.Env = harness.Environ()
	p := harness.Start(t, cmd)
	if _, ok := p.Log.Await(t, readyLine); !ok {
		t.Fatalf("%v did not start: %v\n%s", args, p.Cmd.ProcessState, p.Log.Tail(20))
	}
	return addr, p.Log
}

func clientOf(t *testing.T, addr string) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, Logger: zap.NewNop(), DialTimeout: patience})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func TestTCPGateway(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	addr := startProxy(t, "gateway", "start", "--endpoints="+freeAddr(t)+","+m.clientURL())
	ctx := testContext(t)
	for i := range 4 { // half of the connections first try the endpoint without a server
		c := clientOf(t, addr)
		if _, err := c.Put(ctx, fmt.Sprint("k", i), "v"); err != nil {
			t.Fatal(err)
		}
	}
	if code, body := gatewayGet(t, "http://"+addr+"/health"); code != 200 {
		t.Errorf("GET /health through the gateway = %d %s, want 200", code, body)
	}
	if r, err := m.client().Get(ctx, "k", clientv3.WithPrefix()); err != nil || r.Count != 4 {
		t.Errorf("Get returned %v, %v; want 4 keys", r, err)
	}
}

func TestGRPCProxyKeys(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	addr := startProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr, "--namespace=ns/")
	c, direct, ctx := clientOf(t, addr), m.client(), testContext(t)

	txn, err := c.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision("a"), "=", 0)).
		Then(
			clientv3.OpPut("a", "1"),
			clientv3.OpTxn(nil, []clientv3.Op{clientv3.OpPut("b", "2"), clientv3.OpGet("a")}, nil),
		).Commit()
	if err != nil || !txn.Succeeded {
		t.Fatalf("Txn returned %v, %v; want success", txn, err)
	}
	all, err := direct.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil || len(all.Kvs) != 2 || string(all.Kvs[0].Key) != "ns/a" {
		t.Errorf("in the store: %v, %v", all, err)
	}
	// The cache serves serializable reads. Writes through the proxy update it.
	for i := range 3 {
		if _, err := c.Put(ctx, "a", fmt.Sprint(i)); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			r, err := c.Get(ctx, "a", clientv3.WithSerializable())
			if err != nil || len(r.Kvs) != 1 || string(r.Kvs[0].Value) != fmt.Sprint(i) {
				t.Errorf("round %d: Get(a) = %v, %v; want the value %d", i, r, err, i)
			}
		}
	}
	if d, err := c.Delete(
		ctx,
		"b",
		clientv3.WithPrevKV(),
	); err != nil || d.Deleted != 1 ||
		string(d.PrevKvs[0].Key) != "b" {
		t.Errorf("Delete(b) = %v, %v; want 1 key deleted and its previous value", d, err)
	}
	_, metrics := gatewayGet(t, "http://"+addr+"/proxy/metrics")
	for _, want := range []string{
		"\netcd_grpc_proxy_cache_hits_total 3\n", "\netcd_grpc_proxy_cache_misses_total 3\n",
		`grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 3`,
	} {
		if !strings.Contains(metrics, want) {
			t.Errorf("the proxy's metrics lack %q", want)
		}
	}
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	kv := pb.NewKVClient(conn)
	for what, call := range map[string]func() error{
		"InvalidArgument etcdserver: key is not provided": func() error {
			_, err := kv.Put(ctx, &pb.PutRequest{})
			return err
		},
		"OutOfRange etcdserver: mvcc: required revision is a future revision": func() error { _, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("a"), Revision: 999}); return err },
		"NotFound etcdserver: requested lease not found":                      func() error { _, err := kv.Put(ctx, &pb.PutRequest{Key: []byte("a"), Lease: 77}); return err },
		"Unknown not implemented": func() error {
			_, err := pb.NewClusterClient(conn).MemberPromote(ctx, &pb.MemberPromoteRequest{})
			return err
		},
		"InvalidArgument etcdserver: duplicate key given in txn request": func() error {
			_, err := c.Txn(ctx).Then(clientv3.OpPut("x", ""), clientv3.OpPut("x", "")).Commit()
			return fromClient(err)
		},
		"FailedPrecondition etcdserver: authentication is not enabled": func() error {
			_, err := pb.NewAuthClient(conn).Authenticate(ctx, &pb.AuthenticateRequest{Name: "x"})
			return err
		},
		"Unimplemented RangeStream is not supported by the gRPC proxy": func() error { return streamError(kv.RangeStream(ctx, &pb.RangeRequest{Key: []byte("a")})) },
		"InvalidArgument etcdserver: wrong downgrade target version format": func() error {
			_, err := pb.NewMaintenanceClient(conn).Downgrade(ctx, &pb.DowngradeRequest{Version: "x"})
			return err
		},
	} {
		err := call()
		if s := status.Convert(err); s.Code().String()+" "+s.Message() != what {
			t.Errorf("got error %v, want %s", err, what)
		}
	}
}

// fromClient converts a clientv3 error to a gRPC status error.
func fromClient(err error) error {
	var known interface{ Code() codes.Code }
	if k, ok := err.(interface{ Code() codes.Code }); ok {
		known = k
		return status.Error(known.Code(), err.Error())
	}
	return err
}

func streamError(s grpc.ServerStreamingClient[pb.RangeStreamResponse], err error) error {
	if err == nil {
		_, err = s.Recv()
	}
	return err
}

// TestGRPCProxyCacheAndAuth checks that once authentication is enabled, the cache no longer serves
// unauthenticated reads.
func TestGRPCProxyCacheAndAuth(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	addr, log := startLoggedProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr)
	c, direct, ctx := clientOf(t, addr), m.client(), testContext(t)
	must(direct.Put(ctx, "secret", "1"))(t)
	reads := []func() error{
		func() error { _, err := c.Get(ctx, "secret", clientv3.WithSerializable()); return err },
		func() error { _, err := c.Get(ctx, "", clientv3.WithPrefix(), clientv3.WithSerializable()); return err },
		func() error { _, err := c.Get(ctx, "secret"); return err },
		func() error {
			_, err := c.Get(ctx, "secret", clientv3.WithSerializable(), clientv3.WithRev(2))
			return err
		},
		func() error { r := <-c.Watch(ctx, "secret", clientv3.WithRev(1)); return r.Err() },
	}
	for i, read := range reads {
		for range 2 {
			if err := read(); err != nil {
				t.Fatalf("read %d: %v", i, err)
			}
		}
	}
	log.Await(t, "Resolver state updated") // the line lists the members that the proxy has found
	enableAuth(t, direct)
	for i, read := range reads {
		if err := read(); err == nil || !strings.Contains(err.Error(), "user name is empty") {
			t.Errorf("read %d after auth enable: %v", i, err)
		}
	}
}

// TestGRPCProxyWatches checks that the proxy shares one cluster watcher among many clients, and that each
// client gets every event, even across a member restart.
func TestGRPCProxyWatches(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	addr := startProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr)
	c, ctx := clientOf(t, addr), testContext(t)
	const watchers, events = 50, 20
	if _, err := c.Put(ctx, "w/0", "0"); err != nil {
		t.Fatal(err)
	}
	var all []clientv3.WatchChan
	for i := range watchers {
		opts := []clientv3.OpOption{clientv3.WithPrefix(), clientv3.WithCreatedNotify()}
		if i%2 == 1 {
			opts = append(opts, clientv3.WithRev(2))
		}
		ch := c.Watch(ctx, "w/", opts...)
		if r := <-ch; !r.Created {
			t.Fatalf("first watch response = %+v, want Created", r)
		}
		all = append(all, ch)
	}
	for i := 1; i <= events; i++ {
		if i == events/2 {
			m.restart()
		}
		eventually(t, "a put succeeds", func() bool {
			_, err := c.Txn(
				ctx,
			).If(
				clientv3.Compare(clientv3.CreateRevision(fmt.Sprint("w/", i)), "=", 0),
			).Then(
				clientv3.OpPut(fmt.Sprint("w/", i), "x"),
			).Commit()
			return err == nil
		})
	}
	for i, ch := range all {
		next := 1 - i%2
		for next <= events {
			r, ok := <-ch
			if !ok || r.Err() != nil {
				t.Fatalf("watcher %d ended before event %d: %v", i, next, r.Err())
			}
			for _, e := range r.Events {
				if got := string(e.Kv.Key); got != fmt.Sprint("w/", next) {
					t.Fatalf("watcher %d got %s, want event %d", i, got, next)
				}
				next++
			}
		}
	}
	eventually(t, "the member has 1 to 4 watchers for all of them", func() bool {
		n := m.metrics()["etcd_debugging_mvcc_watcher_total"].sum
		return n >= 1 && n <= 4
	})
}

func TestGRPCProxyLeases(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	addr := startProxy(
		t,
		"grpc-proxy",
		"start",
		"--endpoints="+m.clientAddr,
		"--resolver-prefix=proxies",
		"--resolver-ttl=5",
	)
	c, ctx := clientOf(t, addr), testContext(t)

	session, err := concurrency.NewSession(c, concurrency.WithTTL(3))
	if err != nil {
		t.Fatal(err)
	}
	lock := concurrency.NewMutex(session, "lock")
	if err := lock.Lock(ctx); err != nil {
		t.Fatal(err)
	}
	renewed, err := clientOf(t, addr).KeepAlive(ctx, session.Lease()) // a second client of the same lease
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if r := <-renewed; r == nil || r.TTL != 3 {
			t.Fatalf("keepalive response = %v, want TTL 3", r)
		}
	}
	if err := lock.Unlock(ctx); err != nil {
		t.Error(err)
	}
	if r, err := c.KeepAliveOnce(ctx, 12345); err == nil {
		t.Errorf("a lease that does not exist was renewed: %v", r)
	}
	members, err := c.MemberList(ctx)
	if err != nil || len(members.Members) != 1 || members.Members[0].ClientURLs[0] != addr {
		t.Errorf("MemberList() = %v, %v; want one member at %s", members, err, addr)
	}
	eventually(t, "the proxy is registered", func() bool {
		r, err := m.client().Get(ctx, "proxies/"+addr)
		return err == nil && len(r.Kvs) == 1 && r.Kvs[0].Lease != 0
	})
	for path, want := range map[string]string{"/health": `{"health":"true","reason":""}`, "/proxy/health": `{"health":"true","reason":""}`, "/nope": "404 page not found\n"} {
		eventually(t, path+" is "+want, func() bool { // a proxy is not healthy while a read takes a second
			_, body := gatewayGet(t, "http://"+addr+path)
			return body == want
		})
	}
	if _, metrics := gatewayGet(t, "http://"+addr+"/metrics"); !strings.Contains(metrics, "etcd_server_has_leader 1") {
		t.Error("/metrics does not show the member's")
	}
	expire, cancel := context.WithCancel(ctx)
	cancel()
	if _, err := c.Get(expire, "x"); err == nil {
		t.Error("a cancelled read succeeded")
	}
}

// TestGRPCProxyTLS checks that a proxy with a self-signed certificate serves gRPC and HTTP over TLS, and
// can connect to itself.
func TestGRPCProxyTLS(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	addr := startProxy(t, "grpc-proxy", "start", "--endpoints="+m.clientAddr, "--auto-tls", "--data-dir="+t.TempDir())
	trustAll := &tls.Config{InsecureSkipVerify: true} // the certificate is self-signed
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{addr}, Logger: zap.NewNop(), TLS: trustAll})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx := testContext(t)
	if _, err := c.Put(ctx, "a", "b"); err != nil {
		t.Fatal(err)
	}
	for _, http2 := range []bool{false, true} {
		transport := &http.Transport{TLSClientConfig: trustAll.Clone(), ForceAttemptHTTP2: http2}
		defer transport.CloseIdleConnections()
		eventually(t, "the proxy is healthy", func() bool { // the proxy is unhealthy while a read takes a second
			r := must((&http.Client{Transport: transport}).Get("https://" + addr + "/proxy/health"))(t)
			defer r.Body.Close()
			if (r.ProtoMajor == 2) != http2 {
				t.Fatalf("protocol = %s, want HTTP/2 = %v", r.Proto, http2)
			}
			return string(must(io.ReadAll(r.Body))(t)) == `{"health":"true","reason":""}`
		})
	}
}

func TestProxyRefusesToStart(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	for args, want := range map[string]string{
		"gateway start --endpoints=127.0.0.1:23790": "should not resolve to the gateway listen addr",
		"grpc-proxy start --resolver-ttl=5":         `invalid resolver-prefix ""`,
		"grpc-proxy start --unknown":                "unknown flag: --unknown",
	} {
		out, err := exec.Command(etcdBinary(), strings.Fields(args)...).CombinedOutput()
		if exit, ok := err.(*exec.ExitError); !ok || exit.ExitCode() != 1 || !strings.Contains(string(out), want) {
			t.Errorf("etcd %s: got %v, want exit code 1 and %q; output:\n%s", args, err, want, out)
		}
	}
}
