package proc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// Main runs a benchmark that starts members, and returns the exit code. It calls run with a context that
// an interrupt cancels, and with a directory for all files, which it removes afterward unless keep is
// set. A second interrupt exits the program immediately.
func Main(name string, keep bool, run func(ctx context.Context, dir string) error) (code int) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop)
	dir, err := os.MkdirTemp("", "keelson-bench-"+name+"-")
	if err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		return 1
	}
	defer func() {
		if keep {
			fmt.Fprintln(os.Stderr, "kept:", dir)
			return
		}
		os.RemoveAll(dir)
	}()
	if err := run(ctx, dir); err != nil {
		if errors.Is(err, context.Canceled) && ctx.Err() != nil {
			err = errors.New("interrupted")
		}
		fmt.Fprintln(os.Stderr, "Error:", err)
		return 1
	}
	return 0
}

// Progress shows a line on a terminal, which replaces the line before. An empty format clears it. It
// writes nothing to files and pipes.
func Progress(format string, args ...any) {
	if i, err := os.Stderr.Stat(); err != nil || i.Mode()&os.ModeCharDevice == 0 {
		return
	}
	fmt.Fprintf(os.Stderr, "\r%-60s\r", "")
	fmt.Fprintf(os.Stderr, format, args...)
}
