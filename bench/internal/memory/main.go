// Package memory checks that a member stays within --memory-limit whatever its clients do, and that it serves
// well-behaved clients without an error. It runs the full form of TestMemoryLimit, which is in test/transport because
// the noisy-neighbor loads are. Unlike the other benchmarks, it exits with a nonzero code if a result is bad.
package memory

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
)

// Main runs the benchmark with the flags in os.Args, and exits.
func Main() {
	trials := flag.String("trials", "", "run only these trials, such as 'honest' or 'hostile/192MiB/auth-on/^7$'")
	flag.Uint64("seed", 0, "seed that decides which loads are combined; the default is a random seed")
	flag.Int("loads", 4, "number of hostile loads that run at the same time")
	flag.String("only", "", "use only the loads whose name matches this regular expression")
	flag.String("control", "", "test this server binary instead, with GOMEMLIMIT as its limit")
	flag.String("profiles", "", "directory for heap and goroutine profiles of members that reach their limit")
	flag.Parse()
	// If -seed is given, it comes later and overrides the random seed.
	args := []string{"test", "-timeout=0", "-run=^TestMemoryLimit$/" + *trials, "-memory.full"}
	args = append(args, fmt.Sprint("-memory.seed=", rand.Uint32()))
	flag.Visit(func(f *flag.Flag) {
		value := f.Value.String()
		switch f.Name {
		case "trials":
			return
		case "control", "profiles": // the test runs in another directory
			path, err := filepath.Abs(value)
			exitOnError(err)
			value = path
		}
		args = append(args, "-memory."+f.Name+"="+value)
	})
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = "../test/transport", os.Stdout, os.Stderr
	exitOnError(cmd.Run())
}

func exitOnError(err error) {
	if err != nil {
		fmt.Fprintln(os.Stderr, "Error:", err)
		os.Exit(1)
	}
}
