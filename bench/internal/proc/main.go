package proc

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

// Main runs a benchmark that starts members, and returns the exit code. It calls the run function with a
// context that is canceled on interrupt, and with a directory for all files. It removes the directory
// afterward unless the keep argument is set. A second interrupt exits the program immediately.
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

// Progress prints a status line on the terminal, replacing the previous status line. An empty format string
// clears the line. Progress prints nothing if the output is a file or a pipe.
func Progress(format string, args ...any) {
	if i, err := os.Stderr.Stat(); err != nil || i.Mode()&os.ModeCharDevice == 0 {
		return
	}
	fmt.Fprintf(os.Stderr, "\r%-60s\r", "")
	fmt.Fprintf(os.Stderr, format, args...)
}
