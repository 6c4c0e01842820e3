package proxy

import (
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"strings"

	"github.com/spf13/cobra"
	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/telemetry/observability"
)

// System holds the command's operating system dependencies.
type System struct {
	Args           []string // including the program name
	Stdout, Stderr io.Writer
	// Notify reports to the init daemon, if there is one.
	Notify func(state string) error
	FS     vfs.FS
	Clock  clock.Clock
	// LimitMemory is given the value of --memory-limit and returns the limit in effect, like memlimit.Apply.
	LimitMemory func(limit int64) int64
	Hostname    func() (string, error)
	LookupHost  func(ctx context.Context, host string) ([]string, error)
	LookupSRV   func(ctx context.Context, service, proto, name string) (string, []*net.SRV, error)
	// DialMember connects the gRPC proxy to a member. If it is nil, gRPC uses the operating system's network.
	DialMember func(ctx context.Context, address string) (net.Conn, error)
}

// Main runs a command until it fails or ctx ends, and returns the exit code.
func Main(ctx context.Context, sys System) int {
	code := 0
	run := func(start func() int) func(*cobra.Command, []string) {
		return func(*cobra.Command, []string) { code = start() }
	}
	root := &cobra.Command{Use: "etcd", Short: "etcd server", SuggestFor: []string{"etcd"}}
	root.CompletionOptions.DisableDefaultCmd = true
	root.SetUsageTemplate(strings.ReplaceAll(root.UsageTemplate(), ".FlagUsages ", ".FlagUsagesWrapped 80 "))

	var g gatewayOptions
	gatewayStart := &cobra.Command{
		Use:   "start",
		Short: "start the gateway",
		Run:   run(func() int { return startGateway(ctx, sys, g) }),
	}
	g.register(gatewayStart.Flags())
	gateway := &cobra.Command{Use: "gateway <subcommand>", Short: "gateway related command"}
	gateway.AddCommand(gatewayStart)

	var p proxyOptions
	proxyStart := &cobra.Command{
		Use:   "start",
		Short: "start the grpc proxy",
		Run:   run(func() int { return startProxy(ctx, sys, p) }),
	}
	p.register(proxyStart.Flags())
	grpcProxy := &cobra.Command{Use: "grpc-proxy <subcommand>", Short: "grpc-proxy related command"}
	grpcProxy.AddCommand(proxyStart)

	root.AddCommand(gateway, grpcProxy)
	root.SetArgs(sys.Args[1:])
	root.SetOut(sys.Stdout)
	root.SetErr(sys.Stderr)
	root.SilenceUsage = true // cobra would print the usage to the same output as the help text
	if cmd, err := root.ExecuteContextC(ctx); err != nil {
		if cmd != root {
			fmt.Fprintln(sys.Stderr, cmd.UsageString())
		}
		fmt.Fprint(sys.Stderr, err) // a second time, as etcd does
		return 1
	}
	return code
}

// newLog logs JSON to standard error.
func newLog(sys System, debug bool) (*observability.Log, error) {
	level := "info"
	if debug {
		level = "debug"
	}
	lg, err := observability.NewLog(observability.LogOptions{
		Level: level, Outputs: []string{"stderr"}, Stderr: sys.Stderr, Clock: sys.Clock,
	})
	if err != nil {
		return nil, err
	}
	log.SetOutput(lg.Text) // capture the standard library's log output
	return lg, nil
}

// notifyReady reports to the init daemon that the proxy is ready.
func notifyReady(sys System, lg *zap.Logger) {
	lg.Info("notifying init daemon")
	if err := sys.Notify("READY=1"); err != nil {
		lg.Error("failed to notify systemd for readiness", zap.Error(err))
		return
	}
	lg.Info("successfully notified init daemon")
}

// maxConnections returns how many client connections fit within the file descriptor limit, given that
// each client connection needs a second connection to a member.
func maxConnections() (int, error) {
	const reserved = 32 // standard streams, listeners, name services
	limit, err := observability.DescriptorLimit()
	if err != nil {
		return 0, err
	}
	return max(1, int(min(limit/2, 1<<30))-reserved), nil
}
