package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"sync"
	"testing"

	// The binaries are built from these packages. The imports make `go test` run again after a
	// change there, instead of using a cached result.
	_ "keelson/internal/app"
)

// repoRoot is the top of the repository, relative to the directory of this package.
const repoRoot = "../.."

// binDir has the binaries of this run. TestMain sets it.
var binDir string

// etcdBinary is the server under test.
func etcdBinary() string { return filepath.Join(binDir, "etcd") }

func TestMain(m *testing.M) {
	flag.Parse()
	// A background job of a script ignores SIGINT, and its children would, too. They do not inherit a
	// handler.
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	os.Exit(run(m))
}

func run(m *testing.M) int {
	dir, err := os.MkdirTemp("", "keelson-e2e-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(dir)
	binDir = dir
	if err := build("./cmd/etcd"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	// Each test has a member with 250 MB of preallocated files.
	if err := flag.Set("test.parallel", "3"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return m.Run()
}

// build builds a command into binDir, like the Makefile.
func build(pkg string) error {
	once, _ := builds.LoadOrStore(pkg, sync.OnceValue(func() error { return compile(pkg) }))
	return once.(func() error)()
}

// builds has a function for each package that compiles it once. A second build could write a program
// while another test runs it.
var builds sync.Map

func compile(pkg string) error {
	cmd := exec.Command("go", "build", "-trimpath", "-o", binDir+string(filepath.Separator), pkg)
	cmd.Dir = repoRoot
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go build %s: %w\n%s", pkg, err, out)
	}
	return nil
}
