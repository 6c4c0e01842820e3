package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
)

// A suite is one invocation of "go test".
type suite struct {
	name string
	dir  string   // the module's directory; empty for the root module
	args []string // flags and packages
	env  []string
	// prepare, if set, builds what the suite needs and adds arguments or variables to its command.
	prepare func(*exec.Cmd) error
}

// shortSuites are run by "make test" and "make race".
var shortSuites = []suite{
	{name: "short", args: []string{"-short", "./..."}},
	{
		name: "race",
		args: []string{"-short", "-race", "-tags=lockcheck", "./internal/...", "./embed/...", "./test/sim"},
		// Without atexit_sleep_ms, the race detector waits for a second at the end of each package.
		env: []string{"CGO_ENABLED=1", "GORACE=atexit_sleep_ms=0"},
	},
}

// allSuites are run by "make test-all". Together they contain every test once. The longest come
// first, so that both workers finish at about the same time.
var allSuites = []suite{
	{name: "cluster", args: []string{"./test/cluster", "-skip=^TestMigration"}, prepare: withEtcd(etcd37)},
	{name: "long", prepare: withPackages(true)},
	{name: "compat", dir: "test/compat", args: []string{"./..."}},
	{
		name:    "migration",
		args:    []string{"./test/cluster", "-run=^TestMigration"},
		prepare: withEtcd(etcd35, etcd36, etcd37),
	},
	{name: "pods", dir: "test/kubernetes/pods", args: []string{"."}},
	{name: "sim", args: []string{"./test/sim"}},
	{name: "e2e", args: []string{"./test/e2e"}, prepare: withEtcd(etcd35, etcd36, etcd37, etcdutl37)},
	{name: "transport", dir: "test/transport", args: []string{"./..."}, prepare: withEtcd(etcd37)},
	{name: "upgrade", dir: "test/etcd35", args: []string{"-count=1", "./..."}},
	{name: "console", dir: "test/console", args: []string{"./..."}, prepare: withEtcd(etcd37)},
	{name: "replay", args: []string{"-tags=replay", "./test/sim", "-run=^TestReplay"}, prepare: withReplayOverlay},
	{name: "packaging", dir: "packaging/release", args: []string{"./..."}},
	{name: "unit", args: []string{"-short"}, prepare: withPackages(false)},
	{name: "backup", dir: "test/backup", args: []string{"./..."}},
	{name: "bench", dir: "bench", args: []string{"./..."}},
}

// ownSuite lists the packages of the root module that allSuites names explicitly.
var ownSuite = []string{"test/cluster", "test/e2e", "test/sim"}

// selectSuites returns the suites with the given names.
func selectSuites(names []string) ([]suite, error) {
	known := slices.Concat(shortSuites, allSuites)
	choices := "all"
	for _, s := range known {
		choices += ", " + s.name
	}
	var selected []suite
	for _, name := range names {
		i := slices.IndexFunc(known, func(s suite) bool { return s.name == name })
		switch {
		case name == "all":
			selected = append(selected, allSuites...)
		case i >= 0:
			selected = append(selected, known[i])
		default:
			return nil, fmt.Errorf("there is no suite %q; choose from %s", name, choices)
		}
	}
	if len(selected) == 0 {
		return nil, fmt.Errorf("no suite was named; choose from %s", choices)
	}
	return selected, nil
}

// withPackages selects either the root module's packages that have a short mode, or those that do not.
// Packages without a short mode lose nothing by running with -short, which lets Go reuse the cached results of
// "make test".
func withPackages(shortMode bool) func(*exec.Cmd) error {
	return func(cmd *exec.Cmd) error {
		list, err := goCommand("", "list", "-f={{.Dir}}", "./...")
		if err != nil {
			return err
		}
		for dir := range strings.SplitSeq(list, "\n") {
			if slices.ContainsFunc(ownSuite, func(s string) bool { return strings.HasSuffix(filepath.ToSlash(dir), s) }) {
				continue
			}
			has, err := hasShortMode(dir)
			if err != nil {
				return err
			}
			if has == shortMode {
				cmd.Args = append(cmd.Args, dir)
			}
		}
		return nil
	}
}

// hasShortMode reports whether a test file in dir calls testing.Short.
func hasShortMode(dir string) (bool, error) {
	files, err := os.ReadDir(dir)
	if err != nil {
		return false, err
	}
	for _, f := range files {
		if !strings.HasSuffix(f.Name(), "_test.go") {
			continue
		}
		source, err := os.ReadFile(filepath.Join(dir, f.Name()))
		if err != nil {
			return false, err
		}
		if bytes.Contains(source, []byte("testing.Short()")) {
			return true, nil
		}
	}
	return false, nil
}

// An etcdRelease returns the environment entry that tells the tests where an etcd binary is.
type etcdRelease func() (string, error)

var (
	etcd35 = buildEtcd("KEELSON_ETCD35_BIN", "test/etcd35", "./program", "bin/etcd35")
	etcd36 = buildEtcd("KEELSON_ETCD36_BIN", "test/etcd36", ".", "bin/etcd36")
	etcd37 = buildEtcd("KEELSON_ETCD_BIN", "test/compat", "./etcdref", "bin/etcdref")

	etcdutl37 = buildEtcd("KEELSON_ETCDUTL_BIN", "test/compat", "./etcdutlref", "bin/etcdutlref")
)

// buildEtcd returns a release that is built from its Go module on first use, unless the variable
// already names a binary.
func buildEtcd(variable, module, pkg, output string) etcdRelease {
	return sync.OnceValues(func() (string, error) {
		if path := os.Getenv(variable); path != "" {
			return variable + "=" + path, nil
		}
		path, err := filepath.Abs(output)
		if err != nil {
			return "", err
		}
		_, err = goCommand(module, "build", "-o", path, pkg)
		return variable + "=" + path, err
	})
}

func withEtcd(releases ...etcdRelease) func(*exec.Cmd) error {
	return func(cmd *exec.Cmd) error {
		for _, release := range releases {
			entry, err := release()
			if err != nil {
				return err
			}
			cmd.Env = append(cmd.Env, entry)
		}
		return nil
	}
}

// withReplayOverlay compiles the suite with the patched Go runtime of test/replay, in which a seed
// decides the order of goroutines.
func withReplayOverlay(cmd *exec.Cmd) error {
	goroot, err := goCommand("", "env", "GOROOT")
	if err != nil {
		return err
	}
	cmd.Args = append(cmd.Args, "-overlay=bin/replay/overlay.json")
	_, err = goCommand("", "run", "./test/replay", goroot, "bin/replay")
	return err
}

// goCommand runs the go command in dir and returns its standard output.
func goCommand(dir string, args ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, &stderr)
	}
	return strings.TrimSpace(string(out)), nil
}
