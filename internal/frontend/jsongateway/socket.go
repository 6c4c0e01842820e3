package jsongateway

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/gorilla/websocket"
	"go.uber.org/zap"

	"keelson/internal/base/clock"
)

// upgrader accepts all origins: package httpserver has checked them.
var upgrader = websocket.Upgrader{CheckOrigin: func(*http.Request) bool { return true }}

// serveSocket serves a WebSocket. The client's messages form the body of a single POST request, and
// each line of the response is sent as one message.
func (g *Gateway) serveSocket(w http.ResponseWriter, r *http.Request, b *body) {
	if !g.begin() {
		http.Error(w, "etcdserver: server stopped", http.StatusServiceUnavailable)
		return
	}
	defer g.serving.Done()
	var accepted http.Header
	if strings.HasPrefix(r.Header.Get("Sec-WebSocket-Protocol"), "Bearer") {
		accepted = http.Header{"Sec-Websocket-Protocol": {"Bearer"}}
	}
	conn, err := upgrader.Upgrade(w, r, accepted)
	if err != nil { // Upgrade has already sent an error response
		g.lg.Warn("error upgrading websocket", zap.Error(err))
		return
	}
	conn.SetReadLimit(int64(g.messageLimit))
	s := &socket{Conn: conn, clock: g.clients.clock, body: b, header: http.Header{}}
	ctx, cancel := context.WithCancel(context.WithValue(g.ctx, bodyKey{}, b))
	defer cancel()
	messages, feed := io.Pipe()
	b.ReadCloser, b.ctx, b.length = messages, ctx, -1
	b.disconnect = cancel
	var reading sync.WaitGroup
	defer reading.Wait()
	// The reader blocks either on the next message or until the call has consumed the previous one.
	// Closing both the connection and the pipe unblocks it in either case.
	closeBoth := func() {
		_ = conn.Close()
		_ = feed.Close()
	}
	defer closeBoth()
	defer context.AfterFunc(ctx, closeBoth)()
	reading.Go(func() {
		defer cancel() // the client is gone
		s.copyTo(feed)
	})
	g.mux.ServeHTTP(s, innerRequest(ctx, r, b))
	s.finish()
}

// innerRequest returns the HTTP request to pass to the gateway's handlers. Browsers cannot set headers on a
// WebSocket, so an auth token arrives as a subprotocol or a cookie.
func innerRequest(ctx context.Context, r *http.Request, body io.ReadCloser) *http.Request {
	request := r.WithContext(ctx)
	request.Method, request.Body, request.ContentLength = http.MethodPost, body, -1
	request.Header, request.Host, request.RemoteAddr = http.Header{}, "", ""
	for _, name := range []string{"Origin", "Referer"} {
		if v := r.Header.Get(name); v != "" {
			request.Header.Set(name, v)
		}
	}
	if offered := r.Header.Get("Sec-WebSocket-Protocol"); offered != "" {
		token, found := "", false
		_, token, found = strings.Cut(offered, "Bearer,")
		if found {
			token = "Bearer " + strings.Trim(token, " ")
		}
		request.Header.Set("Authorization", token)
	}
	if cookie, err := r.Cookie("token"); err == nil {
		request.Header.Set("Authorization", "Bearer "+cookie.Value)
	}
	return request
}

// socket adapts a WebSocket to http.ResponseWriter. Each line of the response becomes a message. The
// status and headers are discarded.
type socket struct {
	*websocket.Conn
	clock  clock.Clock
	body   *body
	header http.Header
	line   []byte // incomplete line
}

// copyTo writes each of the client's messages to w as a line, until either the WebSocket or w is closed.
func (s *socket) copyTo(w io.Writer) {
	for {
		_, message, err := s.NextReader()
		if err != nil {
			return
		}
		if _, err := io.Copy(w, message); err != nil {
			return
		}
		if _, err := w.Write([]byte{'\n'}); err != nil {
			return
		}
	}
}

// Header implements http.ResponseWriter.
func (s *socket) Header() http.Header { return s.header }

// WriteHeader implements http.ResponseWriter.
func (s *socket) WriteHeader(int) {}

// Flush implements http.Flusher. Lines are sent at once.
func (s *socket) Flush() {}

// Write sends completed lines.
func (s *socket) Write(p []byte) (int, error) {
	s.line = append(s.line, p...)
	for {
		line, rest, found := bytes.Cut(s.line, []byte{'\n'})
		if !found {
			return len(p), nil
		}
		if err := s.send(line); err != nil {
			return 0, err
		}
		if cap(s.line) > pieceBytes { // an idle socket keeps no large buffer
			s.line = nil
		}
		s.line = append(s.line[:0], rest...)
	}
}

// send sends a line as one message. It ignores empty lines.
func (s *socket) send(line []byte) error {
	if len(line) == 0 {
		return nil
	}
	message, err := s.NextWriter(websocket.TextMessage)
	if err != nil {
		return err
	}
	s.body.startWrite()
	for piece := range slices.Chunk(line, pieceBytes) {
		if _, err := message.Write(piece); err != nil {
			return err
		}
	}
	return message.Close()
}

// finish sends the rest of the response and closes the WebSocket.
func (s *socket) finish() {
	if s.send(s.line) == nil {
		over := websocket.FormatCloseMessage(websocket.CloseNormalClosure, "")
		_ = s.WriteControl(websocket.CloseMessage, over, s.clock.Now().Add(stallTime))
	}
}
