package checkpoint

import (
	"bytes"
	"fmt"

	"keelson/internal/base"
)

// NeverCompacted is the CompactRev of a store that has never been compacted.
const NeverCompacted = -1

// Checkpoint is the state of a member at one applied index, without the values, which are in
// the revision log.
type Checkpoint struct {
	Applied     base.Index // the last entry that it includes
	AppliedTerm base.Term  // the term of that entry

	Revision         int64 // the store's revision
	CompactRev       int64 // the last finished compaction, or NeverCompacted
	ScheduledCompact int64 // the last accepted compaction; unfinished if it differs from CompactRev

	ConfState []byte // marshaled raftpb.ConfState at Applied
	Log       []byte // manifest of the revision log, opaque here

	// Sections are the small stores, each encoded by its package. Names are unique and in their
	// original order. A reader ignores unknown names.
	Sections []Section
}

// Section is a named part of a checkpoint.
type Section struct {
	Name string // 1 to 255 bytes
	Data []byte
}

// Section returns the data of a section. ok is false if there is none.
func (c *Checkpoint) Section(name string) (data []byte, ok bool) {
	for i := range c.Sections {
		if c.Sections[i].Name == name {
			return c.Sections[i].Data, true
		}
	}
	return nil, false
}

// Equal reports whether two checkpoints have the same content.
func (c *Checkpoint) Equal(o *Checkpoint) bool {
	if c.fixed() != o.fixed() || len(c.Sections) != len(o.Sections) ||
		!bytes.Equal(c.ConfState, o.ConfState) || !bytes.Equal(c.Log, o.Log) {
		return false
	}
	for i, s := range c.Sections {
		if s.Name != o.Sections[i].Name || !bytes.Equal(s.Data, o.Sections[i].Data) {
			return false
		}
	}
	return true
}

// fixed returns the numbers in their order on disk.
func (c *Checkpoint) fixed() [stateFields]uint64 {
	return [stateFields]uint64{
		uint64(c.Applied), uint64(c.AppliedTerm),
		uint64(c.Revision), uint64(c.CompactRev), uint64(c.ScheduledCompact),
	}
}

// CorruptError means that a checkpoint is damaged.
type CorruptError struct {
	File   string // empty if the bytes are not from a file
	Offset int64  // offset of the damaged part
	Reason string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("checkpoint %s is damaged at byte %d: %s", e.File, e.Offset, e.Reason)
}

// VersionError means that a newer release wrote the checkpoint. The caller must not fall back to an
// older checkpoint, because every change since then would be lost silently.
type VersionError struct {
	File    string
	Version uint32
	Flags   uint32
}

func (e *VersionError) Error() string {
	return fmt.Sprintf("checkpoint %s has format version %d and flags %#x, this release reads version %d "+
		"without flags: start the release that wrote it", e.File, e.Version, e.Flags, formatVersion)
}
