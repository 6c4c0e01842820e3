package grpcserver

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding/gzip"

	"keelson/internal/base/memory"
)

// sizeRecorder is a StreamHandler that reports the length of each message, and -1 for the end of the request.
type sizeRecorder chan int

func (r sizeRecorder) Message(b []byte) { r <- len(b) }
func (r sizeRecorder) HalfClosed()      { r <- -1 }
func (sizeRecorder) Done(error)         {}

// take returns what has been reported so far.
func (r sizeRecorder) take() (sizes []int) {
	synctest.Wait()
	for len(r) > 0 {
		sizes = append(sizes, <-r)
	}
	return sizes
}

// recordingServer has a method of each kind that reports the sizes of its messages.
func recordingServer(t *testing.T, budget *memory.Budget) (*Server, sizeRecorder) {
	s, sizes := serverOf(t, Config{Memory: budget}), make(sizeRecorder, 100)
	s.HandleUnary("/test.Sizes/Unary", func(c *Call) {
		sizes.Message(c.Message())
		c.Reply(nil)
	})
	s.HandleStream("/test.Sizes/Inline", func(*Stream) (StreamHandler, error) { return sizes, nil })
	registered := func(_ any, ss grpc.ServerStream) error {
		for {
			b, err := ss.(*serverStream).in.receive()
			if err != nil {
				sizes.HalfClosed()
				return nil
			}
			sizes.Message(b)
		}
	}
	s.RegisterService(&grpc.ServiceDesc{
		ServiceName: "test.Sizes",
		Streams:     []grpc.StreamDesc{{StreamName: "Registered", Handler: registered, ClientStreams: true}},
	}, nil)
	return s, sizes
}

func TestLargeRequestsWaitForMemory(t *testing.T) {
	const size = 1 << 20
	bomb, small := gzipped(t, string(make([]byte, size))), gzipped(t, "abc")
	// The trailer of this message has only the size of its second member.
	twoMembers := framed(string(bomb[prefixBytes:]) + string(small[prefixBytes:]))
	twoMembers[0] = 1
	several := slices.Concat(small, bomb, framed("plain"), bomb, small)
	for name, tc := range map[string]struct {
		method        string
		data          []byte
		before, after []int
	}{
		"compressed call":   {"Unary", bomb, nil, []int{size}},
		"understated size":  {"Unary", twoMembers, nil, []int{size + 3}},
		"uncompressed call": {"Unary", framed(string(pattern(16000))), nil, []int{16000}},
		"small call":        {"Unary", small, []int{3}, nil},
		"inline stream":     {"Inline", several, []int{3}, []int{size, 5, size, 3, -1}},
		"registered stream": {"Registered", several, []int{3}, []int{size, 5, size, 3, -1}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T) {
				budget := budgetOf(t, 32<<20)
				s, sizes := recordingServer(t, budget)
				client := raw(t, listen(t, s))
				release := blockOverdraft(t, occupy(t, budget, 86))
				id := client.open(false, "/test.Sizes/"+tc.method, "grpc-encoding", "gzip")
				client.must(client.fr.WriteData(id, false, tc.data))
				client.must(client.fr.WriteData(id, true, nil))
				pass(time.Second)
				if got := sizes.take(); !slices.Equal(got, tc.before) {
					t.Errorf("messages delivered without memory = %v, want %v", got, tc.before)
				}
				if got := charged(s, memory.Requests) - 1<<30; got > size/16 {
					t.Errorf("the waiting request holds %d bytes, want at most %d", got, size/16)
				}
				client.call("/test.Sizes/Unary", "next")
				if got := sizes.take(); !slices.Equal(got, []int{4}) {
					t.Errorf("messages delivered after a small call = %v, want [4]", got)
				}
				release()
				pass(time.Second)
				if got := sizes.take(); !slices.Equal(got, tc.after) {
					t.Errorf("messages delivered once there is memory = %v, want %v", got, tc.after)
				}
			})
		})
	}
}

func TestMessagesStayCompressedWhileHandlerIsBusy(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const size = 1 << 20
		s := serverOf(t, Config{Memory: budgetOf(t, 64<<20)})
		client := raw(t, listen(t, s))
		id := client.open(false, "/test.Echo/Bidi", "grpc-encoding", "gzip")
		client.must(client.fr.WriteData(id, false, framed("\x0a\x04wait")))
		client.must(client.fr.WriteData(id, false, bytes.Repeat(gzipped(t, string(make([]byte, size))), 10)))
		wantNoReset(t, "after the messages", client.roundTrip())
		synctest.Wait() // while the first message expands, its reservation is charged too
		if got := charged(s, memory.Requests); got > 2*size {
			t.Errorf("the unread messages hold %d bytes, want at most %d", got, 2*size)
		}
	})
}

func TestWrongSizeInTrailerIsAnError(t *testing.T) {
	client := raw(t, listen(t, serverOf(t, Config{})))
	for _, claimed := range []uint32{0, 99_999, 100_001, 1<<32 - 1} {
		message := gzipped(t, strings.Repeat("x", 100_000))
		binary.LittleEndian.PutUint32(message[len(message)-4:], claimed)
		client.must(client.fr.WriteData(client.open(false, "/test.Inline/Unary", "grpc-encoding", "gzip"), true, message))
		wantIn(t, client.until("headers"), "invalid checksum")
	}
}

// A message that is long even when compressed has to add to its reservation once it has arrived.
func TestLongCompressedCallsUnderPressure(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const calls = 30
		budget := budgetOf(t, 32<<20)
		s := serverOf(t, Config{Memory: budget})
		s.HandleUnary("/test.Inline/Put", func(c *Call) { time.AfterFunc(time.Second, func() { c.Reply(nil) }) })
		cc := dial(t, listen(t, s))
		text := make([]byte, 1<<20)
		for i, x := 0, uint32(1); i < len(text)/8; i++ {
			x = x*1664525 + 1013904223
			text[i] = byte(x >> 24)
		}
		in, done := value(string(text)), make(chan error, calls)
		for range calls {
			go func() {
				done <- cc.Invoke(testContext(t), "/test.Inline/Put", in, new(bytesValue), grpc.UseCompressor(gzip.Name))
			}()
		}
		for range calls {
			if err := <-done; err != nil {
				t.Errorf("a compressed call: got %v, want no error", err)
			}
		}
		if counts := budget.Stats().Counts; counts.Waits == 0 || counts.Evictions > 0 {
			t.Errorf("the budget counts %+v, want waits and no evictions", counts)
		}
	})
}

func TestCallsOfClosedConnectionStayCharged(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		const size = 1 << 20
		budget := budgetOf(t, 32<<20)
		s, started := serverOf(t, Config{Memory: budget}), make(chan *Call, 1)
		s.HandleUnary("/test.Inline/Put", func(c *Call) { started <- c })
		cc := dial(t, listen(t, s))
		go func() { _ = cc.Invoke(t.Context(), "/test.Inline/Put", value(string(pattern(size))), new(bytesValue)) }()
		call := <-started
		_ = cc.Close() // the call is canceled
		pass(time.Second)
		if got := held(budget); got < size {
			t.Errorf("the budget holds %d bytes while the call runs, want at least %d", got, size)
		}
		call.Reply(nil)
		if got := budget.Stats().ByClient; len(got) > 0 {
			t.Errorf("accounts after the call has ended = %v, want none", got)
		}
	})
}
