package etcdctl

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	keelsonv1 "keelson/api/keelson/v1"
)

// fakeCtl returns a ctl whose connections all lead to a fake server. The intercept function sees each unary call
// first, and fails it by returning an error.
func fakeCtl(t *testing.T, intercept func(ctx context.Context, cc *grpc.ClientConn, reply any) error) *ctl {
	fake := newFakeServer(t)
	options := append(fake.dialOptions(),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return fake.listener.DialContext(ctx)
		}),
		grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, reply any,
			cc *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
			if err := intercept(ctx, cc, reply); err != nil {
				return err
			}
			return invoke(ctx, method, request, reply, cc, opts...)
		}))
	c := &ctl{
		Process: Process{Stdout: io.Discard, Stderr: io.Discard, Clock: frozenClock{}},
		globals: globals{commandTimeout: time.Minute},
		client:  clientv3.Config{Endpoints: []string{"a:1"}, DialOptions: options, Logger: zap.NewNop()},
	}
	t.Cleanup(c.close)
	return c
}

// TestTopRestoresTerminal checks each way in which top ends. Except in the last case, the member never responds.
func TestTopRestoresTerminal(t *testing.T) {
	for _, how := range []string{"q", "\x03", "signal", "error"} {
		c := fakeCtl(t, func(context.Context, *grpc.ClientConn, any) error {
			if how != "error" {
				<-t.Context().Done()
			}
			return rpctypes.ErrGRPCPermissionDenied
		})
		keys, keyboard := io.Pipe()
		t.Cleanup(func() { keyboard.Close() })
		c.stdin = bufio.NewReader(keys)
		if len(how) == 1 {
			c.stdin = bufio.NewReader(io.MultiReader(strings.NewReader("x"+how), keys))
		}
		c.CatchSignals = func(ctx context.Context) (context.Context, context.CancelFunc) {
			ctx, cancel := context.WithCancel(ctx)
			if how == "signal" {
				cancel()
			}
			return ctx, cancel
		}
		restored := 0
		c.RawStdin = func() (func(), error) { return func() { restored++ }, nil }
		err := liveTop{c, c.client, c.client.Endpoints, &topFlags{sort: "cpu", rows: 10}}.run()
		if (err != nil) != (how == "error") || restored != 1 {
			t.Errorf("after %q, top returned %v and restored the terminal %d times, want once", how, err, restored)
		}
	}
}

// TestUsageDuringMigration checks that du skips a member that runs etcd, and blames only the members that failed.
func TestUsageDuringMigration(t *testing.T) {
	var keelsonErr error
	c := fakeCtl(t, func(_ context.Context, cc *grpc.ClientConn, reply any) error {
		if _, ok := reply.(*keelsonv1.UsageResponse); !ok {
			return nil
		}
		if strings.Contains(cc.Target(), "old:1") { // also the target of a client for both endpoints
			return status.Error(codes.Unimplemented, "unknown service")
		}
		return keelsonErr
	})
	c.client.Endpoints = []string{"old:1", "new:1"}
	client, err := c.open(c.client)
	if err != nil {
		t.Fatal(err)
	}
	if a, err := fetchUsage(t.Context(), c, client, &keelsonv1.UsageRequest{}); err != nil || a == nil {
		t.Errorf("fetchUsage() = %v, %v; want the report of the Keelson member", a, err)
	}
	keelsonErr = status.Error(codes.Internal, "broken")
	const want = "old:1 runs etcd 3.7.1, which has no \"etcdctl du\"\nnew:1: broken"
	if _, err := fetchUsage(t.Context(), c, client, &keelsonv1.UsageRequest{}); err == nil || err.Error() != want {
		t.Errorf("fetchUsage() failed with %q, want %q", err, want)
	}
}

func TestLeaderHint(t *testing.T) {
	for _, hasLeader := range []bool{true, false} {
		c := fakeCtl(t, func(ctx context.Context, _ *grpc.ClientConn, reply any) error {
			if _, ok := reply.(*pb.AuthenticateResponse); ok {
				t.Error("leaderHint logged in, which needs a quorum")
			}
			md, _ := metadata.FromOutgoingContext(ctx)
			if !hasLeader && len(md.Get(rpctypes.MetadataRequireLeaderKey)) > 0 {
				return rpctypes.ErrGRPCNoLeader
			}
			return nil
		})
		c.client.Username, c.client.Password = "root", "secret"
		if hint := leaderHint(t.Context(), c.client); (hint == "") != hasLeader {
			t.Errorf("with hasLeader = %v, the hint is %q; want one only without a leader", hasLeader, hint)
		}
	}
}

func TestWrappingWriter(t *testing.T) {
	for text, want := range map[string]string{
		"short  line\n":                  "short  line\n",
		"this line is longer than 20\n":  "this line is longer\n  than 20\n",
		"run: etcdctl undo --rev 5 k\n":  "run: etcdctl undo --rev 5 k\n",
		"a question that is long? [y/N]": "a question that is long? [y/N]",
	} {
		var out bytes.Buffer
		if _, err := io.WriteString(wrappingWriter{&out, 20}, text); err != nil || out.String() != want {
			t.Errorf("writing %q gave %q, %v; want %q", text, &out, err, want)
		}
	}
}
