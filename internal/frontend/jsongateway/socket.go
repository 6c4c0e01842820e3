package jsongateway

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/gorilla/websocket"
	"go.uber.org/zap"

	"keelson/internal/base/memory"
)

const (
	// socketBytes is the cost of a WebSocket in addition to its connection and its call.
	socketBytes = 16 << 10
	// closeTimeout is how long the client may take to read the close frame.
	closeTimeout = 30 * time.Second
)

// upgrader accepts all origins: package httpserver has checked them.
var upgrader = websocket.Upgrader{CheckOrigin: func(*http.Request) bool { return true }}

// serveSocket serves a WebSocket. The client's messages form the body of a single POST request, and
// each line of the response is sent as one message.
func (g *Gateway) serveSocket(w http.ResponseWriter, r *http.Request) {
	var accepted http.Header
	if strings.HasPrefix(r.Header.Get("Sec-WebSocket-Protocol"), "Bearer") {
		accepted = http.Header{"Sec-Websocket-Protocol": {"Bearer"}}
	}
	conn, err := upgrader.Upgrade(w, r, accepted)
	if err != nil { // Upgrade has already sent an error response
		g.cfg.Logger.Warn("error upgrading websocket", zap.Error(err))
		return
	}
	account := memory.FromContext(r.Context())
	account.Add(memory.Requests, memory.Resident(socketBytes))
	defer account.Add(memory.Requests, -memory.Resident(socketBytes))
	conn.SetReadLimit(int64(g.objectLimit))
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	s := &socket{Conn: conn, cancel: cancel, header: http.Header{}}
	defer context.AfterFunc(g.ctx, cancel)()
	messages, feed := io.Pipe()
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
	g.dispatch(s, innerRequest(ctx, r, messages))
	s.finish(g.cfg.Clock.Now().Add(closeTimeout))
}

// innerRequest returns the HTTP request to pass to the gateway's handlers. Browsers cannot set headers on a
// WebSocket, so an auth token arrives as a subprotocol or a cookie.
func innerRequest(ctx context.Context, r *http.Request, body io.ReadCloser) *http.Request {
	request := r.WithContext(ctx)
	request.Method, request.Body, request.ContentLength = http.MethodPost, body, -1
	request.Header, request.Host, request.RemoteAddr = http.Header{}, "", ""
	for _, name := range []string{"Origin", "Referer", "User-Agent"} {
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
	cancel func() // ends the call and closes the connection
	header http.Header
	line   io.WriteCloser // the message that is being sent; nil between lines
}

// copyTo writes each of the client's messages to w as a line, until either the WebSocket or w is closed.
func (s *socket) copyTo(w io.Writer) {
	buf := make([]byte, smallBytes)
	for {
		_, message, err := s.NextReader()
		if err != nil {
			return
		}
		if _, err := io.CopyBuffer(w, message, buf); err != nil {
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

// Write sends p as parts of messages, and ends a message at the end of each line.
func (s *socket) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0; {
		var part []byte
		var complete bool
		part, rest, complete = bytes.Cut(rest, []byte{'\n'})
		err := s.writePart(part)
		if err == nil && complete {
			err = s.endLine()
		}
		if err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// writePart sends a part of a line. An empty line does not become a message.
func (s *socket) writePart(part []byte) (err error) {
	if len(part) == 0 {
		return nil
	}
	if s.line == nil {
		s.line, err = s.NextWriter(websocket.TextMessage)
		if err != nil {
			return err
		}
	}
	_, err = s.line.Write(part)
	return err
}

func (s *socket) endLine() error {
	line := s.line
	s.line = nil
	if line == nil {
		return nil
	}
	return line.Close()
}

// finish ends the last line and closes the WebSocket.
func (s *socket) finish(deadline time.Time) {
	if s.endLine() == nil {
		over := websocket.FormatCloseMessage(websocket.CloseNormalClosure, "")
		_ = s.WriteControl(websocket.CloseMessage, over, deadline)
	}
}
