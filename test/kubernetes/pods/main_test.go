//go:build linux

package pods

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"keelson/internal/config"
	"keelson/test/harness"
)

// Paths in the sandbox.
const (
	workDir      = "/run/pods"
	binDir       = workDir + "/bin"
	packagingDir = workDir + "/packaging"
	imageArchive = workDir + "/image.tar"
	parentChart  = workDir + "/parent"
)

const repository = "../../.."

var (
	long     = flag.Bool("pods.long", false, "also run the cases that are too slow for every change")
	logLines = flag.Int("pods.log", 30, "lines of each pod's log to print after a failure")

	// unavailable is the reason why this machine cannot run pods, or nil.
	unavailable error
)

func TestMain(m *testing.M) {
	flag.Parse()
	switch os.Getenv(roleVariable) {
	case roleInit:
		os.Exit(runInit())
	case roleTests:
		os.Exit(m.Run())
	}
	if testing.Short() {
		os.Exit(m.Run())
	}
	files, err := findPrograms()
	if err == nil {
		err = probeSandbox()
	}
	if err != nil {
		unavailable = err
		os.Exit(m.Run())
	}
	if err := buildAndRun(files); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// findPrograms returns the paths of the programs that the tests need, by their paths in the sandbox.
func findPrograms() (map[string]string, error) {
	files := map[string]string{}
	// The PATH of an ordinary user often lacks the sbin directories.
	dirs := append(filepath.SplitList(os.Getenv("PATH")), "/usr/sbin", "/sbin")
	for _, p := range []struct{ source, programs string }{
		{"conda-forge's package kubernetes-server", "kube-apiserver kube-controller-manager kube-scheduler"},
		{"conda-forge's package kubernetes-node", "kubelet"},
		{"conda-forge's package kubernetes-client", "kubectl"},
		{"conda-forge's package kubernetes-helm", "helm"},
		{"Debian's package containerd", "containerd containerd-shim-runc-v2 ctr"},
		{"Debian's package runc", "runc"},
		{"Debian's package nftables", "nft"},
		{"Debian's package iproute2", "ip"},
	} {
		for name := range strings.FieldsSeq(p.programs) {
			files[binDir+"/"+name] = findIn(dirs, name)
			if files[binDir+"/"+name] == "" {
				return nil, fmt.Errorf("%s is not in PATH; it is in %s", name, p.source)
			}
		}
	}
	dirs = []string{filepath.Join(files[binDir+"/containerd"], "../../lib/cni"), "/usr/lib/cni", "/opt/cni/bin"}
	for _, name := range []string{"bridge", "host-local", "loopback"} {
		files[cniDir+"/"+name] = findIn(dirs, name)
		if files[cniDir+"/"+name] == "" {
			return nil, fmt.Errorf("the CNI plugin %s is not in %v; it is in Debian's package containernetworking-plugins",
				name, dirs)
		}
	}
	for name, variable := range map[string]string{"etcd-3.5": "KEELSON_ETCD35_BIN", "etcd-3.6": "KEELSON_ETCD36_BIN"} {
		if path := os.Getenv(variable); path != "" {
			files[binDir+"/"+name] = path
		}
	}
	return files, nil
}

// findIn returns the path of a program in the first directory that has it, or "".
func findIn(dirs []string, name string) string {
	for _, dir := range dirs {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil {
			return path
		}
	}
	return ""
}

// buildAndRun builds the programs and the image, and runs the tests in the sandbox.
func buildAndRun(files map[string]string) error {
	dist := harness.BinDir()
	defer os.RemoveAll(dist)
	programs := filepath.Join(dist, "programs", "linux-"+runtime.GOARCH)
	err := errors.Join(
		goCommand(repository, "build", "-trimpath", "-ldflags=-s -w", "-o", programs+"/", "./cmd/..."),
		goCommand(".", "build", "-trimpath", "-o", dist+"/", "./pause"))
	if err != nil {
		return err
	}
	err = goCommand(repository+"/packaging/release", "run", "-trimpath", ".", "-only-images", "-dist", dist,
		"-version", config.KeelsonVersion, "-etcd", config.Version)
	if err != nil {
		return err
	}
	files[imageArchive] = filepath.Join(dist, "keelson-"+config.KeelsonVersion+"-image.tar")
	files[binDir+"/etcd"] = filepath.Join(programs, "etcd")
	files[binDir+"/pause"] = filepath.Join(dist, "pause")
	files[packagingDir] = repository + "/packaging"
	files[parentChart] = "testdata/parent"

	// The cases mostly wait, so more of them can run at once than there are cores. The command line overrides this.
	args := []string{"-test.parallel=4"}
	for _, arg := range os.Args[1:] {
		// The sandbox cannot write this file. Without it, "go test" does not cache the result.
		if !strings.HasPrefix(arg, "-test.testlogfile=") {
			args = append(args, arg)
		}
	}
	return runSandbox(files, args, os.Stdout)
}

func goCommand(dir string, args ...string) error {
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.SysProcAttr = dir, harness.DieWithParent()
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "SOURCE_DATE_EPOCH=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}
