package replica

import (
	"cmp"
	"errors"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
)

// Reasons for which a proposal is rejected.
var (
	// ErrBusy means that MaxPendingBytes of proposals are already waiting.
	ErrBusy = errors.New("too many pending proposals")
	// ErrDropped means that raft rejected the proposal; it is not in the log.
	ErrDropped = errors.New("raft proposal dropped")
	// ErrConfPending means that an earlier configuration change may be in the log but has not been
	// applied yet. The new change is not in the log and may be retried.
	ErrConfPending = errors.New("another configuration change is under way")
	// ErrLastVoter means that the change would remove the last voter.
	ErrLastVoter = errors.New("the last voting member cannot be removed")
	// ErrNoSpace means that the state machine lacks the space to apply the entry. The entry is not in the log.
	ErrNoSpace = errors.New("the state machine is out of space")
	// ErrStopped means that the replica stopped before it could handle the request.
	ErrStopped = errors.New("replica stopped")
)

// Log is the raft log on disk. Only the log goroutine calls Append, SaveSnapshot and AwaitSpace. The other
// methods may be called from any goroutine.
type Log interface {
	// Append stores the entries and, unless it is nil, the hard state. If mustSync is true, they are durable
	// when Append returns. Append must not modify or retain the entries.
	Append(hs *pb.HardState, ents []*pb.Entry, mustSync bool) error
	// ReadEntries returns entries in the range [lo, hi): at least one entry, and up to about maxBytes.
	ReadEntries(lo, hi base.Index, maxBytes uint64) ([]*pb.Entry, error)
	// Term returns the term of an entry in [FirstIndex()-1, LastIndex()].
	Term(i base.Index) (base.Term, error)
	// SaveSnapshot durably records that the state at the given index is stored outside the log. If the log
	// does not contain that entry, the record invalidates all existing entries, and the next entry is index+1.
	SaveSnapshot(index base.Index, term base.Term, conf *pb.ConfState) error
	// FreeSpace returns how many bytes of entries are certain to fit. The second result reports whether the next
	// segment has been preallocated too. FreeSpace must not block.
	FreeSpace() (bytes int64, ahead bool)
	// AwaitSpace waits while the next segment is being created, and reports whether it exists.
	AwaitSpace() bool
}

// Machine is the state machine that applies committed entries.
type Machine interface {
	// Apply applies committed entries in log order. It runs on one goroutine at a time: the apply
	// goroutine or, for a QuickMachine, the log goroutine or a caller of Process. It must therefore not wait for the
	// log or for other members. It passes each configuration change to the conf function exactly once, in order,
	// passing nil for an invalid change. The entries' bytes are immutable and may be kept. An error stops the replica.
	Apply(ents []*pb.Entry, conf func(*pb.ConfChange) *pb.ConfState) error
	// Background does a small slice of work, well under a millisecond, on the apply goroutine. It
	// reports whether there is more. An error stops the replica.
	Background() (more bool, err error)
	// ReadIndex delivers the result of Replica.ReadIndex(id): the reads may run once the given index is applied.
	// It may be called with the raft lock held, and must not block.
	ReadIndex(id uint64, index base.Index)
	// StateChanged reports a new leader, term or role. Called with the raft lock held. It must not
	// block.
	StateChanged(State)
	// LogFull reports that entries are waiting because the log or the machine is out of space. The machine
	// should release whatever keeps old log segments alive. LogFull is called repeatedly until there is space,
	// on the log goroutine or with the raft lock held. It must not block.
	LogFull()
	// Failed reports the storage error that stopped the replica. Called once, on any of its
	// goroutines. It must not block.
	Failed(error)
}

// Snapshots transfers the state machine's entire state between members, for followers that need entries
// that are no longer in the log.
//
// For each MsgSnap that Receive accepted, Install or SnapshotIgnored is called once, unless the
// replica stops first.
type Snapshots interface {
	// SendSnapshot sends a snapshot to m.To. m.Snapshot describes the state at the time of raft's request,
	// but a newer snapshot may be sent with its own metadata. The result must be reported exactly once with
	// Replica.SnapshotSent. Called with the raft lock held. It must not block.
	SendSnapshot(m *pb.Message)
	// Install durably replaces this member's state with the snapshot received with s. An error stops the
	// replica. Install is called on the apply goroutine after all earlier entries are applied. The log
	// goroutine waits for it, so Install must not wait for Replica.OnLog.
	Install(s *pb.Snapshot) error
	// SnapshotIgnored reports that raft does not need snapshot s, so the data received with it can be deleted.
	// Called with the raft lock held. It must not block.
	SnapshotIgnored(s *pb.Snapshot)
}

// Spool is a first-in, first-out queue on disk for forwarded proposals. Any goroutine may call its methods.
type Spool interface {
	// Put appends a copy of m. After an error, m is not in the queue.
	Put(m *pb.Message) error
	// Take removes and returns the oldest message, or nil if there is none. An error means that one message was
	// removed and is lost.
	Take() (*pb.Message, error)
	// Clear discards all messages.
	Clear()
}

// Hooks report events for metrics. Each may be nil. None may block.
type Hooks struct {
	// HeartbeatLate reports a heartbeat sent more than one interval late. The raft lock is held.
	HeartbeatLate func()
	// DiskStalled is called with true when a log write takes longer than the election timeout, and with false
	// when that write ends. The raft lock is held.
	DiskStalled func(stalled bool)
	// ConditionChanged reports that Replica.Condition has a new result. The raft lock is held.
	ConditionChanged func()
	// Dropped reports that a peer's message was dropped because of a limit. The raft lock may be held.
	Dropped func(t pb.MessageType)
	// Spooled reports that a message with forwarded proposals was written to the Spool.
	Spooled func()
}

// Transport sends raft messages to other members, never a MsgSnap. Its methods must not block. It may drop
// messages: raft retries.
type Transport interface {
	// Send queues messages. The raft lock may be held.
	Send([]*pb.Message)
	// Flush starts sending the queued messages. It follows each Send, once the raft lock has been released.
	Flush()
	// RelieveReaders is called on each tick. A transport that calls Replica.Process must then resume receiving on
	// another goroutine if such a call is in progress, because the call may be stuck.
	RelieveReaders()
}

// State is the leader, term and role as this member knows them.
type State struct {
	Term     base.Term
	Leader   base.MemberID // 0 if not known
	IsLeader bool
}

// Config holds a replica's dependencies, the state of its log, and its limits. Limits of 0 get
// defaults.
type Config struct {
	ID        base.MemberID
	Log       Log
	Machine   Machine
	Snapshots Snapshots // nil if this member cannot send or install any
	Spool     Spool     // nil if forwarded proposals that do not fit into memory are to be dropped
	Transport Transport
	Hooks     Hooks
	// Connected reports whether there is a connection to another member. A follower that neither
	// hears from its leader nor is connected to it campaigns right after the election timeout. May
	// be nil. Called with the raft lock held. It must not block.
	Connected func(id base.MemberID) bool
	// ReachedBy reports whether another member can connect to this member, rather than only the other
	// way around. It may be nil. It is called with the raft lock held, and must not block.
	ReachedBy func(id base.MemberID) bool
	// CheckRemoval is called on the leader before the removal of a voter enters the log. An error rejects this member's
	// own proposal, and drops a forwarded one. It may be nil. It is called with the raft lock held, and must not block.
	CheckRemoval func(remainingVoters int) error
	// Advanced is called on each tick if entries were applied since the previous tick. It may be nil. It is
	// called with the raft lock held and must not block.
	Advanced func()
	Clock    clock.Clock
	Logger   *zap.Logger

	Tick           time.Duration // one raft tick, the heartbeat interval
	ElectionTicks  int
	HeartbeatTicks int
	PreVote        bool

	// The state that was read from the log. A member of a new cluster sets Bootstrap instead. A member
	// that joins a cluster sets neither, because the leader sends it everything.
	HardState *pb.HardState
	ConfState *pb.ConfState
	First     base.Index // first index in the log; 0 means 1
	FirstTerm base.Term  // term of entry First-1
	Last      base.Index // last index in the log
	Applied   base.Index // last applied index
	Entries   []*pb.Entry
	Bootstrap []Peer // a new cluster's initial members, sorted by ID; nil otherwise

	MaxPendingBytes int   // limit for waiting proposals
	MaxBacklogBytes int64 // limit for a leader's entries that are not applied yet; proposals wait beyond it
	CacheBytes      int   // limit for entries cached in memory
	MaxBatchBytes   int   // limit for entries applied in one batch
	CatchUpEntries  uint64

	MaxInflightBytes    uint64 // limit for unacknowledged entries sent to a follower
	MaxReceivedMessages int    // limit for peers' messages that are waiting for raft
	MaxReceivedBytes    int
	MaxUnstoredBytes    int64 // limit for entries waiting to be written to the log
}

// Peer is an initial member of the cluster, with the context of the configuration change that adds it.
type Peer struct {
	ID      base.MemberID
	Context []byte
}

// Default limits. They admit a burst of 1000 clients with large values, while a stalled disk costs at most
// about 200 MiB of memory. The bytes in flight to a follower can fill a 100 Mbit/s link with
// 2.5 s of delay, or a 10 Gbit/s link with 25 ms.
const (
	defaultPendingBytes     = 128 << 20
	defaultBacklogBytes     = 256 << 20
	defaultCacheBytes       = 32 << 20
	defaultBatchBytes       = 4 << 20
	defaultInflightBytes    = 32 << 20
	defaultReceivedMessages = 4096
	defaultReceivedBytes    = 64 << 20
	defaultUnstoredBytes    = 128 << 20

	maxMessageBytes     = 1 << 20 // one MsgApp or MsgProp, as in etcd
	maxInflightMessages = 512
)

func (c *Config) setDefaults() {
	c.MaxPendingBytes = cmp.Or(c.MaxPendingBytes, defaultPendingBytes)
	c.MaxBacklogBytes = cmp.Or(c.MaxBacklogBytes, defaultBacklogBytes)
	c.CacheBytes = cmp.Or(c.CacheBytes, defaultCacheBytes)
	c.MaxBatchBytes = cmp.Or(c.MaxBatchBytes, defaultBatchBytes)
	c.MaxInflightBytes = max(cmp.Or(c.MaxInflightBytes, defaultInflightBytes), maxMessageBytes)
	c.MaxReceivedMessages = cmp.Or(c.MaxReceivedMessages, defaultReceivedMessages)
	c.MaxReceivedBytes = cmp.Or(c.MaxReceivedBytes, defaultReceivedBytes)
	c.MaxUnstoredBytes = cmp.Or(c.MaxUnstoredBytes, defaultUnstoredBytes)
}

func (c *Config) electionTimeout() time.Duration { return c.Tick * time.Duration(c.ElectionTicks) }
