// Command etcd is the server. It connects the operating system with package app: arguments in, exit
// code or signal out.
package main

import (
	"context"
	"net"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"sync"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"keelson/internal/app"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/frontend/proxy"
	"keelson/internal/storage/encryption/keyring"
)

// gitSHA is set by the linker: -ldflags "-X main.gitSHA=...".
var gitSHA string

// gcPercent is how much the heap may grow before a garbage collection. Most of the heap is the key
// index, which has few pointers, so collections are cheap. Go's default of 100 would only double
// the memory.
const gcPercent = 50

// ballastBytes are allocated and never touched, so they take no memory. They let the heap grow by 16 MiB
// more before a collection. A small heap would otherwise be collected dozens of times a second.
const ballastBytes = 32 << 20

func main() {
	if os.Getenv("GOMEMLIMIT") == "" {
		app.LimitHeap(os.ReadFile)
	}
	var ballast []byte
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
		if debug.SetMemoryLimit(-1) >= 32*ballastBytes { // the ballast counts for that limit
			ballast = make([]byte, ballastBytes)
		}
	}
	// Without a reader, writes to stdout and stderr return an error. The member continues.
	signal.Ignore(syscall.SIGPIPE)
	var children sync.Mutex
	if os.Getpid() == 1 {
		go reap(&children)
	}
	exit := app.Main(context.Background(), app.System{
		Args:     os.Args,
		Environ:  os.Environ(),
		PID:      os.Getpid(),
		Stdout:   os.Stdout,
		Stderr:   os.Stderr,
		Build:    config.Build{GitSHA: revision(), GoVersion: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH},
		ReadFile: os.ReadFile,
		Signals:  signals,
		Notify:   notify,
		FS:       vfs.OS{},
		Clock:    clock.Real{},
		Proxy:    runProxy,

		RunProgram:   programs(&children),
		OnContention: onContention(),
		HoldSignals:  lifecycle.HoldSignals,
	}, app.Start)
	runtime.KeepAlive(ballast)
	if exit.Signal != 0 {
		raise(exit.Signal)
	}
	os.Exit(exit.Code)
}

// onContention returns a function that has a goroutine call addProcessors, which waits for the garbage
// collector. It is called twice in ten seconds at most.
func onContention() func(bool) {
	changes := make(chan bool, 16)
	go func() {
		for on := range changes {
			addProcessors(on)
		}
	}()
	return func(on bool) { changes <- on }
}

// spareProcessors is by how much GOMAXPROCS exceeds the number of CPUs while clients contend.
const spareProcessors = 4

// addProcessors raises GOMAXPROCS, or sets it back. When all its processors are busy, Go polls the
// network only every 10 ms, and runs goroutines in the order of their arrival. With spare ones the
// kernel decides, which prefers threads that have run little. A value from the environment stays,
// and so does a lower one from a cgroup's quota: more threads would be throttled sooner.
func addProcessors(on bool) {
	switch {
	case os.Getenv("GOMAXPROCS") != "":
	case !on:
		runtime.SetDefaultGOMAXPROCS()
	case runtime.GOMAXPROCS(0) == runtime.NumCPU():
		runtime.GOMAXPROCS(runtime.NumCPU() + spareProcessors)
	}
}

// runProxy runs `etcd gateway` and `etcd grpc-proxy`. Signals have their default actions.
func runProxy(ctx context.Context) int {
	return proxy.Main(ctx, proxy.System{
		Args: os.Args, Stdout: os.Stdout, Stderr: os.Stderr, Notify: notify, FS: vfs.OS{}, Clock: clock.Real{},
		Hostname: os.Hostname, LookupHost: net.DefaultResolver.LookupHost, LookupSRV: net.DefaultResolver.LookupSRV,
	})
}

// programs returns keyring.RunProgram for this process. It locks children while a program runs, so
// that reap does not collect its exit status.
func programs(children *sync.Mutex) keyring.RunFunc {
	return func(ctx context.Context, program string, withheld []string) ([]byte, error) {
		children.Lock()
		defer children.Unlock()
		return keyring.RunProgram(ctx, program, withheld)
	}
}

// revision returns the commit that this was built from.
func revision() string {
	if gitSHA != "" {
		return gitSHA
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, s := range info.Settings {
			if s.Key == "vcs.revision" {
				return s.Value
			}
		}
	}
	return "Not provided"
}

// signals installs the handlers. Its goroutine runs until the process ends.
func signals() <-chan syscall.Signal {
	in := make(chan os.Signal, 1)
	signal.Notify(in, syscall.SIGINT, syscall.SIGTERM)
	out := make(chan syscall.Signal, 1)
	go func() {
		if sig, ok := (<-in).(syscall.Signal); ok {
			out <- sig
		}
	}()
	return out
}

// notify reports to systemd. Without its socket it does nothing.
func notify(state string) error {
	_, err := daemon.SdNotify(false, state)
	return err
}

// raise raises a signal with its default action, so that the parent process sees the cause. If the
// parent had ignored it (a script's background job), the exit code is that of a shell.
func raise(sig syscall.Signal) {
	signal.Reset(sig)
	if p, err := os.FindProcess(os.Getpid()); err == nil && p.Signal(sig) == nil {
		time.Sleep(raiseWait)
	}
	os.Exit(128 + int(sig))
}

// raiseWait is the time for the signal to arrive.
const raiseWait = time.Second
