package peerapi

import (
	"context"

	"keelson/internal/base"
	"keelson/internal/state/membership"
	"keelson/internal/storage/revlog"
)

// Local is the handler's interface to the local member. Its methods are called concurrently and may block. They
// must enforce their own time limits, because ctx ends only when the client disconnects. The handler does not
// modify the results.
type Local interface {
	ClusterID() base.ClusterID
	// Context returns a context that ends when the member stops.
	Context() context.Context
	// Members returns the known members by ascending ID.
	Members() []membership.Member
	// Versions returns the versions of the server, the cluster and the storage. The last two are
	// empty until known.
	Versions() (server, cluster, storage string)
	// PromoteMember makes a learner a voter, forwarding the request to the leader if necessary. The token
	// argument is the client's auth token, or empty if there is none. errs.ErrMemberNotFound,
	// ErrMemberNotLearner and ErrLearnerNotReady are passed to the other member.
	PromoteMember(ctx context.Context, id uint64, token string) ([]membership.Member, error)
	// HashKV hashes the key space at rev, or at the current revision if rev is 0. errs.ErrCompacted and
	// ErrFutureRev are passed to the other member.
	HashKV(ctx context.Context, rev int64) (HashKVReply, error)
	// RenewLeaseHere renews a lease if this member leads. It never asks another member.
	// errs.ErrLeaseNotFound, ErrNotPrimaryLessor and ErrTimeoutWaitAppliedIndex (this member is more than a
	// second behind) are passed to the other member.
	RenewLeaseHere(ctx context.Context, id base.LeaseID) (ttl int64, err error)
	// RenewLeasesHere renews up to MaxRenewals leases if this member leads. It returns a result for
	// each: the TTL in seconds, RenewalNotFound or RenewalPending.
	RenewLeasesHere(ctx context.Context, ids []base.LeaseID) (ttls []int64, err error)
	// LeaseTimeToLiveHere returns the remaining time of a lease, with the same errors as RenewLeaseHere.
	LeaseTimeToLiveHere(ctx context.Context, id base.LeaseID, keys bool) (LeaseTTLReply, error)
	// Record returns the record of a revision as revlog.AppendRecord encodes it. It does not ask
	// another member.
	Record(rev base.Revision) ([]byte, error)
	// Digests returns the latest digests.
	Digests(ctx context.Context) (DigestReply, error)
	// DowngradeEnabled reports whether a downgrade is in progress, using a linearizable read.
	DowngradeEnabled(ctx context.Context) (bool, error)
}

// HashKVReply is the hash of the key space of one member.
type HashKVReply struct {
	// Revision is the member's current revision.
	Revision int64
	// Hash is comparable between members that have the same CompactRevision and HashRevision.
	Hash uint32
	// CompactRevision is -1 if the store was never compacted.
	CompactRevision int64
	// HashRevision is the hashed revision.
	HashRevision int64
}

// DigestReply holds one member's digests. A digest is a checksum of all changes up to a raft log entry.
type DigestReply struct {
	// Known is false while the member has not agreed with the others on where digests begin.
	Known  bool     `json:"known"`
	Points []Digest `json:"points"` // in any order
	// Outvoted is set while the member has withdrawn because a majority has another digest.
	Outvoted bool `json:"outvoted,omitempty"`
	// Copied is set if the member got its data or its digest from another member and has not matched
	// all members since. In that case its vote counts only against the members that it has matched, which
	// are listed in Agreed.
	Copied bool            `json:"copied,omitempty"`
	Agreed []base.MemberID `json:"agreed,omitempty"`
	// Disputed lists the members whose keys this member has found to differ from its own.
	Disputed []base.MemberID `json:"disputed,omitempty"`
}

// Digest is the digest after the entry at Index.
type Digest struct {
	Index base.Index `json:"index"`
	Sum   uint64     `json:"sum"`
	// Since is the index of the entry after which Sum was 0. Two digests are comparable only if their Since
	// fields are equal.
	Since base.Index `json:"since,omitempty"`
}

// LeaseTTLReply is the state of a lease. Times are in seconds.
type LeaseTTLReply struct {
	ID         base.LeaseID
	TTL        int64 // remaining
	GrantedTTL int64
	Keys       [][]byte // if requested
}

// Versions is the response to GET /version.
type Versions struct {
	Server  string `json:"etcdserver"`
	Cluster string `json:"etcdcluster"` // "not_decided" until known
	Storage string `json:"storage"`     // "unknown" until known
	// FirstRevision is the value of the HeaderFirstRevision header, or 0 if unknown.
	FirstRevision int64 `json:"-"`
}

// Values for versions that are not known yet.
const (
	ClusterNotDecided = "not_decided"
	storageUnknown    = "unknown"
)

// Paths on the peer port.
const (
	pathVersion       = "/version"
	pathMembers       = "/members"
	pathPromote       = "/members/promote/"
	pathHashKV        = "/members/hashkv"
	pathLeases        = "/leases"
	pathLeaseInternal = "/leases/internal"
	pathDowngrade     = "/downgrade/enabled"
	pathRenewals      = "/keelson/v1/renewals" // etcd does not have it
)

// More paths that etcd does not have. Serve them only behind a Verifier.
const (
	RecordsPath = "/keelson/v1/records"
	DigestsPath = "/keelson/v1/digests"
)

// HeaderFirstRevision carries the revision at which the sender's raft log begins. Members with different
// first revisions cannot be in one cluster, even if equal URLs and tokens gave them the same cluster ID.
// etcd ignores the header and does not send it.
const HeaderFirstRevision = "X-Keelson-First-Revision"

const headerClusterID = "X-Etcd-Cluster-ID"

// Size limits for request and response bodies, in bytes.
const (
	maxRequestBytes = 64 << 10
	maxSmallReply   = 64 << 10
	maxMembersReply = 1 << 20 // enough for thousands of members; decoding takes about 30 times as much
	maxRecordReply  = revlog.MaxEncodedBytes
	maxLeaseReply   = 100 << 20 // etcd's limit; a lease may have any number of keys
)

// Error texts that etcd members match. They must not change.
const (
	textMemberNotFound   = "membership: ID not found"
	textNotInCluster     = "not found in cluster"
	textMemberNotLearner = "membership: can only promote a learner member"
	textCompacted        = "mvcc: required revision has been compacted"
	textFutureRev        = "mvcc: required revision is a future revision"
	textClusterMismatch  = "cluster ID mismatch"
	textLeaseNotFound    = "lease not found"
	textApplyLags        = "waiting for node to catch up its applied index has timed out"
)
