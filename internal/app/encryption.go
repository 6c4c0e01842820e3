package app

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"keelson/internal/base/vfs"
	"keelson/internal/ops/adopt"
	"keelson/internal/ops/reencrypt"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
	"keelson/internal/telemetry/observability"
)

// openKeyring unlocks the data keys. The caller must have locked the directory.
func (rc *recoverer) openKeyring(ctx context.Context, r *recovered) error {
	sources, err := keyring.ParseSources(rc.cfg.Encryption.Key)
	if err != nil {
		return rc.cfg.NameVariables(err, "encryption-key")
	}
	r.ring, err = keyring.Open(ctx, keyring.Options{
		FS: rc.fs, Member: r.memberDir, Sources: sources, Clock: rc.clock, Empty: rc.isEmpty(r),
		Getenv: rc.getenv, RunProgram: rc.runProgram,
		Refresh: rc.cfg.Encryption.Refresh, Rotation: rc.cfg.Encryption.Rotation,
		DataDirs: []string{rc.cfg.DataDir, r.walDir}, Logger: rc.logger, AskForTime: rc.askForTime,
	})
	return err
}

// checkKeyringNotLost fails if the logs are encrypted but the keyring and all its copies are gone. Without this check,
// openKeyring would take the directory for a plaintext one and create a new keyring. Files that cannot be read are
// left for the later steps of startup to report.
func (rc *recoverer) checkKeyringNotLost(r *recovered) error {
	if rc.cfg.Encryption.Key == "" {
		return nil
	}
	entries, err := keyring.Describe(rc.fs, r.memberDir)
	if err != nil || len(entries) > 0 {
		return nil
	}
	encrypted := ""
	if uses, _ := wal.KeyUses(rc.fs, r.walDir); usesDataKey(uses) {
		encrypted = r.walDir
	}
	names, _ := rc.fs.List(r.memberDir)
	for _, name := range names {
		if !revlog.IsDirName(name) {
			continue
		}
		dir := path.Join(r.memberDir, name)
		if uses, _ := revlog.KeyUses(rc.fs, dir); usesDataKey(uses) {
			encrypted = dir
		}
	}
	if encrypted == "" {
		return nil
	}
	return fmt.Errorf("the files in %s are encrypted, but %s %w; "+
		"bring back the keyring and the checkpoints; if they are gone, remove this member from the cluster and add it "+
		"again with an empty data directory, or restore from a backup if it is the only one",
		encrypted, path.Join(r.memberDir, keyring.FileName), errNoKeyring)
}

var errNoKeyring = errors.New("is missing and no checkpoint has a copy of it")

// usesDataKey reports whether a result of KeyUses includes a key other than 0, which stands for plaintext.
func usesDataKey[Use any](uses map[uint32]Use) bool {
	_, plaintext := uses[0]
	return len(uses) > 1 || len(uses) == 1 && !plaintext
}

// isEmpty reports whether the member has no data yet.
func (rc *recoverer) isEmpty(r *recovered) bool {
	dirs := datadir.Of(rc.cfg.DataDir, rc.cfg.WALDir)
	names, err := rc.fs.List(r.memberDir)
	if err != nil || slices.ContainsFunc(names, revlog.IsDirName) {
		return false
	}
	return !wal.Exist(rc.fs, dirs.WAL) && !dirs.HasCheckpoint(rc.fs) && !dirs.HasDB(rc.fs) &&
		!adopt.Interrupted(rc.fs, dirs)
}

// files returns the file system for files that are written once.
func (r *recovered) files(fsys vfs.FS) vfs.FS { return encryption.FS{FS: fsys, Keys: r.ring.Keys()} }

// runEncryption keeps the keyring up to date and converts files until ctx ends.
func (m *Member) runEncryption(ctx context.Context) {
	m.Conversion = reencrypt.New(reencrypt.Config{
		MemberID: m.r.memberID, Ring: m.r.ring, FS: m.out.FS, Dirs: datadir.Of(path.Dir(m.r.memberDir), m.cfg.WALDir),
		Clock: m.out.Clock, Logger: m.out.Logger, Reclaim: m.reclaimOutdated, CheckRoot: m.Server.Callers().CheckRoot,
		Checkpoint: m.Server.TakeCheckpoint,
	})
	if m.r.ring == nil {
		return
	}
	m.out.Metrics.CollectEncryption(m.r.ring.Status().Source, func() observability.Encryption {
		s := m.r.ring.Status()
		return observability.Encryption{
			Enabled:        s.Encrypting,
			PlaintextBytes: m.Conversion.PlaintextBytes(),
			DataKeyAge:     s.Age,
			Rotation:       m.cfg.Encryption.Rotation,
			SourceUp:       s.Err == nil,
			SourceErrors:   s.Failures,
		}
	})
	m.background.Go(func() { m.r.ring.Run(ctx) })
	m.background.Go(func() { m.Conversion.Run(ctx) })
}

// untilStopped returns a context that ends when the member stops.
func (m *Member) untilStopped() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	m.background.Go(func() {
		<-m.stopping
		cancel()
	})
	return ctx
}

// reclaimOutdated triggers a rewrite of the segments whose data key is outdated, including the active segment.
func (m *Member) reclaimOutdated(ctx context.Context) error {
	// err is not a named result, because during shutdown the function below can still be running when we return.
	var err error
	if stopped := m.Server.OnApply(ctx, func() { err = m.Server.Log().LeaveOutdated() }); stopped != nil {
		return stopped
	}
	m.Server.Space.Reclaim()
	return err
}

// getenv returns a function that works like os.Getenv but looks names up in the given environment.
func getenv(environ []string) func(string) string {
	return func(name string) string {
		for _, v := range environ {
			if value, ok := strings.CutPrefix(v, name+"="); ok {
				return value
			}
		}
		return ""
	}
}
