package lostquorum

import (
	"strconv"

	"keelson/internal/base"
	"keelson/internal/state/membership"
)

// ReportVersion is the version of the format of reports and plans.
const ReportVersion = 1

// Report describes what a member has on its disk. It has no keys and no values.
type Report struct {
	Version int                 `json:"version"`
	Member  string              `json:"member"` // ID in hexadecimal, like Cluster and Voters
	Name    string              `json:"name"`
	Cluster string              `json:"cluster"` // empty if the ID was lost with the raft log
	Members []membership.Member `json:"members"` // at the end of the raft log
	// Lineage is the member's generation, and Origin is the digest of the state that it was restored from.
	// FirstRevision is the revision at which its raft log began. Each is zero if it is unknown.
	Lineage       base.Lineage `json:"lineage,omitzero"`
	Origin        string       `json:"origin,omitempty"`
	FirstRevision int64        `json:"first_revision,omitempty"`
	// Voters lists the configuration of the last checkpoint, followed by all later configurations in order.
	Voters []Voters `json:"voters"`

	// Term and Index identify the last entry that the member has. Revision is the revision after
	// this entry is applied.
	Term     base.Term  `json:"term"`
	Index    base.Index `json:"index"`
	Revision int64      `json:"revision"`
	// Committed is the index of the last entry that this member knows to be committed.
	Committed         base.Index `json:"committed"`
	CommittedRevision int64      `json:"committed_revision"`
	Hashes            []Hash     `json:"hashes"`

	// Data is Whole, Rebuilt or Damaged. Log is true if the raft log is intact. Otherwise the member
	// may have lost entries that it acknowledged.
	Data    string `json:"data"`
	Log     bool   `json:"raft_log_whole"`
	Damage  string `json:"damage,omitempty"`
	Removed bool   `json:"removed,omitempty"` // the member's own raft log shows its removal from the cluster

	// LogMissing means that there is no raft log at all, so the data comes from the last checkpoint.
	LogMissing bool `json:"raft_log_missing,omitempty"`
	// WALDir is the --wal-dir that the report was made with. It is empty if the log is in the data directory.
	WALDir string `json:"wal_dir,omitempty"`

	joined *base.Lineage // base.Origin.Joined, while the report is being made
}

func (r *Report) id() base.MemberID {
	id, _ := strconv.ParseUint(r.Member, 16, 64) // the Make function has already validated the ID
	return base.MemberID(id)
}

// Generation describes the member's generation for an operator.
func (r *Report) Generation() string {
	if r.Lineage.ID == 0 {
		return "unknown"
	}
	return r.Lineage.ID.String()
}

// conflicts reports whether two members are known to have different histories.
func (r *Report) conflicts(other *Report) bool {
	return r.Lineage.Conflicts(other.Lineage) ||
		r.Origin != "" && other.Origin != "" && r.Origin != other.Origin ||
		r.FirstRevision != 0 && other.FirstRevision != 0 && r.FirstRevision != other.FirstRevision
}

// Voters is a cluster configuration that took effect at the raft log index in its Since field.
type Voters struct {
	Since base.Index `json:"since"`
	IDs   []string   `json:"ids"`
}

// Values of Report.Data.
const (
	Whole = "whole"
	// Rebuilt means that the member cannot start, but its data was rebuilt from an older checkpoint or from the raft
	// log alone.
	Rebuilt = "rebuilt"
	Damaged = "damaged" // the data cannot be used
)

// Hash is the HashKV of a revision, with the compaction that it depends on.
type Hash struct {
	Revision        int64  `json:"revision"`
	CompactRevision int64  `json:"compact_revision"`
	Hash            uint32 `json:"hash"`
}

// hashedRevisions returns the revisions whose hashes are reported: the last revision and some round
// numbers before it, so that members whose last revisions differ slightly still have some in common.
func hashedRevisions(last, compacted int64) (all []int64) {
	for step := int64(10_000); step >= 1; step /= 10 {
		if rev := last - last%step; rev >= max(1, compacted) && (len(all) == 0 || all[len(all)-1] < rev) {
			all = append(all, rev)
		}
	}
	return all
}
