package scrub

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/server/hashcheck"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

const (
	// bytesPerS is the read rate of a scrub. It is low enough for a hard disk that has other work to do.
	bytesPerS = 8 << 20
	// saveInterval is how often progress is saved. It limits the data that is reread after a restart to 5 GB.
	saveInterval = 10 * time.Minute
	// retryInterval is the delay before the next scrub if a file could not be repaired.
	retryInterval = 24 * time.Hour
	// maxDamage is how many findings are kept.
	maxDamage = 16
)

// Config configures a Manager.
type Config struct {
	MemberID base.MemberID
	Interval time.Duration // time between two scrubs; 0 means only on request
	FS       vfs.FS        // used for the raft log and the saved position
	Files    vfs.FS        // used for the checkpoints, which it decrypts
	File     string        // name of the file that stores the position
	// Checkpoints and RaftLog are directories.
	Checkpoints, RaftLog string

	Log func() *revlog.Log // returns the current revision log
	WAL *wal.WAL
	// Ring is nil without encryption. KeyringFile is the name of its file.
	Ring        *keyring.Ring
	KeyringFile string
	// Seal seals the active segment of the revision log, so that it is read, too.
	Seal func(context.Context) error
	// Records fetches copies of damaged records from other members. If it is nil, damage is not repaired.
	Records *Records
	// TakeCheckpoint takes a checkpoint and deletes the files that only older checkpoints needed.
	TakeCheckpoint func(context.Context) error
	Applied        func() base.Index // the last applied index
	Equality       func() hashcheck.Equality
	// Limiter returns a function that pauses its caller as needed to stay within the given rate.
	Limiter func(bytesPerS int) func(bytes int)
	// CheckRoot returns an error unless the caller has administrator rights.
	CheckRoot func(context.Context) error

	Clock  clock.Clock
	Logger *zap.Logger
}

// Manager reads the files of a member. All methods but Run may be called from any goroutine.
type Manager struct {
	cfg    Config
	asked  chan struct{} // wakes Run
	saving chan struct{} // has a token while the position is written

	mu sync.Mutex
	// Guarded by mu.
	at     position
	share  float64 // fraction of the files that the current scrub has read
	counts Counts
}

// Counts are totals since the start of the member.
type Counts struct {
	Bytes  int64
	Damage map[string]int64 // by kind
	// Repaired and Failed count the repairs by kind.
	Repaired, Failed map[string]int64
	Different        int // number of members whose data currently differs
}

// Kinds of files.
const (
	Values     = "values" // of the revision log
	Checkpoint = "checkpoint"
	RaftLog    = "raft_log"
	Keyring    = "keyring"
)

// Kinds of whole-member repairs, which package repair performs.
const (
	State      = "state"      // segments or checkpoints could not be opened
	Divergence = "divergence" // the data differed from the majority's
	Identity   = "identity"   // the raft log could not be opened
)

// Kinds lists all kinds of files and repairs.
var Kinds = []string{Values, Checkpoint, RaftLog, Keyring, State, Divergence, Identity}

// New returns a Manager that resumes from the position saved on disk.
func New(cfg Config) *Manager {
	m := &Manager{cfg: cfg, asked: make(chan struct{}, 1), saving: make(chan struct{}, 1), counts: newCounts()}
	m.load()
	return m
}

func newCounts() Counts {
	return Counts{Damage: map[string]int64{}, Repaired: map[string]int64{}, Failed: map[string]int64{}}
}

// Counts returns the totals.
func (m *Manager) Counts() Counts {
	m.mu.Lock()
	defer m.mu.Unlock()
	return Counts{
		m.counts.Bytes,
		maps.Clone(m.counts.Damage),
		maps.Clone(m.counts.Repaired),
		maps.Clone(m.counts.Failed),
		len(m.cfg.Equality().Different),
	}
}

// Unrepaired returns the damage that was not repaired, newest last. Damage is left out once a later scrub has completed
// without finding it.
func (m *Manager) Unrepaired() (all []Damage) {
	p := m.position()
	for _, d := range p.Damage {
		if d.Repair == "" && !d.Time.Before(p.Covered) {
			all = append(all, d)
		}
	}
	return all
}

// Run scrubs the files whenever a scrub is due, until ctx is canceled.
func (m *Manager) Run(ctx context.Context) {
	for ctx.Err() == nil {
		if !m.position().UnderWay {
			if !m.wait(ctx) {
				return
			}
			if err := m.cfg.Seal(ctx); err != nil && ctx.Err() == nil {
				m.cfg.Logger.Warn("the newest values are left out of the search for damage", zap.Error(err))
			}
			now := m.cfg.Clock.Now()
			m.update(func(p *position) { p.UnderWay, p.After, p.Began, p.Next = true, "", now, now.Add(m.cfg.Interval) })
			m.save()
		}
		m.readAll(ctx)
	}
}

// wait returns true when a scrub is due. Meanwhile it repairs the damage that ordinary reads find.
func (m *Manager) wait(ctx context.Context) bool {
	var due <-chan time.Time // never
	if m.cfg.Interval > 0 {
		t := m.cfg.Clock.NewTimer(m.position().Next.Sub(m.cfg.Clock.Now()))
		defer t.Stop()
		due = t.C()
	}
	var found <-chan struct{}
	if m.cfg.Records != nil {
		found = m.cfg.Records.found
	}
	for {
		select {
		case <-due:
			return true
		case <-m.asked:
			return true
		case <-found:
			m.repairRead(ctx)
		case <-ctx.Done():
			return false
		}
	}
}

// file is a file to scrub. check returns nil if the file is intact.
type file struct {
	kind, name string
	check      func(limiter func(bytes int)) error
}

// files returns all files, sorted by name. A directory that cannot be listed is returned as a file
// whose check fails, so that the scrub does not report success without reading it.
func (m *Manager) files() []file {
	var all []file
	list := func(kind, dir string) []string {
		names, err := m.cfg.FS.List(dir)
		if err != nil {
			failure := fmt.Errorf("%w: %s", errUnavailable, err.Error())
			all = append(all, file{kind, dir, func(func(int)) error { return failure }})
		}
		return names
	}
	for _, name := range list(Checkpoint, m.cfg.Checkpoints) {
		if name := path.Join(m.cfg.Checkpoints, name); strings.HasSuffix(name, ".ckpt") {
			all = append(all, file{Checkpoint, name, func(limiter func(int)) error { return m.checkpoint(name, limiter) }})
		}
	}
	names := slices.Concat(list(RaftLog, m.cfg.RaftLog), m.cfg.WAL.InUse())
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if strings.HasSuffix(name, ".wal") {
			all = append(
				all,
				file{RaftLog, path.Join(m.cfg.RaftLog, name), func(limiter func(int)) error { return m.raftLog(name, limiter) }},
			)
		}
	}
	for _, name := range m.cfg.Log().Sealed() {
		all = append(all, file{Values, name, func(limiter func(int)) error { return m.segment(name, limiter) }})
	}
	if m.cfg.Ring != nil {
		all = append(all, file{Keyring, m.cfg.KeyringFile, func(func(int)) error { return m.cfg.Ring.Check() }})
	}
	slices.SortFunc(all, func(a, b file) int { return cmp.Compare(a.name, b.name) })
	return all
}

// errUnavailable reports that a file or directory needed at startup is missing or unreadable.
// It differs from fs.ErrNotExist, which means that the member deleted the file during the scrub.
var errUnavailable = errors.New("it is missing or unreadable")

func (m *Manager) raftLog(name string, limiter func(int)) error {
	err := m.cfg.WAL.Check(name, limiter)
	if errors.Is(err, fs.ErrNotExist) && slices.Contains(m.cfg.WAL.InUse(), name) {
		return errUnavailable
	}
	return err
}

func (m *Manager) segment(name string, limiter func(int)) error {
	// The log reads through open file handles, so it does not notice that a file was deleted.
	_, err := m.cfg.FS.Stat(name)
	if errors.Is(err, fs.ErrNotExist) && slices.Contains(m.cfg.Log().Sealed(), name) {
		return errUnavailable
	}
	return m.cfg.Log().Check(name, limiter)
}

func (m *Manager) checkpoint(name string, limiter func(int)) error {
	info, err := m.cfg.FS.Stat(name)
	if err != nil {
		return err
	}
	limiter(int(info.Size))
	_, err = checkpoint.Read(m.cfg.Files, name)
	return err
}

// readAll reads the files after the position. It returns early when ctx ends.
func (m *Manager) readAll(ctx context.Context) {
	all := m.files()
	pause, saved := m.cfg.Limiter(bytesPerS), m.cfg.Clock.Now()
	limiter := func(n int) {
		m.mu.Lock()
		m.counts.Bytes += int64(n)
		m.mu.Unlock()
		pause(n)
	}
	after := m.position().After
	first := 0 // index of the first file to read
	for first < len(all) && all[first].name <= after {
		first++
	}
	for i, f := range all[first:] {
		err := f.check(limiter)
		if ctx.Err() != nil {
			return
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			err = f.check(limiter) // read again, to rule out a transient memory error
			if err != nil && !errors.Is(err, fs.ErrNotExist) {
				m.damaged(ctx, f, err)
			}
		}
		m.repairRead(ctx)
		m.update(func(p *position) { p.After = f.name })
		m.mu.Lock()
		m.share = float64(first+i+1) / float64(len(all))
		m.mu.Unlock()
		if now := m.cfg.Clock.Now(); now.Sub(saved) >= saveInterval {
			saved = now
			m.save()
		}
	}
	now := m.cfg.Clock.Now()
	m.update(func(p *position) {
		p.UnderWay, p.Complete, p.Covered = false, now, p.Began
		if p.unrepaired(m.cfg.Clock.Now().Add(-retryInterval)) {
			p.Next = now.Add(min(m.cfg.Interval, retryInterval))
		}
	})
	m.save()
}

// damaged reports a finding and repairs it.
func (m *Manager) damaged(ctx context.Context, f file, err error) {
	m.cfg.Logger.Error("a file is damaged", zap.String("file", f.name), zap.Error(err))
	d := Describe(m.cfg.Clock.Now(), f.name, err)
	// Only a segment can be written again when it is gone: the log still has it open.
	if m.cfg.Records != nil && (f.kind == Values || !errors.Is(err, errUnavailable)) {
		d.Repair = m.repair(ctx, f)
	}
	if ctx.Err() == nil { // otherwise the damage is found again after the restart
		m.Record(f.kind, d)
	}
}

// Describe returns the damage that err reports. The file argument is used if err does not name a file.
func Describe(now time.Time, file string, err error) Damage {
	d := Damage{Time: now, File: file, Reason: err.Error()}
	var (
		record     *revlog.CorruptError
		entry      *wal.CorruptError
		checkpoint *checkpoint.CorruptError
		foreign    *wal.ForeignError
	)
	switch {
	case errors.As(err, &record):
		d.File, d.Offset, d.Reason = record.File, record.Offset, record.Reason
	case errors.As(err, &entry):
		d.File, d.Offset, d.Reason = entry.File, entry.Offset, entry.Reason
	case errors.As(err, &checkpoint):
		d.File, d.Offset, d.Reason = checkpoint.File, checkpoint.Offset, checkpoint.Reason
	case errors.As(err, &foreign):
		d.File, d.Reason = foreign.Dir, foreign.Reason
	}
	return d
}

// Record adds a finding and its repair to the status, the metrics and the log.
func (m *Manager) Record(kind string, d Damage) {
	m.update(func(p *position) {
		m.counts.Damage[kind]++
		switch {
		case d.Repair != "":
			m.counts.Repaired[kind]++
			if !p.hasRepaired(d) {
				p.Repairs = append(p.Repairs.After(d.Time.Add(-repairTime)), Repair{d.Time, kind})
			}
		case m.cfg.Records != nil:
			m.counts.Failed[kind]++
		}
		p.add(d)
	})
	m.save()
	if d.Repair == "" {
		return
	}
	m.cfg.Logger.Warn("a damaged file is repaired", zap.String("file", d.File), zap.String("how", d.Repair))
	if err := m.position().Repairs.Check(m.cfg.Clock.Now()); err != nil {
		m.cfg.Logger.Error("the next damage will not be repaired", zap.Error(err))
	}
}

// ScrubStatus implements rpc.Operations.
func (m *Manager) ScrubStatus(
	ctx context.Context,
	_ *keelsonv1.ScrubStatusRequest,
) (*keelsonv1.ScrubStatusResponse, error) {
	if err := m.cfg.CheckRoot(ctx); err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	out := &keelsonv1.ScrubStatusResponse{
		MemberId:       uint64(m.cfg.MemberID),
		CompleteUnixMs: unixMs(m.at.Complete),
		Reading:        m.at.UnderWay,
	}
	if m.at.UnderWay {
		out.Percent = int32(100 * m.share)
	}
	if m.cfg.Interval > 0 {
		out.NextUnixMs = unixMs(m.at.Next)
	}
	for _, d := range m.at.Damage {
		out.Damage = append(
			out.Damage,
			&keelsonv1.Damage{UnixMs: unixMs(d.Time), File: d.File, Offset: d.Offset, Reason: d.Reason, Repair: d.Repair},
		)
	}
	equal := m.cfg.Equality()
	out.EqualIndex, out.EqualUnixMs = uint64(equal.Index), unixMs(equal.Time)
	for _, id := range equal.Different {
		out.Different = append(out.Different, uint64(id))
	}
	return out, nil
}

// unixMs returns 0 for the zero time.
func unixMs(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.UnixMilli()
}

// ScrubNow implements rpc.Operations.
func (m *Manager) ScrubNow(ctx context.Context, _ *keelsonv1.ScrubNowRequest) (*keelsonv1.ScrubNowResponse, error) {
	if err := m.cfg.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if !m.position().UnderWay {
		lifecycle.Signal(m.asked)
	}
	return &keelsonv1.ScrubNowResponse{MemberId: uint64(m.cfg.MemberID)}, nil
}
