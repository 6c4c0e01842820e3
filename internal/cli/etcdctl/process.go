package etcdctl

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"keelson/internal/base/clock"
)

// Process is the program's interface to the operating system. The caller of Main fills it in.
type Process struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Environ        []string // NAME=value, as os.Environ gives it
	Clock          clock.Clock

	// Interrupts starts catching SIGINT and SIGTERM, which otherwise kill the
	// process, and returns the channel they arrive on.
	Interrupts func() <-chan struct{}
	// CatchSignals returns a context that ends when a signal asks the process to exit. Until the returned function
	// is called, such signals do not kill the process. It may be nil.
	CatchSignals func(context.Context) (context.Context, context.CancelFunc)
	// LookupSRV finds the records of _service._tcp.domain.
	LookupSRV func(ctx context.Context, service, domain string) ([]*net.SRV, error)
	// ReadPassword reads a line without echoing it. It is nil if stdin is not a terminal, in which case passwords
	// are read from Stdin.
	ReadPassword func() (string, error)
	// RawStdin makes the terminal on stdin deliver each key at once and without echo, until the returned function is
	// called. It is nil if stdin is not a terminal.
	RawStdin func() (restore func(), err error)
	// StderrWidth returns the width of the terminal on stderr. It is nil if stderr is not a terminal, in which
	// case a progress bar prints only its final state.
	StderrWidth func() int
	// HTTP fetches a server's metrics. If it is nil, a transport is built from the TLS flags.
	HTTP http.RoundTripper
	// LogGRPC sets the destination of gRPC's log. It is called at most once, before the first connection.
	LogGRPC func(w io.Writer)
	// Dial connects to an endpoint without gRPC: for the cluster commands, and to diagnose why a call got no
	// response. It may be nil, in which case those commands fail and there is no diagnosis.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// DialOptions are added to every gRPC connection.
	DialOptions []grpc.DialOption
}

// Main runs one command line (without the program's name) and returns the exit code.
func Main(args []string, p Process) int {
	shared := &sync.Mutex{}
	p.Stdout = &lockedWriter{mu: shared, w: p.Stdout}
	p.Stderr = &lockedWriter{mu: shared, w: p.Stderr}
	c := &ctl{Process: p, stdin: bufio.NewReader(p.Stdin)}
	defer c.close()

	root := rootCommand(c)
	root.SetArgs(args)
	root.SetIn(c.stdin)
	root.SetOut(p.Stdout)
	root.SetErr(p.Stderr)

	cmd, err := root.ExecuteC()
	if err == nil {
		return exitOK
	}
	if !c.started {
		printUsageError(p.Stderr, cmd, err)
		return exitError
	}
	f := asFailure(err)
	if f.err != nil {
		printError(c, f.err)
	}
	if errors.Is(rpctypes.Error(f.err), rpctypes.ErrNoSpace) {
		fmt.Fprintln(p.Stderr, noSpaceHint)
	}
	return f.code
}

// noSpaceHint follows etcd's error on a line of its own, because scripts match the text of the error.
const noSpaceHint = "Hint: the quota or a disk is full; 'etcdctl cluster status' says what to do."

// printUsageError prints the error for a command line with an unknown command or an invalid flag.
func printUsageError(w io.Writer, cmd *cobra.Command, err error) {
	fmt.Fprintf(w, "Error: %v\n", err)
	if strings.HasPrefix(err.Error(), "unknown command") {
		fmt.Fprintf(w, "Run '%s --help' for usage.\n", cmd.CommandPath())
		return
	}
	fmt.Fprintln(w, cmd.UsageString())
}

// ctl holds the state of one run of the program.
type ctl struct {
	Process
	stdin   *bufio.Reader // shared by all readers of stdin, so that no bytes are lost
	globals globals
	started bool            // the command line was parsed, so errors should not print the usage
	closers []func()        // run in reverse when the program ends
	out     printer         // set by configure
	client  clientv3.Config // set by configure

	completing bool // a shell is waiting for completions, so nobody would see a prompt

	relays relays // set by --cluster
}

func (c *ctl) close() {
	for i := len(c.closers) - 1; i >= 0; i-- {
		c.closers[i]()
	}
}

// catchSignals is for work that must be cleaned up before the process exits.
func (c *ctl) catchSignals(ctx context.Context) (context.Context, context.CancelFunc) {
	if c.CatchSignals == nil {
		return context.WithCancel(ctx)
	}
	return c.CatchSignals(ctx)
}

// getenv returns the value of an environment variable, or "" if it is unset. If the name occurs more than
// once, the last value wins, as in a shell.
func (c *ctl) getenv(name string) string {
	value := ""
	for _, entry := range c.Environ {
		if k, v, ok := strings.Cut(entry, "="); ok && k == name {
			value = v
		}
	}
	return value
}

// childStream returns the stream for a child process: the file itself if possible, so that the
// child can use the terminal.
func childStream(w io.Writer) io.Writer {
	if locked, ok := w.(*lockedWriter); ok {
		if f, ok := locked.w.(*os.File); ok {
			return f
		}
	}
	return w
}

// lockedWriter makes each Write atomic for concurrent goroutines. Stdout and stderr share the lock,
// because both may be one terminal.
type lockedWriter struct {
	mu *sync.Mutex
	w  io.Writer
}

func (l *lockedWriter) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.w.Write(b)
}
