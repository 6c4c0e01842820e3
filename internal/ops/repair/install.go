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

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/vfs"
	"keelson/internal/ops/scrub"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// files returns the file system for checkpoints and the job.
func (m *Manager) files() vfs.FS { return encryption.FS{FS: m.cfg.FS, Keys: m.cfg.Transfer.Keys} }

// receive stores the leader's snapshot next to the old files, and sets j.Received.
func (m *Manager) receive(ctx context.Context, j *job, h http.Header, body io.Reader) error {
	var msg raftpb.Message
	b, err := base64.StdEncoding.DecodeString(h.Get(headerSnapshot))
	if err := errors.Join(err, proto.Unmarshal(b, &msg)); err != nil {
		return err
	}
	// Remove the revision logs of interrupted attempts.
	if _, err := revlog.RemoveOthers(m.cfg.FS, m.cfg.Dirs.Member, j.Old...); err != nil {
		return err
	}
	in, err := transfer.Receive(ctx, m.cfg.Transfer, &msg, transfer.FormatRecords, body)
	if err != nil {
		return err
	}
	if err := errors.Join(in.Close(), in.Commit(in.Dir)); err != nil {
		return err
	}
	j.Received = path.Base(in.Dir)
	return nil
}

// install switches the member to the received snapshot, if there is one.
func (m *Manager) install() error {
	if m.job == nil || m.job.Received == "" {
		return nil
	}
	dir := path.Join(m.cfg.Dirs.Member, m.job.Received)
	ck, _, err := checkpoint.Load(m.files(), dir, m.cfg.Logger)
	switch {
	case errors.Is(err, checkpoint.ErrNone):
		err = nil
	case err == nil:
		if err = m.switchTo(ck); err == nil {
			err = m.cfg.FS.Remove(path.Join(dir, checkpoint.FileName(ck.Applied)))
		}
	}
	if err != nil {
		return fmt.Errorf(
			"finish the repair of this member: %w; no data was deleted, so fix the cause and start it again, or %s",
			err,
			byHand,
		)
	}
	// Sync even if the checkpoint was already gone, because an earlier process may have been killed here.
	// If the checkpoint reappeared after raft has run, install would replace a raft log that holds votes.
	if err := m.cfg.FS.SyncDir(dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// switchTo replaces the old files. It may be repeated until raft runs.
func (m *Manager) switchTo(ck *checkpoint.Checkpoint) error {
	j := m.job
	if !j.SetAside {
		if err := m.setAside(); err != nil {
			return err
		}
	}
	m.publishKept()
	if j.Kind == scrub.Identity {
		if err := m.createRaftLog(); err != nil {
			return err
		}
	}
	_, err := checkpoint.Write(m.files(), m.cfg.Dirs.Checkpoints, ck)
	return err
}

// createRaftLog creates an empty raft log with the member's new ID. The old raft log has been set
// aside, so any segment that is there now is an empty segment left by an interrupted attempt.
func (m *Manager) createRaftLog() error {
	leftovers, err := wal.Segments(m.cfg.FS, m.cfg.Dirs.WAL)
	if err != nil {
		return err
	}
	for _, segment := range leftovers {
		if err := m.cfg.FS.Remove(path.Join(m.cfg.Dirs.WAL, segment.Name)); err != nil {
			return err
		}
	}
	j := m.job
	metadata := wal.AppendFirstRevision(wal.AppendMetadata(nil, j.idAfter(), j.Cluster), j.FirstRevision)
	if metadata, err = wal.AppendOrigin(metadata, j.Origin); err != nil {
		return err
	}
	w, err := wal.Create(m.cfg.WAL, metadata)
	if err != nil {
		return err
	}
	return w.Close()
}
