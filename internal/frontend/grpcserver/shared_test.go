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

	"keelson/internal/base/memory"
)

// heldStreams returns a server whose method /test.Inline/Held passes its streams to the test.
func heldStreams(t *testing.T, cfg Config) (*Server, <-chan *Stream) {
	s, opened := serverOf(t, cfg), make(chan *Stream, 1)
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
// the budget and is not compressed.
func TestSharedKeepsOrder(t *testing.T) {
	for _, options := range [][]grpc.CallOption{nil, {grpc.UseCompressor(grpcgzip.Name)}} {
		s, opened := heldStreams(t, Config{Memory: budgetOf(t, 5<<20)})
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
		if got := st.Queued(); got != 0 {
			t.Errorf("Queued() = %d after all messages have arrived, want 0", got)
		}
	}
}

// TestSharedIsNotCounted checks that shared bytes defer no calls, and therefore do not outlive the handler.
func TestSharedIsNotCounted(t *testing.T) {
	s, opened := heldStreams(t, Config{})
	client := raw(t, listen(t, s), noWindow)
	id := client.open(false, "/test.Inline/Held")
	st := <-opened
	sendShared(t, st, make([]byte, 1<<20))
	if own, all := st.Queued(), charged(s, memory.Responses); own != prefixBytes+1<<20 || all != prefixBytes {
		t.Errorf("queued bytes = %d for the stream and %d in total, want %d and %d",
			own, all, prefixBytes+1<<20, prefixBytes)
	}
	st.Finish(nil)
	wantIn(t, client.until("reset"), fmt.Sprint("reset ", id, " INTERNAL_ERROR"))
	if all := charged(s, memory.Responses); all != 0 {
		t.Errorf("queued bytes after the reset = %d, want 0", all)
	}
}

// TestDeferredCompressedCalls checks that deferred calls are charged their expanded size.
func TestDeferredCompressedCalls(t *testing.T) {
	const calls, size = 3, 100_000
	s := serverOf(t, Config{Limits: Limits{MaxInflight: 1}})
	client := raw(t, listen(t, s))
	client.call("/test.Inline/Wait", "")
	message := gzipped(t, strings.Repeat("x", size))
	for range calls {
		client.must(client.fr.WriteData(client.open(false, "/test.Inline/Unary", "grpc-encoding", "gzip"), true, message))
	}
	client.roundTrip()
	if got := charged(s, memory.Requests); got < calls*size {
		t.Errorf("the deferred calls are charged %d bytes, want at least %d", got, calls*size)
	}
}

// gzipped returns a compressed message with its prefix.
func gzipped(t *testing.T, text string) []byte {
	t.Helper()
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = io.WriteString(w, text) // Close returns the error
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	message := framed(packed.String())
	message[0] = 1
	return message
}
