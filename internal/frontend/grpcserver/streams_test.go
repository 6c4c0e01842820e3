package grpcserver

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

var bidi = &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}

func open(
	t *testing.T,
	cc *grpc.ClientConn,
	ctx context.Context,
	method string,
	opts ...grpc.CallOption,
) grpc.ClientStream {
	t.Helper()
	cs, err := cc.NewStream(ctx, bidi, method, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return cs
}

// collect reads all messages and returns them with the status.
func collect(cs grpc.ClientStream) (all []string, err error) {
	for {
		m := new(bytesValue)
		if err := cs.RecvMsg(m); err != nil {
			if errors.Is(err, io.EOF) {
				err = nil
			}
			return all, err
		}
		all = append(all, string(m.Value))
	}
}

func TestServerStream(t *testing.T) {
	_, cc := start(t, Config{})
	cs := open(t, cc, testContext(t), "/test.Echo/Server")
	if err := cs.SendMsg(value("x")); err != nil {
		t.Fatal(err)
	}
	if err := cs.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if got, err := collect(cs); err != nil || fmt.Sprint(got) != "[x x x]" {
		t.Fatalf("got %v, %v; want [x x x]", got, err)
	}
}

func TestClientStream(t *testing.T) {
	_, cc := start(t, Config{})
	cs := open(t, cc, testContext(t), "/test.Echo/Client")
	want := ""
	for i := range 500 {
		part := strings.Repeat(fmt.Sprint(i), 300)
		want += part
		if err := cs.SendMsg(value(part)); err != nil {
			t.Fatal(err)
		}
	}
	if err := cs.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if got, err := collect(cs); err != nil || len(got) != 1 || got[0] != want {
		t.Fatalf("got %d messages, %v; want one message with the expected content", len(got), err)
	}
}

func TestBidi(t *testing.T) {
	_, cc := start(t, Config{})
	for _, method := range []string{"/test.Echo/Bidi", "/test.Inline/Bidi"} {
		cs := open(t, cc, testContext(t), method)
		for i := range 100 {
			sent, got := value(strings.Repeat(fmt.Sprint(i), i*100)), new(bytesValue)
			if err := cs.SendMsg(sent); err != nil {
				t.Fatal(err)
			}
			if err := cs.RecvMsg(got); err != nil {
				t.Fatal(err)
			}
			if string(got.Value) != string(sent.Value) {
				t.Fatalf("%s: sent %d bytes and got %d different bytes, want an echo",
					method, len(sent.Value), len(got.Value))
			}
		}
		if err := cs.CloseSend(); err != nil {
			t.Fatal(err)
		}
		if got, err := collect(cs); err != nil || len(got) > 0 {
			t.Fatalf("got %v, %v; want a clean end of the stream", got, err)
		}
	}
}

// TestBidiMuchInFlight sends far more than all windows allow before it reads.
func TestBidiMuchInFlight(t *testing.T) {
	_, cc := start(t, Config{})
	for _, method := range []string{"/test.Echo/Bidi", "/test.Inline/Bidi"} {
		cs := open(t, cc, testContext(t), method)
		const messages = 300
		part := strings.Repeat("x", 20000)
		sent := make(chan error, 1)
		go func() {
			for range messages {
				if err := cs.SendMsg(value(part)); err != nil {
					sent <- err
					return
				}
			}
			sent <- cs.CloseSend()
		}()
		got, err := collect(cs)
		if err != nil || len(got) != messages || got[messages-1] != part {
			t.Fatalf("%s: got %d messages, %v; want %d", method, len(got), err, messages)
		}
		if err := <-sent; err != nil {
			t.Fatal(err)
		}
	}
}

func TestStreamsEndWithTheirStatus(t *testing.T) {
	s := serverOf(t, Config{})
	s.HandleStream("/test.Inline/Refuse", func(*Stream) (StreamHandler, error) {
		return nil, status.Error(codes.FailedPrecondition, "not now")
	})
	cc := dial(t, listen(t, s))
	cs := open(t, cc, testContext(t), "/test.Inline/Refuse")
	if _, err := collect(cs); status.Convert(err).Message() != "not now" {
		t.Fatalf("rejected stream: got error %v, want the message \"not now\"", err)
	}
	cs = open(t, cc, testContext(t), "/test.Echo/Bidi")
	if err := cs.SendMsg(value("fail because")); err != nil {
		t.Fatal(err)
	}
	if _, err := collect(cs); status.Convert(err).Message() != "because" {
		t.Fatalf("failed stream: got error %v, want the message \"because\"", err)
	}
}

// TestStreamDone checks that Done is called once, whatever ends the stream.
func TestStreamDone(t *testing.T) {
	s := serverOf(t, Config{})
	handlers := make(chan *echoStream, 1)
	s.HandleStream("/test.Inline/Told", func(st *Stream) (StreamHandler, error) {
		h := &echoStream{s: st, done: make(chan error, 2)}
		handlers <- h
		return h, nil
	})
	cc := dial(t, listen(t, s))

	ctx, cancel := context.WithCancel(testContext(t))
	open(t, cc, ctx, "/test.Inline/Told")
	h := <-handlers
	served := h.s.Context()
	cancel()
	if err := <-h.done; !errors.Is(err, context.Canceled) {
		t.Fatalf("Done after the client canceled: got error %v, want %v", err, context.Canceled)
	}
	<-served.Done()
	if err := h.s.Send(nil); err == nil {
		t.Fatal("Send on a finished stream succeeded, want an error")
	}

	cs := open(t, cc, testContext(t), "/test.Inline/Told")
	h = <-handlers
	if err := cs.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if err := <-h.done; err != nil {
		t.Fatal(err)
	}

	open(t, cc, testContext(t), "/test.Inline/Told")
	h = <-handlers
	_ = cc.Close()
	if err := <-h.done; !errors.Is(err, context.Canceled) {
		t.Fatalf("Done after the connection closed: got error %v, want %v", err, context.Canceled)
	}
	if len(h.done) > 0 {
		t.Fatal("Done was called twice")
	}
}

func TestGzip(t *testing.T) {
	_, cc := start(t, Config{})
	in := value(strings.Repeat("compress me ", 10000))
	for _, method := range unaryMethods {
		out := new(bytesValue)
		if err := cc.Invoke(testContext(t), method, in, out, grpc.UseCompressor(gzip.Name)); err != nil {
			t.Fatalf("%s with gzip: %v", method, err)
		}
		if string(out.Value) != string(in.Value) {
			t.Fatalf("%s: the %d echoed bytes differ from the request", method, len(out.Value))
		}
	}
	for _, method := range []string{"/test.Echo/Bidi", "/test.Inline/Bidi"} {
		cs := open(t, cc, testContext(t), method, grpc.UseCompressor(gzip.Name))
		if err := cs.SendMsg(in); err != nil {
			t.Fatal(err)
		}
		if err := cs.CloseSend(); err != nil {
			t.Fatal(err)
		}
		if got, err := collect(cs); err != nil || len(got) != 1 || got[0] != string(in.Value) {
			t.Fatalf("%s: got %d messages, %v; want the request echoed once", method, len(got), err)
		}
	}
}

func TestStreamMetadata(t *testing.T) {
	s := serverOf(t, Config{})
	s.HandleStream("/test.Inline/Meta", func(st *Stream) (StreamHandler, error) {
		v, _ := st.Metadata("in")
		return &echoStream{s: st}, st.SendHeader(metadata.Pairs("head", v))
	})
	cc := dial(t, listen(t, s))
	cs := open(t, cc, metadata.AppendToOutgoingContext(testContext(t), "in", "x"), "/test.Inline/Meta")
	head, err := cs.Header()
	if err != nil || fmt.Sprint(head["head"]) != "[x]" {
		t.Fatalf("got header %v, %v; want head=x", head, err)
	}
}

// TestStreamsThatHaveNoTime checks deadlines that pass before, while or after a stream is opened.
func TestStreamsThatHaveNoTime(t *testing.T) {
	s := serverOf(t, Config{})
	var opened, done atomic.Int64
	s.HandleStream("/test.Inline/Short", func(st *Stream) (StreamHandler, error) {
		opened.Add(1)
		return &countingStream{echoStream{s: st}, &done}, nil
	})
	l := listen(t, s)
	client := raw(t, l)
	for i := range 300 {
		client.open(i%3 == 0, "/test.Inline/Short", "grpc-timeout", fmt.Sprint(1+i*20, "u"))
		client.open(i%3 == 0, "/test.Echo/Bidi", "grpc-timeout", fmt.Sprint(1+i*20, "u"))
	}
	ended := map[uint32]bool{}
	for len(ended) < 600 {
		f, err := client.fr.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}
		h := f.Header()
		if h.Type == http2.FrameRSTStream || h.Flags.Has(http2.FlagHeadersEndStream) && h.Type == http2.FrameHeaders {
			ended[h.StreamID] = true
		}
	}
	_ = client.nc.Close()
	s.Stop()
	if opened.Load() != done.Load() {
		t.Fatalf("%d streams were opened and Done was called %d times, want one call for each",
			opened.Load(), done.Load())
	}
}

// countingStream counts the calls of Done.
type countingStream struct {
	echoStream
	ends *atomic.Int64
}

func (c *countingStream) Done(error) { c.ends.Add(1) }
