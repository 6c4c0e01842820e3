package reencrypt

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/server/checkpointer"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
)

const (
	// The files are checked every busyPause while some are outdated, and every idlePause otherwise.
	// The keyring is checked every keyPause.
	busyPause = 10 * time.Second
	idlePause = time.Hour
	keyPause  = time.Minute
)

// Config configures a Manager.
type Config struct {
	MemberID base.MemberID
	Ring     *keyring.Ring // nil without encryption
	FS       vfs.FS
	Dirs     datadir.Dirs
	Clock    clock.Clock
	Logger   *zap.Logger

	// Reclaim starts rewriting outdated segments, and does not wait for the rewrite to finish.
	Reclaim func(context.Context) error
	// Checkpoint takes a checkpoint, retains the given number of newest checkpoints, and deletes the rest
	// along with the files that only they needed.
	Checkpoint func(ctx context.Context, keep int) error
	// CheckRoot returns an error if authentication is on and the caller does not have the role root.
	CheckRoot func(context.Context) error
}

// Manager converts the files of a member. All methods may be called from any goroutine.
type Manager struct {
	cfg       Config
	changed   chan struct{}
	plaintext atomic.Int64 // bytes at the last check

	converting bool // some files were outdated; owned by Run
}

// New returns a Manager.
func New(cfg Config) *Manager { return &Manager{cfg: cfg, changed: make(chan struct{}, 1)} }

// PlaintextBytes returns how many bytes of files with keys and values were plaintext at the last check.
func (m *Manager) PlaintextBytes() int64 { return m.plaintext.Load() }

// Run converts files until ctx ends.
func (m *Manager) Run(ctx context.Context) {
	if m.cfg.Ring == nil {
		return
	}
	if u := Originals(m.cfg.FS, m.cfg.Dirs); u.Files > 0 && m.cfg.Ring.Keys().Enabled() {
		m.cfg.Logger.Warn("files that an adoption, a repair or a recovery has kept are plaintext: "+
			"delete them when you do not need them",
			zap.Int64("files", u.Files), zap.String("size", humanize.Bytes(uint64(u.Bytes))),
			zap.Strings("directories", u.Dirs))
	}
	for ctx.Err() == nil {
		keyring := m.cfg.Ring.Keys().Keyring()
		left, err := m.convert(ctx)
		if err != nil && ctx.Err() == nil {
			m.cfg.Logger.Warn(
				"failed to rewrite files with outdated encryption; will retry",
				zap.Error(err),
				zap.Duration("after", busyPause),
			)
		}
		pause := idlePause
		switch {
		case left > 0 || err != nil:
			pause = busyPause
		case m.converting:
			m.converting = false
			m.cfg.Logger.Info(
				fmt.Sprintf(
					"everything in %s is %s now",
					m.cfg.Dirs.Data,
					map[bool]string{true: "encrypted", false: "plaintext"}[m.cfg.Ring.Keys().Enabled()],
				),
			)
		}
		m.wait(ctx, pause, keyring)
	}
}

// wait returns after d, or as soon as the member's keyring differs from the given one.
func (m *Manager) wait(ctx context.Context, d time.Duration, keyring []byte) {
	group := lifecycle.New(m.cfg.Clock)
	end := m.cfg.Clock.Now().Add(d)
	for ctx.Err() == nil && m.cfg.Clock.Now().Before(end) && bytes.Equal(m.cfg.Ring.Keys().Keyring(), keyring) {
		part, cancel := group.WithTimeout(ctx, min(d, keyPause))
		select {
		case <-m.changed:
		case <-part.Done():
		}
		cancel()
	}
}

// convert starts the conversion of outdated files and returns how many are left. It also makes sure
// that the newest checkpoint has a copy of the current keyring: an older copy may need an outer key
// that is gone.
func (m *Manager) convert(ctx context.Context) (left int64, err error) {
	keys := m.cfg.Ring.Keys()
	s, err := m.look()
	if err != nil {
		return 0, err
	}
	outdated, keep := s.Sum(keys.Outdated), checkpointer.Keep
	if outdated.Files > 0 {
		if !m.converting {
			m.converting = true
			m.cfg.Logger.Info(
				"rewriting files with outdated encryption",
				zap.Int64("files", outdated.Files),
				zap.String("size", humanize.Bytes(uint64(outdated.Bytes))),
			)
		}
		if err := m.cfg.Reclaim(ctx); err != nil {
			return outdated.Files, err
		}
		keep = 1
	}
	if outdated.Files > 0 || !m.isCopied(keys.Keyring()) {
		if err := m.cfg.Checkpoint(ctx, keep); err != nil {
			return outdated.Files, err
		}
		if s, err = m.look(); err != nil {
			return outdated.Files, err
		}
	}
	left = s.Sum(keys.Outdated).Files
	if left > 0 {
		return left, nil
	}
	if keys.Enabled() && !keys.Strict() {
		return s.Sum(isEncrypted).Files, m.makeStrict(ctx) // the new data key makes all files outdated
	}
	return 0, m.cfg.Ring.Forget(func(number uint32) bool { return s[number].Files > 0 })
}

// makeStrict makes the member reject plaintext files from now on. The caller has found none.
func (m *Manager) makeStrict(ctx context.Context) error {
	// A deleted plaintext file must not come back after a power failure.
	dirs, err := revisionLogs(m.cfg.FS, m.cfg.Dirs)
	if err != nil {
		return err
	}
	for _, dir := range append(dirs, m.cfg.Dirs.Member, m.cfg.Dirs.Checkpoints, m.cfg.Dirs.WAL) {
		if err := m.cfg.FS.SyncDir(dir); err != nil {
			return err
		}
	}
	if err := m.cfg.Ring.MakeStrict(ctx); err != nil {
		return err
	}
	m.cfg.Logger.Info("the data directory is fully encrypted; plaintext files are rejected from now on")
	return nil
}

// isCopied reports whether the newest checkpoint has a copy of this keyring.
func (m *Manager) isCopied(keyring []byte) bool {
	all, err := checkpoint.List(m.cfg.FS, m.cfg.Dirs.Checkpoints)
	if err != nil || len(all) == 0 {
		return false
	}
	_, text, err := encryption.ReadKeyring(m.cfg.FS, path.Join(m.cfg.Dirs.Checkpoints, checkpoint.FileName(all[0])))
	return err == nil && bytes.Equal(text, keyring)
}

func (m *Manager) look() (Survey, error) {
	s, err := Look(m.cfg.FS, m.cfg.Dirs)
	if err == nil {
		m.plaintext.Store(s[0].Bytes + Originals(m.cfg.FS, m.cfg.Dirs).Bytes)
	}
	return s, err
}

// EncryptionStatus implements rpc.Operations.
func (m *Manager) EncryptionStatus(
	ctx context.Context,
	_ *keelsonv1.EncryptionStatusRequest,
) (*keelsonv1.EncryptionStatusResponse, error) {
	if err := m.cfg.CheckRoot(ctx); err != nil {
		return nil, err
	}
	strict := m.cfg.Ring.Keys().Strict() // read first, because becoming strict makes files outdated
	s, err := m.look()
	if err != nil {
		return nil, err
	}
	keys, status := m.cfg.Ring.Keys(), m.cfg.Ring.Status()
	encrypted, outdated, originals := s.Sum(isEncrypted), s.Sum(keys.Outdated), Originals(m.cfg.FS, m.cfg.Dirs)
	out := &keelsonv1.EncryptionStatusResponse{
		MemberId:             uint64(m.cfg.MemberID),
		Source:               status.Source,
		KeyId:                status.Key,
		DataKeys:             int32(status.DataKeys),
		NewestDataKeySeconds: int64(status.Age / time.Second),
		EncryptedBytes:       encrypted.Bytes,
		PlaintextBytes:       s[0].Bytes + originals.Bytes,
		PlaintextFiles:       s[0].Files + originals.Files,
		OutdatedBytes:        outdated.Bytes,
	}
	if status.Err != nil {
		out.SourceError = status.Err.Error()
	}
	switch {
	case keys.Enabled() && (s[0].Files > 0 || !strict):
		out.State = keelsonv1.EncryptionStatusResponse_ENCRYPTING
	case keys.Enabled() && outdated.Files > 0:
		out.State = keelsonv1.EncryptionStatusResponse_ROTATING
	case keys.Enabled():
		out.State = keelsonv1.EncryptionStatusResponse_ENCRYPTED
	case encrypted.Files > 0, status.DataKeys > 0: // the member would not start without --encryption-key
		out.State = keelsonv1.EncryptionStatusResponse_DECRYPTING
	}
	return out, nil
}

func isEncrypted(number uint32) bool { return number != 0 }

// RotateKeys implements rpc.Operations.
func (m *Manager) RotateKeys(
	ctx context.Context,
	_ *keelsonv1.RotateKeysRequest,
) (*keelsonv1.RotateKeysResponse, error) {
	if err := m.cfg.CheckRoot(ctx); err != nil {
		return nil, err
	}
	if err := m.cfg.Ring.Rotate(ctx); err != nil {
		return nil, errs.New(errs.FailedPrecondition, err.Error())
	}
	lifecycle.Signal(m.changed)
	return &keelsonv1.RotateKeysResponse{MemberId: uint64(m.cfg.MemberID), DataKey: m.cfg.Ring.Keys().Current()}, nil
}
