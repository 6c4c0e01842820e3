package restore

import (
	"context"
	"errors"
	"path"

	"go.uber.org/zap"

	"keelson/internal/ops/backup"
)

// downloadDir is the directory below Dirs.Member that holds the files of a backup during a restore.
const downloadDir = "backup.tmp"

// FromBackup builds a member from the state at a restore point, without its history. Temporary files are kept below
// t.Dirs.Member. When it returns nil, they are gone, and all files and directories in t.Dirs are durable.
func FromBackup(ctx context.Context, t Target, r *backup.Repository, p backup.Point) error {
	s, err := r.Open(ctx, p, t.FS, path.Join(t.Dirs.Member, downloadDir))
	if err != nil {
		return err
	}
	for _, damage := range s.Skipped {
		t.Logger.Warn("a backup file is damaged; the same state was rebuilt from other files", zap.Error(damage))
	}
	next, err := r.UsersChangeAfter(ctx, s)
	if next != nil {
		t.Logger.Warn("users, roles or authentication changed right after the restore point; check them in the "+
			"restored cluster", zap.Stringer("point", p), zap.Stringer("changed-before", next.To.Time))
	}
	if err == nil {
		err = FromState(ctx, t, s)
	}
	if err := errors.Join(err, s.Close()); err != nil {
		return err
	}
	return t.FS.SyncDir(t.Dirs.Member)
}

// FromState is like FromBackup for a state that the caller has opened, and will close.
func FromState(ctx context.Context, t Target, s *backup.State) error {
	if err := s.Compact(ctx, s.Point.Revision); err != nil {
		return err
	}
	return t.buildAfter(ctx, &s.Content, s.Point.Revision)
}
