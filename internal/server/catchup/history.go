package catchup

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

	"keelson/internal/base/errs"
	"keelson/internal/state/mvcc"
)

// checkHistory rejects a snapshot that does not continue this member's data. Installing a snapshot
// deletes the old files, which is harmless only if the snapshot contains every write in those files. That is not
// the case if, for example, the other members lost their disks and bootstrapped the cluster again.
func (m *Manager) checkHistory(received *mvcc.Store) error {
	own, theirs := m.cfg.Machine.KV.View(), received.View()
	defer own.Release()
	defer theirs.Release()
	err := theirs.CheckContinues(own)
	if !errors.As(err, new(*mvcc.HistoryError)) {
		return err
	}
	m.cfg.Logger.Error(
		"rejected a snapshot that would replace different data; this member may have the only copy of it",
		zap.Error(err),
		zap.String("hint", "the leader's data may be the wrong one: compare the other members with "+
			"etcdctl endpoint hashkv --cluster, and copy this member's data directory, before you replace any member"),
	)
	if m.cfg.Diverged != nil {
		m.cfg.Diverged()
	}
	return fmt.Errorf("%w: %w", errs.ErrOtherHistory, err)
}
