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

	// The binaries are built from the packages below. Importing them makes `go test` rerun the tests after the
	// packages change, instead of using a cached result.
	_ "keelson/internal/app"
)

// repoRoot is the top of the repository, relative to the directory of this package.
const repoRoot = "../.."

// binDir is the directory that holds the binaries built for this run. TestMain sets it.
var binDir string

// etcdBinary is the server under test.
func etcdBinary() string { return filepath.Join(binDir, "etcd") }

func TestMain(m *testing.M) {
	flag.Parse()
	// A script's background job ignores SIGINT, and its children would inherit that setting. A signal handler,
	// by contrast, is not inherited.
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

// builds maps each package to a function that compiles it only once. A second build could overwrite a program
// while another test is running it.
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
