package grpcserver

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// unaryMethods lists the unary methods that echo their request.
var unaryMethods = []string{"/test.Echo/Unary", "/test.Inline/Unary", "/test.Inline/Buffer", "/test.Inline/Later"}

func TestUnary(t *testing.T) {
	_, cc := start(t, Config{})
	for _, method := range unaryMethods {
		for _, size := range []int{0, 1, 100, 16 << 10, 100 << 10, 3 << 20} {
			in, out := value(strings.Repeat("x", size)), new(bytesValue)
			if err := cc.Invoke(testContext(t), method, in, out); err != nil {
				t.Fatalf("%s with %d bytes: %v", method, size, err)
			}
			if string(out.Value) != string(in.Value) {
				t.Fatalf("%s with %d bytes: got %d bytes that differ from the request, want an echo",
					method, size, len(out.Value))
			}
		}
	}
}

// TestAttached checks that Attach keeps a value with its pooled Call, and that concurrent calls do
// not share an attached value.
func TestAttached(t *testing.T) {
	s := serverOf(t, Config{})
	defer s.Stop()
	type mine struct{ busy bool }
	made := 0
	var held []*Call
	s.HandleUnary("/test.Inline/Mine", func(c *Call) {
		m, ok := c.Attached().(*mine)
		if !ok {
			m = &mine{}
			made++
			c.Attach(m)
		}
		if m.busy {
			t.Error("two calls share the attached value")
		}
		m.busy = true
		held = append(held, c)
		if len(held) == 4 {
			for _, c := range held {
				c.Attached().(*mine).busy = false
				c.Reply(nil)
			}
			held = held[:0]
		}
	})
	const calls = 4000
	s.ServeConn(newFeed("/test.Inline/Mine", nil, calls, 16))
	if made < 4 || made > calls/2 { // the pool may drop some Calls
		t.Errorf("made %d attached values for %d calls, four at a time; want 4 to %d", made, calls, calls/2)
	}
}

func TestUnaryConcurrently(t *testing.T) {
	_, cc := start(t, Config{})
	ctx := testContext(t)
	var calls sync.WaitGroup
	for i := range 200 {
		calls.Go(func() {
			for j := range 20 {
				in, out := value(strings.Repeat(fmt.Sprint(i), 1+j*37)), new(bytesValue)
				if err := cc.Invoke(ctx, unaryMethods[(i+j)%len(unaryMethods)], in, out); err != nil {
					t.Error(err)
				} else if string(out.Value) != string(in.Value) {
					t.Errorf("echo of %q = %q, want the same text", in.Value, out.Value)
				}
			}
		})
	}
	calls.Wait()
}

func TestStatuses(t *testing.T) {
	_, cc := start(t, Config{MaxRecvBytes: 1000})
	for _, c := range []struct {
		method, request string
		want            *status.Status
	}{
		{"/test.Echo/Unary", "fail with 100% ünicode\n", status.New(codes.NotFound, "with 100% ünicode\n")},
		{"/test.Echo/Unary", "plain", status.New(codes.Unknown, "not a status")},
		{"/test.Inline/Fail", "", status.New(codes.NotFound, "nothing here")},
		{"/test.Echo/Nope", "", status.New(codes.Unimplemented, "unknown method Nope for service test.Echo")},
		{"/test.Inline/Nope", "", status.New(codes.Unimplemented, "unknown method Nope for service test.Inline")},
		{"/test.Nope/Unary", "", status.New(codes.Unimplemented, "unknown service test.Nope")},
		{"/Nope", "", status.New(codes.Unimplemented, `malformed method name: "/Nope"`)},
		{"/test.Echo/Unary", strings.Repeat("x", 1000),
			status.New(codes.ResourceExhausted, "grpc: received message larger than max (1003 vs. 1000)")},
		{"/test.Inline/Unary", strings.Repeat("x", 100000),
			status.New(codes.ResourceExhausted, "grpc: received message larger than max (100004 vs. 1000)")},
	} {
		err := cc.Invoke(testContext(t), c.method, value(c.request), new(bytesValue))
		if got := status.Convert(err); got.Code() != c.want.Code() || got.Message() != c.want.Message() {
			t.Errorf("%s(%.20q): got status %v, want %v", c.method, c.request, got, c.want)
		}
	}
}

func TestMetadata(t *testing.T) {
	_, cc := start(t, Config{})
	ctx := metadata.AppendToOutgoingContext(testContext(t), "in", "a", "in", "b", "in-bin", "\x00\x01\xfe")
	var head, tail metadata.MD
	err := cc.Invoke(ctx, "/test.Echo/Unary", value("metadata"), new(bytesValue), grpc.Header(&head), grpc.Trailer(&tail))
	if err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprintf(
		"%q %q %q",
		head["head"],
		head["head-bin"],
		tail["tail-bin"],
	); got != `["a,b"] ["\x00\xff"] ["\x00\x01\xfe"]` {
		t.Fatalf("got metadata %s, want the text and binary values that were sent", got)
	}
}

func TestDeadlineAndCancellation(t *testing.T) {
	for _, method := range []string{"/test.Echo/Unary", "/test.Inline/Wait"} {
		_, cc := start(t, Config{})
		ctx, cancel := context.WithTimeout(testContext(t), 30*time.Millisecond)
		defer cancel()
		err := cc.Invoke(ctx, method, value("wait"), new(bytesValue))
		if status.Code(err) != codes.DeadlineExceeded {
			t.Fatalf("%s: got %v, want DeadlineExceeded", method, err)
		}
		ctx, cancel = context.WithCancel(testContext(t))
		time.AfterFunc(20*time.Millisecond, cancel)
		if err := cc.Invoke(ctx, method, value("wait"), new(bytesValue)); status.Code(err) != codes.Canceled {
			t.Fatalf("%s: got %v, want Canceled", method, err)
		}
	}
}
