package jsongateway

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/gorilla/websocket"
)

func TestSocketWatch(t *testing.T) {
	f, _, url := newTestGateway(t)
	c, resp := openSocket(t, url, "/v3/watch", http.Header{"Sec-Websocket-Protocol": {"Bearer, tok"}})
	if got := resp.Header.Get("Sec-Websocket-Protocol"); got != "Bearer" {
		t.Errorf("Sec-Websocket-Protocol = %q, want \"Bearer\"", got)
	}
	var pong string
	c.SetPongHandler(func(s string) error { pong = s; return nil })
	// One request in two frames with a ping between them.
	write(t, c, frame(websocket.TextMessage, `{"create_request":`))
	if err := c.WriteControl(websocket.PingMessage, []byte("hello"), time.Time{}); err != nil {
		t.Fatal(err)
	}
	write(t, c, frame(final|continued, `{"watch_id":7}}`))
	kind, payload, err := c.ReadMessage()
	if err != nil || kind != websocket.TextMessage ||
		strings.ReplaceAll(string(payload), " ", "") != `{"result":{"watch_id":"7","created":true}}` {
		t.Errorf("ReadMessage = type %x, %q, %v; want a text message that watch 7 was created", kind, payload, err)
	}
	if pong != "hello" {
		t.Errorf("pong = %q, want \"hello\"", pong)
	}
	if err := c.WriteControl(
		websocket.CloseMessage,
		websocket.FormatCloseMessage(websocket.CloseNormalClosure, ""),
		time.Time{},
	); err != nil {
		t.Fatal(err)
	}
	if _, _, err := c.ReadMessage(); !websocket.IsCloseError(err, websocket.CloseNormalClosure) {
		t.Errorf("ReadMessage after a close frame: got error %v, want a normal closure", err)
	}
	if err := <-f.ended; err == nil {
		t.Error("the call ended without an error after its client left, want an error")
	}
}

// TestSocketLongResponse checks that a response written in pieces arrives as one message, followed by a
// close frame.
func TestSocketLongResponse(t *testing.T) {
	_, _, url := newTestGateway(t)
	c, _ := openSocket(t, url, "/v3/watch", nil)
	const size = 3 * pieceBytes
	write(t, c, frame(final|websocket.TextMessage, fmt.Sprintf(`{"create_request":{"start_revision":%d}}`, size)))
	if _, payload, err := c.ReadMessage(); err != nil || strings.Count(string(payload), "r") < size {
		t.Errorf("ReadMessage returned %d bytes, %v; want the whole response of more than %d bytes",
			len(payload), err, size)
	}
	write(t, c, frame(final|websocket.TextMessage, `{"cancel_request":{}}`))
	if _, _, err := c.ReadMessage(); !websocket.IsCloseError(err, websocket.CloseNormalClosure) {
		t.Errorf("ReadMessage after the response: got error %v, want a normal closure", err)
	}
}

func TestSocketRejected(t *testing.T) {
	_, _, url := newTestGateway(t)
	for _, row := range []struct {
		header, value string
		code          int
	}{
		{"Sec-Websocket-Version", "8", 400},
		{"Sec-Websocket-Key", "short", 400},
	} {
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/v3/watch", nil)
		if err != nil {
			t.Fatal(err)
		}
		for k, v := range map[string]string{
			"Connection":            "Upgrade",
			"Upgrade":               "websocket",
			"Sec-Websocket-Version": "13",
			"Sec-Websocket-Key":     "dGhlIHNhbXBsZSBub25jZQ==",
		} {
			r.Header.Set(k, v)
		}
		r.Header.Set(row.header, row.value)
		resp, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != row.code {
			t.Errorf("%s: %s gives %s, want %d", row.header, row.value, resp.Status, row.code)
		}
	}
}

// TestSocketGone checks that the call ends when the connection drops or sends invalid frames.
func TestSocketGone(t *testing.T) {
	f, _, url := newTestGateway(t)
	for _, last := range [][]byte{
		nil,
		{0x81, 0x01, 'x'},
		{0xff, 0xff},
		frame(final|3, ""),
		frame(websocket.PingMessage, "x"),
	} {
		c, _ := openSocket(t, url, "/v3/watch", nil)
		write(t, c, frame(final|websocket.BinaryMessage, `{"create_request":{}}`))
		if _, _, err := c.ReadMessage(); err != nil {
			t.Fatalf("no response to the first request: %v", err)
		}
		write(t, c, last)
		if last == nil {
			c.Close()
		}
		<-f.ended
	}
}

// TestSocketBounds checks that the size limit applies to a whole message rather than to each frame.
func TestSocketBounds(t *testing.T) {
	_, g, url := newTestGateway(t)
	half := strings.Repeat("a", g.objectLimit*2/3)
	c, _ := openSocket(t, url, "/v3/kv/put", nil)
	write(t, c, frame(websocket.TextMessage, `{"key":"`+half))
	// Send only the frame header, because input that is unread when the server closes would reset the connection.
	write(t, c, frame(final|continued, half)[:8])
	if _, _, err := c.ReadMessage(); !websocket.IsCloseError(err, websocket.CloseMessageTooBig) {
		t.Errorf("two frames that together exceed the limit: got error %v, want CloseMessageTooBig", err)
	}
}

func TestInnerRequest(t *testing.T) {
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "/v3/watch?method=DELETE", nil)
	if err != nil {
		t.Fatal(err)
	}
	for offered, want := range map[string]string{"Bearer, a.b": "Bearer a.b", "Bearer,a.b": "Bearer a.b", "chat": ""} {
		r.Header.Set("Sec-WebSocket-Protocol", offered)
		r.Header.Set("Origin", "o")
		r.Header.Set("X-Other", "x")
		inner := innerRequest(t.Context(), r, http.NoBody)
		if got := inner.Header.Get("Authorization"); got != want {
			t.Errorf("%q gives Authorization %q, want %q", offered, got, want)
		}
		if inner.Method != http.MethodPost || inner.Header.Get("Origin") != "o" || inner.Header.Get("X-Other") != "" {
			t.Errorf("inner request = %s with header %v, want POST with Origin and without X-Other",
				inner.Method, inner.Header)
		}
	}
	r.AddCookie(&http.Cookie{Name: "token", Value: "c"})
	if got := innerRequest(t.Context(), r, http.NoBody).Header.Get("Authorization"); got != "Bearer c" {
		t.Errorf("Authorization from a cookie = %q, want \"Bearer c\"", got)
	}
}
