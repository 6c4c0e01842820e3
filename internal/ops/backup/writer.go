package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"sync"
	"time"

	"keelson/internal/base"
)

// HeartbeatInterval is the longest time that the member that takes backups may leave between two heartbeats.
const HeartbeatInterval = time.Minute

// Description is the first object of a generation. It never changes.
type Description struct {
	base.Generation
	Cluster string `json:"cluster"` // the cluster ID, in hexadecimal
	// Peers are the peer URLs of the members when the generation was added to the repository.
	Peers []string `json:"peers,omitempty"`
	// Found records how far the other generations had got when this one was added to the repository.
	Found map[base.GenerationID]Progress `json:"found,omitempty"`
}

// Progress changes whenever the cluster of a generation writes to the repository.
type Progress struct {
	Index      base.Index `json:"index"`
	Heartbeats uint64     `json:"heartbeats"`
}

// Heartbeat is the one object of a generation that is rewritten regularly. It shows that the cluster is still
// running, and says which files must exist.
type Heartbeat struct {
	Count uint64 `json:"count"`
	// Tip is the newest position that had been stored, and Current is a time at which nothing had changed since.
	Tip     Position `json:"tip"`
	Current Millis   `json:"current"`
	// LogSince is the position from which log files should cover every change. It is zero if there are none.
	LogSince Position `json:"log_since,omitzero"`
	Bases    []string `json:"bases"`           // the directories of the bases, without their parent
	Peers    []string `json:"peers,omitempty"` // the members' peer URLs when the writer took over
	// Expired means that a later generation has applied its retention policy to this one. Only bases remain.
	Expired bool `json:"expired,omitempty"`
}

// maxListedBases keeps a heartbeat within one frame. If there are more bases, the loss of the oldest goes unnoticed.
const maxListedBases = 5000

func (h *Heartbeat) lists(b *Base) bool { return slices.Contains(h.Bases, path.Base(b.Name)) }

func (h *Heartbeat) addBase(b *Base) {
	if !h.lists(b) {
		h.Bases = append(h.Bases, path.Base(b.Name))
	}
	h.Bases = h.Bases[max(0, len(h.Bases)-maxListedBases):]
}

// ErrGone means that the generation's description has disappeared from the repository, because the store was
// emptied or a different disk is mounted. The caller needs a new Writer.
var ErrGone = errors.New("the backups of this generation have disappeared from the repository")

// ErrRewound means that the file that the next log file would follow has disappeared, because it was deleted or the
// repository was reset to an earlier state. The caller needs a new Writer.
var ErrRewound = errors.New("the newest backup file has disappeared from the repository")

// WriterConfig configures a Writer.
type WriterConfig struct {
	Generation base.Generation
	Cluster    base.ClusterID
	Member     base.MemberID
	Peers      []string // the peer URLs of all members
	Retention  Retention
	// MustExist makes NewWriter return ErrGone instead of adding a generation that is absent.
	MustExist bool
}

// Writer adds to one generation. WriteLog and Heartbeat may run concurrently with each other and with one call of
// WriteBase, Merge or Expire.
type Writer struct {
	repo      *Repository
	id        base.GenerationID
	member    base.MemberID
	retention Retention

	heartbeat Heartbeat // guarded by Repository.gate
	logBegun  bool      // a heartbeat with LogSince has been stored

	mu  sync.Mutex
	tip Position
	// end is where the next log file should start, and endFile is the log file or manifest that leads there.
	end     Position
	endFile string
}

// NewWriter adds a generation to the repository unless it is already there, and returns a Writer for it along with
// its current content. It writes nothing to an existing generation, so the caller can first check that
// Generation.Newest is in the member's own history.
func (r *Repository) NewWriter(ctx context.Context, cfg WriterConfig) (*Writer, *Generation, error) {
	g, err := r.Generation(ctx, cfg.Generation.ID)
	if err != nil {
		return nil, nil, err
	}
	if g.Unverified {
		return nil, nil, r.errPlaintextMember()
	}
	if cfg.MustExist && g.Absent() {
		return nil, nil, ErrGone
	}
	if g.Description == nil {
		if err := r.describe(ctx, cfg); err != nil {
			return nil, nil, err
		}
		g, err = r.Generation(ctx, cfg.Generation.ID)
		if err != nil {
			return nil, nil, err
		}
	}
	w := &Writer{
		repo: r, id: g.ID, member: cfg.Member, retention: cfg.Retention, tip: g.Newest,
	}
	if g.Heartbeat != nil {
		w.heartbeat = *g.Heartbeat
		w.heartbeat.Bases, w.heartbeat.Expired = slices.Clone(g.Heartbeat.Bases), false
		w.logBegun = g.Heartbeat.LogSince.Index != 0
	}
	if last, ok := g.LastChain(); ok {
		b, logs := g.routeTo(last.End)
		w.end, w.endFile = last.End, path.Join(b.Name, manifestName)
		if len(logs) > 0 {
			w.endFile = logs[len(logs)-1].Name
		}
	}
	w.heartbeat.LogSince, w.heartbeat.Peers = g.logSince(), cfg.Peers
	for _, b := range g.Bases {
		if g.Heartbeat == nil || b.Position.Index >= g.Heartbeat.Tip.Index {
			w.heartbeat.addBase(b)
		}
	}
	return w, g, nil
}

func (r *Repository) errPlaintextMember() error {
	return fmt.Errorf("the backups in %s are encrypted, but this member would write plaintext; "+
		"start it with the same --backup-key as the other members", r)
}

// describe stores the description of a new generation.
func (r *Repository) describe(ctx context.Context, cfg WriterConfig) error {
	// After a fork, a last heartbeat for the parent may be under way. Found must include it.
	_, release, err := r.gate.take(ctx, false)
	if err != nil {
		return err
	}
	release()
	c, err := r.Catalog(ctx)
	if err != nil {
		return err
	}
	d := Description{
		Generation: cfg.Generation, Cluster: cfg.Cluster.String(), Peers: cfg.Peers,
		Found: map[base.GenerationID]Progress{},
	}
	for _, other := range c.Generations {
		if other.ID != d.ID && other.Description != nil {
			d.Found[other.ID] = other.Progress()
		}
	}
	return r.putHeader(ctx, path.Join(d.ID.String(), descriptionName), d)
}

// Repository returns the repository that w writes to.
func (w *Writer) Repository() *Repository { return w.repo }

// read returns the current content of the Writer's generation.
func (w *Writer) read(ctx context.Context) (*Generation, error) {
	g, err := w.repo.Generation(ctx, w.id)
	if err == nil && g.Description == nil {
		return nil, ErrGone
	}
	return g, err
}

// checkPresent returns ErrGone if the generation's description is missing or damaged. It also fails if the description
// is signed, but this member cannot sign.
func (r *Repository) checkPresent(ctx context.Context, id base.GenerationID) error {
	signed, err := r.getHeader(ctx, path.Join(id.String(), descriptionName), new(Description))
	if _, ok := errors.AsType[*DamagedError](err); ok {
		return ErrGone
	}
	if err == nil && signed && r.key == nil {
		return r.errPlaintextMember()
	}
	return err
}

// checkLink returns ErrRewound if a log file that starts at the given position would follow a file that is missing.
func (w *Writer) checkLink(ctx context.Context, from Position) error {
	w.mu.Lock()
	end, name := w.end, w.endFile
	w.mu.Unlock()
	if from != end {
		return nil
	}
	object, err := w.repo.store.Get(ctx, name)
	if errors.Is(err, fs.ErrNotExist) {
		return ErrRewound
	}
	if err != nil {
		return err
	}
	return object.Close()
}

// advance records that a position has been stored in the named object.
func (w *Writer) advance(p Position, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.Index >= w.tip.Index {
		w.tip = p
	}
	if p.Index >= w.end.Index {
		w.end, w.endFile = p, name
	}
}

// AcceptLoss stops expecting the bases that are missing and the changes before the last gap, so that they no longer
// count as problems. It deletes nothing. The caller must have stored a base of the current state, and must not run
// WriteBase or Expire meanwhile.
func (w *Writer) AcceptLoss(ctx context.Context) error {
	g, err := w.read(ctx)
	if err != nil {
		return err
	}
	last, ok := g.LastChain()
	if !ok {
		return ErrRewound
	}
	return w.updateHeartbeat(ctx, func(h *Heartbeat) {
		h.Bases = nil
		for _, b := range g.Bases {
			h.addBase(b)
		}
		if len(g.Gaps) > 0 {
			h.LogSince = last.Start
		}
	})
}

// beginLog prepares for a log file that starts at the given position. Before the first log file, it stores a
// heartbeat, so that a reader can insist on one.
func (w *Writer) beginLog(ctx context.Context, from Position) error {
	if err := w.repo.checkPresent(ctx, w.id); err != nil {
		return err
	}
	if err := w.checkLink(ctx, from); err != nil || w.logBegun {
		return err
	}
	err := w.updateHeartbeat(ctx, func(h *Heartbeat) {
		if h.LogSince.Index == 0 {
			h.LogSince = from
		}
	})
	w.logBegun = err == nil
	return err
}
