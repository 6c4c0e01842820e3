package repair

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"path"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/encryption"
	"keelson/internal/keyring"
	"keelson/internal/mvcc"
	"keelson/internal/revlog"
	"keelson/internal/scrub"
	"keelson/internal/snap"
	"keelson/internal/transfer"
	"keelson/internal/vfs"
	"keelson/internal/wal"
)

const (
	// KeptPrefix begins the name of the directory with the replaced files.
	KeptPrefix = "member.damaged-"
	// keptFreeBytes must be free for it to stay: some segments of both logs.
	keptFreeBytes = 1 << 30
)

// files returns the file system for checkpoints.
func (m *Manager) files() vfs.FS { return encryption.FS{FS: m.FS, Keys: m.Transfer.Keys} }

// receive does step 5, and sets j.Received.
func (m *Manager) receive(ctx context.Context, j *job, h http.Header, body io.Reader) error {
	var msg raftpb.Message
	b, err := base64.StdEncoding.DecodeString(h.Get(headerSnapshot))
	if err := errors.Join(err, proto.Unmarshal(b, &msg)); err != nil {
		return err
	}
	// Those of attempts that were cut off.
	if _, err := revlog.RemoveOthers(m.FS, m.Dirs.Member, j.Old...); err != nil {
		return err
	}
	in, err := transfer.Receive(ctx, m.Transfer, &msg, transfer.FormatRecords, body)
	if err != nil {
		return err
	}
	if err := errors.Join(in.Close(), in.Commit(in.Dir)); err != nil {
		return err
	}
	j.Received = path.Base(in.Dir)
	return nil
}

// install does step 7 if it is due.
func (m *Manager) install() error {
	if m.job == nil || m.job.Received == "" {
		return nil
	}
	dir := path.Join(m.Dirs.Member, m.job.Received)
	ck, _, err := snap.Load(m.files(), dir, m.Logger)
	switch {
	case errors.Is(err, snap.ErrNone):
		err = nil
	case err == nil:
		if err = m.switchTo(ck); err == nil {
			err = m.FS.Remove(path.Join(dir, snap.FileName(ck.Applied)))
		}
	}
	if err != nil {
		return fmt.Errorf("finish the repair of this member: %w; start it again, or %s", err, byHand)
	}
	// Also after a process that was killed here. If the checkpoint came back after raft has run, step
	// 7 would replace a raft log with votes.
	if err := m.FS.SyncDir(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// switchTo replaces the old files. It may be repeated until raft runs.
func (m *Manager) switchTo(ck *snap.Checkpoint) error {
	j := m.job
	kept := path.Join(m.Dirs.Data, KeptPrefix+j.Damage.Time.UTC().Format("20060102T150405Z"))
	if err := m.moveAway(m.Dirs.Checkpoints, path.Join(kept, "snap"), func(name string) bool {
		return strings.Contains(name, ".ckpt") || name == mvcc.IndexFileName || name == wal.MarkName && j.Kind == scrub.Identity
	}); err != nil {
		return err
	}
	if err := m.moveAway(m.Dirs.Member, kept, func(name string) bool { return revlog.IsDirName(name) && name != j.Received }); err != nil {
		return err
	}
	if j.Kind == scrub.Identity {
		if err := m.moveAway(m.Dirs.WAL, path.Join(kept, "wal"), func(name string) bool { return strings.Contains(name, ".wal") }); err != nil {
			return err
		}
	}
	if err := m.keep(kept); err != nil {
		return err
	}
	if j.Kind == scrub.Identity {
		w, err := wal.Create(m.WAL, wal.AppendFirstRevision(wal.AppendMetadata(nil, j.idAfter(), j.Cluster), j.FirstRevision))
		if err != nil {
			return err
		}
		if err := w.Close(); err != nil {
			return err
		}
	}
	_, err := snap.Write(m.files(), m.Dirs.Checkpoints, ck)
	return err
}

// isCrossDevice reports whether a rename failed because its target is on another file system.
func isCrossDevice(err error) bool {
	const notSameDevice = syscall.Errno(17) // ERROR_NOT_SAME_DEVICE
	return errors.Is(err, syscall.EXDEV) || runtime.GOOS == "windows" && errors.Is(err, notSameDevice)
}

// moveAway moves the matching names to another directory. It deletes them if that is on another file
// system or has no room. from itself stays: it may be a mount point.
func (m *Manager) moveAway(from, to string, match func(name string) bool) error {
	names, err := m.FS.List(from)
	if err != nil {
		return err
	}
	noDir := errors.Join(m.FS.MkdirAll(to), m.FS.SyncDir(path.Dir(to)), m.FS.SyncDir(m.Dirs.Data))
	if noDir != nil && !errors.Is(noDir, vfs.ErrNoSpace) {
		return noDir
	}
	for _, name := range names {
		if !match(name) {
			continue
		}
		old, kept := path.Join(from, name), path.Join(to, name)
		if _, err := m.FS.Stat(kept); err != nil { // otherwise old is from an attempt that was cut off
			if err = m.FS.Rename(old, kept); err == nil {
				continue
			}
			if err = errors.Join(noDir, err); !isCrossDevice(err) && !errors.Is(err, vfs.ErrNoSpace) {
				return err
			}
			m.Logger.Warn("a replaced file cannot be kept", zap.String("file", old), zap.Error(err))
		}
		if err := m.FS.RemoveAll(old); err != nil {
			return err
		}
	}
	if noDir == nil {
		if err := m.FS.SyncDir(to); err != nil {
			return err
		}
	}
	return m.FS.SyncDir(from)
}

// keep adds the data keys to the replaced files, or deletes these if there is no room.
func (m *Manager) keep(kept string) error {
	ring, err := vfs.ReadFile(m.FS, path.Join(m.Dirs.Member, keyring.FileName), maxJSONBytes)
	switch free, unknown := m.FS.FreeBytes(m.Dirs.Data); {
	case unknown == nil && free < keptFreeBytes:
		err = vfs.ErrNoSpace
	case errors.Is(err, fs.ErrNotExist): // not encrypted
		err = nil
	case err == nil:
		err = errors.Join(m.FS.MkdirAll(kept), vfs.WriteFile(m.FS, path.Join(kept, keyring.FileName), ring), m.FS.SyncDir(kept))
	}
	if errors.Is(err, vfs.ErrNoSpace) {
		m.Logger.Warn("the replaced files are not kept", zap.Error(err))
		return m.dropKept()
	}
	if err != nil {
		return err
	}
	m.Logger.Warn("the replaced files are kept; remove them when you do not need them", zap.String("directory", kept))
	return nil
}

// keptDirs returns the directories with replaced files.
func (m *Manager) keptDirs() []string {
	names, _ := m.FS.List(m.Dirs.Data) // then they stay
	return slices.DeleteFunc(names, func(n string) bool { return !strings.HasPrefix(n, KeptPrefix) })
}

// dropKept deletes the replaced files.
func (m *Manager) dropKept() (err error) {
	for _, name := range m.keptDirs() {
		err = errors.Join(err, m.FS.RemoveAll(path.Join(m.Dirs.Data, name)))
	}
	return err
}

// dropPlaintext deletes replaced files from the time before the member was encrypted.
func (m *Manager) dropPlaintext() {
	if m.Transfer.Keys == nil {
		return
	}
	for _, name := range m.keptDirs() {
		dir := path.Join(m.Dirs.Data, name)
		if _, err := m.FS.Stat(path.Join(dir, keyring.FileName)); errors.Is(err, fs.ErrNotExist) {
			m.Logger.Warn("removing replaced files that are not encrypted", zap.String("directory", dir), zap.Error(m.FS.RemoveAll(dir)))
		}
	}
}
