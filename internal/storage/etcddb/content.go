package etcddb

import (
	"encoding/json"

	"keelson/internal/base"
)

// Content is the state of a member at one applied index.
type Content struct {
	Applied     base.Index
	AppliedTerm base.Term
	// ConfState is raft's configuration as JSON, see the function ConfState.
	ConfState []byte
	// CompactRev is the last finished compaction, or negative if there was none. ScheduledRev is
	// the last accepted compaction. If it is above CompactRev, that compaction is unfinished and some
	// of the records it discards are still present. Otherwise ScheduledRev is meaningless.
	CompactRev     int64
	ScheduledRev   int64
	StorageVersion string
	ClusterVersion string // empty if not decided yet
	Downgrade      []byte // JSON; nil if there has never been a downgrade

	Members []Member
	Removed []base.MemberID
	Leases  []Lease
	Alarms  []Alarm
	Auth    []AuthEntry
	// Records calls yield for every record in revision order until yield returns false. The
	// bytes are valid until yield returns. Every call must yield the same records, because one call
	// plans the file and the next call writes it.
	Records func(yield func(rev base.Revision, tombstone bool, payload []byte) bool) error
}

// Member is a member and its JSON form.
type Member struct {
	ID   base.MemberID
	JSON []byte
}

// Lease is a lease; TTL and Remaining are seconds.
type Lease struct {
	ID             base.LeaseID
	TTL, Remaining int64
}

// Alarm is an active alarm. Kind is etcdserverpb.AlarmType.
type Alarm struct {
	Member base.MemberID
	Kind   int32
}

// AuthEntry is an entry of one of the buckets in AuthBuckets.
type AuthEntry struct {
	Bucket     string
	Key, Value []byte
}

// AuthBuckets returns the names of the buckets of the auth store.
func AuthBuckets() []string { return []string{"auth", "authUsers", "authRoles"} }

// AuthEnabled reports whether authentication is enabled.
func (c *Content) AuthEnabled() bool {
	for _, e := range c.Auth {
		if e.Bucket == "auth" && string(e.Key) == "authEnabled" {
			return string(e.Value) == "\x01"
		}
	}
	return false
}

// ConfState encodes raft's configuration like etcd.
func ConfState(voters, learners []uint64) ([]byte, error) {
	return json.Marshal(struct {
		Voters    []uint64 `json:"voters,omitempty"`
		Learners  []uint64 `json:"learners,omitempty"`
		AutoLeave bool     `json:"auto_leave"`
	}{voters, learners, false})
}
