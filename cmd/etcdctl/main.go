// Command etcdctl is the command-line client for Keelson and etcd.
package main

import (
	"context"
	"io"
	"net"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/term"
	"google.golang.org/grpc/grpclog"

	"keelson/internal/base/clock"
	"keelson/internal/cli/etcdctl"
)

func main() {
	p := etcdctl.Process{
		Stdin:   os.Stdin,
		Stdout:  os.Stdout,
		Stderr:  os.Stderr,
		Environ: os.Environ(),
		Clock:   clock.Real{},

		Interrupts:   interrupts,
		CatchSignals: catchSignals,
		LookupSRV: func(ctx context.Context, service, domain string) ([]*net.SRV, error) {
			_, records, err := net.DefaultResolver.LookupSRV(ctx, service, "tcp", domain)
			return records, err
		},
		Dial:    (&net.Dialer{}).DialContext,
		LogGRPC: func(w io.Writer) { grpclog.SetLoggerV2(grpclog.NewLoggerV2(w, io.Discard, io.Discard)) },
	}
	if fd := int(os.Stdin.Fd()); term.IsTerminal(fd) {
		p.ReadPassword = func() (string, error) { return readPassword(fd) }
		p.RawStdin = func() (func(), error) { return makeRaw(fd) }
	}
	if fd := int(os.Stderr.Fd()); term.IsTerminal(fd) {
		p.StderrWidth = func() int { return columns(fd) }
	}
	os.Exit(etcdctl.Main(os.Args[1:], p))
}

// readPassword reads a line without echoing it. On SIGINT or SIGTERM, it restores the terminal and exits.
func readPassword(fd int) (string, error) {
	state, err := term.GetState(fd)
	if err != nil {
		return "", err
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	defer signal.Stop(signals)
	done := make(chan struct{})
	defer close(done)
	go func() {
		select {
		case s := <-signals:
			_ = term.Restore(fd, state) // best effort: the process is about to exit
			if s == syscall.SIGTERM {
				os.Exit(128 + int(syscall.SIGTERM))
			}
			os.Exit(128 + int(syscall.SIGINT))
		case <-done:
		}
	}()
	password, err := term.ReadPassword(fd)
	return string(password), err
}

// makeRaw puts a terminal into raw mode, and returns a function that restores its previous state.
func makeRaw(fd int) (restore func(), err error) {
	state, err := term.MakeRaw(fd)
	if err != nil {
		return nil, err
	}
	return func() { _ = term.Restore(fd, state) }, nil // fails only if the terminal is gone
}

// columns returns the current width of a terminal.
func columns(fd int) int {
	width, _, err := term.GetSize(fd)
	if err != nil || width <= 0 {
		return 80
	}
	return width
}

// interrupts starts catching SIGINT and SIGTERM, which until then kill the process, and returns a channel that
// reports them.
func interrupts() <-chan struct{} {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	out := make(chan struct{}, 1)
	go func() {
		for range signals {
			select {
			case out <- struct{}{}:
			default: // an interrupt is already pending
			}
		}
	}()
	return out
}

// catchSignals returns a context that ends on SIGINT, SIGTERM or SIGHUP. It also keeps a closed output pipe from
// killing the process.
func catchSignals(ctx context.Context) (context.Context, context.CancelFunc) {
	signal.Ignore(syscall.SIGPIPE)
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // Catching it would defeat nohup.
		signals = append(signals, syscall.SIGHUP)
	}
	return signal.NotifyContext(ctx, signals...)
}
