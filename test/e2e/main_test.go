package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"testing"

	// The binaries are built from the packages below. Importing them makes `go test` rerun the tests after the
	// packages change, instead of using a cached result.
	_ "keelson/internal/app"
	"keelson/test/harness"
)

// repoRoot is the top of the repository, relative to the directory of this package.
const repoRoot = "../.."

// etcdBinary is the server under test.
func etcdBinary() string { return filepath.Join(harness.BinDir(), "etcd") }

func TestMain(m *testing.M) {
	flag.Parse()
	// A script's background job ignores SIGINT, and its children would inherit that setting. A signal handler,
	// by contrast, is not inherited.
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
	// Each test has a member with 250 MB of preallocated files.
	if err := flag.Set("test.parallel", "3"); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	os.Exit(harness.Main(m, "etcd"))
}
