//go:build linux

package pods

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

const (
	// roleVariable tells the test binary which of its runs this is; see the package comment.
	roleVariable = "KEELSON_PODS_ROLE"
	roleInit     = "init"
	roleTests    = "tests"

	// idCount is the number of user and group IDs in the sandbox.
	idCount = 65536
	// rootsFirstID is the first of the machine's IDs that the sandbox gets when root runs the tests.
	rootsFirstID = 200000
)

// probeSandbox checks that this machine permits the sandbox, before any time is spent on building the image.
func probeSandbox() error {
	var out bytes.Buffer
	if err := runSandbox(map[string]string{}, []string{"-test.list=^$"}, &out); err != nil {
		return fmt.Errorf("cannot set up user namespaces: %w %s", err, &out)
	}
	return nil
}

// runSandbox runs the test binary with args in new namespaces. The keys of files are paths in the sandbox, and the
// values are the machine's files or directories that appear there.
func runSandbox(files map[string]string, args []string, output io.Writer) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	files[binDir+"/pods.test"] = self
	cmd := exec.Command(self, args...)
	cmd.Stdout, cmd.Stderr = output, output
	cmd.Env = []string{roleVariable + "=" + roleInit}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNS | unix.CLONE_NEWNET | unix.CLONE_NEWPID |
			unix.CLONE_NEWUTS | unix.CLONE_NEWIPC | unix.CLONE_NEWCGROUP,
		// The child has no user ID in its namespace yet, so exec would otherwise drop all of its capabilities.
		AmbientCaps: []uintptr{unix.CAP_SETUID, unix.CAP_SETGID, unix.CAP_SYS_ADMIN},
	}
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	err = mapIDs(cmd.Process.Pid)
	if err == nil {
		err = json.NewEncoder(stdin).Encode(files)
	}
	if err != nil {
		cmd.Process.Kill()
		cmd.Wait()
		return err
	}
	return cmd.Wait()
}

// mapIDs gives the user namespace of a process its user and group IDs.
func mapIDs(pid int) error {
	if os.Getuid() == 0 {
		ids := fmt.Appendf(nil, "0 %d %d", rootsFirstID, idCount)
		return errors.Join(
			os.WriteFile(fmt.Sprintf("/proc/%d/uid_map", pid), ids, 0),
			os.WriteFile(fmt.Sprintf("/proc/%d/gid_map", pid), ids, 0))
	}
	for kind, own := range map[string]int{"uid": os.Getuid(), "gid": os.Getgid()} {
		first, err := subordinateIDs("/etc/sub" + kind)
		if err != nil {
			return err
		}
		cmd := exec.Command("new"+kind+"map", strconv.Itoa(pid),
			"0", strconv.Itoa(own), "1",
			"1", first, strconv.Itoa(idCount-1))
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s, from Debian's package uidmap: %w %s", cmd, err, out)
		}
	}
	return nil
}

// subordinateIDs returns the start of a large enough range of IDs that a file in the format of /etc/subuid grants to
// the current user.
func subordinateIDs(file string) (string, error) {
	me, err := user.Current()
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", err
	}
	for line := range strings.FieldsSeq(string(text)) {
		fields := strings.Split(line, ":")
		if len(fields) != 3 || fields[0] != me.Username && fields[0] != me.Uid {
			continue
		}
		if count, _ := strconv.Atoi(fields[2]); count >= idCount-1 {
			return fields[1], nil
		}
	}
	return "", fmt.Errorf("%s has no range of %d IDs for %s", file, idCount, me.Username)
}

// runInit is process 1 of the sandbox. It returns the exit code of the tests.
func runInit() int {
	tests, err := startTests()
	for err == nil {
		var status syscall.WaitStatus
		var pid int
		pid, err = syscall.Wait4(-1, &status, 0, nil)
		if pid == tests {
			return status.ExitStatus()
		}
		if err == syscall.EINTR {
			err = nil
		}
	}
	fmt.Fprintln(os.Stderr, err)
	return 1
}

// startTests prepares the sandbox, and returns the ID of the process that runs the tests in it.
func startTests() (int, error) {
	// The parent sends the files after it has mapped the IDs.
	var files map[string]string
	if err := json.NewDecoder(os.Stdin).Decode(&files); err != nil {
		return 0, err
	}
	// The pipe closes however the parent ends. A parent-death signal would not survive the change of user.
	go func() {
		io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()

	// Open the files first, because the sandbox's root may not be allowed to enter their directories.
	opened := map[string]*os.File{}
	for target, source := range files {
		f, err := os.Open(source)
		if err != nil {
			return 0, err
		}
		defer f.Close()
		opened[target] = f
	}
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(0), syscall.Setuid(0)); err != nil {
		return 0, fmt.Errorf("becoming root: %w", err)
	}
	syscall.Umask(0o022)
	if err := mountAll(opened); err != nil {
		return 0, err
	}
	cmd := exec.Command(binDir+"/pods.test", os.Args[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = workDir, os.Stdout, os.Stderr
	cmd.Env = []string{
		roleVariable + "=" + roleTests, "HOME=" + workDir, "PATH=" + binDir + ":/usr/sbin:/usr/bin:/sbin:/bin",
	}
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	return cmd.Process.Pid, nil
}

// mountAll hides every directory that Kubernetes writes to behind a memory file system, so that nothing is left on
// the machine, and then mounts the files at their paths in the sandbox.
func mountAll(files map[string]*os.File) error {
	// The kubelet needs shared mounts. They do not propagate to the machine from a less privileged namespace.
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_SHARED, ""); err != nil {
		return fmt.Errorf("sharing mounts: %w", err)
	}
	if err := unix.Mount("proc", "/proc", "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""); err != nil {
		return fmt.Errorf("mounting /proc: %w", err)
	}
	for _, dir := range []string{"/run", "/tmp", "/var/lib", "/var/log"} {
		if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
			return fmt.Errorf("mounting %s: %w", dir, err)
		}
	}
	for target, f := range files {
		if err := bind(f, target); err != nil {
			return fmt.Errorf("mounting %s: %w", f.Name(), err)
		}
	}
	return nil
}

func bind(f *os.File, target string) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if info.IsDir() {
		err = os.MkdirAll(target, 0o755)
	} else {
		err = writeFile(target, "")
	}
	if err != nil {
		return err
	}
	return unix.Mount(fmt.Sprintf("/proc/self/fd/%d", f.Fd()), target, "", unix.MS_BIND|unix.MS_REC, "")
}

// writeFile writes a file and creates its directory if necessary.
func writeFile(path, content string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(content), 0o644)
}
