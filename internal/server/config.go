package server

import (
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/server/admission"
	"keelson/internal/server/authsvc"
	"keelson/internal/server/autocompact"
	"keelson/internal/server/catchup"
	"keelson/internal/server/checkpointer"
	"keelson/internal/server/compactor"
	"keelson/internal/server/hashcheck"
	"keelson/internal/server/health"
	"keelson/internal/server/leasesvc"
	"keelson/internal/server/maintsvc"
	"keelson/internal/server/readsvc"
	"keelson/internal/server/slowlog"
	"keelson/internal/server/space"
	"keelson/internal/state"
	"keelson/internal/state/auth"
	"keelson/internal/state/transfer"
	"keelson/internal/state/watch"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// maxApplyLag is how many committed entries may wait to be applied before new requests are
// rejected.
const (
	maxApplyLag         = 5000
	maxPriorityApplyLag = 10000 // for requests that release space, see PriorityRequests
)

// Config is the configuration of a Server. The caller opens the logs and stores, and closes them
// after Stop in reverse order.
type Config struct {
	MemberID   base.MemberID
	ClusterID  base.ClusterID
	Name       string
	ClientURLs []string
	// Origin describes how the raft log began. NewGenerationID returns a random ID other than 0; it is called
	// from many goroutines.
	Origin          base.Origin
	NewGenerationID func() base.GenerationID

	Machine *state.Machine
	Log     *revlog.Log
	WAL     *wal.WAL
	Hub     *watch.Hub
	FS      vfs.FS
	Keys    *encryption.Keys // used for all files; nil means no encryption
	SnapDir string           // directory of the checkpoints

	// The state after recovery.
	Applied     base.Index
	AppliedTerm base.Term
	Checkpoints []checkpointer.Kept  // checkpoints on disk, oldest first; all refer to Log
	Sections    []checkpoint.Section // from the newest checkpoint

	// Peers provides the connections to the other members. If it is nil, the member runs alone and rejects
	// attempts to add members.
	Peers Peers
	// LaxReconfig disables the checks of membersvc.Config.Strict.
	LaxReconfig bool
	// DowngradeCheck is the interval at which the leader checks whether a downgrade is complete. Zero disables the
	// check.
	DowngradeCheck time.Duration
	// Checks says how often the members' data is compared.
	Checks hashcheck.Intervals
	// Retention is the history that automatic compaction keeps.
	Retention autocompact.Policy

	Clock          clock.Clock
	Logger         *zap.Logger
	Metrics        Metrics
	ClusterMetrics ClusterMetrics // may be nil

	Version         string // "3.7.1"
	StorageVersion  string // "3.7.0"
	ElectionTimeout time.Duration
	QuotaBytes      int64 // negative means no quota
	MaxRequestBytes int
	Checkpointing   checkpointer.Policy
	SlowApply       time.Duration
	HideKeys        bool // omit keys from log lines about requests
	// BatchBytes is the size of the unpublished changes at which a batch ends; see Applier.Apply. Zero means no limit.
	BatchBytes int
	// Guard recovers panics of work that only observes the member. It may be nil.
	Guard *lifecycle.Guard
	// PriorityRequests keeps accepting lease revocations up to a higher apply lag than other requests.
	PriorityRequests bool
	// LeaseCheckpoints replicates the remaining TTLs of long leases, see package leasesvc.
	LeaseCheckpoints bool
	Admission        admission.Config
	Compaction       compactor.Pace

	// Tokens issues and checks user tokens. If it is nil, logins are rejected.
	Tokens auth.Tokens
	Logins authsvc.Options
	// ClientCertAuth uses the common name of a client certificate as the user.
	ClientCertAuth bool

	// Options for snapshots received from other members.
	Receive   transfer.Options // StateDir defaults to the parent of SnapDir
	HashBytes int64            // mvcc.Config.HashMaxBytes
	RunBytes  int              // mvcc.Config.RunBytes
}

// Metrics are the metrics that a Server sets. They are called from many goroutines.
type Metrics interface {
	health.Metrics
	authsvc.Metrics

	catchup.Metrics
	leasesvc.Metrics
	ProposalPending(delta int)
	ProposalFailed()
	ReadIndexSlow()
	readsvc.Metrics
	slowlog.Metrics
	LeaderChanged()
	compactor.Metrics
	checkpointer.Metrics
	space.Metrics
	maintsvc.Metrics

	InstallSyncTook(d time.Duration) // time to sync a received snapshot
	Alarm(member base.MemberID, kind string, raised bool)
}

// requestTimeout returns how long a request may wait for consensus.
func (c *Config) requestTimeout() time.Duration { return 5*time.Second + 2*c.ElectionTimeout }
