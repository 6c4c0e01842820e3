package memfs

import (
	"errors"
	"io/fs"
	"path"
	"strings"
	"sync"
	"syscall"

	"keelson/internal/base/vfs"
)

// ErrPowerLost is returned by all calls on a Mem that has lost power.
var ErrPowerLost = errors.New("simulated power loss")

// Errors for renaming and removing a mounted directory.
var (
	errBusy        = errors.New("device or resource busy")
	errCrossDevice = syscall.EXDEV
)

var errOutOfFile = errors.New("no such byte")

// Mem is a simulated in-memory disk. It tracks written data and durable data separately, so a test can
// cut the power at any time and read what a real disk might contain afterwards:
//
//	contents of a file    durable after Sync or SyncData on the file
//	names in a directory  durable after SyncDir on the directory; a rename between
//	                      two directories is durable after SyncDir on either
//
// CrashClone returns the disk as it would be after a power loss. A Mem may be used from any goroutine.
//
// Space is counted in pages of 4096 bytes. Each page that is written, or reserved by Preallocate,
// counts. Holes and directories do not.
type Mem struct {
	noMap bool // set once

	mu sync.Mutex
	// Everything below is guarded by mu.
	root    *memNode
	pending []nameOp // directory changes that are not yet durable, oldest first
	quota   int64    // in bytes; 0 means no limit
	used    int64    // pages
	ops     int
	volumes uint64 // number of mounted volumes
	// stopAfter is the number of changes after which the power is lost, or negative for no limit.
	stopAfter int
	off       bool
	onOp      func(n int, op Op, name string)
	onWrite   func(name string, b []byte)
	isFull    func(name string) bool // see KeepFull
}

var _ vfs.FS = (*Mem)(nil)

// nameOp is a set of directory changes that a crash keeps or loses as a whole.
type nameOp struct {
	changes []nameChange
}

// nameChange sets a directory entry, or removes the entry if node is nil.
type nameChange struct {
	dir  *memNode
	base string
	node *memNode
}

// NewMem returns an empty disk with unlimited space.
func NewMem() *Mem { return &Mem{root: newMemDir(), stopAfter: -1} }

// NewMemWithoutMap returns an empty disk whose files cannot be mapped, as on some systems.
func NewMemWithoutMap() *Mem {
	m := NewMem()
	m.noMap = true
	return m
}

// SetQuota limits the disk to n bytes, counted in whole pages; 0 means no limit. If more than that is
// already in use, every attempt to allocate a page fails.
func (m *Mem) SetQuota(n int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.quota = n
}

// KeepFull simulates a volume that another program keeps full, so that any space that is freed is
// taken at once. isFull reports whether a file or directory is on that volume; an open file goes by
// the name that it was opened with. Such files can use only the pages that they already have. isFull
// must not use the Mem. A nil function ends the shortage.
func (m *Mem) KeepFull(isFull func(name string) bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.isFull = isFull
}

// UsedBytes returns the space in use, including preallocated space.
func (m *Mem) UsedBytes() int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.used * pageBytes
}

// Mount makes a directory the root of a volume. It cannot be renamed or removed, and no file can be
// renamed into or out of it. The quota of the Mem applies to all volumes.
func (m *Mem) Mount(dir string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, err := m.lookupLocked(dir)
	if err == nil && !n.isDir {
		err = errors.New("not a directory")
	}
	if err != nil {
		return vfs.PathError("mount", dir, err)
	}
	m.volumes++
	from := n.volume
	var visit func(*memNode)
	visit = func(n *memNode) {
		if !n.isDir || n.volume != from {
			return
		}
		n.volume = m.volumes
		for _, below := range n.names {
			visit(below)
		}
	}
	visit(n)
	return nil
}

// Ops returns the number of calls of kind OpChange.
func (m *Mem) Ops() int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.ops
}

// OnOp sets a hook that is called before each call of kind OpChange, with the call's number, counted
// from 1. The hook runs on the calling goroutine with no lock held, so it may use the Mem. For example,
// CrashClone then returns the disk as it was before the call. A nil fn removes the hook.
func (m *Mem) OnOp(fn func(n int, op Op, name string)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.onOp = fn
}

// OnWrite sets a function that is called with the file name and the bytes of every write, including
// writes that never become durable. fn must not use the Mem.
func (m *Mem) OnWrite(fn func(name string, b []byte)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.onWrite = fn
}

// StopAfter lets the first n calls of kind OpChange succeed, counted from the creation of the Mem.
// Then the power is lost, and all calls except Close return ErrPowerLost. A negative n means no limit.
func (m *Mem) StopAfter(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stopAfter = n
}

// PowerOff cuts the power immediately.
func (m *Mem) PowerOff() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.off = true
}

// enter begins a call: it counts the call, runs the OnOp hook and checks the power. On success it
// returns with mu held.
func (m *Mem) enter(op Op, name string) error {
	m.mu.Lock()
	if op.Has(OpChange) && !m.off {
		if m.stopAfter >= 0 && m.ops >= m.stopAfter {
			m.off = true
		} else {
			m.ops++
			m.callHookLocked(op, name)
		}
	}
	if m.off {
		m.mu.Unlock()
		return vfs.PathError(op.String(), name, ErrPowerLost)
	}
	return nil
}

// callHookLocked calls the OnOp hook, releasing mu while the hook runs.
func (m *Mem) callHookLocked(op Op, name string) {
	if m.onOp == nil {
		return
	}
	hook, n := m.onOp, m.ops
	m.mu.Unlock()
	defer m.mu.Lock()
	hook(n, op, name)
}

// lookupLocked returns the node with the given name.
func (m *Mem) lookupLocked(name string) (*memNode, error) {
	n := m.root
	for _, part := range splitName(name) {
		if !n.isDir {
			return nil, fs.ErrNotExist
		}
		next, ok := n.names[part]
		if !ok {
			return nil, fs.ErrNotExist
		}
		n = next
	}
	return n, nil
}

// parentLocked returns the parent directory and the base name of the given name.
func (m *Mem) parentLocked(name string) (dir *memNode, base string, err error) {
	parts := splitName(name)
	if len(parts) == 0 {
		return nil, "", fs.ErrInvalid
	}
	dir, err = m.lookupLocked(path.Join(parts[:len(parts)-1]...))
	if err == nil && !dir.isDir {
		err = fs.ErrNotExist
	}
	return dir, parts[len(parts)-1], err
}

// splitName returns the parts of a name; the root has none.
func splitName(name string) []string {
	name = strings.Trim(path.Clean("/"+name), "/")
	if name == "" {
		return nil
	}
	return strings.Split(name, "/")
}

// setNamesLocked applies the given directory changes atomically and records them in m.pending.
func (m *Mem) setNamesLocked(changes ...nameChange) {
	for _, c := range changes {
		if old := c.dir.names[c.base]; old != nil {
			old.linked = false
		}
		delete(c.dir.names, c.base)
	}
	for _, c := range changes {
		if c.node != nil {
			c.dir.names[c.base] = c.node
			c.node.linked = true
		}
	}
	m.pending = append(m.pending, nameOp{changes: changes})
}

// freeLocked releases a file's space if the file has no name and no open handles left.
func (m *Mem) freeLocked(n *memNode) {
	if n != nil && !n.isDir && !n.linked && n.opens == 0 {
		m.used -= n.live.charged()
	}
}

// checkSpaceLocked returns ErrNoSpace if the named file cannot grow by the given number of pages.
func (m *Mem) checkSpaceLocked(name string, pages int64) error {
	if pages > 0 && m.isFull != nil && m.isFull(name) {
		return vfs.ErrNoSpace
	}
	if pages > 0 && m.quota > 0 && (m.used+pages)*pageBytes > m.quota {
		return vfs.ErrNoSpace
	}
	return nil
}
