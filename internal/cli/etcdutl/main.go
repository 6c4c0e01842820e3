package etcdutl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"keelson/internal/base/clock"
	"keelson/internal/base/safetext"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/etcddb"
)

// Outside is the program's interface to the operating system.
type Outside struct {
	FS             vfs.FS
	Clock          clock.Clock
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Dial connects to other members.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Width returns the width of the terminal on Stderr. If it is nil, no progress is shown.
	Width func() int
	// Lookup resolves the host names of peer URLs.
	Lookup config.Lookup
	// LockDB locks etcd's database file, see etcddb.Lock.
	LockDB func(name string, timeout time.Duration) (io.Closer, error)
	// Getenv and RunProgram are for --encryption-key, see keyring.Options.
	Getenv     func(name string) string
	RunProgram keyring.RunFunc
	// HoldSignals delays signals during an adoption, see lifecycle.HoldSignals. May be nil.
	HoldSignals func(onSignal func()) (release func())
}

// Main runs one command line (without the program name) and returns the exit code. The caller sets the Stdin,
// Stdout, Stderr, Getenv, RunProgram and HoldSignals fields of the given Outside. Main fills in the other
// fields from the real operating system.
func Main(args []string, out Outside) int {
	out.FS, out.Clock, out.Dial = vfs.OS{}, clock.Real{}, new(net.Dialer).DialContext
	out.Width, out.Lookup, out.LockDB = terminalWidth(out.Stderr), net.DefaultResolver.LookupHost, etcddb.Lock
	return Run(out, args)
}

// terminalWidth returns a function that reports the width of w, or nil if w is not a terminal.
func terminalWidth(w io.Writer) func() int {
	f, ok := w.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) {
		return nil
	}
	return func() int {
		width, _, err := term.GetSize(int(f.Fd()))
		if err != nil || width <= 0 {
			return 80
		}
		return width
	}
}

// Run is like Main, but takes every field of the Outside from the caller, so that tests can replace them.
func Run(out Outside, args []string) int {
	u := &utl{Outside: out}
	root := rootCommand(u)
	root.SetArgs(args)
	root.SetOut(out.Stdout)
	root.SetErr(out.Stderr)
	root.SilenceUsage = true // cobra would print it to stdout
	cmd, err := root.ExecuteContextC(context.Background())
	if err == nil {
		return 0
	}
	if _, _, unknown := root.Find(args); unknown == nil && !u.began {
		fmt.Fprintln(out.Stderr, cmd.UsageString())
	}
	// Cobra has printed the error before the usage. Like etcd, print it again after the usage.
	fmt.Fprintf(out.Stderr, "Error: %s\n", safetext.HideSecrets(err.Error()))
	var f *failure
	if errors.As(err, &f) {
		return f.code
	}
	return exitError
}

// Exit codes. Scripts depend on them.
const (
	exitError       = 1
	exitNotNeeded   = 3   // the cluster can run without a recovery
	exitUnsupported = 4   // unsupported output format
	exitArguments   = 128 // wrong arguments
)

// failure is an error with an exit code.
type failure struct {
	code int
	error
}

func (f *failure) Unwrap() error { return f.error }

func failf(code int, format string, args ...any) error {
	return &failure{code, fmt.Errorf(format, args...)}
}

// utl holds the state of one run of the program.
type utl struct {
	Outside
	format  string
	timeout time.Duration // how long to wait for locks; 0 means no limit
	quiet   bool          // whether to leave out the informational log lines that etcd's etcdutl prints
	began   bool          // whether the command line was valid

	encryptionKey string           // --encryption-key
	keys          *encryption.Keys // set by unlock; nil if the directory is not encrypted or no key was given
}

func rootCommand(u *utl) *cobra.Command {
	cobra.EnablePrefixMatching = true // as in etcdctl
	root := &cobra.Command{
		Use:   "etcdutl",
		Short: "Works offline on the data directories, snapshots and backups of Keelson and etcd.",
	}
	// As in etcd, the help starts with the usage. The description follows it.
	root.SetHelpTemplate("{{.UsageString}}{{with .Long}}\n{{.}}\n{{end}}")
	flags := root.PersistentFlags()
	flags.StringVarP(
		&u.format,
		"write-out",
		"w",
		"simple",
		"Output format: fields, json, protobuf, simple or table",
	)
	flags.DurationVar(
		&u.timeout,
		"timeout",
		10*time.Second,
		"How long to wait for the lock on the member's files (0 waits indefinitely)",
	)
	flags.StringVar(
		&u.encryptionKey,
		"encryption-key",
		"",
		"Source of the data directory's encryption key, as for the server: "+
			"file:PATH, env:NAME, command:PATH or kms:unix:///SOCKET (default $"+keyVariable+")",
	)
	if err := root.RegisterFlagCompletionFunc("write-out", cobra.FixedCompletions(
		[]string{"fields", "json", "protobuf", "simple", "table"}, cobra.ShellCompDirectiveDefault)); err != nil {
		panic(err) // the flag is defined above
	}
	root.CompletionOptions.DisableDefaultCmd = true
	root.AddCommand(
		adoptCommand(u),
		backupCommand(u),
		certsCommand(u),
		completionCommand(u),
		defragCommand(u),
		dumpCommand(u),
		duCommand(u),
		encryptionCommand(u),
		hashKVCommand(u),
		migrateCommand(u),
		recoverCommand(u),
		snapshotCommand(u),
		verifyCommand(u),
		versionCommand(u),
	)
	return root
}

// body adapts the given function to cobra's RunE. That function's errors are printed without the usage message.
func (u *utl) body(run func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		cmd.SilenceErrors, u.began = true, true
		return run(cmd.Context(), args)
	}
}

// requireDir marks the named flags as required directory names.
func requireDir(cmd *cobra.Command, names ...string) {
	for _, name := range names {
		if err := errors.Join(cmd.MarkFlagRequired(name), cmd.MarkFlagDirname(name)); err != nil {
			panic(err) // the flags are defined where this is called
		}
	}
}

func versionCommand(u *utl) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Prints the version of etcdutl",
		RunE: u.body(func(context.Context, []string) error {
			_, err := fmt.Fprintf(u.Stdout, "etcdutl version: %s\nAPI version: %s\n", config.Version, minorOf(config.Version))
			return err
		}),
	}
}

// minorOf returns "3.7" for "3.7.1".
func minorOf(version string) string { return version[:strings.LastIndexByte(version, '.')] }

func snapshotCommand(u *utl) *cobra.Command {
	cmd := &cobra.Command{Use: "snapshot <subcommand>", Short: "Restores and inspects snapshots"}
	cmd.AddCommand(restoreCommand(u), statusCommand(u))
	return cmd
}

func completionCommand(u *utl) *cobra.Command {
	return &cobra.Command{
		Use:                   "completion [bash|zsh|fish|powershell]",
		Short:                 "Generates a completion script for a shell",
		DisableFlagsInUseLine: true,
		ValidArgs:             []string{"bash", "zsh", "fish", "powershell"},
		Args:                  cobra.MatchAll(cobra.ExactArgs(1), cobra.OnlyValidArgs),
		RunE: func(cmd *cobra.Command, args []string) error {
			cmd.SilenceErrors, u.began = true, true
			switch root := cmd.Root(); args[0] {
			case "bash":
				return root.GenBashCompletion(u.Stdout)
			case "zsh":
				return root.GenZshCompletion(u.Stdout)
			case "fish":
				return root.GenFishCompletion(u.Stdout, true)
			default:
				return root.GenPowerShellCompletionWithDesc(u.Stdout)
			}
		},
	}
}
