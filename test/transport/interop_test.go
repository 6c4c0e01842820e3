package transport

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/interop"
	testgrpc "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
)

// interopCases lists the cases of gRPC's interop client that work without authentication. To run them against
// the inline service, the "renamed" type rewrites the method names.
var interopCases = []struct {
	name string
	// ordinary means that the case needs response metadata, which inline handlers do not set.
	ordinary bool
	do       func(context.Context, testgrpc.TestServiceClient, ...grpc.CallOption)
}{
	{"empty_unary", false, interop.DoEmptyUnaryCall},
	{"large_unary", false, interop.DoLargeUnaryCall},
	{"client_streaming", false, interop.DoClientStreaming},
	{"server_streaming", false, interop.DoServerStreaming},
	{"ping_pong", false, interop.DoPingPong},
	{"empty_stream", false, interop.DoEmptyStream},
	{"timeout_on_sleeping_server", false, interop.DoTimeoutOnSleepingServer},
	{"cancel_after_begin", false, interop.DoCancelAfterBegin},
	{"cancel_after_first_response", false, interop.DoCancelAfterFirstResponse},
	{"status_code_and_message", false, interop.DoStatusCodeAndMessage},
	{"special_status_message", false, interop.DoSpecialStatusMessage},
	{"custom_metadata", true, interop.DoCustomMetadata},
}

func TestInterop(t *testing.T) {
	for _, engine := range engines(t) {
		t.Run(engine, func(t *testing.T) {
			s := start(t, serverConfig{Engine: engine, Streams: 1000, Pages: true})
			for _, security := range []string{"plaintext", "tls"} {
				for _, compression := range []string{"identity", "gzip"} {
					t.Run(security+"/"+compression, func(t *testing.T) {
						conn := s.dial(t, security == "tls", grpc.WithDefaultCallOptions(grpc.UseCompressor(compression)))
						interopOver(t, conn)
					})
				}
			}
		})
	}
}

func interopOver(t *testing.T, conn *grpc.ClientConn) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for _, inline := range []bool{false, true} {
		client := testgrpc.NewTestServiceClient(renamed{conn, inline})
		for _, c := range interopCases {
			if inline && c.ordinary {
				continue
			}
			err := caught(func() { c.do(ctx, client) })
			// The client half-closes the stream right after the cancellation. A fast server responds to the
			// half-close, and a slow client accepts that response.
			for tries := 1; err != nil && c.name == "cancel_after_begin" && tries < 10; tries++ {
				err = caught(func() { c.do(ctx, client) })
			}
			if err != nil {
				t.Errorf("%s (inline %v): %v", c.name, inline, err)
			}
		}
	}
	if err := caught(func() { interop.DoUnimplementedMethod(ctx, conn) }); err != nil {
		t.Errorf("unimplemented_method: %v", err)
	}
	if err := caught(
		func() { interop.DoUnimplementedService(ctx, testgrpc.NewUnimplementedServiceClient(conn)) },
	); err != nil {
		t.Errorf("unimplemented_service: %v", err)
	}
}

// TestTell compares what the handlers of both engines can read about a call.
func TestTell(t *testing.T) {
	for _, security := range []string{"plaintext", "tls"} {
		for _, service := range []string{echoService, inlineEchoService} {
			t.Run(security+"/"+service, func(t *testing.T) {
				var want string
				for i, engine := range engines(t) {
					s := start(t, serverConfig{Engine: engine, Streams: 100})
					conn := s.dial(t, security == "tls")
					ctx, cancel := context.WithTimeout(
						metadata.AppendToOutgoingContext(t.Context(), "x-mine", "1", "x-mine-bin", "\x00\xff"),
						5*time.Hour,
					)
					defer cancel()
					resp := new(testgrpc.Payload)
					if err := conn.Invoke(ctx, "/"+service+"/Tell", resp, resp); err != nil {
						t.Fatalf("%s: %v", engine, err)
					}
					got := strings.ReplaceAll(string(resp.Body), conn.Target()[len("passthrough:///"):], "ADDRESS")
					if i == 0 {
						want = got
						t.Log(want)
					} else if got != want {
						t.Errorf("%s: got %s, want %s", engine, got, want)
					}
				}
			})
		}
	}
}

// dial connects a gRPC client.
func (s *server) dial(t testing.TB, secure bool, options ...grpc.DialOption) *grpc.ClientConn {
	t.Helper()
	addr, creds := s.Plain, insecure.NewCredentials()
	if secure {
		config, err := s.clientTLS()
		if err != nil {
			t.Fatal(err)
		}
		addr, creds = s.TLS, credentials.NewTLS(config)
	}
	conn, err := grpc.NewClient("passthrough:///"+addr, append(options, grpc.WithTransportCredentials(creds))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// renamed calls the inline service instead of the interop service.
type renamed struct {
	*grpc.ClientConn
	inline bool
}

func (c renamed) method(m string) string {
	if c.inline {
		return strings.Replace(m, testgrpc.TestService_ServiceDesc.ServiceName, inlineService, 1)
	}
	return m
}

func (c renamed) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return c.ClientConn.Invoke(ctx, c.method(method), args, reply, opts...)
}

func (c renamed) NewStream(
	ctx context.Context,
	d *grpc.StreamDesc,
	method string,
	opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	return c.ClientConn.NewStream(ctx, d, c.method(method), opts...)
}

// caught runs an interop case and returns its failure as an error. Cases report failure with a fatal log line.
func caught(f func()) (err error) {
	defer func() {
		if r := recover(); r != nil {
			failure, ok := r.(fatal)
			if !ok {
				panic(r)
			}
			err = failure
		}
	}()
	f()
	return nil
}

type fatal struct{ text string }

func (f fatal) Error() string { return f.text }

// fatalPanics is gRPC's logger in these tests. It drops everything except fatal lines, which the caught
// function converts to errors.
type fatalPanics struct{}

func (fatalPanics) Info(...any)                   {}
func (fatalPanics) Infoln(...any)                 {}
func (fatalPanics) Infof(string, ...any)          {}
func (fatalPanics) Warning(...any)                {}
func (fatalPanics) Warningln(...any)              {}
func (fatalPanics) Warningf(string, ...any)       {}
func (fatalPanics) Error(...any)                  {}
func (fatalPanics) Errorln(...any)                {}
func (fatalPanics) Errorf(string, ...any)         {}
func (fatalPanics) Fatal(args ...any)             { panic(fatal{fmt.Sprint(args...)}) }
func (fatalPanics) Fatalln(args ...any)           { panic(fatal{fmt.Sprintln(args...)}) }
func (fatalPanics) Fatalf(f string, args ...any)  { panic(fatal{fmt.Sprintf(f, args...)}) }
func (fatalPanics) V(int) bool                    { return os.Getenv("KEELSON_TRANSPORT_SHOW") != "" }
func (fatalPanics) InfoDepth(int, ...any)         {}
func (fatalPanics) WarningDepth(int, ...any)      {}
func (fatalPanics) ErrorDepth(int, ...any)        {}
func (fatalPanics) FatalDepth(_ int, args ...any) { panic(fatal{fmt.Sprintln(args...)}) }
