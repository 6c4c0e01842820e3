package app

import (
	"context"
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"keelson/internal/ops/adopt"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
)

const (
	// etcdExitTimeout is how long startup waits for an etcd process that is still shutting down.
	etcdExitTimeout = 10 * time.Second
	// adoptionReport is the interval between progress log lines during an adoption.
	adoptionReport = 10 * time.Second
	// adoptionLookBytes is how many bytes are processed between two reads of the clock.
	adoptionLookBytes = 1 << 20
	// extendTimeout asks systemd for two more minutes, regardless of the unit's startup timeout.
	extendTimeout = "EXTEND_TIMEOUT_USEC=120000000"
)

// adoptEtcd converts the data directory of a stopped etcd, or completes a conversion that an earlier run or
// `etcdutl adopt` began. It leaves any other directory alone.
func (rc *recoverer) adoptEtcd(ctx context.Context, r *recovered) error {
	dirs := datadir.Of(rc.cfg.DataDir, rc.cfg.WALDir)
	if !adopt.Due(rc.fs, dirs) {
		rc.warnOfOriginal(dirs)
		return rc.checkLostDB(r, dirs)
	}
	begin := rc.clock.Now()
	rc.logger.Info("the data directory was written by etcd; adopting it",
		zap.String("data-dir", dirs.Data), zap.String("wal-dir", dirs.WAL))
	got, err := adopt.Run(ctx, adopt.Options{
		FS: rc.fs, Clock: rc.clock, Logger: rc.logger, Source: dirs, LockDB: rc.lockDB, Patience: etcdExitTimeout,
		Step: rc.adoptionStep, HoldSignals: rc.holdSignals,
		Keys: func(context.Context, string) (*encryption.Keys, error) {
			err := rc.openKeyring(ctx, r)
			return r.ring.Keys(), err
		},
	})
	switch {
	case err != nil && dirs.HasDB(rc.fs) && !adopt.Interrupted(rc.fs, dirs):
		return fmt.Errorf(
			"data directory %s was written by etcd and is as it was, since it cannot be adopted: %w",
			dirs.Data,
			err,
		)
	case err != nil:
		return fmt.Errorf("the adoption of data directory %s was cut off and cannot be finished "+
			"(`etcdutl adopt --undo` goes back to etcd): %w", dirs.Data, err)
	}
	rc.logger.Info("adopted the data directory of etcd",
		zap.Stringer("local-member-id", got.Member), zap.Stringer("cluster-id", got.Cluster), zap.Uint64("term", got.Term),
		zap.Int64("current-rev", got.Revision), zap.Duration("took", rc.clock.Now().Sub(begin)))
	rc.warnOfOriginal(dirs)
	return nil
}

// checkLostDB lets a member start from the raft log alone if etcd's database file is missing.
func (rc *recoverer) checkLostDB(r *recovered, dirs datadir.Dirs) (err error) {
	r.lostDB, err = adopt.LostDB(rc.fs, dirs)
	if r.lostDB && err == nil {
		rc.logger.Warn("etcd's database is missing; rebuilding the data from the raft log, which is complete",
			zap.String("path", dirs.DB()))
	}
	return err
}

func (rc *recoverer) warnOfOriginal(dirs datadir.Dirs) {
	if kept, ok := adopt.Original(rc.fs, dirs); ok {
		rc.logger.Warn(
			"etcd's own files are kept: never start etcd on them again, because it would vote a second time; "+
				"delete them once you have migrated all members",
			zap.String("snap-dir", kept.Checkpoints),
			zap.String("wal-dir", kept.WAL),
		)
	}
}

// adoptionStep logs the progress of a long step and tells the init daemon that startup is not stuck.
func (rc *recoverer) adoptionStep(what string, bytes int64) (add func(int), end func()) {
	rc.askForTime()
	var done, looked int64
	next := rc.clock.Now().Add(adoptionReport)
	return func(n int) {
		done += int64(n)
		if done-looked < adoptionLookBytes {
			return
		}
		looked = done
		if now := rc.clock.Now(); !now.Before(next) {
			next = now.Add(adoptionReport)
			rc.askForTime()
			rc.logger.Info("adopting the data directory of etcd", zap.String("part", what),
				zap.String("done", humanize.Bytes(uint64(done))), zap.String("of", humanize.Bytes(uint64(bytes))))
		}
	}, rc.askForTime
}

func (rc *recoverer) askForTime() {
	if rc.notify == nil {
		return
	}
	if err := rc.notify(extendTimeout); err != nil {
		rc.logger.Warn("failed to ask systemd for more time", zap.Error(err))
	}
}
