package lostquorum

import (
	"errors"
	"io"
	"io/fs"
	"math"
	"path"
	"slices"
	"strings"
	"sync"

	"keelson/internal/base/vfs"
)

// overlay is a file system that reads from disk but keeps all changes in memory. It lets us open the
// stores as at startup and apply the rest of the raft log without modifying the disk. Missing
// directories count as empty. Memory use grows with the amount written.
type overlay struct {
	vfs.FS // the underlying file system, which is only read

	mu     sync.Mutex
	files  map[string]*node // files that were opened for writing; a nil node means the file was removed
	opened []vfs.File
}

func newOverlay(fsys vfs.FS) *overlay { return &overlay{FS: fsys, files: map[string]*node{}} }

// close closes the underlying files.
func (o *overlay) close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	var all []error
	for _, f := range o.opened {
		all = append(all, f.Close())
	}
	o.opened = nil
	return errors.Join(all...)
}

// find returns the file's node if it was opened for writing. For a removed file, n is nil and known is true.
func (o *overlay) find(name string) (n *node, known bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n, known = o.files[path.Clean(name)]
	return n, known
}

func (o *overlay) set(name string, n *node) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.files[path.Clean(name)] = n
}

func missing(op, name string) error { return vfs.PathError(op, name, fs.ErrNotExist) }

func (o *overlay) Create(name string) (vfs.File, error) {
	n := &node{blocks: map[int64][]byte{}}
	o.set(name, n)
	return &handle{n, name}, nil
}

func (o *overlay) Open(name string) (vfs.File, error) {
	switch n, known := o.find(name); {
	case n != nil:
		return &handle{n, name}, nil
	case known:
		return nil, missing("open", name)
	}
	return o.FS.Open(name)
}

func (o *overlay) OpenReadWrite(name string) (vfs.File, error) {
	if n, known := o.find(name); known {
		if n == nil {
			return nil, missing("open", name)
		}
		return &handle{n, name}, nil
	}
	f, err := o.FS.Open(name)
	if err != nil {
		return nil, err
	}
	size, err := f.Size()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	n := &node{below: f, end: size, size: size, blocks: map[int64][]byte{}}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.files[path.Clean(name)], o.opened = n, append(o.opened, f)
	return &handle{n, name}, nil
}

func (o *overlay) Remove(name string) error {
	if _, err := o.Stat(name); err != nil {
		return err
	}
	o.set(name, nil)
	return nil
}

func (o *overlay) RemoveAll(name string) error {
	names, err := o.List(name)
	for _, n := range names {
		err = errors.Join(err, o.RemoveAll(path.Join(name, n)))
	}
	o.set(name, nil)
	return err
}

func (o *overlay) Rename(oldName, newName string) error {
	f, err := o.OpenReadWrite(oldName)
	if err != nil {
		return err
	}
	o.set(newName, f.(*handle).node)
	o.set(oldName, nil)
	return nil
}

func (o *overlay) MkdirAll(string) error { return nil }

func (o *overlay) List(dir string) ([]string, error) {
	below, err := o.FS.List(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	names := slices.DeleteFunc(below, func(name string) bool { _, known := o.files[path.Join(dir, name)]; return known })
	for name, n := range o.files {
		if n != nil && path.Dir(name) == path.Clean(dir) {
			names = append(names, path.Base(name))
		}
	}
	slices.SortFunc(names, strings.Compare)
	return names, nil
}

func (o *overlay) Stat(name string) (vfs.Info, error) {
	switch n, known := o.find(name); {
	case n != nil:
		size, err := (&handle{n, name}).Size()
		return vfs.Info{Size: size, Mode: 0o600}, err
	case known:
		return vfs.Info{}, missing("stat", name)
	}
	return o.FS.Stat(name)
}

func (o *overlay) SyncDir(string) error            { return nil }
func (o *overlay) Lock(string) (io.Closer, error)  { return io.NopCloser(nil), nil }
func (o *overlay) FreeBytes(string) (int64, error) { return math.MaxInt64, nil }

// blockBytes is the unit in which changed parts of a file are kept.
const blockBytes = 64 << 10

// node holds the content of a file. Blocks that were not written are read from the underlying file up to the
// offset in the end field, and read as zeros after that.
type node struct {
	mu     sync.Mutex
	below  vfs.File // nil for a new file
	end    int64
	size   int64
	blocks map[int64][]byte
}

// load fills b with the content of the underlying file at offset off.
func (n *node) load(b []byte, off int64) error {
	clear(b)
	if off >= n.end {
		return nil
	}
	b = b[:min(int64(len(b)), n.end-off)]
	got, err := n.below.ReadAt(b, off)
	if got == len(b) {
		return nil
	}
	return err
}

// each splits a range at block boundaries and calls the given function for each part.
func each(p []byte, off int64, do func(part []byte, block, at int64) error) error {
	for len(p) > 0 {
		at := off % blockBytes
		part := p[:min(int64(len(p)), blockBytes-at)]
		if err := do(part, off/blockBytes, at); err != nil {
			return err
		}
		p, off = p[len(part):], off+int64(len(part))
	}
	return nil
}

// handle is an open file.
type handle struct {
	*node
	name string
}

func (h *handle) Name() string { return h.name }
func (h *handle) Close() error { return nil }

func (h *handle) ReadAt(p []byte, off int64) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	short := false
	if left := max(0, h.size-off); int64(len(p)) > left {
		p, short = p[:left], true
	}
	err := each(p, off, func(part []byte, block, at int64) error {
		if b := h.blocks[block]; b != nil {
			copy(part, b[at:])
			return nil
		}
		return h.load(part, block*blockBytes+at)
	})
	if err == nil && short {
		err = io.EOF
	}
	return len(p), err
}

func (h *handle) WriteAt(p []byte, off int64) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	err := each(p, off, func(part []byte, block, at int64) error {
		b := h.blocks[block]
		if b == nil {
			b = make([]byte, blockBytes)
			if err := h.load(b, block*blockBytes); err != nil {
				return err
			}
			h.blocks[block] = b
		}
		copy(b[at:], part)
		return nil
	})
	if err != nil {
		return 0, err
	}
	h.size = max(h.size, off+int64(len(p)))
	return len(p), nil
}

func (h *handle) Size() (int64, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.size, nil
}

func (h *handle) Truncate(size int64) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	for block, b := range h.blocks {
		if from := size - block*blockBytes; from < blockBytes {
			clear(b[max(0, from):])
		}
	}
	h.size, h.end = size, min(h.end, size)
	return nil
}

func (h *handle) Preallocate(size int64) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.size = max(h.size, size)
	return nil
}

func (h *handle) Sync() error     { return nil }
func (h *handle) SyncData() error { return nil }
func (h *handle) TryLock() error  { return nil }

func (h *handle) Map(int64) (data []byte, unmap func() error, ok bool, err error) {
	return nil, nil, false, nil
}
