package e2e

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/gorilla/websocket"
)

// gatewayPost sends a request with the given headers, which have the form "Name: value" and may include Host.
func gatewayPost(t *testing.T, url, body string, headers ...string) (*http.Response, string) {
	t.Helper()
	r, err := http.NewRequestWithContext(testContext(t), http.MethodPost, url, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		if name == "Host" {
			r.Host = value
			continue
		}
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
	return resp, string(b)
}

func TestGatewaySwitchedOff(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t, "--enable-grpc-gateway=false")
	for _, path := range []string{"/v3/kv/range", "/v3beta/kv/range", "/v3/"} {
		resp, body := gatewayPost(t, m.clientURL()+path, `{"key":"YQ=="}`)
		if resp.StatusCode != 404 || body != "404 page not found\n" {
			t.Errorf("POST %s: got %s %q, want 404", path, resp.Status, body)
		}
	}
	if code, _ := m.get("/health"); code != 200 {
		t.Errorf("GET /health = %d, want 200", code)
	}
}

// TestGatewayAccess checks that the HTTP server's access checks apply to the gateway, even on a separate
// HTTP listener, and that the metrics count gateway calls like any others.
func TestGatewayAccess(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	addr := freeAddr(t)
	m := startMember(
		t,
		"--listen-client-http-urls=http://"+addr,
		"--host-whitelist=127.0.0.1,good.example",
		"--cors=http://app.example:80",
	)
	url := "http://" + addr + "/v3/kv/put"
	put := `{"key":"YQ==","value":"Yg=="}`
	for host, code := range map[string]int{"good.example": 200, "good.example:99": 200, "bad.example": 421} {
		if resp, body := gatewayPost(t, url, put, "Host: "+host); resp.StatusCode != code {
			t.Errorf("host %s: got %s %q, want %d", host, resp.Status, body, code)
		}
	}
	for origin, want := range map[string]string{
		"http://app.example:80":  "http://app.example:80",
		"http://evil.example:80": "",
	} {
		resp, _ := gatewayPost(t, url, put, "Origin: "+origin)
		if got := resp.Header.Get("Access-Control-Allow-Origin"); resp.StatusCode != 200 || got != want {
			t.Errorf("origin %s: status %s, allowed origin %q; want 200 and %q", origin, resp.Status, got, want)
		}
	}
	r, err := m.client().Get(testContext(t), "a")
	if err != nil || len(r.Kvs) != 1 || r.Kvs[0].Version != 4 || string(r.Kvs[0].Value) != "b" {
		t.Errorf("the key that was written through the gateway: %v, %v", r, err)
	}
	_, metrics := gatewayGet(t, "http://"+addr+"/metrics")
	if want := `grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 4`; !strings.Contains(
		metrics,
		want,
	) {
		t.Errorf("metrics lack %s", want)
	}
}

func gatewayGet(t *testing.T, url string) (int, string) {
	t.Helper()
	r, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil {
		t.Fatal(err)
	}
	return r.StatusCode, string(b)
}

// TestGatewayStop checks that open gateway streams do not delay a member's shutdown.
func TestGatewayStop(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	resp, err := http.Post(
		m.clientURL()+"/v3/watch",
		"application/json",
		strings.NewReader(`{"create_request":{"key":"YQ=="}}`),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	m.terminate()
	if _, err := io.ReadAll(resp.Body); err != nil {
		t.Logf("the stream was cut: %v", err)
	}
}

// TestGatewaySocket checks that a watch over a WebSocket returns one event per message, and ends when the
// member stops.
func TestGatewaySocket(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	m := startMember(t)
	c, _, err := websocket.DefaultDialer.DialContext(
		testContext(t),
		"ws"+strings.TrimPrefix(m.clientURL(), "http")+"/v3/watch",
		nil,
	)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	next := func() string {
		t.Helper()
		_, message, err := c.ReadMessage()
		if err != nil {
			t.Fatal(err)
		}
		return string(message)
	}
	if err := c.WriteMessage(websocket.TextMessage, []byte(`{"create_request":{"key":"YQ=="}}`)); err != nil {
		t.Fatal(err)
	}
	if got := next(); !strings.Contains(got, `"created":true`) {
		t.Fatalf("first watch response = %s, want created to be true", got)
	}
	for _, value := range []string{"Yg==", "Yw=="} {
		if resp, body := gatewayPost(
			t,
			m.clientURL()+"/v3/kv/put",
			`{"key":"YQ==","value":"`+value+`"}`,
		); resp.StatusCode != 200 {
			t.Fatalf("got %s %s, want 200", resp.Status, body)
		}
		if got := next(); !strings.Contains(got, `"value":"`+value+`"`) {
			t.Errorf("want a watch event with the value %s, got %s", value, got)
		}
	}
	m.terminate()
	if _, message, err := c.ReadMessage(); err == nil && !strings.Contains(string(message), `"error"`) {
		t.Errorf("got message %s after the end of the stream, want an error", message)
	}
}
