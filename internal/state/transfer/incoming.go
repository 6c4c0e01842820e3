package transfer

import (
	"errors"

	"keelson/internal/base/vfs"
	"keelson/internal/state"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

// Incoming is a received snapshot that is durable but not in use yet. It is not safe for concurrent
// use. There are two ways to finish with it:
//
//   - Call Open and then Commit, after which the caller owns the log and the store. If Commit fails, call Close.
//   - Call Discard.
type Incoming struct {
	// Checkpoint is ready to be written. Commit writes it, which makes this snapshot the member's state.
	Checkpoint *checkpoint.Checkpoint
	// Dir is the log's directory, and Manifest describes the log's content. Log is open, and the caller
	// acts as its applier.
	Dir      string
	Manifest revlog.Manifest
	Log      *revlog.Log
	// Digest identifies the imported data and its revision. Only an Import that replaces the members sets it.
	Digest string

	fs        vfs.FS
	files     vfs.FS // the same file system, with encryption
	store     *mvcc.Store
	committed bool
}

// Open builds the index and returns the store. This takes one or two seconds per million
// records, and about 200 bytes of memory per record. Call it in the background, before raft
// receives the snapshot, so that installing the store takes only a call to mvcc.Store.Replace.
// Calling Open again returns the same store.
func (in *Incoming) Open(cfg mvcc.Config) (*mvcc.Store, error) {
	if in.store != nil {
		return in.store, nil
	}
	cfg.Log = in.Log
	var err error
	in.store, err = mvcc.Open(cfg, in.Position())
	return in.store, err
}

// Position returns the position of the store.
func (in *Incoming) Position() mvcc.Position {
	hashes, _ := in.Checkpoint.Section(state.SectionHashes)
	return mvcc.Position{
		Revision: in.Checkpoint.Revision, CompactRev: in.Checkpoint.CompactRev,
		Scheduled: in.Checkpoint.ScheduledCompact, HashCache: hashes,
	}
}

// Commit writes the checkpoint. Once the file has been renamed into place, a restart finds the new state.
// After Commit returns, the older checkpoints and their files can be deleted. They are useless, because the
// raft log between them and the new state was never on this member.
//
// vfs.ErrNoSpace means that nothing has changed, and the caller may retry. After any other
// error, the checkpoint may or may not be on disk.
func (in *Incoming) Commit(snapDir string) error {
	_, err := checkpoint.Write(in.files, snapDir, in.Checkpoint)
	in.committed = !errors.Is(err, vfs.ErrNoSpace)
	return err
}

// Discard deletes a snapshot that was not committed. If it fails, the next startup deletes whatever
// is left.
func (in *Incoming) Discard() error {
	if in.committed {
		return errors.New("transfer: cannot discard a committed snapshot")
	}
	return errors.Join(in.Close(), in.fs.RemoveAll(in.Dir))
}

// Close closes the log and the store. It keeps the files, because the next startup may need them.
func (in *Incoming) Close() error {
	if in.store != nil {
		in.store.Close()
		in.store = nil
	}
	return in.Log.Close()
}
