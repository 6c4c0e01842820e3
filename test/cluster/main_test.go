package cluster

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	// The binary is built from this package. The import makes `go test` run again after a change
	// there, instead of using a cached result.
	_ "keelson/internal/app"
)

// serverBinary is the member under test. Set once by TestMain.
var serverBinary string

// minutes is how long to repeat the histories; 0 runs a short version of each history once. seed is
// the first history's seed. TestMain sets both.
var (
	minutes int
	seed    uint64
)

func TestMain(m *testing.M) {
	if addresses := os.Getenv(talkerVariable); addresses != "" {
		fmt.Fprintln(os.Stderr, talk(addresses))
		os.Exit(1)
	}
	flag.Parse()
	os.Exit(runTests(m))
}

func runTests(m *testing.M) int {
	refuse := func(err error) int {
		fmt.Fprintln(os.Stderr, "test/cluster:", err)
		return 1
	}
	var err error
	if minutes, err = number("KEELSON_CLUSTER_MINUTES", 0); err != nil {
		return refuse(err)
	}
	first, err := number("KEELSON_CLUSTER_SEED", rand.IntN(1_000_000))
	if err != nil {
		return refuse(err)
	}
	seed = uint64(first)
	serverBinary = os.Getenv("KEELSON_CLUSTER_BIN")
	if serverBinary != "" {
		if serverBinary, err = exec.LookPath(serverBinary); err != nil {
			return refuse(err)
		}
	} else if !testing.Short() { // the short tests start no members
		dir, err := os.MkdirTemp("", "keelson-cluster-bin-")
		if err != nil {
			return refuse(err)
		}
		defer os.RemoveAll(dir)
		if err := build(dir); err != nil {
			return refuse(err)
		}
		serverBinary = filepath.Join(dir, "etcd")
	}
	// Three clusters at the same time use two cores.
	if err := flag.Set("test.parallel", "3"); err != nil {
		return refuse(err)
	}
	return m.Run()
}

// build builds the server like the Makefile.
func build(dir string) error {
	cmd := exec.Command("go", "build", "-trimpath", "-o", dir+string(filepath.Separator), "./cmd/etcd")
	cmd.Dir = "../.."
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go build: %w\n%s", err, out)
	}
	return nil
}

// number returns an environment variable as a number, or a default.
func number(name string, otherwise int) (int, error) {
	s := os.Getenv(name)
	if s == "" {
		return otherwise, nil
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 0 {
		return 0, fmt.Errorf("%s=%q is no number", name, s)
	}
	return n, nil
}

// Lengths of one history.
const (
	shortHistory = 6 * time.Second
	longHistory  = 25 * time.Second
)
