package cluster

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	// The server binary is built from the package below. Importing it makes `go test` rerun the tests after
	// the package changes, instead of using a cached result.
	_ "keelson/internal/app"
	"keelson/test/harness"
)

// serverBinary is the path of the server under test. TestMain sets it once.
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
		if serverBinary, err = harness.Build("etcd"); err != nil {
			return refuse(err)
		}
	}
	// Running three clusters at the same time takes two cores.
	if err := flag.Set("test.parallel", "3"); err != nil {
		return refuse(err)
	}
	return harness.Main(m)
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
