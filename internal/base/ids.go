package base

import "strconv"

// Index is a position in the raft log. Index 0 precedes the first entry.
type Index uint64

// Term is a raft term; 0 means no term.
type Term uint64

// MemberID identifies a member; 0 means no member. It is computed from the peer URLs (see package
// membership) and never changes.
type MemberID uint64

// ClusterID identifies a cluster; 0 means no cluster.
type ClusterID uint64

// LeaseID identifies a lease; 0 means no lease. Clients may choose any other value, including a
// negative one.
type LeaseID int64

// String formats the ID like etcd: lower-case hex, not padded.
func (id MemberID) String() string { return strconv.FormatUint(uint64(id), 16) }

// String formats the ID like etcd: lower-case hex, not padded.
func (id ClusterID) String() string { return strconv.FormatUint(uint64(id), 16) }

// String formats the unsigned ID as lower-case hex, not padded.
func (id LeaseID) String() string { return strconv.FormatUint(uint64(id), 16) }
