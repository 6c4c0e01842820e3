package proxy

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"go.uber.org/zap"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/testing/fakeclock"
)

func newTestForwarder(t *testing.T, srvs ...net.SRV) (*forwarder, net.Listener) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return newForwarder(l, srvs, time.Minute, fakeclock.New(time.Unix(1, 0)), zap.NewNop()), l
}

func TestPick(t *testing.T) {
	f, l := newTestForwarder(
		t,
		net.SRV{Target: "a", Priority: 2},
		net.SRV{Target: "b", Priority: 1},
		net.SRV{Target: "c", Priority: 1},
	)
	defer l.Close()
	turns := ""
	for range 4 {
		turns += f.pick().srv.Target
	}
	if turns != "bcbc" {
		t.Errorf("order of picked backends = %q, want \"bcbc\"", turns)
	}
	f.setDead(f.mu.backends[1], true)
	f.setDead(f.mu.backends[2], true)
	if got := f.pick(); got.srv.Target != "a" {
		t.Errorf("pick() with the first priority down = %v, want backend a", got)
	}
	f.setDead(f.mu.backends[0], true)
	if got := f.pick(); got != nil || len(f.deadOnes()) != 3 {
		t.Errorf("pick() with all backends down = %v, want nil and 3 dead backends", got)
	}
	weighted, l := newTestForwarder(
		t,
		net.SRV{Target: "x", Weight: 1},
		net.SRV{Target: "y", Weight: 3},
		net.SRV{Target: "z"},
	)
	defer l.Close()
	count := map[string]int{}
	for range 10000 {
		count[weighted.pick().srv.Target]++
	}
	if count["x"] < 2000 || count["y"] < 6500 || count["z"] > 300 {
		t.Errorf("picks by backend = %v, want at least 2000 for x, at least 6500 for y and at most 300 for z", count)
	}
}

// TestForward checks that bytes are forwarded in both directions, even after one side has closed, and
// that an unreachable backend is skipped.
func TestForward(t *testing.T) {
	backend, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer backend.Close()
	go func() {
		c, err := backend.Accept()
		if err != nil {
			return
		}
		defer c.Close()
		var all bytes.Buffer
		if _, err := all.ReadFrom(c); err == nil { // until the client closes its side
			_, _ = c.Write(bytes.ToUpper(all.Bytes()))
		}
	}()
	f, l := newTestForwarder(t, net.SRV{Target: "dead"}, net.SRV{Target: "alive"})
	f.dial = func(ctx context.Context, address string) (net.Conn, error) {
		if strings.HasPrefix(address, "dead") {
			return nil, errors.New("refused")
		}
		return (&net.Dialer{}).DialContext(ctx, "tcp", backend.Addr().String())
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- f.run(ctx) }()
	c, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := c.Write([]byte("hello")); err != nil {
		t.Fatal(err)
	}
	if err := c.(*net.TCPConn).CloseWrite(); err != nil {
		t.Fatal(err)
	}
	var got bytes.Buffer
	if _, err := got.ReadFrom(c); err != nil || got.String() != "HELLO" {
		t.Errorf("forwarded response = %q, %v; want \"HELLO\"", got.String(), err)
	}
	if len(f.deadOnes()) != 1 {
		t.Error("the dead backend counts as alive")
	}
	cancel()
	<-done
}

// A connection that found every backend down must not lock out the next connection.
func TestDeactivatedBackendsAreTheLastResort(t *testing.T) {
	f, l := newTestForwarder(t, net.SRV{Target: "a"}, net.SRV{Target: "b"})
	defer l.Close()
	up, dials := "", 0
	f.dial = func(_ context.Context, address string) (net.Conn, error) {
		dials++
		if address != up {
			return nil, errors.New("connection refused")
		}
		return &net.TCPConn{}, nil
	}
	if c := f.connect(t.Context()); c != nil || dials != 2 {
		t.Fatalf("with both backends down: got connection %v after %d dials, want none after 2", c, dials)
	}
	up = "b:0"
	if f.connect(t.Context()) == nil {
		t.Error("after b came back: got no connection, want one")
	}
	if got := len(f.deadOnes()); got != 1 {
		t.Errorf("deactivated backends: got %d, want 1", got)
	}
}

// command runs Main.
func command(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = Main(t.Context(), System{
		Args: append([]string{"etcd"}, args...), Stdout: &out, Stderr: &errs,
		Notify: func(string) error { return nil }, FS: memfs.NewMem(), Clock: fakeclock.New(time.Unix(1, 0)),
		LimitMemory: func(limit int64) int64 { return limit },
		Hostname:    func() (string, error) { return "h", nil },
		LookupHost: func(_ context.Context, host string) ([]string, error) {
			if host == "nowhere" {
				return nil, errors.New("no such host")
			}
			return []string{"127.0.0.1"}, nil
		},
		LookupSRV: func(context.Context, string, string, string) (string, []*net.SRV, error) {
			return "", nil, errors.New("no such record")
		},
	})
	return code, out.String(), errs.String()
}

func TestCommands(t *testing.T) {
	for _, row := range []struct {
		args           string
		code           int
		stdout, stderr string // expected substrings
	}{
		{"gateway", 0, "gateway related command", ""},
		{"grpc-proxy", 0, "grpc-proxy related command", ""},
		{"gateway start --help", 0, "--retry-delay duration", ""},
		{"gateway start --nope", 1, "", "Error: unknown flag: --nope\nUsage:\n  etcd gateway start [flags]\n"},
		{"gateway start --endpoints=x", 1, `error parsing endpoint "x"`, ""},
		{"gateway --endpoints=127.0.0.1:23790 start", 1,
			"SRV or endpoint (127.0.0.1:23790->127.0.0.1:23790) should not resolve to the gateway listen addr (127.0.0.1:23790)\n", ""},
		{"gateway start --listen-addr=x", 1, "failed to validate listen address: x\n", ""},
		{"gateway start --listen-addr=nowhere:1", 1, "failed to resolve listen host: nowhere\n", ""},
		{"gateway start --endpoints=nowhere:1", 1, "failed to resolve endpoint host: nowhere\n", ""},
		{"gateway start --discovery-srv=d", 1, "", "no such record"},
		{"grpc-proxy start --resolver-prefix=p", 1, "", "invalid resolver-ttl 0\n"},
		{"grpc-proxy start --resolver-ttl=5", 1, "", "invalid resolver-prefix \"\"\n"},
		{"grpc-proxy start --resolver-prefix=p --resolver-ttl=5 --advertise-client-url=", 1,
			"", "invalid advertise-client-url \"\"\n"},
		{"grpc-proxy start --auto-tls --self-signed-cert-validity=0", 1, "", "selfSignedCertValidity is invalid"},
		{"grpc-proxy start --tls-min-version=TLS9", 1, "", "tls-min-version is invalid: "},
		{"grpc-proxy start --tls-min-version=TLS1.3 --tls-max-version=TLS1.2", 1,
			"", "min version (TLS1.3) is greater than max version (TLS1.2)\n"},
		{"grpc-proxy start --tls-min-version=TLS1.3 --listen-cipher-suites=x", 1,
			"", "cipher suites cannot be configured when only TLS1.3 is enabled\n"},
		{"grpc-proxy start --cert-file=c", 1, "", "KeyFile and CertFile must both be present"},
		{"grpc-proxy start --cert=c", 1, "", "KeyFile and CertFile must both be present[key: , cert: c]\n"},
		{"grpc-proxy start --listen-addr=127.0.0.1:99999", 1, "", "invalid port"},
	} {
		code, stdout, stderr := command(t, strings.Fields(row.args)...)
		if code != row.code || !strings.Contains(stdout, row.stdout) || !strings.Contains(stderr, row.stderr) {
			t.Errorf("etcd %s: got exit code %d, stdout %q and stderr %q; want %d, %q and %q",
				row.args, code, stdout, stderr, row.code, row.stdout, row.stderr)
		}
	}
}

// TestFlagsAreEtcds checks that both commands have exactly etcd's flags, types and defaults, apart from
// --memory-limit.
func TestFlagsAreEtcds(t *testing.T) {
	facts, err := os.ReadFile(filepath.Join("testdata", "etcd-flags.txt"))
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]string{"grpc-proxy memory-limit": "size"}
	for line := range strings.Lines(string(facts)) {
		if words := strings.SplitN(strings.TrimSpace(line), " ", 3); len(words) == 3 && words[0] != "#" {
			want[words[0]+" "+words[1]] = words[2]
		}
	}
	got := map[string]string{}
	for name, register := range map[string]func(*pflag.FlagSet){
		"gateway":    new(gatewayOptions).register,
		"grpc-proxy": new(proxyOptions).register,
	} {
		fs := pflag.NewFlagSet(name, pflag.ContinueOnError)
		register(fs)
		fs.VisitAll(func(f *pflag.Flag) {
			kind, def := strings.TrimSuffix(f.Value.Type(), "Slice"), f.DefValue
			if strings.HasSuffix(f.Value.Type(), "Slice") {
				kind += "s"
			}
			switch def {
			case "false", "0", "0s", "[]": // not shown as defaults
				def = ""
			}
			got[name+" "+f.Name] = strings.TrimSpace(kind + " " + def)
		})
	}
	if !maps.Equal(got, want) {
		for k, v := range want {
			if got[k] != v {
				t.Errorf("flag %s = %q, want %q", k, got[k], v)
			}
		}
		for k := range got {
			if _, ok := want[k]; !ok {
				t.Errorf("flag %s is defined, but etcd has no such flag", k)
			}
		}
	}
}
