//go:build unix

package grpcserver

import (
	"bufio"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"keelson/internal/base/clock"
)

// If the environment variable named by serveVariable is set, this test binary acts as the server process for
// BenchmarkProcess. The variable's value selects the server implementation.
const serveVariable = "KEELSON_TRANSPORT_SERVE"

func TestMain(m *testing.M) {
	if engine := os.Getenv(serveVariable); engine != "" {
		serveProcess(engine)
		return
	}
	os.Exit(m.Run())
}

// serveProcess serves until standard input ends. It prints its address first. For each line of
// input it prints the CPU time it has used, in microseconds.
func serveProcess(engine string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	if engine == "grpc-go" {
		s := grpc.NewServer()
		s.RegisterService(&echoDesc, echoServer{})
		go func() { _ = s.Serve(l) }()
	} else {
		s := New(Config{Clock: clock.Real{}, Logger: zap.NewNop()})
		s.HandleUnary("/test.Echo/Unary", func(c *Call) { c.Reply(c.Message()) })
		go func() { _ = s.Serve(l) }()
	}
	fmt.Println(l.Addr())
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		var u syscall.Rusage
		if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
			panic(err)
		}
		fmt.Println((u.Utime.Nano() + u.Stime.Nano()) / 1000)
	}
}

// BenchmarkProcess measures a server process's CPU time per empty call, including system calls, as
// server-us/op. The rest of the time is spent in grpc-go's client.
func BenchmarkProcess(b *testing.B) {
	for _, shape := range []struct {
		conns, callers int
		deadlines      bool
	}{{1, 1, false}, {1, 64, false}, {1, 64, true}, {4, 64, false}, {1, 1000, false}, {16, 1000, false}} {
		for _, engine := range []string{"grpc-go", "keelson"} {
			name := fmt.Sprintf("conns=%d/callers=%d/deadlines=%v/%s", shape.conns, shape.callers, shape.deadlines, engine)
			b.Run(name, func(b *testing.B) { benchmarkProcess(b, engine, shape.conns, shape.callers, shape.deadlines) })
		}
	}
}

func benchmarkProcess(b *testing.B, engine string, conns, callers int, deadlines bool) {
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), serveVariable+"="+engine)
	in, err := cmd.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		b.Fatal(err)
	}
	defer func() {
		_ = in.Close()
		_ = cmd.Wait()
	}()
	lines := bufio.NewReader(out)
	var address string
	if _, err := fmt.Fscanln(lines, &address); err != nil {
		b.Fatal(err)
	}
	used := func() (micros int64) {
		fmt.Fprintln(in)
		if _, err := fmt.Fscanln(lines, &micros); err != nil {
			b.Fatal(err)
		}
		return micros
	}
	var clients []*grpc.ClientConn
	for range conns {
		cc, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		if err != nil {
			b.Fatal(err)
		}
		defer cc.Close()
		clients = append(clients, cc)
	}
	call := func(i int) {
		ctx := context.Background()
		if deadlines {
			timed, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			ctx = timed
		}
		if err := clients[i%conns].Invoke(ctx, "/test.Echo/Unary", new(bytesValue), new(bytesValue)); err != nil {
			b.Error(err)
		}
	}
	for i := range conns {
		call(i)
	}
	var left atomic.Int64
	left.Store(int64(b.N))
	before := used()
	b.ResetTimer()
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			for left.Add(-1) >= 0 {
				call(i)
			}
		})
	}
	all.Wait()
	b.StopTimer()
	b.ReportMetric(float64(used()-before)/float64(b.N), "server-us/op")
}
