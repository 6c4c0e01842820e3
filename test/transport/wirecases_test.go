package transport

import (
	"bytes"
	"compress/gzip"
	"strings"

	"golang.org/x/net/http2"
	testpb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/protobuf/proto"
)

const (
	ordinaryUnary     = "/grpc.testing.TestService/UnaryCall"
	ordinaryDuplex    = "/grpc.testing.TestService/FullDuplexCall"
	inlineUnary       = "/conformance.Inline/UnaryCall"
	inlineDuplex      = "/conformance.Inline/FullDuplexCall"
	inlineStreaming   = "/conformance.Inline/StreamingOutputCall"
	ordinaryStreaming = "/grpc.testing.TestService/StreamingOutputCall"
	slowWait          = "/conformance.Slow/Wait"
	inlineWait        = "/conformance.Inline/Wait"
)

// wireCase is a single request. Its send function writes the request's frames on stream 1.
type wireCase struct {
	name string
	send func(w *wire)
	// The "also" field is an alternative valid response. After a deadline, either the handler's status or the
	// end of the stream may come first, even in grpc-go.
	also string
	// The "ours" field is the response from Keelson's engine, if it intentionally differs from the baseline.
	ours string
}

const emptyResponse = `HEADERS :status="200" content-type="application/grpc" end=false; DATA "\x00\x00\x00\x00\x02\n\x00"; HEADERS grpc-message="" grpc-status="0" end=true`

const byDeadline = "RST_STREAM CANCEL"

// wireCases returns requests that client libraries do not send, or whose responses they hide.
func wireCases() []wireCase {
	cases := []wireCase{
		{name: "unknown service", send: unary("/no.Such/Method")},
		{name: "unknown method", send: unary("/grpc.testing.TestService/Nope")},
		{name: "unknown method of the inline service", send: unary("/conformance.Inline/Nope")},
		{name: "path without slash at the start", send: unary("grpc.testing.TestService/EmptyCall")},
		{name: "path without method", send: unary("/grpc.testing.TestService")},
		{name: "path with a slash too many", send: unary("/grpc.testing/TestService/EmptyCall")},
		{name: "no authority", send: func(w *wire) {
			w.open(
				true,
				":method",
				"POST",
				":scheme",
				"http",
				":path",
				ordinaryUnary,
				"content-type",
				"application/grpc",
				"te",
				"trailers",
			)
		}},
		{name: "too many pings", send: func(w *wire) {
			for i := range 6 {
				w.to.WritePing(false, [8]byte{byte(i)})
			}
		}},
		{name: "method GET", send: func(w *wire) {
			w.open(
				true,
				":method",
				"GET",
				":scheme",
				"http",
				":path",
				ordinaryUnary,
				":authority",
				"a",
				"content-type",
				"application/grpc",
				"te",
				"trailers",
			)
		}},
	}
	for _, contentType := range []string{
		"application/grpc+proto", "application/grpc;charset=utf-8", "application/grpcx", "application/json",
		"text/plain", "", "application/grpc+thing",
	} {
		cases = append(cases, wireCase{name: "content-type " + contentType, send: func(w *wire) {
			f := []string{":method", "POST", ":scheme", "http", ":path", ordinaryUnary, ":authority", "a"}
			if contentType != "" {
				f = append(f, "content-type", contentType)
			}
			w.to.WriteData(w.open(false, append(f, "te", "trailers")...), true, framed(nil))
		}})
	}
	for _, service := range []string{ordinaryUnary, inlineUnary} {
		cases = append(cases, unaryCases(service)...)
	}
	for _, what := range []string{
		"", "headers", "headers, then error", "headers sent, then error", "details", "plain error", "too large",
	} {
		cases = append(cases, wireCase{name: "tell: " + what, send: func(w *wire) {
			w.to.WriteData(
				w.open(
					false,
					grpcFields("/"+echoService+"/Tell", "x-several", "1", "x-several", "2", "x-bin", "AAE", "user-agent", "wire")...),
				true,
				framed(body(&testpb.Payload{Body: []byte(what)})),
			)
			w.to.WriteWindowUpdate(0, 1<<30)
			w.to.WriteWindowUpdate(1, 1<<30)
		}})
	}
	cases = append(cases, wireCase{name: "tell, inline", send: func(w *wire) {
		w.to.WriteData(
			w.open(
				false,
				grpcFields(
					"/"+inlineEchoService+"/Tell",
					"x-several",
					"1",
					"x-several",
					"2",
					"x-bin",
					"AAE",
					"user-agent",
					"wire",
					"grpc-timeout",
					"2H",
				)...),
			true,
			framed(nil),
		)
	}})
	cases = append(cases, wireCase{name: "tell of a deadline", send: func(w *wire) {
		w.to.WriteData(w.open(false, grpcFields("/"+echoService+"/Tell", "grpc-timeout", "30m")...), true,
			framed(body(&testpb.Payload{Body: []byte("deadline")})))
	}, also: byDeadline})
	for _, service := range []string{ordinaryDuplex, inlineDuplex} {
		cases = append(cases, streamCases(service)...)
	}
	return cases
}

func unaryCases(method string) []wireCase {
	text := func(code int32, message string) []byte {
		return body(&testpb.SimpleRequest{ResponseStatus: &testpb.EchoStatus{Code: code, Message: message}})
	}
	in := func(name string) string { return strings.Split(method, "/")[1] + ": " + name }
	with := func(name string, message []byte, fields ...string) wireCase {
		return wireCase{
			name: in(name),
			send: func(w *wire) { w.to.WriteData(w.open(false, grpcFields(method, fields...)...), true, message) },
		}
	}
	return []wireCase{
		with("answer", framed(body(&testpb.SimpleRequest{ResponseSize: 1000}))),
		with("large answer", framed(body(&testpb.SimpleRequest{ResponseSize: 20000}))),
		with("status", framed(text(5, "not here"))),
		with("status without text", framed(text(9, ""))),
		with("status text with bytes to escape", framed(text(3, "100% ✓\r\n\x01\x7f"))),
		with("unknown status", framed(text(99, "x"))),
		with("message that is no proto", framed([]byte{0xff})),
		with("no message", nil),
		with("half a prefix", []byte{0, 0}),
		with("half a message", append(prefix(0, 10), 1, 2, 3)),
		with("two messages", append(framed(nil), framed(nil)...)),
		with("compressed flag without encoding", append(prefix(1, 4), 1, 2, 3, 4)),
		with("compressed flag of 2", prefix(2, 0)),
		with("larger than the limit", prefix(0, maxRecvBytes+1)),
		with("largest length there is", prefix(0, 1<<32-1)),
		with(
			"gzip",
			zipped(body(&testpb.SimpleRequest{ResponseSize: 1000})),
			"grpc-encoding",
			"gzip",
			"grpc-accept-encoding",
			"gzip",
		),
		with("gzip, plain answer wanted", zipped(body(&testpb.SimpleRequest{ResponseSize: 1000})), "grpc-encoding", "gzip"),
		with("gzip that is none", append(prefix(1, 4), 1, 2, 3, 4), "grpc-encoding", "gzip"),
		with("gzip larger than the limit", zipped(make([]byte, maxRecvBytes+1000)), "grpc-encoding", "gzip"),
		with("unknown encoding", framed(nil), "grpc-encoding", "snappy"),
		with("unknown encoding, used", append(prefix(1, 4), 1, 2, 3, 4), "grpc-encoding", "snappy"),
		with("timeout of nonsense", framed(nil), "grpc-timeout", "soon"),
		with("timeout without unit", framed(nil), "grpc-timeout", "10"),
		with("timeout of too many digits", framed(nil), "grpc-timeout", "123456789S"),
		with("timeout of an hour", framed(body(&testpb.SimpleRequest{ResponseSize: 5})), "grpc-timeout", "1H"),
		with("bad base64 in binary metadata", framed(nil), "x-bin", "*"),
		with("reserved metadata", framed(nil), "grpc-whatever", "1"),
		with("two timeouts", framed(nil), "grpc-timeout", "1H", "grpc-timeout", "2H"),
		with("connection header", framed(nil), "connection", "close"),
		{name: in("trailers of the client"), send: func(w *wire) {
			id := w.open(false, grpcFields(method)...)
			w.to.WriteData(id, false, framed(nil))
			w.to.WriteHeaders(
				http2.HeadersFrameParam{StreamID: id, EndStream: true, EndHeaders: true, BlockFragment: w.headers("x-late", "1")},
			)
		}, ours: emptyResponse}, // HTTP/2 allows trailers in a request; grpc-go ends the connection
		{name: in("message in pieces and padded"), send: func(w *wire) {
			message := framed(body(&testpb.SimpleRequest{ResponseSize: 7, Payload: &testpb.Payload{Body: make([]byte, 300)}}))
			id := w.open(false, grpcFields(method)...)
			for i := range message {
				w.to.WriteDataPadded(id, false, message[i:i+1], make([]byte, i%5))
			}
			w.to.WriteData(id, true, nil)
		}},
		{name: in("headers in pieces"), send: func(w *wire) {
			block := bytes.Clone(w.headers(grpcFields(method, "x-a", strings.Repeat("v", 100))...))
			w.to.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block[:1]})
			for block = block[1:]; len(block) > 0; block = block[min(len(block), 20):] {
				w.to.WriteContinuation(1, len(block) <= 20, block[:min(len(block), 20)])
			}
			w.to.WriteData(1, true, framed(nil))
		}},
	}
}

func streamCases(method string) []wireCase {
	in := func(name string) string { return strings.Split(method, "/")[1] + " stream: " + name }
	with := func(name string, message []byte, fields ...string) wireCase {
		return wireCase{
			name: in(name),
			send: func(w *wire) { w.to.WriteData(w.open(false, grpcFields(method, fields...)...), true, message) },
		}
	}
	sizes := &testpb.StreamingOutputCallRequest{ResponseParameters: []*testpb.ResponseParameters{{Size: 10}, {Size: 20}}}
	return []wireCase{
		{name: in("nothing"), send: func(w *wire) { w.open(true, grpcFields(method)...) }},
		with("two answers", framed(body(sizes))),
		with("two requests", append(framed(body(sizes)), framed(body(sizes))...)),
		with(
			"status",
			framed(body(&testpb.StreamingOutputCallRequest{ResponseStatus: &testpb.EchoStatus{Code: 7, Message: "no"}})),
		),
		with("answer, then status", append(framed(body(sizes)),
			framed(body(&testpb.StreamingOutputCallRequest{ResponseStatus: &testpb.EchoStatus{Code: 7, Message: "no"}}))...)),
		with("half a message", append(prefix(0, 10), 1, 2, 3)),
		with("message that is no proto", framed([]byte{0xff})),
		with("larger than the limit", prefix(0, maxRecvBytes+1)),
		with("gzip", zipped(body(sizes)), "grpc-encoding", "gzip", "grpc-accept-encoding", "gzip"),
		with("timeout", nil, "grpc-timeout", "soon"),
		{name: in("status before the client has ended"), send: func(w *wire) {
			id := w.open(false, grpcFields(method)...)
			w.to.WriteData(
				id,
				false,
				framed(body(&testpb.StreamingOutputCallRequest{ResponseStatus: &testpb.EchoStatus{Code: 7, Message: "no"}})),
			)
		}},
		{
			name: in("deadline"),
			send: func(w *wire) { w.open(false, grpcFields(method, "grpc-timeout", "20m")...) },
			also: byDeadline,
		},
	}
}

// unary sends one empty message to a method.
func unary(method string) func(*wire) {
	return func(w *wire) { w.call(method, nil) }
}

func body(m proto.Message) []byte {
	b, err := proto.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

// zipped returns a compressed message with its prefix.
func zipped(message []byte) []byte {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	z.Write(message)
	z.Close()
	return append(prefix(1, b.Len()), b.Bytes()...)
}
