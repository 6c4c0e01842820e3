package e2e

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"keelson/test/harness"
)

// secureMember is one member of a TLS cluster.
type secureMember struct {
	name, clientAddr, peerAddr string
	*harness.Process
}

// startSecure starts a cluster with TLS for clients and peers, and waits until all members serve. The extra
// function returns additional flags for the named member.
func startSecure(t *testing.T, n int, extra func(name string) []string) []*secureMember {
	t.Helper()
	members := make([]*secureMember, n)
	var initial []string
	for i := range members {
		members[i] = &secureMember{name: fmt.Sprintf("m%d", i), clientAddr: freeAddr(t), peerAddr: freeAddr(t)}
		initial = append(initial, members[i].name+"=https://"+members[i].peerAddr)
	}
	for _, m := range members {
		launchSecure(t, m, filepath.Join(t.TempDir(), "data"), strings.Join(initial, ","), extra(m.name)...)
	}
	for _, m := range members {
		if _, ok := m.Log.Await(t, readyLine); !ok {
			t.Fatalf("%s did not start:\n%s", m.name, m.Log.Tail(20))
		}
	}
	return members
}

func launchSecure(t *testing.T, m *secureMember, dir, initial string, extra ...string) {
	t.Helper()
	args := append([]string{
		"--name=" + m.name, "--data-dir=" + dir, "--initial-cluster=" + initial,
		"--listen-client-urls=https://" + m.clientAddr, "--advertise-client-urls=https://" + m.clientAddr,
		"--listen-peer-urls=https://" + m.peerAddr, "--initial-advertise-peer-urls=https://" + m.peerAddr,
	}, extra...)
	cmd := exec.Command(etcdBinary(), args...)
	cmd.Env = harness.Environ()
	m.Process = harness.Start(t, cmd)
}

func secureClient(t *testing.T, m *secureMember, c *tls.Config) *clientv3.Client {
	t.Helper()
	cli, err := clientv3.New(clientv3.Config{
		Endpoints: []string{"https://" + m.clientAddr}, TLS: c, Logger: zap.NewNop(), DialTimeout: patience,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cli.Close() })
	return cli
}

// TestTLSCluster tests a three-member cluster that requires certificates from clients and peers.
func TestTLSCluster(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	ctx := testContext(t)
	ca, peerCA, stranger := newAuthority(t, "clients"), newAuthority(t, "peers"), newAuthority(t, "strangers")
	members := startSecure(t, 3, func(name string) []string {
		server, peer, dialer := ca.issue(name), peerCA.issue(name), peerCA.issue(name+"-dials")
		return []string{
			"--cert-file=" + server.certFile,
			"--key-file=" + server.keyFile,
			"--client-cert-auth",
			"--trusted-ca-file=" + ca.caFile,
			"--peer-cert-file=" + peer.certFile,
			"--peer-key-file=" + peer.keyFile,
			"--peer-client-cert-auth",
			"--peer-trusted-ca-file=" + peerCA.caFile,
			"--peer-client-cert-file=" + dialer.certFile,
			"--peer-client-key-file=" + dialer.keyFile,
		}
	})
	alice := ca.issue("alice")
	first := secureClient(t, members[0], ca.client(alice))
	put := func(c *clientv3.Client, value string) {
		t.Helper()
		if _, err := c.Put(ctx, "k", value); err != nil {
			t.Fatal(err)
		}
	}
	want := func(c *clientv3.Client, value string) {
		t.Helper()
		r, err := c.Get(ctx, "k")
		if err != nil {
			t.Fatal(err)
		}
		if len(r.Kvs) != 1 || string(r.Kvs[0].Value) != value {
			t.Errorf("got %v, want %s", r.Kvs, value)
		}
	}
	put(first, "1")
	want(secureClient(t, members[2], ca.client(alice)), "1")

	// A client that offers both HTTP/2 and HTTP/1.1 is served by the HTTP server.
	both := ca.client(alice)
	both.NextProtos = []string{"h2", "http/1.1"}
	throughHTTP := secureClient(t, members[1], both)
	watch := throughHTTP.Watch(ctx, "k")
	put(throughHTTP, "2")
	want(first, "2")
	if ev := <-watch; ev.Err() != nil || len(ev.Events) != 1 || string(ev.Events[0].Kv.Value) != "2" {
		t.Errorf("watch through the HTTP server: %v %v", ev.Events, ev.Err())
	}

	t.Run("pages", func(t *testing.T) {
		for _, h2 := range []bool{false, true} {
			web := http.Client{Transport: &http.Transport{TLSClientConfig: ca.client(alice), ForceAttemptHTTP2: h2}}
			r, err := web.Get("https://" + members[0].clientAddr + "/health")
			if err != nil {
				t.Fatal(err)
			}
			body, _ := io.ReadAll(r.Body)
			r.Body.Close()
			web.CloseIdleConnections()
			if string(body) != `{"health":"true","reason":""}` || (r.ProtoMajor == 2) != h2 {
				t.Errorf("GET /health over HTTP/%d = %s, want a healthy member and HTTP/2 = %v",
					r.ProtoMajor, body, h2)
			}
		}
	})
	t.Run("etcdctl 3.4", func(t *testing.T) {
		c := newDebianCtl(t, &member{clientAddr: members[1].clientAddr})
		flags := []string{"--endpoints=https://" + members[1].clientAddr + ",https://" + members[2].clientAddr,
			"--cacert=" + ca.caFile, "--cert=" + alice.certFile, "--key=" + alice.keyFile}
		// Pass all flags explicitly, because the helper sets an environment variable for the certificates.
		run := func(args ...string) string {
			cmd := exec.Command(c.path, append(flags, args...)...)
			cmd.Env = append(harness.Environ(), "ETCDCTL_API=3")
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v: %v\n%s", args, err, out)
			}
			return string(out)
		}
		if got := run("get", "k", "--print-value-only"); got != "2\n" {
			t.Errorf("etcdctl get printed %q, want 2", got)
		}
		if got := run("put", "k", "3"); got != "OK\n" {
			t.Errorf("etcdctl put printed %q, want OK", got)
		}
		if got := run("endpoint", "health"); strings.Count(got, "is healthy") != 2 {
			t.Errorf("endpoint health printed %q, want 2 healthy endpoints", got)
		}
		if got := run("member", "list"); strings.Count(got, ", started, ") != 3 {
			t.Errorf("member list printed %q, want 3 started members", got)
		}
	})
	t.Run("strangers", func(t *testing.T) { rejectStrangers(t, members[0], ca, peerCA, stranger) })
	t.Run("replaced", func(t *testing.T) {
		serial := func() string {
			c, err := tls.Dial("tcp", members[0].clientAddr, ca.client(alice))
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			return c.ConnectionState().PeerCertificates[0].SerialNumber.String()
		}
		before := serial()
		ca.issue("m0")
		peerCA.issue("m0")
		peerCA.issue("m0-dials")
		if after := serial(); after == before {
			t.Errorf("the certificate's serial number is still %s, want a new one", after)
		}
		put(first, "4") // the existing connection still works
		// After a restart, connections in both directions use the new certificates.
		m := members[1]
		m.Kill()
		args := m.Cmd.Args
		launchSecure(
			t,
			m,
			strings.TrimPrefix(args[2], "--data-dir="),
			strings.TrimPrefix(args[3], "--initial-cluster="),
			args[8:]...)
		want(secureClient(t, m, ca.client(alice)), "4")
	})
}

// rejectStrangers checks that connections without a valid certificate are rejected, and that the log
// has the reason.
func rejectStrangers(t *testing.T, m *secureMember, ca, peerCA, stranger *authority) {
	for _, row := range []struct {
		addr, endpoint string
		as             *tls.Config
		reason         string
	}{
		{m.clientAddr, "client", ca.client(stranger.issue("mallory")), "tls: failed to verify certificate: x509: certificate signed by unknown authority"},
		{m.clientAddr, "client", ca.client(), "tls: client didn't provide a certificate"},
		{m.peerAddr, "peer", peerCA.client(stranger.issue("mallory")), "tls: failed to verify certificate: x509: certificate signed by unknown authority"},
		{m.peerAddr, "peer", peerCA.client(), "tls: client didn't provide a certificate"},
		{m.peerAddr, "peer", stranger.client(), "remote error: tls: bad certificate"},
	} {
		c, err := tls.Dial("tcp", row.addr, row.as)
		if err == nil {
			_, err = c.Read(make([]byte, 1)) // with TLS 1.3 the client gets the error only now
			c.Close()
		}
		if err == nil || err == io.EOF {
			t.Errorf("%s: got %v, want a TLS error", row.reason, err)
		}
		line := regexp.QuoteMeta(`"msg":"rejected connection on `+row.endpoint+` endpoint","remote-addr":"127.0.0.1:`) +
			`\d+` + regexp.QuoteMeta(`","server-name":""`) + `.*` + regexp.QuoteMeta(`"error":"`+row.reason)
		eventually(t, "a line like "+line, func() bool { return regexp.MustCompile(line).MatchString(m.Log.String()) })
	}
}

// TestAutoTLS checks that members generate their own certificates. One member also serves plain HTTP on the
// same port.
func TestAutoTLS(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	ctx := testContext(t)
	members := startSecure(t, 3, func(string) []string { return []string{"--auto-tls", "--peer-auto-tls"} })
	c := secureClient(t, members[0], &tls.Config{InsecureSkipVerify: true})
	if _, err := c.Put(ctx, "k", "v"); err != nil {
		t.Fatal(err)
	}
	for _, line := range []string{
		"starting with peer TLS", "starting with client TLS", "automatically generate certificates",
		"serving client traffic securely",
	} {
		if !strings.Contains(members[0].Log.String(), line) {
			t.Errorf("the log does not say %q", line)
		}
	}
	// A restart uses the same certificates. It also adds the URL without TLS.
	m := members[0]
	args := m.Cmd.Args
	m.Kill()
	launchSecure(t, m, strings.TrimPrefix(args[2], "--data-dir="), strings.TrimPrefix(args[3], "--initial-cluster="),
		"--auto-tls", "--peer-auto-tls", "--listen-client-urls=https://"+m.clientAddr+",http://"+m.clientAddr)
	if _, ok := m.Log.Await(t, readyLine); !ok {
		t.Fatal("the member did not restart")
	}
	if strings.Contains(m.Log.String(), "automatically generate certificates") {
		t.Error("the certificates were made again")
	}
	plain, err := clientv3.New(
		clientv3.Config{Endpoints: []string{"http://" + m.clientAddr}, Logger: zap.NewNop(), DialTimeout: patience},
	)
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Close()
	for _, cli := range []*clientv3.Client{plain, c} {
		if r, err := cli.Get(ctx, "k"); err != nil || len(r.Kvs) != 1 {
			t.Errorf("Get returned %v, %v; want one key", r, err)
		}
	}
}
