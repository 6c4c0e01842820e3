package catchup

import (
	"context"
	"io"
	"path"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs"
	"keelson/internal/consensus/replica"
	"keelson/internal/state"
	"keelson/internal/state/transfer"
)

// Config is the configuration of a Manager.
type Config struct {
	Member  Member
	Machine *state.Machine // the stores in use, whose settings are copied to received stores
	Replica Replica
	Peers   Peers
	Metrics Metrics
	Life    *lifecycle.Group
	Clock   clock.Clock
	Logger  *zap.Logger
	FS      vfs.FS
	SnapDir string // directory of the checkpoints
	// Diverged is called when a snapshot is rejected because it does not continue this member's data.
	// It must not block, and may be nil.
	Diverged func()
	// IsOutvoted reports whether this member's data differs from the majority's, in which case it sends no
	// snapshots. It may be nil.
	IsOutvoted func() bool
	// Transfer configures how a received snapshot is stored. Its FS, Clock and Logger are taken from this Config.
	// If StateDir is empty, the parent of SnapDir is used.
	Transfer  transfer.Options
	HashBytes int64 // mvcc.Config.HashMaxBytes
	RunBytes  int   // mvcc.Config.RunBytes
	// FreeSpace deletes files that the member can do without. It is called when a snapshot did not
	// fit on the disk, and may be nil.
	FreeSpace func()
}

// Member is the interface through which a Manager uses the member that it belongs to.
type Member interface {
	// Applied returns the last applied index.
	Applied() base.Index
	// Capture returns the state as of the last applied entry. Its files stay on disk until
	// release is called.
	Capture(ctx context.Context) (st *transfer.State, release func(), err error)
	// StorageVersion returns the version of etcd whose database format is exported.
	StorageVersion() string
	// CheckVersion returns an error if this program is too old for a cluster version.
	CheckVersion(cluster string) error
}

// Replica is the subset of the member's raft replica that a Manager uses.
type Replica interface {
	// Progress returns the progress of each member's log. It returns false if this member is not the leader.
	Progress(ctx context.Context) (replica.Progress, bool)
	// SnapshotSent reports the end of a transfer to raft.
	SnapshotSent(to base.MemberID, ok bool)
	// CannotSendSnapshot reports that this member's state is too damaged to send.
	CannotSendSnapshot(to base.MemberID)
	// SnapshotRejected reports that a member's data contradicts this member's snapshot.
	SnapshotRejected(by base.MemberID)
	// SnapshotNotReceived reports that the transfer of a snapshot to this member failed.
	SnapshotNotReceived(index base.Index)
}

// Peers are the connections to the other members.
type Peers interface {
	// SnapshotFormat returns the best snapshot format (see package transfer) that a member accepts.
	SnapshotFormat(id base.MemberID) string
	// SendSnapshot sends a MsgSnap and its body. It returns when the member has stored them,
	// and reports the outcome to raft.
	SendSnapshot(ctx context.Context, m *pb.Message, format string, body func(io.Writer) error) error
}

// Metrics receives a Manager's measurements. Its methods are called from many goroutines.
type Metrics interface {
	SnapshotTook(d time.Duration) // time to stream a snapshot to a client
}

// Manager sends and receives snapshots. It is safe for concurrent use.
type Manager struct {
	cfg Config

	pace       pacer
	recipients recipients
	retries    retries
	sends      chan struct{} // has a token for each snapshot being sent to a member
	receives   chan struct{} // has a token while a snapshot is being received
	layouts    chan struct{} // has a token while the layout of a snapshot for a client is computed
	pending    pending
}

// New returns a Manager. The caller must call Close after Life has stopped.
func New(cfg Config) *Manager {
	cfg.Transfer.FS, cfg.Transfer.Clock, cfg.Transfer.Logger = cfg.FS, cfg.Clock, cfg.Logger
	if cfg.Transfer.StateDir == "" {
		cfg.Transfer.StateDir = path.Dir(cfg.SnapDir)
	}
	return &Manager{
		cfg: cfg, recipients: newRecipients(),
		sends: make(chan struct{}, sendsAtOnce), receives: make(chan struct{}, 1), layouts: make(chan struct{}, 1),
	}
}

// Close deletes the snapshots that were received but not taken. Snapshots that arrive later are deleted
// immediately.
func (m *Manager) Close() {
	for _, r := range m.pending.close() {
		_ = r.Incoming.Discard() // the next startup removes any leftovers
	}
}
