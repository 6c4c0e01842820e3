package wal

import (
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// DefaultSegmentBytes is etcd's segment size.
const DefaultSegmentBytes = 64_000_000

// DefaultFirstBytes is the size of the first segment. Each one is twice as large
// as the one before, up to SegmentBytes: a member with few writes takes little
// disk, and a busy one has large segments after 62 MB.
const DefaultFirstBytes = DefaultSegmentBytes / 32

// slowSync is the duration from which a sync is logged as slow, as in etcd.
const slowSync = time.Second

// Options configures a log.
type Options struct {
	FS  vfs.FS
	Dir string
	// SegmentBytes is the largest size preallocated for a segment; 0 is DefaultSegmentBytes.
	SegmentBytes int64
	// FirstBytes is the smallest; 0 is DefaultFirstBytes.
	FirstBytes int64
	// MaxFiles bounds the number of segment files: the oldest released ones are
	// deleted while there are more. 0 keeps all, like --max-wals=0.
	MaxFiles int
	// NoSync skips all syncs after Create: a power failure may lose acknowledged entries
	// (--unsafe-no-fsync).
	NoSync bool
	// Keys encrypts the data of entries. nil writes plaintext, as etcd does, and opens no encrypted
	// log.
	Keys   *encryption.Keys
	Logger *zap.Logger
	Clock  clock.Clock
	// OnWrite observes bytes and duration of each write, OnSync the duration
	// of each sync of a batch. Both may be nil. Append calls them.
	OnWrite func(bytes int, d time.Duration)
	OnSync  func(d time.Duration)
}

func (o Options) withDefaults() Options {
	if o.SegmentBytes == 0 {
		o.SegmentBytes = DefaultSegmentBytes
	}
	if o.FirstBytes == 0 {
		o.FirstBytes = DefaultFirstBytes
	}
	o.FirstBytes = min(o.FirstBytes, o.SegmentBytes)
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	if o.Clock == nil {
		o.Clock = clock.Real{}
	}
	return o
}

// freeShare limits a segment to 1/freeShare of the free disk space, so that
// the log does not fill a small volume.
const freeShare = 8

// nextBytes is the size of the segment after one of the given size.
func (o *Options) nextBytes(size int64) int64 {
	next := min(2*size, o.SegmentBytes)
	if free, err := o.FS.FreeBytes(o.Dir); err == nil {
		next = min(next, free/freeShare)
	}
	return max(next, o.FirstBytes)
}

// Position is where a state on disk ends: it contains every entry up to and
// including Index.
type Position struct {
	Index base.Index
	Term  base.Term
	// ConfState is the membership at Index. Open needs it only for the snapshot
	// record of a state that replaces the log.
	ConfState *raftpb.ConfState
	// Followed means that the state was made by applying this log, so the log
	// must hold Index. Otherwise a state newer than the log came from a leader
	// and replaces the log.
	Followed bool
	// Mark, if not zero, is of an applied entry: the log must hold it, unless
	// the log begins after it.
	Mark Mark
}

// Replay is what Open read.
type Replay struct {
	Metadata []byte
	// HardState is the last one stored, nil if there is none. Its commit index
	// may be lower than the position opened from.
	HardState *raftpb.HardState
	// Entries begin after the position, without a gap. Each owns its bytes.
	Entries []*raftpb.Entry
	// Snapshots are the snapshot records that were read, oldest first.
	Snapshots []Snapshot
}

// Snapshot is a record: the state up to Index is durable outside the log.
type Snapshot struct {
	Index     base.Index
	Term      base.Term
	ConfState *raftpb.ConfState // nil in the first record of a log
}
