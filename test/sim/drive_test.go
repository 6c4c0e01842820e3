package sim

import (
	"context"
	"errors"
	"math/rand/v2"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

// syncTime is the maximum duration of a raft log sync when no fault is active.
const syncTime = 2 * time.Millisecond

var errBroken = errors.New("sim: input/output error")

// drive is the disk as seen by one member process. Syncing the raft log takes time, and under faults it may be
// slow or never finish. Independently of that, access to the records of the revision log can stall. All other calls are
// instantaneous. Bubble time does not advance while a goroutine waits for a mutex, so a call that takes time must not
// hold a lock that other goroutines need.
type drive struct {
	vfs.FS
	fault *memfs.Faulty // injects errors underneath the embedded FS
	held  gate          // shut while the raft log's disk is stalled
	data  gate          // shut while the data disk is stalled
	// slowData is how many nanoseconds each call takes that a stall of the data disk would block.
	slowData atomic.Int64
	// trap, if not nil, gets the stack trace of each call that a stall of the data disk would block.
	trap atomic.Pointer[func(stack string)]

	mu   sync.Mutex
	rng  *rand.Rand
	slow time.Duration // added to each sync
}

func newDrive(disk *memfs.Mem, rng *rand.Rand, p plant) *drive {
	d := &drive{rng: rng, fault: memfs.NewFaulty(disk)}
	d.FS = p.disk(d.fault)
	return d
}

// Create implements vfs.FS.
func (d *drive) Create(name string) (vfs.File, error) {
	f, err := d.FS.Create(name)
	if err != nil || !inLog(name) {
		return d.wrapSegment(f, err)
	}
	return &logFile{File: f, drive: d}, nil
}

// Open implements vfs.FS.
func (d *drive) Open(name string) (vfs.File, error) { return d.wrapSegment(d.FS.Open(name)) }

// OpenReadWrite implements vfs.FS.
func (d *drive) OpenReadWrite(name string) (vfs.File, error) {
	f, err := d.FS.OpenReadWrite(name)
	if err != nil || !inLog(name) {
		return d.wrapSegment(f, err)
	}
	old := &logFile{File: f, drive: d}
	old.inUse.Store(true)
	return old, nil
}

func inLog(name string) bool { return strings.Contains(name, "/wal/") }

// logFile is a file of the raft log. A spare file counts as in use once its header has been synced.
type logFile struct {
	vfs.File
	drive *drive
	inUse atomic.Bool
}

func (f *logFile) Sync() error {
	f.inUse.Store(true)
	return f.File.Sync()
}

func (f *logFile) SyncData() error {
	if f.inUse.Load() {
		f.drive.takeTime()
	}
	return f.File.SyncData()
}

func (d *drive) takeTime() {
	d.mu.Lock()
	took := d.slow + time.Duration(d.rng.Int64N(int64(syncTime)))
	d.mu.Unlock()
	passTime(context.Background(), took)
	d.held.pass(context.Background())
}

// wrapSegment makes a newly opened file subject to stalls if it is a segment of the revision log.
func (d *drive) wrapSegment(f vfs.File, err error) (vfs.File, error) {
	if err != nil || !strings.HasSuffix(f.Name(), ".seg") {
		return f, err
	}
	return &segmentFile{File: f, drive: d}, nil
}

// segmentFile is a segment of the revision log. Reads from its mapping cannot stall, but the active segment has none.
type segmentFile struct {
	vfs.File
	drive *drive
}

func (f *segmentFile) ReadAt(b []byte, offset int64) (int, error) {
	f.drive.awaitData()
	return f.File.ReadAt(b, offset)
}

func (f *segmentFile) WriteAt(b []byte, offset int64) (int, error) {
	if offset > 0 { // a mutex is held while a header is written
		f.drive.awaitData()
	}
	return f.File.WriteAt(b, offset)
}

// These are the names of functions as they appear in a stack trace.
const (
	inApply   = "replica.(*Replica).apply("
	inRead    = "readsvc.(*Service)."
	inLogLoop = "replica.(*Replica).logLoop("
	inMatch   = "watch.(*Hub).matchUnlocking("
	inReader  = "rafthttp.(*pump).run("
)

// awaitData waits for a slow or stalled data disk, if the caller is applying entries or serving a read. Other callers
// may hold a mutex. For example, the watch hub holds its lock while it reads the previous value for an event.
func (d *drive) awaitData() {
	trap, slow := d.trap.Load(), time.Duration(d.slowData.Load())
	if trap == nil && slow == 0 && d.data.isOpen() {
		return
	}
	stack := string(debug.Stack())
	mayStall := strings.Contains(stack, inApply) || strings.Contains(stack, inRead)
	if !mayStall || strings.Contains(stack, inMatch) {
		return
	}
	if trap != nil {
		(*trap)(stack)
	}
	passTime(context.Background(), slow)
	d.data.pass(context.Background())
}

func (d *drive) setSlow(by time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.slow = by
}

func (d *drive) hold() { d.held.shut() }
func (d *drive) goOn() { d.held.open() }

// letGo releases all blocked calls.
func (d *drive) letGo() {
	d.setSlow(0)
	d.slowData.Store(0)
	d.held.open()
	d.data.open()
}

// breakLog makes the given operation fail on raft log files.
func (d *drive) breakLog(op memfs.Op) {
	// An open file is matched by its original name, so include *.tmp.
	for _, name := range []string{"*.wal", "*.tmp"} {
		d.fault.Inject(memfs.Rule{Op: op, Name: name, Err: errBroken})
	}
}

// A gate blocks callers of its pass method while it is shut.
type gate struct {
	mu   sync.Mutex
	held chan struct{} // closed when the gate opens; nil while the gate is open
}

func (g *gate) shut() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.held == nil {
		g.held = make(chan struct{})
	}
}

func (g *gate) open() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.held != nil {
		close(g.held)
		g.held = nil
	}
}

func (g *gate) isOpen() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.held == nil
}

// pass waits until the gate is open. It returns false if ctx ends first.
func (g *gate) pass(ctx context.Context) bool {
	g.mu.Lock()
	held := g.held
	g.mu.Unlock()
	if held == nil {
		return ctx.Err() == nil
	}
	select {
	case <-held:
		return true
	case <-ctx.Done():
		return false
	}
}
