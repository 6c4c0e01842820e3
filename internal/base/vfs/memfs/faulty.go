package memfs

import (
	"io"
	"path"
	"slices"
	"sync"

	"keelson/internal/base/vfs"
)

// Faulty is an FS that forwards all calls to an underlying FS. Rules make calls fail or return wrong data.
// It may be used from any goroutine.
//
// After an error is injected into Sync or SyncData, later syncs of that file succeed without doing
// anything, as on kernels that mark the pages clean. A caller that retries the sync believes that the
// data is durable, but a crash of the underlying Mem loses it.
type Faulty struct {
	inner vfs.FS

	mu sync.Mutex
	// Everything below is guarded by mu.
	rules    []*Injection
	unsynced map[string]bool // names whose sync has failed
}

var _ vfs.FS = (*Faulty)(nil)

// Rule selects calls and specifies how they fail.
type Rule struct {
	// Op selects the kinds of calls; 0 selects all kinds.
	Op Op
	// Name is a path.Match pattern for the base name of the file or directory. An empty pattern matches
	// every name.
	Name string
	// Nth is the number of the first matching call that the rule affects, counted from 1; 0 is the same as 1.
	Nth int
	// Times limits how many calls the rule affects; 0 means no limit.
	Times int
	// Err is the error that the call returns, wrapped with the kind of call and the name. Leave it nil
	// to return corrupt data without an error.
	Err error
	// Short is how many bytes a failing write still writes before it returns Err.
	Short int
	// FlipBit makes a read or mapping succeed with one inverted bit. The index of that bit is FlipBit-1,
	// modulo the number of bits returned. If FlipBit is 0, no bit is inverted.
	FlipBit int64
}

// Injection is an active rule.
type Injection struct {
	rule   Rule
	faulty *Faulty

	// Guarded by faulty.mu.
	seen int
	hits int
}

// NewFaulty returns a Faulty that wraps fs and has no rules yet.
func NewFaulty(fs vfs.FS) *Faulty {
	return &Faulty{inner: fs, unsynced: map[string]bool{}}
}

// Inject adds a rule, whose Name must be a valid pattern. Rules are tried in the order they were added, and
// once a rule affects a call, later rules do not count that call.
func (f *Faulty) Inject(r Rule) *Injection {
	if _, err := path.Match(r.Name, ""); err != nil {
		panic("vfs: pattern " + r.Name + ": " + err.Error())
	}
	if r.Op == 0 {
		r.Op = OpAny
	}
	r.Nth = max(r.Nth, 1)
	in := &Injection{rule: r, faulty: f}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rules = append(f.rules, in)
	return in
}

// Clear removes all rules. Syncs that failed are not repaired.
func (f *Faulty) Clear() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.rules = nil
}

// Hits returns how many calls the rule has changed.
func (in *Injection) Hits() int {
	in.faulty.mu.Lock()
	defer in.faulty.mu.Unlock()
	return in.hits
}

// Remove removes the rule.
func (in *Injection) Remove() {
	in.faulty.mu.Lock()
	defer in.faulty.mu.Unlock()
	in.faulty.rules = slices.DeleteFunc(in.faulty.rules, func(o *Injection) bool { return o == in })
}

// decide counts a call and returns the rule that affects it, or the zero Rule if there is none.
func (f *Faulty) decide(op Op, name string) Rule {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, in := range f.rules {
		if !in.rule.Op.Has(op) || !matches(in.rule.Name, name) {
			continue
		}
		in.seen++
		if in.seen < in.rule.Nth || in.rule.Times > 0 && in.hits >= in.rule.Times {
			continue
		}
		in.hits++
		return in.rule
	}
	return Rule{}
}

func matches(pattern, name string) bool {
	ok, err := path.Match(pattern, path.Base(name))
	return pattern == "" || err == nil && ok
}

// fail returns the injected error, if any, for a call that transfers no data.
func (f *Faulty) fail(op Op, name string) error {
	if r := f.decide(op, name); r.Err != nil {
		return vfs.PathError(op.String(), name, r.Err)
	}
	return nil
}

// Create implements FS.
func (f *Faulty) Create(name string) (vfs.File, error) {
	if err := f.fail(OpCreate, name); err != nil {
		return nil, err
	}
	f.setUnsynced(name, false)
	return f.wrap(f.inner.Create(name))
}

// Open implements FS.
func (f *Faulty) Open(name string) (vfs.File, error) {
	if err := f.fail(OpOpen, name); err != nil {
		return nil, err
	}
	return f.wrap(f.inner.Open(name))
}

// OpenReadWrite implements FS.
func (f *Faulty) OpenReadWrite(name string) (vfs.File, error) {
	if err := f.fail(OpOpen, name); err != nil {
		return nil, err
	}
	return f.wrap(f.inner.OpenReadWrite(name))
}

func (f *Faulty) wrap(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &faultyFile{File: file, faulty: f}, nil
}

// Remove implements FS.
func (f *Faulty) Remove(name string) error {
	if err := f.fail(OpRemove, name); err != nil {
		return err
	}
	return f.inner.Remove(name)
}

// RemoveAll implements FS.
func (f *Faulty) RemoveAll(name string) error {
	if err := f.fail(OpRemove, name); err != nil {
		return err
	}
	return f.inner.RemoveAll(name)
}

// Rename implements FS.
func (f *Faulty) Rename(oldName, newName string) error {
	if err := f.fail(OpRename, newName); err != nil {
		return err
	}
	return f.inner.Rename(oldName, newName)
}

// MkdirAll implements FS.
func (f *Faulty) MkdirAll(dir string) error {
	if err := f.fail(OpMkdir, dir); err != nil {
		return err
	}
	return f.inner.MkdirAll(dir)
}

// List implements FS.
func (f *Faulty) List(dir string) ([]string, error) {
	if err := f.fail(OpList, dir); err != nil {
		return nil, err
	}
	return f.inner.List(dir)
}

// Stat implements FS.
func (f *Faulty) Stat(name string) (vfs.Info, error) {
	if err := f.fail(OpStat, name); err != nil {
		return vfs.Info{}, err
	}
	return f.inner.Stat(name)
}

// SyncDir implements FS.
func (f *Faulty) SyncDir(dir string) error {
	if err := f.fail(OpSyncDir, dir); err != nil {
		return err
	}
	return f.inner.SyncDir(dir)
}

// Lock implements FS.
func (f *Faulty) Lock(name string) (io.Closer, error) {
	if err := f.fail(OpLock, name); err != nil {
		return nil, err
	}
	return f.inner.Lock(name)
}

// FreeBytes implements FS.
func (f *Faulty) FreeBytes(dir string) (int64, error) {
	if err := f.fail(OpFreeBytes, dir); err != nil {
		return 0, err
	}
	return f.inner.FreeBytes(dir)
}

func (f *Faulty) setUnsynced(name string, bad bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if bad {
		f.unsynced[name] = true
	} else {
		delete(f.unsynced, name)
	}
}

func (f *Faulty) isUnsynced(name string) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.unsynced[name]
}

// faultyFile is an open file. Name and Close cannot fail.
type faultyFile struct {
	vfs.File
	faulty *Faulty
}

func (f *faultyFile) ReadAt(p []byte, off int64) (int, error) {
	r := f.faulty.decide(OpRead, f.Name())
	if r.Err != nil {
		return 0, vfs.PathError(OpRead.String(), f.Name(), r.Err)
	}
	n, err := f.File.ReadAt(p, off)
	r.flip(p[:n])
	return n, err
}

func (f *faultyFile) WriteAt(p []byte, off int64) (int, error) {
	r := f.faulty.decide(OpWrite, f.Name())
	if r.Err == nil {
		return f.File.WriteAt(p, off)
	}
	n, err := f.File.WriteAt(p[:min(r.Short, len(p))], off)
	if err != nil {
		return n, err
	}
	return n, vfs.PathError(OpWrite.String(), f.Name(), r.Err)
}

func (f *faultyFile) Size() (int64, error) {
	if err := f.faulty.fail(OpStat, f.Name()); err != nil {
		return 0, err
	}
	return f.File.Size()
}

func (f *faultyFile) Truncate(size int64) error {
	if err := f.faulty.fail(OpTruncate, f.Name()); err != nil {
		return err
	}
	return f.File.Truncate(size)
}

func (f *faultyFile) Sync() error { return f.sync(f.File.Sync) }

func (f *faultyFile) SyncData() error { return f.sync(f.File.SyncData) }

func (f *faultyFile) sync(inner func() error) error {
	if err := f.faulty.fail(OpSync, f.Name()); err != nil {
		f.faulty.setUnsynced(f.Name(), true)
		return err
	}
	if f.faulty.isUnsynced(f.Name()) {
		return nil
	}
	return inner()
}

func (f *faultyFile) StartWriteback(off, n int64) error {
	vfs.StartWriteback(f.File, off, n)
	return nil
}

// AwaitWriteback fails like a sync: the kernel may report lost pages only once.
func (f *faultyFile) AwaitWriteback(off, n int64) error {
	if err := f.faulty.fail(OpWriteback, f.Name()); err != nil {
		f.faulty.setUnsynced(f.Name(), true)
		return err
	}
	return vfs.AwaitWriteback(f.File, off, n)
}

func (f *faultyFile) Preallocate(size int64) error {
	if err := f.faulty.fail(OpPreallocate, f.Name()); err != nil {
		return err
	}
	return f.File.Preallocate(size)
}

func (f *faultyFile) TryLock() error {
	if err := f.faulty.fail(OpLock, f.Name()); err != nil {
		return err
	}
	return f.File.TryLock()
}

func (f *faultyFile) Map(size int64) (data []byte, unmap func() error, ok bool, err error) {
	r := f.faulty.decide(OpMap, f.Name())
	if r.Err != nil {
		return nil, nil, false, vfs.PathError(OpMap.String(), f.Name(), r.Err)
	}
	data, unmap, ok, err = f.File.Map(size)
	if err == nil && ok && r.FlipBit > 0 {
		data = slices.Clone(data) // the mapping itself is read-only
		r.flip(data)
	}
	return data, unmap, ok, err
}

// flip inverts the bit of p that r.FlipBit selects.
func (r Rule) flip(p []byte) {
	if r.FlipBit <= 0 || len(p) == 0 {
		return
	}
	bit := (r.FlipBit - 1) % (int64(len(p)) * 8)
	p[bit/8] ^= 1 << (bit % 8)
}
