package revlog

import (
	"fmt"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/encryption"
)

// Defaults and limits of Options.
const (
	// DefaultSegmentBytes is the largest size of a segment. A store of 100 GB has
	// fewer than 2000 files, and rewriting one takes less than a second.
	DefaultSegmentBytes = 64 << 20
	// DefaultFirstBytes is the size of the segments of a small log.
	DefaultFirstBytes = DefaultSegmentBytes / 32
	// DefaultTailBytes is large enough to make the cost of write calls small, and
	// small enough that buffers referenced by old views take little memory.
	DefaultTailBytes = 1 << 20
	// MaxSegmentBytes keeps the offsets in a segment below 2^32, even with an additional
	// record of MaxRecordBytes and after the segment is rewritten in encrypted form.
	MaxSegmentBytes = 256 << 20
	// MaxRecordBytes bounds key and payload of one record together.
	MaxRecordBytes = 1 << 30
)

// Options configures a Log. FS and Dir are required.
type Options struct {
	FS  vfs.FS
	Dir string // holds nothing but the files of this log

	// SegmentBytes is the maximum size of a segment, unless a single record is larger. Zero means
	// DefaultSegmentBytes.
	SegmentBytes int64
	FirstBytes   int64 // minimum size of a segment; 0 means DefaultFirstBytes
	TailBytes    int   // size of the heap buffer for the newest records; 0 means DefaultTailBytes

	// Older lists the manifests of the other checkpoints on disk. Open deletes every segment that is named
	// neither by these manifests nor by the manifest being opened, because on a full disk the space of old
	// spares is needed to replay the raft log. If Older is nil, Open leaves the deletion to Retain.
	Older []Manifest

	// Keys is used to encrypt new segments; if it is nil, they are plaintext. When Keys.Set makes the active
	// segment's key outdated, the next record goes to a new segment. If there are no new records, Rotate
	// switches segments instead. Reclaim rewrites outdated sealed segments.
	Keys *encryption.Keys

	// Repair fetches another copy of a record that is damaged on disk. It may block. sum is the
	// checksum stored on disk for the unencrypted record, or 0 if it is unknown. If no other copy
	// matches sum, the checksum itself is damaged. If Repair is nil, reading a damaged record fails.
	Repair func(rev base.Revision, sum uint32, damage *CorruptError) (Record, error)

	Logger *zap.Logger // nil logs nothing
	Clock  clock.Clock // nil is clock.Real

	// NoSync skips the syncs of segments (--unsafe-no-fsync).
	NoSync bool
	// Inline does the housekeeper's work inside the calls that cause it, so that
	// simulations are deterministic.
	Inline bool
}

func (o Options) withDefaults() (Options, error) {
	if o.FS == nil || o.Dir == "" {
		return o, fmt.Errorf("revlog: options need FS and Dir")
	}
	if o.SegmentBytes == 0 {
		o.SegmentBytes = DefaultSegmentBytes
	}
	if o.FirstBytes == 0 {
		o.FirstBytes = DefaultFirstBytes
	}
	o.FirstBytes = min(o.FirstBytes, o.SegmentBytes)
	if o.TailBytes == 0 {
		o.TailBytes = DefaultTailBytes
	}
	if o.FirstBytes < headerBytes || o.SegmentBytes > MaxSegmentBytes || o.TailBytes < 0 || o.TailBytes > MaxSegmentBytes {
		return o, fmt.Errorf(
			"revlog: segments of %d bytes and tails of %d bytes are out of bounds",
			o.SegmentBytes,
			o.TailBytes,
		)
	}
	if o.Logger == nil {
		o.Logger = zap.NewNop()
	}
	if o.Clock == nil {
		o.Clock = clock.Real{}
	}
	return o, nil
}
