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

// DefaultFirstBytes is the size of the first segment. Each segment is twice as large as the previous
// segment, up to SegmentBytes. A member with few writes thus uses little disk space, and a busy member
// reaches full-size segments after 62 MB.
const DefaultFirstBytes = DefaultSegmentBytes / 32

// slowSync is the duration from which a sync is logged as slow, as in etcd.
const slowSync = time.Second

// Options configures a log.
type Options struct {
	FS  vfs.FS
	Dir string
	// SegmentBytes is the largest size preallocated for a segment; 0 means DefaultSegmentBytes.
	SegmentBytes int64
	// FirstBytes is the smallest size preallocated for a segment; 0 means DefaultFirstBytes.
	FirstBytes int64
	// MaxFiles limits the number of segment files. The oldest released files are deleted while the
	// limit is exceeded. Zero keeps all files, like --max-wals=0.
	MaxFiles int
	// NoSync skips all syncs after Create: a power failure may lose acknowledged entries
	// (--unsafe-no-fsync).
	NoSync bool
	// Keys is used to encrypt entry data. If it is nil, the log is written in plaintext, as etcd does, and an
	// encrypted log cannot be opened.
	Keys   *encryption.Keys
	Logger *zap.Logger
	Clock  clock.Clock
	// OnWrite is called with the size and duration of each write, and OnSync with the duration
	// of each batch's sync. Both may be nil. Append calls them.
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

// nextBytes returns the size of the segment that follows a segment of the given size.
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
	// Mark, if not zero, identifies an applied entry. The log must hold that entry, unless
	// the log begins after it.
	Mark Mark
}

// Replay is what Open read.
type Replay struct {
	Metadata []byte
	// HardState is the last hard state stored, or nil if there is none. Its commit index
	// may be lower than the position that was passed to Open.
	HardState *raftpb.HardState
	// Entries begin after the position, without a gap. Each owns its bytes.
	Entries []*raftpb.Entry
	// Snapshots are the snapshot records that were read, oldest first.
	Snapshots []Snapshot
}

// Snapshot is a log record which says that the state up to Index is durable outside the log.
type Snapshot struct {
	Index     base.Index
	Term      base.Term
	ConfState *raftpb.ConfState // nil in the first record of a log
}
