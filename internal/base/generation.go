package base

import (
	"fmt"
	"slices"
	"strconv"
	"time"
)

// GenerationID identifies a generation; 0 means that the generation is unknown. IDs are random, because the
// cluster ID follows from the flags and therefore survives a wipe or a rollback.
type GenerationID uint64

// String formats the ID as 16 lower-case hex digits.
func (id GenerationID) String() string { return fmt.Sprintf("%016x", uint64(id)) }

// ParseGenerationID parses the result of GenerationID.String.
func ParseGenerationID(s string) (GenerationID, error) {
	n, err := strconv.ParseUint(s, 16, 64)
	if err != nil || GenerationID(n).String() != s {
		return 0, fmt.Errorf("%q is not a generation ID, which has 16 hex digits", s)
	}
	return GenerationID(n), nil
}

// MarshalText implements encoding.TextMarshaler.
func (id GenerationID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (id *GenerationID) UnmarshalText(text []byte) error {
	parsed, err := ParseGenerationID(string(text))
	*id = parsed
	return err
}

// GenerationReason says why a generation began. The values are stored in files and must not change.
type GenerationReason string

// The reasons for which a generation begins.
const (
	ReasonBootstrap       GenerationReason = "bootstrap"
	ReasonMigration       GenerationReason = "migration" // the state came from etcd
	ReasonSnapshotRestore GenerationReason = "snapshot restore"
	ReasonBackupRestore   GenerationReason = "backup restore"
	ReasonRecover         GenerationReason = "recover"
	ReasonForceNewCluster GenerationReason = "force-new-cluster"
	// ReasonFork means that the backups showed changes that the cluster never made, because its data
	// directories were copied or rolled back.
	ReasonFork GenerationReason = "fork"
)

// Generation describes one unbroken line of revisions. Within a generation, a revision always means the same
// data. See docs/internals/adr/0009-generations.md.
type Generation struct {
	ID     GenerationID     `json:"id"`
	Began  time.Time        `json:"began"` // for people and for choosing start revisions, never for identity
	Reason GenerationReason `json:"reason"`
	// Parent is the generation whose data this generation started with, and BranchRevision is the revision
	// of that data in the parent. Each is 0 if it is unknown.
	Parent         GenerationID `json:"parent,omitzero"`
	BranchRevision int64        `json:"branch_revision,omitzero"`
}

// Lineage is a generation together with the generations from which it forked.
type Lineage struct {
	Generation
	// Forked lists the IDs that the running cluster had before its most recent forks, newest first. A member
	// that has not applied those forks yet still has one of these IDs, and must be able to catch up.
	Forked []GenerationID `json:"forked,omitempty"`
}

// MaxForked limits Lineage.Forked. A member that has missed more forks must be added to the cluster again.
const MaxForked = 16

// Has reports whether id is the known ID of the generation, or one from which the generation forked.
func (l Lineage) Has(id GenerationID) bool {
	return id != 0 && (id == l.ID || slices.Contains(l.Forked, id))
}

// Unrelated reports whether members with the two lineages must be kept apart. Two forks of one generation are
// related, because a member that missed the first fork may have proposed the second.
func (l Lineage) Unrelated(other Lineage) bool {
	return l.Conflicts(other) && !slices.ContainsFunc(l.Forked, other.Has)
}

// Conflicts reports whether neither lineage continues the other. An unknown generation conflicts with nothing.
func (l Lineage) Conflicts(other Lineage) bool {
	if l.ID == 0 || other.ID == 0 || l.ID == other.ID {
		return false
	}
	return !slices.Contains(l.Forked, other.ID) && !slices.Contains(other.Forked, l.ID)
}

// Origin describes how a member's raft log began. It is the zero value if the log was created by etcd.
type Origin struct {
	// Reason, Parent and BranchRevision describe the generation that the member proposes. Reason is empty if
	// the member did not take part in starting one.
	Reason         GenerationReason `json:"reason,omitempty"`
	Parent         GenerationID     `json:"parent,omitzero"`
	BranchRevision int64            `json:"branch_revision,omitzero"`
	// Digest identifies the restored state and its starting revision. It is empty unless the member was restored.
	Digest string `json:"digest,omitempty"`
	// Joined is set if the member joined a running cluster. It holds what the other members reported at that
	// time, so its ID is 0 if none of them knew the generation.
	Joined *Lineage `json:"joined,omitempty"`
}
