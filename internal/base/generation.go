package base

import (
	"fmt"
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
