package grpcserver

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"google.golang.org/grpc"
	grpcgzip "google.golang.org/grpc/encoding/gzip"
	"google.golang.org/protobuf/proto"
)

// heldStreams returns a server whose method /test.Inline/Held passes its streams to the test.
func heldStreams(t *testing.T, l Limits) (*Server, <-chan *Stream) {
	s, opened := serverOf(t, Config{Limits: l}), make(chan *Stream, 1)
	s.HandleStream("/test.Inline/Held", func(st *Stream) (StreamHandler, error) {
		opened <- st
		return &echoStream{s: st}, nil
	})
	return s, opened
}

func sendShared(t *testing.T, s *Stream, message []byte) {
	t.Helper()
	var r Replies
	if err := r.SendShared(s, len(message), bytes.NewReader(message)); err != nil {
		t.Fatal(err)
	}
	r.Flush()
}

var noWindow = http2.Setting{ID: http2.SettingInitialWindowSize}

// TestSharedKeepsOrder mixes shared and copied messages. With gzip, the second shared message exceeds
// the limit and is not compressed.
func TestSharedKeepsOrder(t *testing.T) {
	for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(grpcgzip.Name)}} {
		s, opened := heldStreams(t, Limits{MaxQueuedBytes: 1 << 20})
		client, err := dial(
			t,
			listen(t, s),
		).NewStream(
			testContext(t),
			&grpc.StreamDesc{ClientStreams: true, ServerStreams: true},
			"/test.Inline/Held",
			options...)
		if err != nil {
			t.Fatal(err)
		}
		st, sizes := <-opened, []int{10, 900_000, 20, 30, 3_000_000, 40}
		for _, size := range sizes {
			message, _ := proto.Marshal(value(string(pattern(size))))
			if size > 100 {
				sendShared(t, st, message)
			} else if err := st.Send(message); err != nil {
				t.Fatal(err)
			}
		}
		for _, size := range sizes {
			var got bytesValue
			if err := client.RecvMsg(&got); err != nil || !bytes.Equal(got.Value, pattern(size)) {
				t.Fatalf("RecvMsg returned %d bytes, %v; want the pattern of %d bytes", len(got.Value), err, size)
			}
		}
		if own, all := st.Queued(), s.budget.queued.Load(); own != 0 || all != 0 {
			t.Errorf("queued bytes = %d for the stream and %d in total, want 0 and 0", own, all)
		}
	}
}

// TestSharedIsNotCounted checks that shared bytes defer no calls, and therefore do not outlive the handler.
func TestSharedIsNotCounted(t *testing.T) {
	s, opened := heldStreams(t, Limits{})
	client := raw(t, listen(t, s), noWindow)
	id := client.open(false, "/test.Inline/Held")
	st := <-opened
	sendShared(t, st, make([]byte, 1<<20))
	if own, all := st.Queued(), s.budget.queued.Load(); own != prefixBytes+1<<20 || all != prefixBytes {
		t.Errorf("queued bytes = %d for the stream and %d in total, want %d and %d",
			own, all, prefixBytes+1<<20, prefixBytes)
	}
	st.Finish(nil)
	wantIn(t, client.until("reset"), fmt.Sprint("reset ", id, " INTERNAL_ERROR"))
	if all := s.budget.queued.Load(); all != 0 {
		t.Errorf("queued bytes after the reset = %d, want 0", all)
	}
}

// TestUnreadStreamsAreReset checks that many streams with a short queue each cannot fill the memory.
func TestUnreadStreamsAreReset(t *testing.T) {
	const limit = 10_000
	s, opened := heldStreams(t, Limits{MaxQueuedBytes: limit})
	client := raw(t, listen(t, s), noWindow)
	var last *Stream
	for range 10 {
		client.open(false, "/test.Inline/Held")
		last = <-opened
		for range 100 {
			_ = last.Send(make([]byte, 95)) // Send fails once the stream has been reset
		}
	}
	wantIn(t, client.until("reset"), "reset 9 INTERNAL_ERROR")
	if all := s.budget.queued.Load(); all > 4*limit || !last.IsBacklogged() {
		t.Errorf("got %d queued bytes and IsBacklogged() = %v, want at most %d and true",
			all, last.IsBacklogged(), 4*limit)
	}
}

// TestDeferredCompressedCalls checks that deferred calls count with their decompressed size.
func TestDeferredCompressedCalls(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{Limits: Limits{MaxInflight: 1, MaxPartialBytes: 10_000}})))
	client.call("/test.Inline/Wait", "")
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = io.WriteString(w, strings.Repeat("x", 100_000))
	client.must(w.Close())
	message := framed(packed.String())
	message[0] = 1
	for range 3 {
		client.must(client.fr.WriteData(client.open(false, "/test.Inline/Unary", "grpc-encoding", "gzip"), true, message))
	}
	client.must(client.fr.WritePing(false, [8]byte{1}))
	wantIn(t, client.until("ping ack=true"), "headers 7 end=true :status=200 content-type=application/grpc grpc-status=8")
}
