package app

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"math/rand/v2"
	"net"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"go.uber.org/zap/zapgrpc"
	"google.golang.org/grpc/grpclog"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/safetext"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/ops/repair"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/wal"
	"keelson/internal/telemetry/observability"
)

// System holds the process's dependencies on the operating system.
type System struct {
	Args           []string // including the program's name
	Environ        []string
	PID            int
	Stdout, Stderr io.Writer
	Build          config.Build
	ReadFile       func(name string) ([]byte, error)
	// Hostname is passed on as config.Input.Hostname. May be nil.
	Hostname func() (string, error)
	// Signals installs handlers for SIGINT and SIGTERM. It is called once, when the member is
	// ready. Before that a signal ends the process.
	Signals func() <-chan syscall.Signal
	// Notify reports to the init daemon, if there is one.
	Notify func(state string) error
	// HoldSignals delays signals during an adoption, see lifecycle.HoldSignals. May be nil.
	HoldSignals func(onSignal func()) (release func())
	FS          vfs.FS
	Clock       clock.Clock
	// RunProgram runs a program without arguments and returns its output, like keyring.RunProgram. When running as
	// PID 1, it must keep the zombie reaper from collecting the program's exit status.
	RunProgram keyring.RunFunc
	// Proxy runs `etcd gateway` or `etcd grpc-proxy` and returns the exit code.
	Proxy func(ctx context.Context) int
	// LimitMemory is given the value of --memory-limit and returns the limit in effect, like memlimit.Apply. If it is
	// nil, the value is used as it is.
	LimitMemory func(limit int64) int64
	// OnContention is passed on as admission.Config.OnContention. May be nil.
	OnContention func(bool)
}

// Running is a member with its listeners.
type Running interface {
	// Ready is closed when the member serves clients.
	Ready() <-chan struct{}
	// Done is closed when the member has stopped without a call to Close.
	Done() <-chan struct{}
	// Err returns why the member stopped, once Done is closed. A nil error means that it was removed from the cluster.
	Err() error
	// Close stops the member and waits until it has stopped.
	Close()
}

// StartFunc recovers or bootstraps the member and opens its listeners. It returns before the member
// is ready.
type StartFunc func(ctx context.Context, cfg *config.Config, out Outside) (Running, error)

// Exit describes how the process should exit.
type Exit struct {
	Code int
	// Signal, if not 0, should be raised again with its default action, so that the parent process
	// sees it.
	Signal syscall.Signal
}

// Main runs the process and returns how it should exit.
func Main(ctx context.Context, sys System, start StartFunc) Exit {
	line, ok := config.CheckArch(sys.Build.Arch, sys.Environ)
	fmt.Fprint(sys.Stdout, line)
	if !ok {
		return Exit{Code: 1}
	}
	if config.SubCommand(sys.Args[1:]) {
		return Exit{Code: sys.Proxy(ctx)}
	}
	cfg, out := config.Parse(config.Input{
		Args: sys.Args[1:], Environ: sys.Environ, ReadFile: sys.ReadFile, Hostname: sys.Hostname, Build: sys.Build,
	})
	if out.Done {
		out.Stderr = safetext.HideSecrets(out.Stderr)
		fmt.Fprint(sys.Stdout, out.Preface)
		fmt.Fprint(sys.Stderr, out.Stderr)
		fmt.Fprint(sys.Stdout, out.Stdout)
		if cause, usage, _ := strings.Cut(out.Stderr, "\n"); out.Code != 0 && usage != "" {
			fmt.Fprintf(sys.Stderr, "etcd: %s: etcd --help lists all flags\n", cause) // repeated below the long usage
		}
		return Exit{Code: out.Code}
	}
	sys.Args = config.HideSecrets(sys.Args)
	logs, err := observability.NewLog(logOptions(cfg.Log, sys))
	if err != nil {
		out.Err = err
		if logs, err = observability.NewLog(
			observability.LogOptions{Level: "info", Outputs: []string{"stderr"}, Clock: sys.Clock, Stderr: sys.Stderr},
		); err != nil {
			return Exit{Code: 1} // these options are always accepted
		}
	}
	defer logs.Close()
	exit, err := run(ctx, sys, cfg, out, logs, start)
	if err != nil {
		// Write through the log's queue, because writing to stderr directly may block.
		_, _ = io.WriteString(logs.Text, safetext.HideSecrets(failureLine(err, cfg.DataDir)))
	}
	return exit
}

// run is the part of Main that follows opening the log. Any error that it returns has already been logged.
func run(
	ctx context.Context,
	sys System,
	cfg config.Config,
	out config.Outcome,
	logs *observability.Log,
	start StartFunc,
) (Exit, error) {
	lg := logs.WithOptions(zap.WithFatalHook(noExit{}))
	sys.Stderr = logs.Text
	lg.Info("Running: ", zap.Strings("args", sys.Args))
	for _, n := range out.Notes {
		lg.Log(n.Level, n.Msg, n.Fields...)
	}
	switch {
	case out.Fatal != nil:
		withoutStack(lg).Log(zap.FatalLevel, out.Fatal.Msg, out.Fatal.Fields...)
		return Exit{Code: 1}, out.Fatal
	case out.Err != nil:
		lg.Warn("failed to verify flags", zap.Error(out.Err))
		if errors.Is(out.Err, config.ErrAdvertiseRequired) {
			lg.Warn("advertise client URLs are not set", zap.Error(out.Err))
		}
		return Exit{Code: 1}, out.Err
	}
	setLibraryLogs(cfg.Log, lg, logs.Text)
	cfg = useDefaultHost(cfg, lg)
	cfg = useMemoryLimit(cfg, sys, lg)
	sys.Clock = clock.Align(sys.Clock, cfg.Raft.Heartbeat())
	if exit, err := checkDataDir(sys.FS, cfg.DataDir, lg); err != nil {
		return exit, err
	}
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	handleSignals := sync.OnceFunc(func() { go awaitSignal(ctx, sys.Signals(), stop, lg) })
	ready := sync.OnceFunc(func() {
		handleSignals()
		notifyReady(sys.Notify, lg)
		if cfg.Log.Welcome {
			_, _ = io.WriteString(sys.Stderr, welcome(cfg, sys.Args[0]))
		}
	})
	newOutside := func() Outside {
		env := outside(sys, lg, newMetrics(cfg, sys, lg))
		env.Metrics.CountDroppedLines(logs.Dropped)
		env.Restarts = true
		return env
	}
	err := repair.ErrRestart
	for errors.Is(err, repair.ErrRestart) {
		env := newOutside()
		if cfg.Autopilot.Enabled() {
			handleSignals() // The member may wait for hours before it is ready.
			err = runAutopilot(ctx, cfg, &processMachine{newOutside: newOutside, notifyReady: ready})
		} else {
			err = runMember(ctx, cfg, env, start, ready)
		}
		if waitsForSpace(err, cfg, env) {
			err = pauseForSpace(ctx, err, env)
		}
	}
	var got signalError
	switch {
	case err != nil:
		return Exit{Code: 1}, err
	case errors.As(context.Cause(ctx), &got) && sys.PID != 1: // the kernel ignores default signal actions for PID 1
		return Exit{Signal: got.Signal}, nil
	}
	return Exit{}, nil
}

// spacePause is the time between attempts to start on a full disk.
const spacePause = 5 * time.Second

// waitsForSpace reports whether the process should retry after err because the member lacks only free space.
// That happens when the entries that it replays at startup no longer fit. Creating a member or converting
// etcd's data directory fails instead, because an operator is waiting for the result.
func waitsForSpace(err error, cfg config.Config, out Outside) bool {
	if !errors.Is(err, vfs.ErrNoSpace) {
		return false
	}
	dirs := datadir.Of(cfg.DataDir, cfg.WALDir)
	return wal.Exist(out.FS, dirs.WAL) && !dirs.HasDB(out.FS)
}

// pauseForSpace returns repair.ErrRestart when the next attempt is due, or nil if ctx ends first.
func pauseForSpace(ctx context.Context, cause error, out Outside) error {
	out.Logger.Error("this member cannot start because its disk is full; free some space and it starts by itself",
		zap.Duration("retry-in", spacePause), zap.Error(cause))
	pause := out.Clock.NewTimer(spacePause)
	defer pause.Stop()
	select {
	case <-pause.C():
		return repair.ErrRestart
	case <-ctx.Done():
		return nil
	}
}

// signalError is the cause of a context that was canceled by a signal.
type signalError struct{ syscall.Signal }

func (e signalError) Error() string { return e.String() }

func awaitSignal(ctx context.Context, signals <-chan syscall.Signal, stop context.CancelCauseFunc, lg *zap.Logger) {
	select {
	case sig := <-signals:
		lg.Info("received signal; shutting down", zap.Stringer("signal", sig))
		stop(signalError{sig})
	case <-ctx.Done():
	}
}

// runMember starts the member, calls the ready function once the member serves clients, and waits until the member
// stops or ctx is done.
func runMember(ctx context.Context, cfg config.Config, out Outside, start StartFunc, ready func()) error {
	lg := out.Logger
	m, err := start(ctx, &cfg, out)
	if err != nil {
		if ctx.Err() != nil {
			return nil // a signal during a repair
		}
		if !waitsForSpace(err, cfg, out) && !logDiscoveryUsedUp(lg, err) {
			withoutStack(lg).Fatal("discovery failed", zap.Error(err)) // etcd logs this for all other startup errors
		}
		return err
	}
	select {
	case <-m.Ready():
		ready()
	case <-m.Done():
		return cmp.Or(stoppedItself(m, cfg, out), error(errRemoved))
	case <-ctx.Done():
	}
	select {
	case <-m.Done():
		return stoppedItself(m, cfg, out)
	case <-ctx.Done():
		m.Close()
		return nil
	}
}

// welcome returns a short introduction for first-time users. The program argument is the path of the etcd binary;
// etcdctl is expected in the same directory.
func welcome(cfg config.Config, program string) string {
	ctl := "etcdctl"
	if program != filepath.Base(program) { // started by path
		ctl = filepath.Join(filepath.Dir(program), ctl)
	}
	url := cfg.Advertise.Client[0]
	if url.Host != "127.0.0.1:2379" {
		ctl += " --endpoints=" + url.String()
	}
	return fmt.Sprintf("Keelson serves clients on %s until you press Ctrl-C.\n"+
		"Try in another terminal: %s put greeting hello\n"+
		"Read on: docs/reference/etcdctl.md\n", url.String(), ctl)
}

// errRemoved is returned if a member finds at startup that it was removed. A member that is removed while
// serving exits without an error.
var errRemoved = &errs.Advice{
	Err:  errors.New("this member was removed from its cluster"),
	Next: "to bring it back, add it again (etcdctl member add) and start it with an empty data directory",
}

// outside returns the environment of a real process.
func outside(sys System, lg *zap.Logger, metrics *observability.Metrics) Outside {
	return Outside{
		FS:           sys.FS,
		Clock:        sys.Clock,
		Logger:       lg,
		Metrics:      metrics,
		Rand:         rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())),
		Lookup:       net.DefaultResolver.LookupHost,
		LookupSRV:    net.DefaultResolver.LookupSRV,
		Args:         sys.Args,
		GitSHA:       sys.Build.GitSHA,
		LockDB:       etcddb.Lock,
		Resources:    observability.OSResources{},
		Notify:       sys.Notify,
		Getenv:       getenv(sys.Environ),
		RunProgram:   sys.RunProgram,
		HoldSignals:  sys.HoldSignals,
		OnContention: sys.OnContention,
	}
}

// Embed starts a member inside another program. That program handles signals and configures logging for
// libraries. If lg is nil, Embed opens the log that the configuration describes, and Node.Close closes it.
func Embed(ctx context.Context, cfg config.Config, notes []config.Note, lg *zap.Logger, sys System) (*Node, error) {
	closeLog := func() {}
	var dropped func() uint64
	if lg == nil {
		logs, err := observability.NewLog(logOptions(cfg.Log, sys))
		if err != nil {
			return nil, err
		}
		lg, closeLog, dropped = logs.Logger, logs.Close, logs.Dropped
	}
	metrics := newMetrics(cfg, sys, lg)
	if dropped != nil {
		metrics.CountDroppedLines(dropped)
	}
	for _, n := range notes {
		lg.Log(n.Level, n.Msg, n.Fields...)
	}
	cfg = useDefaultHost(cfg, lg)
	cfg = useMemoryLimit(cfg, sys, lg)
	sys.Clock = clock.Align(sys.Clock, cfg.Raft.Heartbeat())
	logStart(&cfg, outside(sys, lg, metrics))
	n, err := StartNode(ctx, &cfg, outside(sys, lg, metrics))
	if err != nil {
		closeLog()
		return nil, err
	}
	n.closeLog = closeLog
	return n, nil
}

// stoppedItself closes a member that has stopped on its own and returns the reason, or nil if the member was
// removed from the cluster.
func stoppedItself(m Running, cfg config.Config, out Outside) error {
	lg := out.Logger
	err := m.Err()
	m.Close()
	switch {
	case errors.As(err, new(listenerError)):
		lg.Fatal("listener failed", zap.Error(err))
	case errors.As(err, new(rootPasswordError)):
		// The scripts that set this variable empty the data directory when they see a fatal line.
		lg.Error("this member cannot continue", zap.Error(err))
	case err != nil && !errors.Is(err, repair.ErrRestart) && !waitsForSpace(err, cfg, out):
		lg.Fatal("this member cannot continue", zap.Error(err))
	}
	return err
}

func notifyReady(notify func(state string) error, lg *zap.Logger) {
	lg.Info("notifying init daemon")
	if err := notify("READY=1"); err != nil {
		lg.Error("failed to notify systemd for readiness", zap.Error(err))
		return
	}
	lg.Info("successfully notified init daemon")
}

// withoutStack returns a logger for startup errors. Their stack trace is the same whatever the cause, and makes a
// mistake in the configuration look like a crash.
func withoutStack(lg *zap.Logger) *zap.Logger {
	return lg.WithOptions(zap.AddStacktrace(zap.LevelEnablerFunc(func(zapcore.Level) bool { return false })))
}

// noExit keeps zap from exiting the process after it logs a fatal message.
type noExit struct{}

func (noExit) OnWrite(*zapcore.CheckedEntry, []zapcore.Field) {}

func logOptions(l config.Log, sys System) observability.LogOptions {
	return observability.LogOptions{
		Level: l.Level, Format: l.Format, Outputs: l.Outputs,
		Rotate: l.Rotate, MaxSizeMB: l.Rotation.MaxSizeMB, MaxAgeDays: l.Rotation.MaxAgeDays,
		MaxBackups: l.Rotation.MaxBackups, LocalTime: l.Rotation.LocalTime, Compress: l.Rotation.Compress,
		Clock: sys.Clock, Stderr: sys.Stderr,
	}
}

// setLibraryLogs sets the process-wide loggers of gRPC and the standard library. At debug level gRPC logs
// through lg; otherwise only its warnings and errors are written, as plain text.
func setLibraryLogs(l config.Log, lg *zap.Logger, text io.Writer) {
	log.SetOutput(text)
	if l.Debug() {
		grpclog.SetLoggerV2(zapgrpc.NewLogger(lg))
		return
	}
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, text, text))
}

// newMetrics creates the member's metrics and sets the ones that come from the configuration.
func newMetrics(cfg config.Config, sys System, lg *zap.Logger) *observability.Metrics {
	o := observability.MetricsOptions{
		ServerVersion: config.Version, KeelsonVersion: config.KeelsonVersion, GitSHA: sys.Build.GitSHA,
		Extensive: cfg.HTTP.ExtensiveMetrics(), Clock: sys.Clock, Logger: lg, HideKeys: !cfg.LogKeys,
	}
	for _, g := range config.KnownGates() {
		o.Features = append(o.Features, observability.Feature{
			Name: g.Name, Stage: g.Stage, Enabled: cfg.Gates.Enabled(g.Name),
		})
	}
	m := observability.NewMetrics(prometheus.NewRegistry(), o)
	quota, limited := cfg.Storage.Quota()
	if !limited {
		quota = cfg.Storage.QuotaBytes
	}
	m.Server.QuotaBytes.Set(float64(quota))
	return m
}

// useMemoryLimit replaces the value of --memory-limit with the limit in effect.
func useMemoryLimit(cfg config.Config, sys System, lg *zap.Logger) config.Config {
	if sys.LimitMemory != nil {
		cfg.MemoryLimit = sys.LimitMemory(cfg.MemoryLimit)
		lg.Info("sizing buffers for the memory limit", zap.String("memory-limit", humanize.IBytes(uint64(cfg.MemoryLimit))))
	}
	return cfg
}

// useDefaultHost advertises the host's own address if the configuration listens on all addresses
// and advertises none.
func useDefaultHost(cfg config.Config, lg *zap.Logger) config.Config {
	if !cfg.WantsDefaultHost() {
		return cfg
	}
	host, err := defaultHost()
	if err != nil {
		lg.Info("failed to detect default host", zap.Error(err))
		return cfg
	}
	lg.Info("detected default host for advertise", zap.String("host", host))
	return cfg.UseDefaultHost(host)
}

// defaultHost returns the local address of the default route, IPv4 first. Connecting a datagram
// socket sends nothing. The two remote addresses are reserved for documentation.
func defaultHost() (string, error) {
	var errs []error
	for _, to := range []string{"192.0.2.1:9", "[2001:db8::1]:9"} {
		c, err := net.Dial("udp", to)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		host, _, err := net.SplitHostPort(c.LocalAddr().String())
		return host, errors.Join(err, c.Close())
	}
	return "", errors.Join(errs...)
}

// privateDir is the expected mode of a data directory.
const privateDir fs.FileMode = 0o700

// checkDataDir logs what the data directory contains. If it returns an error, the process must exit.
func checkDataDir(files vfs.FS, dir string, lg *zap.Logger) (Exit, error) {
	names, err := files.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		lg.Fatal("failed to list data directory", zap.String("dir", dir), zap.Error(err))
		return Exit{Code: 1}, fmt.Errorf("cannot read the data directory: %w", err)
	}
	// On Windows the mode does not show which users have access.
	st, statErr := files.Stat(dir)
	if err == nil && statErr == nil && st.Mode.Perm() != privateDir && runtime.GOOS != "windows" {
		lg.Warn("check file permission", zap.Error(fmt.Errorf("directory %q exist, but the permission is %q. "+
			"The recommended permission is %q to prevent possible unprivileged access to the data", dir, st.Mode, privateDir)))
	}
	hasMember := slices.Contains(names, "member")
	hasProxy := slices.Contains(names, "proxy") && !datadir.Of(dir, "").Fenced(files)
	for _, name := range names {
		if name != "member" && name != "proxy" && !strings.HasPrefix(name, datadir.ReplacedPrefix) &&
			!strings.HasPrefix(name, datadir.AsidePrefix) {
			lg.Warn(
				"found invalid file under data directory",
				zap.String("filename", path.Join(dir, name)),
				zap.String("data-dir", dir),
			)
		}
	}
	switch {
	case hasMember && hasProxy:
		lg.Fatal("invalid datadir; both member and proxy directories exist")
		return Exit{Code: 1}, fmt.Errorf("both %s and %s exist: move away the one that you do not want to use",
			path.Join(dir, "member"), path.Join(dir, "proxy"))
	case hasProxy:
		lg.Error("v2 http proxy has already been deprecated in 3.6", zap.String("dir-type", "proxy"))
		// Exit code 2 matches etcd, which panics here.
		return Exit{Code: 2}, fmt.Errorf(
			"%s is the data directory of a v2 proxy, which was removed in etcd 3.6: choose another --data-dir", dir)
	case hasMember:
		lg.Info("server has already been initialized", zap.String("data-dir", dir), zap.String("dir-type", "member"))
	default:
		lg.Info("Initialize and start etcd server", zap.String("data-dir", dir), zap.String("dir-type", "empty"))
	}
	return Exit{}, nil
}
