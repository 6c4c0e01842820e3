// Command etcd is the Keelson server. It is a thin layer between the operating system and package app: it
// passes in the arguments, environment and signals, and exits with the code or signal that app returns.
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
	"keelson/internal/base/memlimit"
	"keelson/internal/base/sysmon"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/frontend/proxy"
	"keelson/internal/storage/encryption/keyring"
)

// gitSHA is set by the linker: -ldflags "-X main.gitSHA=...".
var gitSHA string

func main() {
	sysmon.Relax()
	// If nobody reads stdout or stderr any more, writes should fail rather than kill the member.
	signal.Ignore(syscall.SIGPIPE)
	var children sync.Mutex
	if os.Getpid() == 1 {
		go reap(&children)
	}
	exit := app.Main(context.Background(), app.System{
		Args:     os.Args,
		Environ:  os.Environ(),
		PID:      os.Getpid(),
		Hostname: os.Hostname,
		Stdout:   os.Stdout,
		Stderr:   os.Stderr,
		Build:    config.Build{GitSHA: revision(), GoVersion: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH},
		ReadFile: os.ReadFile,
		Signals:  signals,
		Notify:   notify,
		FS:       vfs.OS{},
		Clock:    clock.Real{},
		Proxy:    runProxy,

		LimitMemory:  memlimit.Apply,
		RunProgram:   programs(&children),
		OnContention: onContention(),
		HoldSignals:  lifecycle.HoldSignals,
	}, app.Start)
	if exit.Signal != 0 {
		raise(exit.Signal)
	}
	os.Exit(exit.Code)
}

// onContention returns a callback that runs addProcessors in a background goroutine, because changing
// GOMAXPROCS waits for the garbage collector. The callback is called at most twice in ten seconds.
func onContention() func(bool) {
	changes := make(chan bool, 16)
	go func() {
		for on := range changes {
			addProcessors(on)
		}
	}()
	return func(on bool) { changes <- on }
}

// spareProcessors is how far GOMAXPROCS is raised above the number of CPUs while clients contend for them.
const spareProcessors = 4

// addProcessors raises GOMAXPROCS, or restores its default. When all of its Ps are busy, the Go runtime polls
// the network only every 10 ms and runs goroutines in arrival order. With spare Ps, scheduling is left to the
// kernel, which favors threads that have used little CPU time. GOMAXPROCS is left alone if it was set in the
// environment, or if a cgroup quota has lowered it, in which case more threads would only be throttled sooner.
func addProcessors(on bool) {
	switch {
	case os.Getenv("GOMAXPROCS") != "":
	case !on:
		runtime.SetDefaultGOMAXPROCS()
	case runtime.GOMAXPROCS(0) == runtime.NumCPU():
		runtime.GOMAXPROCS(runtime.NumCPU() + spareProcessors)
	}
}

// runProxy runs `etcd gateway` and `etcd grpc-proxy`. It installs no signal handlers.
func runProxy(ctx context.Context) int {
	memlimit.Apply(0)
	return proxy.Main(ctx, proxy.System{
		Args: os.Args, Stdout: os.Stdout, Stderr: os.Stderr, Notify: notify, FS: vfs.OS{}, Clock: clock.Real{},
		Hostname: os.Hostname, LookupHost: net.DefaultResolver.LookupHost, LookupSRV: net.DefaultResolver.LookupSRV,
		LimitMemory: memlimit.Apply,
	})
}

// programs wraps keyring.RunProgram so that it holds the children mutex while a program runs. This keeps
// reap from collecting the program's exit status.
func programs(children *sync.Mutex) keyring.RunFunc {
	return func(ctx context.Context, program string, withheld []string) ([]byte, error) {
		children.Lock()
		defer children.Unlock()
		return keyring.RunProgram(ctx, program, withheld)
	}
}

// revision returns the Git commit that the binary was built from.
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

// signals installs handlers for SIGINT and SIGTERM, and returns a channel that receives the first such signal.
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

// notify sends a state notification to systemd. It does nothing if systemd did not provide a socket.
func notify(state string) error {
	_, err := daemon.SdNotify(false, state)
	return err
}

// raise terminates the process with sig, so that the parent process can see the cause. If the signal was
// inherited as ignored, as in a script's background job, raise exits with the code that a shell would report.
func raise(sig syscall.Signal) {
	signal.Reset(sig)
	if p, err := os.FindProcess(os.Getpid()); err == nil && p.Signal(sig) == nil {
		time.Sleep(raiseWait)
	}
	os.Exit(128 + int(sig))
}

// raiseWait is how long raise waits for the signal to be delivered.
const raiseWait = time.Second
