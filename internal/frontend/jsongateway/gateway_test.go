package jsongateway

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
	"github.com/grpc-ecosystem/grpc-gateway/v2/runtime"
	"go.etcd.io/etcd/api/v3/etcdserverpb/gw"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"

	"keelson/internal/server/caller"
)

func post(t *testing.T, url, body string, headers ...string) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp, strings.NewReplacer(" ", "", "\u00a0", "").Replace(string(b))
}

// TestUnary checks the cases that need a fake member. test/e2e compares ordinary responses with etcd's.
func TestUnary(t *testing.T) {
	f, _, url := newTestGateway(t)
	for _, row := range []struct {
		body, want string
		code       int
	}{
		{`{"key":"YWI="}`, `{"count":"2"}`, 200},
		{`{"key":"ZGVuaWVk"}`, `{"code":16,"message":"etcdserver:invalidauthtoken"}`, 401},
		{`{"key":"` + strings.Repeat("YWFh", testMessageBytes/3) + `"}`,
			`{"code":8,"message":"grpc:receivedmessagelargerthanmax(4098vs.4096)"}`, 429},
		{`{"key":"` + strings.Repeat(`\u0059\u0057\u0046\u0068`, testMessageBytes/3-3) + `"}`, `{"count":"4086"}`, 200},
		{`{"key":"` + strings.Repeat("a", 9*testMessageBytes) + `"}`,
			`{"code":3,"message":"aJSONobjectintherequestistoolong"}`, 400},
		{`{"x":` + strings.Repeat("[", 20000), `{"code":3,"message":"invalidcharacter'['exceededmaxdepth"}`, 400},
	} {
		resp, body := post(t, url+"/v3/kv/range", row.body)
		if resp.StatusCode != row.code || body != row.want {
			t.Errorf("POST %.60s = %d %q, want %d %q", row.body, resp.StatusCode, body, row.code, row.want)
		}
		if www := resp.Header.Get("WWW-Authenticate"); row.code == 401 && www != "etcdserver: invalid auth token" {
			t.Errorf("WWW-Authenticate = %q, want the invalid token error", www)
		}
	}
	<-f.metadata
	if resp, body := post(t, url+"/v3/lock/lock", `{"name":"YQ=="}`); resp.StatusCode != 501 {
		t.Errorf("a service that is not registered: %d %q, want 501", resp.StatusCode, body)
	}
}

// TestOperations checks that each method of keelson.v1.Operations has a path under /keelson/v1/.
func TestOperations(t *testing.T) {
	_, _, url := newTestGateway(t)
	for _, row := range []struct {
		method, token string
		code          int
		want          string
	}{
		{"EncryptionStatus", "Authorization: t", 200, `{"member_id":"9223372036854775808","state":"ROTATING","key_id":"k"}`},
		{"EncryptionStatus", "X-Other: o", 400, `{"code":3,"message":"etcdserver:usernameisempty"}`},
		{"RotateKeys", "Authorization: t", 501, `{"code":12,"message":"methodRotateKeysnotimplemented"}`},
		{"Other", "Authorization: t", 404, `{"code":5,"message":"NotFound"}`},
	} {
		resp, body := post(t, url+"/keelson/v1/"+row.method, "{}", row.token)
		if resp.StatusCode != row.code || body != row.want {
			t.Errorf("%s with token %q = %d %q, want %d %q",
				row.method, row.token, resp.StatusCode, body, row.code, row.want)
		}
	}
}

func TestMetadata(t *testing.T) {
	f, _, url := newTestGateway(t)
	post(
		t,
		url+"/v3/kv/range",
		"{}",
		"Authorization: Bearer t",
		"Grpc-Metadata-hasleader: true",
		"Accept: a/b",
		"X-Other: o",
	)
	md := <-f.metadata
	for name, want := range map[string]string{
		"authorization": "Bearer t", "hasleader": "true", "grpcgateway-accept": "a/b",
		"grpcgateway-authorization": "Bearer t", "x-other": "",
		"x-forwarded-for": "127.0.0.1",
	} {
		if got := strings.Join(md.Get(name), "|"); got != want {
			t.Errorf("metadata %s is %q, want %q", name, got, want)
		}
	}
}

// TestCertificateIsIgnored checks that every call is marked as the gateway's, even without an Accept header.
func TestCertificateIsIgnored(t *testing.T) {
	f, _, url := newTestGateway(t)
	post(t, url+"/v3/kv/range", "{}") // Go's client sends no Accept header
	if md := <-f.metadata; len(md[caller.MetaGateway]) == 0 {
		t.Errorf("metadata = %v, want the key %s", md, caller.MetaGateway)
	}
}

// TestSameAsGeneratedGateway compares whole responses with what etcd's generated code sends.
func TestSameAsGeneratedGateway(t *testing.T) {
	_, conn := dialFake(t)
	generated := runtime.NewServeMux(runtime.WithMarshalerOption(runtime.MIMEWildcard, marshaler))
	for _, register := range []func(context.Context, *runtime.ServeMux, *grpc.ClientConn) error{
		gw.RegisterKVHandler, gw.RegisterLeaseHandler, gw.RegisterWatchHandler,
		gw.RegisterClusterHandler, gw.RegisterMaintenanceHandler, gw.RegisterAuthHandler,
	} {
		if err := register(t.Context(), generated, conn); err != nil {
			t.Fatal(err)
		}
	}
	g := newGateway(t, remoteServices{conn}, testMessageBytes)
	compare := func(method, path, body, header string) {
		t.Helper()
		for _, length := range []int64{int64(len(body)), -1} {
			var responses [2]string
			for i, h := range []http.Handler{g, generated} {
				w := httptest.NewRecorder()
				r := httptest.NewRequestWithContext(t.Context(), method, path, strings.NewReader(body))
				r.ContentLength = length
				for line := range strings.Lines(header) {
					name, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
					r.Header.Set(name, value)
				}
				h.ServeHTTP(w, r)
				resp := w.Result()
				slices.Sort(resp.Header["Trailer"])
				text := strings.ReplaceAll(w.Body.String(), ", ", ",") // protojson adds spaces in some builds
				responses[i] = fmt.Sprintln(w.Code, resp.Header, text, resp.Trailer)
			}
			if responses[0] != responses[1] {
				t.Errorf("%s %s %.80q with %q:\n got %s want %s", method, path, body, header, responses[0], responses[1])
			}
		}
	}
	for _, header := range []string{
		"", "TE: trailers", "Grpc-Timeout: x", "Authorization: \xe4", "Grpc-Metadata-A-Bin: ?",
		"X-HTTP-Method-Override: PUT\nContent-Type: application/x-www-form-urlencoded",
		"X-HTTP-Method-Override: POST\nContent-Type: application/x-www-form-urlencoded",
	} {
		for _, body := range []string{
			"", " ", "{}", "null", "[]", "{", `{"key":"YWI="} rest`, `{"key":"ZGVuaWVk"}`, `{"key":"dHJhaWxlcg=="}`,
			`{"key":1}`, `{"other":1}`, `{"limit":1,"limit":2}`, `{"key":"` + strings.Repeat("YWFh", 2000) + `"}`,
		} {
			compare("POST", "/v3/kv/range", body, header)
		}
	}
	for _, body := range []string{
		"", `{"ID":1}`, `{"ID":-1}`, `{"ID":1} {"ID":"2"}`, `{"ID":1}{"ID":-1}`, `{"ID":1} x {"ID":2}`, "x",
		`{"x":"` + strings.Repeat("x", 3*smallBytes) + `"}{"ID":2}{"ID":3}`,
	} {
		compare("POST", "/v3/lease/keepalive", body, "")
		compare("POST", "/v3/lease/keepalive", body, "Grpc-Timeout: 1n")
	}
	paths := []string{"/v3/kv/range/", "/v3/kv", "/v3/kv/rangestream", "/v3/kv/lease/revoke"}
	for path := range g.routes {
		if !regexp.MustCompile("^/keelson/|^/v3/(lock|election|watch)").MatchString(path) {
			paths = append(paths, path)
		}
	}
	if want := 4 + 43; len(paths) != want {
		t.Errorf("got %d paths to compare, want %d", len(paths), want)
	}
	for _, path := range paths {
		compare("POST", path, "{}", "")
		compare("GET", path, "", "")
	}
}

// TestRecipeFiles checks that the descriptors match the encoding that package wire produces.
func TestRecipeFiles(t *testing.T) {
	for _, file := range []func() (protoreflect.FileDescriptor, error){lockFile, electionFile} {
		d, err := file()
		if err != nil {
			t.Fatal(err)
		}
		for i := range d.Messages().Len() {
			for m, n := d.Messages().Get(i), 0; n < m.Fields().Len(); n++ {
				if f := m.Fields().Get(n); int(f.Number()) != n+1 || f.HasPresence() != (f.Kind() == protoreflect.MessageKind) {
					t.Errorf("%s: got number %d and presence %v, want %d and presence only for messages",
						f.FullName(), f.Number(), f.HasPresence(), n+1)
				}
			}
		}
	}
}

func TestEndCalls(t *testing.T) {
	_, g, url := newTestGateway(t)
	resp, err := http.Post(url+"/v3/watch", "application/json", strings.NewReader(`{"create_request":{}}`))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	g.EndCalls()
	if body, err := io.ReadAll(resp.Body); err != nil || !strings.Contains(string(body), "server stopped") {
		t.Errorf("the stream ended with %q, %v; want a line that says that the server stopped", body, err)
	}
	if resp, body := post(t, url+"/v3/kv/range", "{}"); resp.StatusCode != http.StatusOK {
		t.Errorf("a later request got %d %q, want 200", resp.StatusCode, body)
	}
}

func TestCloseEndsSockets(t *testing.T) {
	_, g, url := newTestGateway(t)
	c, _ := openSocket(t, url, "/v3/kv/range", nil) // this client never sends anything
	g.Close()
	var err error
	for err == nil { // a response may arrive before the end
		_, _, err = c.ReadMessage()
	}
	if resp, _ := post(t, url+"/v3/kv/range", "{}"); resp.StatusCode == 200 {
		t.Error("a closed gateway served a request")
	}
	if _, resp, err := websocket.DefaultDialer.Dial(
		"ws"+strings.TrimPrefix(url, "http")+"/v3/watch",
		nil,
	); resp == nil ||
		resp.StatusCode != 503 {
		t.Errorf("WebSocket upgrade on a closed gateway = %v, %v; want status 503", resp, err)
	}
}
