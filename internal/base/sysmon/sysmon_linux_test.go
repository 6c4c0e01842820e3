package sysmon

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// childVariable is set in the environment of a test that runs in a process of its own.
const childVariable = "KEELSON_SYSMON_TEST_CHILD"

func isChild() bool { return os.Getenv(childVariable) != "" }

// runChild runs the current test in a new process, and returns its output. The process is killed if it hangs, because
// a hung runtime cannot time out by itself.
func runChild(t *testing.T, env ...string) (output []byte, err error) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, os.Args[0], "-test.v", "-test.run=^"+t.Name()+"$")
	cmd.Env = append(append(os.Environ(), childVariable+"=1"), env...)
	output, err = cmd.CombinedOutput()
	if bytes.Contains(output, []byte("--- SKIP")) {
		t.Skipf("the child process was skipped:\n%s", output)
	}
	return output, err
}

// retryInChild runs the current test in new processes until it passes. On a busy machine, the monitor thread may
// create a thread at any moment, which then inherits its slack.
func retryInChild(t *testing.T) {
	const attempts = 10
	var output []byte
	var err error
	for range attempts {
		output, err = runChild(t)
		if err == nil {
			return
		}
	}
	t.Fatalf("the test failed in all %d processes, in the last with %v:\n%s", attempts, err, output)
}

// relax calls Relax and returns the earlier slack. It skips the test if Relax cannot have any effect.
func relax(t *testing.T) (normal uintptr) {
	normal = slack()
	if normal == 0 || normal >= uintptr(relaxedSlack) {
		t.Skipf("the process has an unusual timer slack of %d ns", normal)
	}
	if _, _, errno := syscall.AllThreadsSyscall(syscall.SYS_GETPID, 0, 0, 0); errno != 0 {
		t.Skipf("Relax does nothing with cgo, which the race detector also uses: %v", errno)
	}
	Relax()
	return normal
}

func TestGoroutinesKeepNormalSlack(t *testing.T) {
	if !isChild() {
		retryInChild(t)
		return
	}
	normal := relax(t)
	onEachThread(func() {
		if got := slack(); got != normal {
			t.Errorf("a goroutine runs with a slack of %d ns, want %d", got, normal)
		}
	})
}

func TestOneThreadIsRelaxed(t *testing.T) {
	if !isChild() {
		retryInChild(t)
		return
	}
	relax(t)
	threads, err := os.ReadDir("/proc/self/task")
	if err != nil {
		t.Skipf("cannot list the threads: %v", err)
	}
	relaxed := 0
	for _, thread := range threads {
		text, err := os.ReadFile("/proc/" + thread.Name() + "/timerslack_ns")
		if err != nil {
			t.Skipf("reading the slack of another thread needs CAP_SYS_NICE: %v", err)
		}
		if strings.TrimSpace(string(text)) == strconv.Itoa(int(relaxedSlack)) {
			relaxed++
		}
	}
	if relaxed != 1 {
		t.Errorf("%d of %d threads are relaxed, want only the monitor thread", relaxed, len(threads))
	}
}

// TestBlockingSyscallRestoresSlack checks that a thread that has inherited the monitor thread's slack is corrected.
func TestBlockingSyscallRestoresSlack(t *testing.T) {
	if !isChild() {
		retryInChild(t)
		return
	}
	normal := relax(t)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_TIMERSLACK, uintptr(relaxedSlack), 0, 0, 0); err != nil {
		t.Fatal(err)
	}
	BlockingSyscall(unix.SYS_GETPID, 0)
	if got := slack(); got != normal {
		t.Errorf("the slack after BlockingSyscall is %d ns, want %d", got, normal)
	}
}

// TestBlockingSyscallHoldsUpNothing checks that other goroutines and the garbage collector run during the call, even
// with a single CPU, and that the call's error is returned.
func TestBlockingSyscallHoldsUpNothing(t *testing.T) {
	if !isChild() {
		output, err := runChild(t, "GOMAXPROCS=1")
		if err != nil {
			t.Fatalf("the child process ended with %v, want success:\n%s", err, output)
		}
		return
	}
	// Accepting a connection blocks, and needs no argument but the descriptor.
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM, 0)
	if err != nil {
		t.Fatal(err)
	}
	if err := unix.Bind(fd, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}); err != nil {
		t.Fatal(err)
	}
	if err := unix.Listen(fd, 1); err != nil {
		t.Fatal(err)
	}
	returned := make(chan syscall.Errno, 1)
	go func() {
		errno := unix.EINTR
		for errno == unix.EINTR {
			errno = BlockingSyscall(unix.SYS_ACCEPT4, uintptr(fd))
		}
		returned <- errno
	}()
	for !isInBlockingSyscall() && len(returned) == 0 {
		runtime.Gosched()
	}
	runtime.GC()
	if len(returned) > 0 {
		t.Fatalf("BlockingSyscall returned %v, want it to block", <-returned)
	}
	if err := unix.Shutdown(fd, unix.SHUT_RDWR); err != nil {
		t.Fatal(err)
	}
	if errno := <-returned; errno != unix.EINVAL {
		t.Errorf("BlockingSyscall returned %v after the socket was shut down, want EINVAL", errno)
	}
}

// isInBlockingSyscall reports whether the runtime knows of a goroutine that waits in BlockingSyscall.
func isInBlockingSyscall() bool {
	stacks := make([]byte, 1<<16)
	stacks = stacks[:runtime.Stack(stacks, true)]
	for stack := range strings.SplitSeq(string(stacks), "\n\n") {
		if strings.Contains(stack, "[syscall") && strings.Contains(stack, "sysmon.BlockingSyscall") {
			return true
		}
	}
	return false
}
