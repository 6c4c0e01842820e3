package app

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/url"
	"os"
	"strings"
	"syscall"

	"keelson/internal/base/errs"
	"keelson/internal/base/vfs"
	"keelson/internal/config"
)

// failureLine returns the line to print on stderr when startup fails. It gives the cause and the next step;
// the details are in the log.
func failureLine(err error, dataDir string) string {
	cause, next := err.Error(), ""
	var advice *errs.Advice
	var file *fs.PathError
	switch {
	case errors.As(err, &advice):
		if advice.Cause != "" {
			cause = advice.Cause
		}
		next = advice.Next
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, vfs.ErrNoSpace):
		next = "free some space on that disk; nothing is lost"
	case errors.Is(err, syscall.EROFS):
		next = "remount that disk read-write"
	case errors.Is(err, fs.ErrPermission) && errors.As(err, &file):
		next = fmt.Sprintf(
			"run etcd as the user who owns the files, or give them to this user: chown -R %d %s",
			os.Geteuid(),
			dataDir,
		)
	}
	line := "etcd: " + strings.ReplaceAll(strings.TrimSpace(cause), "\n", "; ") // joined errors have a line each
	if next != "" {
		line += ": " + next
	}
	return line + "\n"
}

// These are the error numbers that Windows uses for sockets. They differ from the constants in package syscall.
const (
	wsaAccess      = syscall.Errno(10013)
	wsaInUse       = syscall.Errno(10048)
	wsaNoSuchLocal = syscall.Errno(10049)
)

// cannotListen explains why listening on the URL u, from the given flag, failed. It looks up the process that holds
// the port, so it must be called before the member's own listeners are closed.
func cannotListen(err error, flag string, u url.URL) error {
	var failed *net.OpError
	if !errors.As(err, &failed) {
		return err
	}
	is := func(a, b syscall.Errno) bool { return errors.Is(err, a) || errors.Is(err, b) }
	advice := &errs.Advice{Err: err, Next: "correct " + flag}
	_, address := config.Address(u)
	host, port, _ := net.SplitHostPort(address) // Unix sockets do not have these errors
	switch {
	case is(syscall.EADDRINUSE, wsaInUse):
		holder := portHolder(port)
		if holder.pid == os.Getpid() {
			advice.Cause = fmt.Sprintf("port %s is configured for two listeners", port)
			advice.Next = "choose another one for " + flag
			break
		}
		advice.Cause = fmt.Sprintf("port %s is taken by another process%s", port, holder)
		advice.Next = "stop it, or choose other " + flag
	case is(syscall.EADDRNOTAVAIL, wsaNoSuchLocal):
		advice.Cause = fmt.Sprintf("this machine does not have the address %s", host)
		advice.Next = fmt.Sprintf("correct %s (0.0.0.0 is every address of the machine)", flag)
	case is(syscall.EACCES, wsaAccess):
		advice.Cause = fmt.Sprintf("this user may not listen on port %s", port)
		advice.Next = fmt.Sprintf("choose a port above 1023 for %s", flag)
	}
	return advice
}

// process identifies the process that holds a port or file. The zero value means that it is unknown.
type process struct {
	pid  int
	name string
}

func (p process) String() string {
	if p.pid == 0 {
		return ""
	}
	return fmt.Sprintf(" (pid %d, %s)", p.pid, p.name)
}
