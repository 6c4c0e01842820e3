package console

import (
	"bufio"
	"context"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"strings"
	"testing"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"keelson/internal/frontend/console"
	"keelson/test/harness"
)

// visitor sends the requests that a console page would send, without using a browser.
type visitor struct {
	t             testing.TB
	client        *http.Client
	origin, proof string
}

// newVisitor returns a visitor, which is signed in if the link contains a code.
func newVisitor(t testing.TB, link string) *visitor {
	origin, code, _ := strings.Cut(link, "/#c=")
	v := &visitor{t: t, origin: origin, client: &http.Client{
		Jar: must(
			cookiejar.New(nil),
		)(
			t,
		),
		Timeout:   patience,
		Transport: must(transport.NewTransport(transport.TLSInfo{InsecureSkipVerify: true}, patience))(t),
	}}
	if code != "" {
		v.signIn(`{"code":"` + code + `"}`)
	}
	return v
}

func (v *visitor) signIn(credentials string) *visitor {
	v.t.Helper()
	var a struct{ Proof string }
	check(v.t, json.Unmarshal([]byte(v.expect("login", credentials, 200)), &a))
	v.proof = a.Proof
	return v
}

func (v *visitor) open(path, body string) *http.Response {
	r := must(http.NewRequest(http.MethodPost, v.origin+"/api/"+path, strings.NewReader(body)))(v.t)
	r.Header = http.Header{"Origin": {v.origin}, "X-Keelson-Console": {"1"}, "X-Keelson-Proof": {v.proof}}
	return must(v.client.Do(r))(v.t)
}

type reply struct {
	status int
	line   string // the first one
}

func (v *visitor) post(path, body string) reply {
	response := v.open(path, body)
	defer response.Body.Close()
	return reply{response.StatusCode, must(bufio.NewReader(response.Body).ReadString('\n'))(v.t)}
}

// await repeats a request until the response contains text. Like a page, it also retries if a member was too slow.
func (v *visitor) await(path, body, text string) (a reply) {
	v.t.Helper()
	eventually(v.t, func(context.Context) error {
		a = v.post(path, body)
		if a.status == 503 || !strings.Contains(a.line, text) {
			return fmt.Errorf("%s: %v lacks %q", path, a, text)
		}
		return nil
	})
	return a
}

func (v *visitor) expect(path, body string, status int) string {
	v.t.Helper()
	a := v.await(path, body, "")
	if a.status != status {
		v.t.Errorf("%s %s: %v, want status %d", path, body, a, status)
	}
	return a.line
}

// TestRights requests every path on both hosts to check what the user "ann" must not see or do.
func TestRights(t *testing.T) {
	m := startCluster(t, plan{settings: settings{"console-write": true, "warning-unary-request-duration": 1}})[0]
	for _, key := range []string{"a-vault", "motd", "motd-vault", "shop/color", "shop0vault", "vault/key"} {
		m.put(key, key, clientv3.WithLease(must(m.Grant(t.Context(), 3600))(t).ID))
	}
	id := must(m.Status(t.Context(), m.url))(t).Header.MemberId
	m.ctl("user add vault:pw", "role add vault")
	m.enableAuth()
	type request struct {
		body   string
		status int
		has    string
	}
	denied := func(body string) request { return request{body, 403, "permission denied"} }
	requests := map[string][]request{
		"login":    {{`{}`, 200, `"user":"ann"`}},
		"logout":   nil, // last
		"overview": {{`{}`, 200, "m1"}},
		"series":   {{`{}`, 200, "step"}},
		"status": {
			denied(`{"method":"ScrubStatus"}`),
			denied(`{"method":"Top"}`),
			{`{"method":"RotateKeys"}`, 400, ""},
			{`{"method":"ConsoleCode"}`, 400, ""},
		},
		"backups": {denied(`{}`)},
		"count":   {{`{}`, 200, `"keys":2`}},
		"tree": {
			{`{}`, 200, `"keys":2`},
			{`{"prefix":"s"}`, 200, "shop/"},
			{`{"from":"t"}`, 200, `"rows":[]`},
			denied(`{"prefix":"v"}`),
		},
		"search": {
			{`{"text":"o"}`, 200, `"rows":[{"path":"motd"},{"path":"shop/color"}]`},
			{`{"text":"ault"}`, 200, `"rows":[],"next":""`},
			denied(`{"prefix":"v"}`),
		},
		"deleted":     {denied(`{"key":"vault/key","revision":8}`)},
		"restore":     {denied(`{"key":"motd","revision":8}`)},
		"key":         {{`{"key":"motd"}`, 200, "motd"}, denied(`{"key":"vault/key"}`)},
		"history":     {{`{"key":"motd"}`, 200, "Created"}, denied(`{"key":"vault/key"}`), denied(`{"key":"vault/none"}`)},
		"watch":       {denied(`{"prefix":"v"}`)},
		"usage":       {denied(`{}`)},
		"load":        {denied(`{}`)},
		"leases":      {denied(`{"limit":10}`)},
		"users":       {{`{}`, 200, `"only_own":true`}},
		"preview":     {denied(`{"prefix":true}`)},
		"delete":      {denied(`{"key":"motd","revision":99}`)},
		"put":         {denied(`{"key":"shop/new"}`)},
		"compact":     {denied(`{"revision":2}`)},
		"disarm":      {{`{}`, 200, ""}}, // there is no alarm, and each user may list them
		"move-leader": {denied(fmt.Sprintf(`{"to":"%x"}`, id))},
	}
	for _, ann := range []*visitor{
		newVisitor(t, m.console).signIn(`{"user":"ann","password":"pw"}`),
		newVisitor(t, linkPattern.FindString(m.ctl("--user ann:pw console --at "+m.console))),
		newVisitor(t, m.ctlConsole("--user=ann:pw", "--write")),
	} {
		for _, path := range console.Paths() {
			if _, ok := requests[path]; !ok {
				t.Errorf("the path %s has no row in this test", path)
			}
			for _, r := range requests[path] {
				if line := ann.expect(path, r.body, r.status); !strings.Contains(line, r.has) || strings.Contains(line, "vault") {
					t.Errorf("%s %s: got %q, want it to contain %q and not \"vault\"", path, r.body, line, r.has)
				}
				if path != "login" {
					newVisitor(t, ann.origin).expect(path, r.body, 401)
				}
			}
		}
		stream := ann.open("watch", `{}`).Body
		defer stream.Close()
		m.ctl("--user root:pw put vault/other x", "--user root:pw put shop/color red")
		lines, seen := bufio.NewReader(stream), ""
		for !strings.Contains(seen, "shop/color") {
			seen += must(lines.ReadString('\n'))(t)
		}
		ann.expect("logout", `{}`, 200)
		seen += string(must(io.ReadAll(lines))(t))
		if strings.Contains(seen, "vault") || !strings.Contains(seen, "sign-in") {
			t.Errorf("events = %q, want a sign-in and no mention of \"vault\"", seen)
		}
	}
}

// TestCertificates checks that, when client certificates are required, neither a loopback connection nor a
// password grants access to the console.
func TestCertificates(t *testing.T) {
	files := must(
		transport.SelfCert(zap.NewNop(), t.TempDir()+"/tls", []string{"127.0.0.1:0"}, 1, x509.ExtKeyUsageClientAuth),
	)(
		t,
	)
	trusted := t.TempDir() + "/ca.crt"
	check(t, os.WriteFile(trusted, must(os.ReadFile(files.CertFile))(t), 0o600))
	m := startCluster(t, plan{
		scheme: "https", ctl: []string{"--cacert", files.CertFile, "--cert", files.CertFile, "--key", files.KeyFile},
		settings: settings{
			"client-transport-security": settings{
				"cert-file":       files.CertFile,
				"key-file":        files.KeyFile,
				"trusted-ca-file": trusted,
			},
		},
	})[0]
	stranger := newVisitor(t, m.console)
	stranger.expect("tree", `{}`, 401)
	link := linkPattern.FindString(m.ctl("console --at " + m.console))
	v := newVisitor(t, link)
	v.expect("tree", `{}`, 200)
	v.expect("put", `{"key":"a"}`, 403)
	stranger.expect("login", `{"code":"`+strings.Split(link, "#c=")[1]+`"}`, 401)

	m.enableAuth()
	v.expect("overview", `{}`, 401)
	stranger.expect("login", `{"user":"root","password":"pw"}`, 401)
	if out, err := harness.Command(
		t,
		"etcdctl",
		append([]string{"console", "--at", m.console}, m.ctlFlags...)...).CombinedOutput(); err == nil {
		t.Errorf("a client without a user got a link: %s", out)
	}
	v = newVisitor(t, linkPattern.FindString(m.ctl("--user ann:pw console --at "+m.console)))
	v.expect("tree", `{}`, 200)
	m.ctl("--user root:pw user delete ann", "--user root:pw user add ann:other")
	v.expect("overview", `{}`, 401)

	// A session, its stream and an unused link all end with the CA of the certificate that obtained them.
	v = newVisitor(t, linkPattern.FindString(m.ctl("--user root:pw console --at "+m.console)))
	link = linkPattern.FindString(m.ctl("--user root:pw console --at " + m.console))
	stream := v.open("watch", `{}`).Body
	defer stream.Close()
	v.expect("tree", `{}`, 200)
	other := must(transport.SelfCert(zap.NewNop(), t.TempDir()+"/tls", []string{"127.0.0.1:0"}, 1))(t)
	check(t, os.Rename(other.CertFile, trusted))
	v.await("tree", `{}`, "Your session has ended.")
	if events := string(must(io.ReadAll(stream))(t)); !strings.Contains(events, "sign-in") {
		t.Errorf("events after the CA was removed = %q, want a sign-in", events)
	}
	stranger.expect("login", `{"code":"`+strings.Split(link, "#c=")[1]+`"}`, 401)
}

func TestUnprotectedConsoleIsRejected(t *testing.T) {
	address := harness.FreeAddr(t)
	everywhere := "http://" + strings.Replace(harness.FreeAddr(t), "127.0.0.1", "0.0.0.0", 1)
	for _, c := range []struct{ scheme, console, want string }{
		{"http", everywhere, "can be reached from outside"},
		{"https", everywhere, "would send in plaintext"},
		{"http", "https://" + address, "needs --cert-file"},
	} {
		client := c.scheme + "://" + address
		out, err := harness.Command(
			t,
			"etcd",
			"--data-dir",
			t.TempDir(),
			"--listen-peer-urls=http://127.0.0.1:0",
			"--listen-client-urls",
			client,
			"--advertise-client-urls",
			client,
			"--listen-console-urls",
			c.console,
			fmt.Sprint("--auto-tls=", c.scheme == "https"),
		).CombinedOutput()
		if err == nil || !strings.Contains(string(out), c.want) {
			t.Errorf("%v: got error %v, want a failure with %q; output:\n%s", c, err, c.want, out)
		}
	}
}

// TestHistory checks that a key's versions from before a delete are found, and that compacted versions are
// not.
func TestHistory(t *testing.T) {
	m := startCluster(t, plan{})[0]
	v := newVisitor(t, m.console)
	m.ctl("put k a", "put k b", "put other x", "del k", "put k c", "put k d")
	for _, c := range [][2]string{
		{"version", "[{7 7 c → d} {6 6 Created} {5 5 Deleted} {3 4 a → b} {2 2 Created}]"},
		{"compact 4", "[{7 7 c → d} {6 6 Created} {5 5 Deleted} {3 4 Oldest version kept}]"},
		{"compact 5", "[{7 7 c → d} {6 6 Created}]"},
	} {
		m.ctl(c[0])
		var a struct {
			Versions []struct {
				Revision, At int
				Name         string
			}
		}
		check(t, json.Unmarshal([]byte(v.expect("history", `{"key":"k","limit":9}`, 200)), &a))
		if got := fmt.Sprint(a.Versions); got != c[1] {
			t.Errorf("after %s: %s, want %s", c[0], got, c[1])
		}
	}
}

// TestLongHeaders checks that the console accepts large cookies, but stops reading headers far beyond that size.
func TestLongHeaders(t *testing.T) {
	v := newVisitor(t, startCluster(t, plan{})[0].console)
	for size, want := range map[int]int{32 << 10: http.StatusOK, 80 << 10: http.StatusRequestHeaderFieldsTooLarge} {
		r := must(http.NewRequest(http.MethodGet, v.origin, nil))(t)
		r.Header.Set("Cookie", "other="+strings.Repeat("c", size))
		eventually(t, func(context.Context) error {
			response, err := v.client.Do(r)
			if err != nil {
				return err
			}
			defer response.Body.Close()
			if response.StatusCode != want {
				return fmt.Errorf("a cookie of %d bytes got status %d, want %d", size, response.StatusCode, want)
			}
			return nil
		})
	}
}
