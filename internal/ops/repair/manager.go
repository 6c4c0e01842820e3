package repair

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"

	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/scrub"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// Config configures a Manager.
type Config struct {
	Enabled bool // if false, only a snapshot that was already received is installed
	// Rejoins is set if the caller replaces a member whose raft log is damaged; see ErrRejoin.
	Rejoins   bool
	Name      string
	Peers     []string // URLs of other members, if no checkpoint can be read
	FS        vfs.FS
	Dirs      datadir.Dirs // locked by the caller
	ScrubFile string       // the file that lists earlier repairs
	WAL       wal.Options
	Transfer  transfer.Options
	// Connect returns a client for peer ports, and the function that closes it.
	Connect func() (http.RoundTripper, func())
	// Begin is called before Open asks other members, and Alive every few seconds from then on.
	Begin, Alive func()
	Clock        clock.Clock
	Logger       *zap.Logger
}

// Manager repairs this member. Call Open, then Run.
type Manager struct {
	cfg Config
	job *job // nil if no repair is in progress
}

// New returns a Manager.
func New(cfg Config) *Manager { return &Manager{cfg: cfg} }

// ErrRejoin reports that the raft log is damaged, and that the leader has agreed to replace the member. No file has
// been moved. Open returns it only if Config.Rejoins is set.
var ErrRejoin = errors.New("the raft log is damaged, so this member must join again with a new ID")

// ErrFailed is wrapped by the error of Open if the files are damaged and a repair has failed. It may succeed later.
var ErrFailed = errors.New("no self-repair")

// byHand is the advice that we give the operator when a repair fails.
const byHand = "remove this member from the cluster and add it again with an empty data directory"

// Open calls the given function to open the member's files, and repairs the files if necessary. The function
// may be called again after an error, so it must leave nothing open when it fails.
func (m *Manager) Open(ctx context.Context, open func() error) error {
	if err := m.load(); err != nil {
		return err
	}
	if err := m.install(); err != nil {
		return err
	}
	m.remindOfKept()
	waiting := m.job != nil && m.job.Received == ""
	var damage error
	if waiting && m.cfg.Enabled && m.job.Kind != scrub.State {
		damage = fmt.Errorf(
			"%s needs a repair: %s; start it again when the other members run, or %s",
			m.job.Damage.File,
			m.job.Damage.Reason,
			byHand,
		)
	} else {
		damage = open()
		if m.cfg.Enabled && IsDamage(damage) {
			damage = open() // retry, in case it was a transient memory error
		}
		if damage == nil && waiting {
			m.cfg.Logger.Warn("starting without a repair that had begun", zap.String("reason", m.job.Damage.Reason))
			return m.drop()
		}
		if !m.cfg.Enabled || !IsDamage(damage) {
			return damage
		}
	}
	switch err := m.fetch(ctx, damage); {
	case errors.Is(err, errAlone):
		return damage
	case errors.Is(err, ErrRejoin):
		return fmt.Errorf("%w: %w", err, damage)
	case err != nil:
		m.cfg.Logger.Error("this member cannot repair itself", zap.Error(err))
		return fmt.Errorf("%w (%w: %w)", damage, ErrFailed, err)
	}
	if err := m.install(); err != nil {
		return err
	}
	m.remindOfKept()
	return open()
}

// fetch diagnoses the damage, gets the leader's approval and downloads its snapshot.
func (m *Manager) fetch(ctx context.Context, damage error) error {
	j, err := m.diagnose(damage)
	if err != nil {
		return err
	}
	m.cfg.Logger.Warn("this member needs the state of the leader", zap.String("kind", j.Kind), zap.Error(damage))
	m.cfg.Begin()
	if j != m.job {
		if err := m.agree(ctx, j, startPatience); err != nil {
			return err
		}
	}
	if j.Kind == scrub.Identity && m.cfg.Rejoins {
		return ErrRejoin
	}
	if j.Old == nil {
		if j.Old, err = m.revisionLogs(); err == nil {
			err = m.save(j)
		}
		if err != nil {
			return err
		}
	}
	if j.Kind == scrub.Identity {
		if err := m.ask(ctx, j, stepReplace, startPatience, nil); err != nil {
			return err
		}
	}
	err = m.ask(
		ctx,
		j,
		stepState,
		startPatience,
		func(h http.Header, body io.Reader) error { return m.receive(ctx, j, h, body) },
	)
	if err != nil {
		return err
	}
	return m.save(j)
}

// checkLimits returns an error if this member was repaired too often.
func (m *Manager) checkLimits(kind string) error {
	past, now := scrub.ReadRepairs(m.cfg.FS, m.cfg.ScrubFile), m.cfg.Clock.Now()
	if err := past.Check(now); err != nil || kind != scrub.Identity {
		return err
	}
	return checkReplacements(past, now)
}

// revisionLogs returns the names of the directories with a revision log.
func (m *Manager) revisionLogs() ([]string, error) {
	names, err := m.cfg.FS.List(m.cfg.Dirs.Member)
	return slices.DeleteFunc(names, func(n string) bool { return !revlog.IsDirName(n) }), err
}
