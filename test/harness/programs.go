package harness

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
)

var (
	// binDir creates the directory that holds the programs of this run. Main removes it.
	binDir = sync.OnceValue(func() string {
		dir, err := os.MkdirTemp("", "keelson-test-bin-")
		if err != nil {
			panic(err)
		}
		return dir
	})
	// builds maps the name of a program to a function that compiles it only once. A second build could overwrite
	// the program while another test is running it.
	builds sync.Map
)

// Main runs the tests and returns their exit code. It first builds the given programs, so that compiling does
// not count against a test's timeouts. Other programs are built on first use. All are removed at the end.
func Main(m *testing.M, programs ...string) int {
	defer os.RemoveAll(binDir())
	for _, name := range programs {
		if _, err := Build(name); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
	}
	return m.Run()
}

// BinDir returns the directory of the programs that have been built, for use in PATH.
func BinDir() string { return binDir() }

// Build compiles "etcd", "etcdctl" or "etcdutl" unless it has done so before, and returns the program's path.
func Build(name string) (string, error) {
	path := filepath.Join(binDir(), executable(name))
	once, _ := builds.LoadOrStore(name, sync.OnceValue(func() error {
		root, err := repoRoot()
		if err != nil {
			return err
		}
		return compile(root, "./cmd/"+name, path)
	}))
	return path, once.(func() error)()
}

// Program is like [Build], but fails the test on an error. An absolute path, such as that of an etcd release,
// is returned unchanged.
func Program(t testing.TB, name string) string {
	t.Helper()
	if filepath.IsAbs(name) {
		return name
	}
	path, err := Build(name)
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// BuildPackage compiles the main package pkg of the module in dir and returns the program's path. The program
// is removed at the end of the test.
func BuildPackage(t testing.TB, dir, pkg string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), executable("program"))
	if err := compile(dir, pkg, path); err != nil {
		t.Fatal(err)
	}
	return path
}

// compile builds a program in the same way as the Makefile.
func compile(dir, pkg, path string) error {
	cmd := exec.Command("go", "build", "-trimpath", "-o", path, pkg)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go build %s: %w\n%s", pkg, err, out)
	}
	return nil
}

func executable(name string) string {
	if runtime.GOOS == "windows" {
		return name + ".exe"
	}
	return name
}

// repoRoot finds the top of the repository. It does not look for go.mod, because some suites are modules of
// their own.
func repoRoot() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "cmd", "etcd")); err == nil {
			return dir, nil
		}
	}
	return "", errors.New("the working directory is not inside Keelson's repository")
}

// Environ returns the environment without the variables that configure a server or a client.
func Environ() []string {
	var env []string
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "ETCD") && !strings.HasPrefix(v, "KEELSON_") {
			env = append(env, v)
		}
	}
	return env
}

// Command returns a command that runs a [Program] with [Environ]. Its process is killed when the test ends.
func Command(t testing.TB, program string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), Program(t, program), args...)
	cmd.Env, cmd.SysProcAttr = Environ(), DieWithParent()
	return cmd
}

// Run runs a [Program] and returns its standard output and standard error combined. It fails the test unless
// the program succeeds.
func Run(t testing.TB, program string, args ...string) string {
	t.Helper()
	out, err := Command(t, program, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", program, args, err, out)
	}
	return string(out)
}
