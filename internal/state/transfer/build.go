package transfer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"path"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

// builder fills a new revision log in its own directory.
type builder struct {
	o    Options
	ctx  context.Context
	dir  string
	lock io.Closer
	log  *revlog.Log

	upTo     int64 // the highest allowed revision; 0 if unknown
	last     base.Revision
	records  int64
	bytes    int64
	checked  int64 // value of bytes at the last check of the free space
	settled  int64 // value of bytes at the last Writeback
	manifest revlog.Manifest
}

// begin creates the directory and an empty log in it.
func (b *builder) begin(index uint64) (err error) {
	if b.dir, b.lock, err = claim(&b.o, index); err != nil {
		return err
	}
	b.log, err = revlog.Create(b.o.logOptions(b.dir))
	return err
}

const (
	// checkEvery is how many bytes are received between checks of free space and context.
	checkEvery = 8 << 20
	// writebackEvery is how many bytes are received between calls to Writeback. The sender waits during
	// each call, so it never outpaces this disk, and the disk never has much to write at once.
	writebackEvery = revlog.WritebackBytes
)

// add checks and appends the next record. The store trusts its own log, so data from outside
// must be checked here.
func (b *builder) add(r *revlog.Record) error {
	if err := b.check(r); err != nil {
		return damaged("revision %v: %v", r.Rev, err)
	}
	if b.bytes-b.checked >= checkEvery || b.records == 0 {
		b.checked = b.bytes
		if err := b.checkLimits(b.bytes); err != nil {
			return err
		}
	}
	if _, err := b.log.Append(&r.Meta, r.KV); err != nil {
		return err
	}
	b.last = r.Rev
	b.records++
	b.bytes += int64(len(r.Key) + len(r.KV))
	if b.bytes-b.settled >= writebackEvery {
		b.settled = b.bytes
		return b.log.Writeback()
	}
	return nil
}

// A transfer leaves free space equal to 1/headroomShare of the bytes it has received, up to maxHeadroom.
// This is the size of the next segment that the new revision log will need. No more is
// necessary, because the logs in use have preallocated their own next segments.
const (
	headroomShare = 16
	maxHeadroom   = revlog.DefaultSegmentBytes
)

// checkLimits returns an error if the transfer was canceled or is about to fill the disk.
func (b *builder) checkLimits(received int64) error {
	if err := context.Cause(b.ctx); err != nil {
		return err
	}
	free, err := b.o.FS.FreeBytes(b.o.StateDir)
	if err != nil {
		return err
	}
	if headroom := min(received/headroomShare, maxHeadroom); free < headroom {
		return fmt.Errorf("only %d bytes are free in %s after receiving %d bytes, and %d must stay free: %w",
			free, b.o.StateDir, received, headroom, vfs.ErrNoSpace)
	}
	return nil
}

// check validates a record against its payload and the previous records.
func (b *builder) check(r *revlog.Record) error {
	switch {
	case !revlog.ValidRevision(r.Rev) || r.Rev.Main > maxRevision:
		return errors.New("the revision is out of range")
	case !b.last.Less(r.Rev):
		return fmt.Errorf("it follows %v", b.last)
	case b.upTo > 0 && r.Rev.Main > b.upTo:
		return fmt.Errorf("the snapshot ends at revision %d", b.upTo)
	case r.Rev.Less(r.Prev) || !r.Prev.IsZero() && !revlog.ValidRevision(r.Prev):
		return fmt.Errorf("it supersedes %v", r.Prev)
	}
	var kv wire.KeyValueView
	if err := kv.UnmarshalWire(r.KV); err != nil {
		return fmt.Errorf("the payload is not a valid KeyValue: %w", err)
	}
	if !bytes.Equal(kv.Key, r.Key) {
		return errors.New("the payload belongs to another key")
	}
	if r.Tombstone {
		return nil
	}
	if len(r.KV) == 0 { // etcdutl creates such records to raise the revision
		return nil
	}
	matches := kv.ModRevision == r.Rev.Main && kv.CreateRevision == r.Create && kv.Version == r.Version &&
		kv.Lease == r.Lease
	if !matches || r.Create < 1 || r.Create > r.Rev.Main || r.Version < 1 {
		return fmt.Errorf(
			"the payload says revision %d, created %d, version %d",
			kv.ModRevision,
			kv.CreateRevision,
			kv.Version,
		)
	}
	return nil
}

// finish makes the log durable and stores its manifest in the checkpoint.
func (b *builder) finish(ck *checkpoint.Checkpoint) error {
	if lock := b.lock; lock != nil {
		b.lock = nil
		if err := errors.Join(lock.Close(), b.o.FS.Remove(path.Join(b.dir, lockName))); err != nil {
			return err
		}
	}
	b.manifest = b.log.Capture()
	if err := b.log.SyncTo(b.manifest); err != nil {
		return err
	}
	ck.Log = b.manifest.AppendTo(nil)
	return context.Cause(b.ctx)
}

// abandon deletes everything after an error.
func (b *builder) abandon() error {
	if b.dir == "" {
		return nil
	}
	if b.log != nil {
		_ = b.log.Close() // this would only repeat the log's earlier error
	}
	if b.lock != nil {
		_ = b.lock.Close()
	}
	return b.o.FS.RemoveAll(b.dir)
}
