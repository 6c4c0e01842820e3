package main

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"golang.org/x/sys/unix"
)

// inside is the environment variable that passes the package directory to the child process that installs the
// packages.
const inside = "KEELSON_TEST_PACKAGES"

// TestInstalled packages the programs for this machine, installs the Debian package, unpacks the image, and
// starts a member from each. It runs in a child process with its own mount, network and PID namespaces, so
// that the machine is not modified, the ports are free, and all processes exit with the test.
func TestInstalled(t *testing.T) {
	r := release{
		root:    "../..",
		dist:    os.Getenv(inside),
		version: "0.0.1",
		etcd:    "3.7.1",
		time:    time.Unix(1700000000, 0).UTC(),
	}
	if r.dist != "" {
		ownNetwork(t)
		t.Run("debian", func(t *testing.T) { installDebian(t, r) })
		t.Run("image", func(t *testing.T) { runImage(t, r) })
		return
	}
	r.dist = t.TempDir()
	build(t, r)
	if err := r.run(); err != nil {
		t.Fatal(err)
	}
	if os.Getuid() != 0 {
		t.Skip("the packages were built, but installing them needs root")
	}
	cmd := exec.Command(os.Args[0], "-test.run=^TestInstalled$", "-test.v", "-test.timeout=5m")
	cmd.Env = append(os.Environ(), inside+"="+r.dist)
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWNET,
		Pdeathsig:  syscall.SIGKILL,
	}
	runtime.LockOSThread() // Pdeathsig is sent when the thread that started the process ends
	defer runtime.UnlockOSThread()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Errorf("%s failed: %v\n%s", cmd, err, out)
	}
}

// build builds, for this machine only, the inputs that `make release` packages.
func build(t *testing.T, r release) {
	t.Helper()
	bin := filepath.Join(r.dist, "programs", "linux-"+runtime.GOARCH)
	for _, args := range [][]string{
		{"build", "-trimpath", "-ldflags=-s -w", "-o", bin + "/", "./cmd/..."},
		{"run", "./packaging/man", "-bin", bin, "-out", filepath.Join(r.dist, "man")},
	} {
		cmd := exec.Command("go", args...)
		cmd.Dir, cmd.Env = r.root, append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
	}
	if err := os.Mkdir(filepath.Join(r.dist, "completions"), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, program := range []string{"etcdctl", "etcdutl"} {
		for _, shell := range []string{"bash", "zsh", "fish"} {
			script, err := exec.Command(filepath.Join(bin, program), "completion", shell).Output()
			if err == nil {
				err = os.WriteFile(filepath.Join(r.dist, "completions", program+"."+shell), script, 0o644)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

// ownNetwork brings the loopback interface up and mounts a tmpfs at /mnt that is visible only to this process.
func ownNetwork(t *testing.T) {
	t.Helper()
	mount(t, "", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
	mount(t, "tmpfs", "/mnt", "tmpfs", 0, "")
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(socket)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		t.Fatal(err)
	}
	lo.SetUint16(unix.IFF_UP)
	if err := unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, lo); err != nil {
		t.Fatal(err)
	}
}

func mount(t *testing.T, source, target, kind string, flags uintptr, options string) {
	t.Helper()
	if err := os.MkdirAll(target, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount(source, target, kind, flags, options); err != nil {
		t.Fatalf("mount %s: %v", target, err)
	}
}

// system is a root directory that contains a complete system.
type system struct {
	root string
	uid  uint32 // user ID that the programs run as
	env  []string
}

// command returns a command that runs in the system's root directory, with /var/lib as its working directory.
func (s system) command(path string, args ...string) *exec.Cmd {
	return &exec.Cmd{Path: path, Args: append([]string{path}, args...), Env: s.env, Dir: "/var/lib",
		SysProcAttr: &syscall.SysProcAttr{Chroot: s.root, Credential: &syscall.Credential{Uid: s.uid, Gid: s.uid}}}
}

func (s system) run(t *testing.T, path string, args ...string) string {
	t.Helper()
	out, err := s.command(path, args...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s %q: %v\n%s", path, args, err, out)
	}
	return string(out)
}

// serves starts the member, waits for its systemd readiness notification, and then writes and reads using the
// tools installed in the same directory.
func (s system) serves(t *testing.T, dir string, command ...string) {
	t.Helper()
	notify := listen(t, filepath.Join(s.root, "run/notify"))
	defer os.Remove(filepath.Join(s.root, "run/notify"))
	member := s.command(command[0], command[1:]...)
	member.Env = append(slices.Clone(s.env), "NOTIFY_SOCKET=/run/notify")
	member.Dir = dir
	var log bytes.Buffer
	member.Stdout, member.Stderr = &log, &log
	if err := member.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- member.Wait() }()
	ready := make(chan string, 1)
	go func() { ready <- receive(notify) }()
	select {
	case text := <-ready:
		if !strings.Contains(text, "READY=1") {
			t.Errorf("the member notified %q, want READY=1", text)
		}
	case err := <-ended:
		t.Fatalf("the member exited before it was ready: %v\n%s", err, log.String())
	}
	bin := filepath.Dir(command[0])
	if got := s.run(t, bin+"/etcdctl", "put", "greeting", "hello"); got != "OK\n" {
		t.Errorf("etcdctl put printed %q, want OK", got)
	}
	if got := s.run(t, bin+"/etcdctl", "get", "--print-value-only", "greeting"); got != "hello\n" {
		t.Errorf("etcdctl get printed %q, want hello", got)
	}
	s.run(t, bin+"/etcdutl", "version")
	if err := member.Process.Signal(syscall.SIGTERM); err != nil {
		t.Error(err)
	}
	<-ended
}

func listen(t *testing.T, path string) *net.UnixConn {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err == nil {
		err = os.Chmod(path, 0o777)
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return conn
}

// receive returns one message, or "" if the socket was closed.
func receive(conn *net.UnixConn) string {
	message := make([]byte, 64<<10)
	n, _ := conn.Read(message)
	return string(message[:n])
}

// installDebian installs the package with dpkg on an in-memory copy of this machine, so that dpkg really runs
// the package's scripts and checks for conflicts.
func installDebian(t *testing.T, r release) {
	dpkg, err := exec.LookPath("dpkg")
	if err != nil {
		t.Skip("this machine has no dpkg")
	}
	s := system{root: "/mnt/debian", env: []string{"PATH=/usr/sbin:/usr/bin:/sbin:/bin", "DEBIAN_FRONTEND=noninteractive"}}
	for _, dir := range []string{"/mnt/upper", "/mnt/work"} {
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	mount(t, "overlay", s.root, "overlay", 0, "lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work")
	mount(t, "proc", s.root+"/proc", "proc", 0, "")
	mount(t, "/dev", s.root+"/dev", "", unix.MS_BIND, "")
	mount(t, "tmpfs", s.root+"/run", "tmpfs", 0, "")
	packed, err := filepath.Glob(filepath.Join(r.dist, "*.deb"))
	if err != nil || len(packed) != 1 {
		t.Fatalf("Glob(*.deb) = %q, %v; want one package", packed, err)
	}
	if err := create(
		s.root+"/keelson.deb",
		func(w io.Writer) error { return file{from: packed[0]}.copyTo(w) },
	); err != nil {
		t.Fatal(err)
	}

	// Skip syncs and other packages' triggers, such as indexing manual pages, which would take most of the
	// time.
	install := []string{"--no-triggers", "--force-unsafe-io", "--install", "/keelson.deb"}
	s.run(t, dpkg, install...)
	for line := range strings.Lines(s.run(t, "/usr/bin/dpkg-query", "-W", "-f", "${db:Status-Abbrev} ${Package}\n")) {
		if fields := strings.Fields(
			line,
		); fields[0] == "ii" &&
			slices.Contains([]string{"etcd-client", "etcd-server"}, fields[1]) {
			t.Errorf("Debian's %s is still installed", fields[1])
		}
	}
	if out := s.run(t, "/usr/bin/dpkg", "--verify", "keelson"); out != "" {
		t.Errorf("files differ from what was packed:\n%s", out)
	}

	// Start the service as systemd would.
	settings, err := os.ReadFile(s.root + "/etc/etcd/etcd.env")
	if err != nil {
		t.Fatal(err)
	}
	member := system{root: s.root}
	for line := range strings.Lines(string(settings)) {
		if strings.HasPrefix(line, "ETCD_") {
			member.env = append(member.env, strings.TrimSpace(line))
		}
	}
	s.run(t, "/usr/bin/install", "-d", "-m", "0700", "-o", "etcd", "-g", "etcd", "/var/lib/keelson")
	info, err := os.Stat(s.root + "/var/lib/keelson")
	if err != nil {
		t.Fatal(err)
	}
	member.uid = info.Sys().(*syscall.Stat_t).Uid
	journal := listen(t, s.root+"/run/systemd/journal/socket")
	logged := make(chan string, 1)
	go func() {
		logged <- receive(journal)
		for receive(journal) != "" {
		}
	}()
	member.serves(t, "/", "/usr/bin/etcd")
	if text := <-logged; !strings.Contains(text, "PRIORITY=") {
		t.Errorf("the journal received %q, want a PRIORITY field", text)
	}

	// A modified configuration file must be preserved, and so must the data.
	changed := append(settings, "ETCD_QUOTA_BACKEND_BYTES=4294967296\n"...)
	if err := os.WriteFile(s.root+"/etc/etcd/etcd.env", changed, 0o640); err != nil {
		t.Fatal(err)
	}
	s.run(t, dpkg, install...)
	if got, err := os.ReadFile(s.root + "/etc/etcd/etcd.env"); !bytes.Equal(got, changed) {
		t.Errorf("the changed settings are lost, %v:\n%s", err, got)
	}
	s.run(t, dpkg, "--no-triggers", "--purge", "keelson")
	if _, err := os.Stat(s.root + "/var/lib/keelson/member"); err != nil {
		t.Error(err)
	}
}

// runImage unpacks the image and starts a member as manifests do.
func runImage(t *testing.T, r release) {
	tag, err := name.NewTag(r.tag())
	if err != nil {
		t.Fatal(err)
	}
	image, err := tarball.ImageFromPath(filepath.Join(r.dist, "keelson-"+r.version+"-image-"+runtime.GOARCH+".tar"), &tag)
	if err != nil {
		t.Fatal(err)
	}
	config, err := image.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	s := system{root: "/mnt/image", env: config.Config.Env}
	unpack(t, mutate.Extract(image), s.root)
	mount(t, "proc", s.root+"/proc", "proc", 0, "")
	if err := os.WriteFile(s.root+"/etc/hosts", []byte("127.0.0.1 localhost\n"), 0o644); err != nil { // engines write it
		t.Fatal(err)
	}
	for _, s.uid = range []uint32{0, 65532} { // as kubeadm starts it, and as our StatefulSet does
		s.serves(t, config.Config.WorkingDir, find(t, s, "etcd"), fmt.Sprintf("--data-dir=data-%d", s.uid))
	}
}

// find looks a command up in the image's PATH, as container engines do.
func find(t *testing.T, s system, command string) string {
	t.Helper()
	for _, kv := range s.env {
		for _, dir := range strings.Split(strings.TrimPrefix(kv, "PATH="), ":") {
			if _, err := os.Stat(filepath.Join(s.root, dir, command)); err == nil {
				return filepath.Join(dir, command)
			}
		}
	}
	t.Fatalf("%s is not in %q", command, s.env)
	return ""
}
