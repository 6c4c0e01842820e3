package cluster

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// disk is a small file system for one member: ext4 in a sparse file on a loop device. It can be
// frozen (all writes and syncs wait), slowed down (to a few writes per second) and filled.
type disk struct {
	dir    string
	device string // "major:minor" of the loop device
	guard  *exec.Cmd
	input  io.Closer // the guard's standard input: closing it ends the guard

	mu     sync.Mutex
	frozen bool
}

const (
	// diskBytes is twice the space that an etcd or Keelson member preallocates, which is about 300 MB.
	diskBytes = 700 << 20
	// throttleFile is the cgroup file that limits a device's write operations per second.
	throttleFile = "/sys/fs/cgroup/blkio/blkio.throttle.write_iops_device"
)

// guardScript is run by the guard, a process that thaws and unmounts the disk when the test ends, even if the
// test was killed. Without the guard, processes blocked on a frozen file system could never exit.
const guardScript = `cat >/dev/null; fsfreeze -u "$0" 2>/dev/null; echo "$1 0" 2>/dev/null >"$2"; umount -l "$0"; rm -f "$3"`

// disksMissing returns an error if this machine cannot create a disk for each member.
func disksMissing() error {
	if os.Geteuid() != 0 {
		return errors.New("only root can mount a disk for each member")
	}
	_, err1 := exec.LookPath("mkfs.ext4")
	_, err2 := exec.LookPath("mount")
	_, err3 := os.Stat(throttleFile)
	return errors.Join(err1, err2, err3)
}

// newDisk mounts a new disk below dir.
func newDisk(dir string) (*disk, error) {
	image, d := filepath.Join(dir, "disk.img"), &disk{dir: filepath.Join(dir, "disk")}
	if err := os.MkdirAll(d.dir, 0o700); err != nil {
		return nil, err
	}
	if err := os.WriteFile(image, nil, 0o600); err != nil {
		return nil, err
	}
	if err := os.Truncate(image, diskBytes); err != nil {
		return nil, err
	}
	for _, argv := range [][]string{
		{"mkfs.ext4", "-q", "-F", "-m", "0", image},
		{"mount", "-o", "loop", image, d.dir},
	} {
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%v: %w: %s", argv, err, out)
		}
	}
	var st unix.Stat_t
	if err := unix.Stat(d.dir, &st); err != nil {
		return nil, err
	}
	d.device = fmt.Sprintf("%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev))
	d.guard = exec.Command("sh", "-c", guardScript, d.dir, d.device, throttleFile, image)
	d.guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C at the terminal does not end it
	var err error
	if d.input, err = d.guard.StdinPipe(); err != nil {
		return nil, err
	}
	return d, d.guard.Start()
}

// close unmounts the disk. The member that uses it must have exited.
func (d *disk) close() error {
	err := d.thaw()
	d.input.Close()
	return errors.Join(err, d.guard.Wait())
}

// freeze blocks every write until thaw is called.
func (d *disk) freeze() error { return d.set(true, fiFreeze) }

func (d *disk) thaw() error { return d.set(false, fiThaw) }

// Linux's FIFREEZE and FITHAW, _IOWR('X', 119 and 120, int).
const (
	fiFreeze = 0xC0045877
	fiThaw   = 0xC0045878
)

func (d *disk) set(frozen bool, request uint) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.frozen == frozen {
		return nil
	}
	f, err := os.Open(d.dir)
	if err != nil {
		return err
	}
	defer f.Close()
	if err := unix.IoctlSetInt(int(f.Fd()), request, 0); err != nil {
		return fmt.Errorf("%s: request %#x: %w", d.dir, request, err)
	}
	d.frozen = frozen
	return nil
}

// slow limits the writes per second; 0 is no limit.
func (d *disk) slow(writesPerSecond int) error {
	return os.WriteFile(throttleFile, fmt.Appendf(nil, "%s %d", d.device, writesPerSecond), 0)
}

func (d *disk) filler() string { return filepath.Join(d.dir, "filler") }

// fill fills the disk, leaving at most the given number of bytes free.
func (d *disk) fill(leave int64) error {
	var st unix.Statfs_t
	if err := unix.Statfs(d.dir, &st); err != nil {
		return err
	}
	size := int64(st.Bavail)*st.Bsize - leave
	if size <= 0 {
		return nil
	}
	f, err := os.OpenFile(d.filler(), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	// The member may have used more space since the Statfs call, but in that case the disk is full anyway.
	if err := unix.Fallocate(int(f.Fd()), 0, 0, size); !errors.Is(err, unix.ENOSPC) {
		return err
	}
	return nil
}

// free deletes the file that fill created.
func (d *disk) free() error {
	if err := os.Remove(d.filler()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}
