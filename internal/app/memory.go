package app

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"
	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/memlimit"
	"keelson/internal/base/memory"
	"keelson/internal/config"
)

// memoryPlan divides a member's memory limit. It holds the size of every large buffer outside the clients' budget.
// All sizes are in bytes. docs/operate/memory.md describes the result.
type memoryPlan struct {
	limit int64

	// Writes wait at these limits.
	connectionWrites int64 // requests in progress on one connection
	totalWrites      int64 // requests in progress on all connections
	writeWindow      int64 // this member's writes that are in raft and not yet applied
	backlog          int64 // entries of all members that a leader has not yet applied

	// Buffers that are full in normal operation.
	entryCache int64 // recent raft entries
	applyBatch int64 // the entries that are applied together, and again the changes that they make
	inflight   int64 // entries that are on their way to one follower
	uploadPart int64 // a part of a backup that is uploaded to S3; 0 without such backups

	// Messages are dropped, or proposals rejected, at these limits. They are several times the limits at which
	// writes wait, so that the members of a cluster with equal memory limits do not reach them. Forwarded proposals
	// beyond their limit wait on disk; see newSpool.
	pending   int64 // proposals that wait for a leader or for the backlog; clients are charged for them
	received  int64 // messages from peers that wait for raft, and again forwarded proposals that wait
	unstored  int64 // entries that wait for the disk
	sendQueue int64 // messages that wait for one stream to a peer
	reading   int64 // messages from peers that have not arrived completely

	// Rare work.
	sortRun  int64 // rebuilding the index sorts up to four runs at once
	decoding int64 // the console does not decode a Kubernetes object that could need more
}

// defaultMemoryLimit applies if the configuration has no limit, which is the case only in tests.
const defaultMemoryLimit = 8 << 30

// planMemory returns the plan for a configuration.
func planMemory(cfg *config.Config) memoryPlan {
	limit := cfg.MemoryLimit
	if limit == 0 {
		limit = defaultMemoryLimit
	}
	// part returns a fraction of the limit. Beyond maxMiB, a larger buffer would not make the member faster.
	part := func(divisor, maxMiB int64) int64 { return min(max(limit, memlimit.Min)/divisor, maxMiB<<20) }
	// A message holds up to 1 MiB of entries and one more request.
	message := int64(min(cfg.Limits.MaxRequestBytes, 1<<30)) + 1<<20
	p := memoryPlan{
		limit: limit,

		connectionWrites: part(32, 16),
		totalWrites:      part(16, 64),
		writeWindow:      part(32, 64),
		backlog:          part(8, 256),

		entryCache: part(32, 32),
		applyBatch: part(64, 4),
		inflight:   part(32, 32),

		pending:   part(2, 1024),
		received:  part(8, 64),
		unstored:  part(8, 128),
		sendQueue: part(8, 64),
		reading:   min(max(part(4, 1024), 8*message), 1<<30),

		sortRun:  part(64, 16),
		decoding: part(4, 256),
	}
	if strings.HasPrefix(cfg.Backup.URL, "s3:") {
		p.uploadPart = max(part(64, 16), 5<<20) // S3 accepts no smaller parts
	}
	return p
}

// fixedBufferBytes is the total of the buffers that do not depend on the limit: the batch of the raft log, the tail
// of the revision log, the batches of the peer streams, and the buffers of snapshots and of compaction.
const fixedBufferBytes = 12 << 20

// reserve returns the memory that is set aside for raft, peers and background work. It covers a busy leader that has
// one stalled follower and receives a full window of writes from two others. Rarer peaks use the headroom that
// memlimit.ForClients leaves.
func (p memoryPlan) reserve() int64 {
	return fixedBufferBytes + p.entryCache + p.inflight + 2*p.writeWindow + 3*p.uploadPart
}

// clientBytes returns how much clients may hold next to a state of the given size. The second result is false if
// that is more than the limit leaves them.
func (p memoryPlan) clientBytes(stateBytes int64) (bytes int64, fits bool) {
	bytes = memlimit.ForClients(p.limit, p.reserve()+stateBytes)
	return max(bytes, memlimit.MinClientBytes), bytes >= memlimit.MinClientBytes
}

// newBudget returns the clients' budget. It has the smallest size until resizeBudget is called.
func (m *Member) newBudget() *memory.Budget {
	return memory.New(memory.Config{
		Total:        memlimit.MinClientBytes,
		RequiresUser: func() bool { return m.r.machine.Auth.View().Enabled() },
		Clock:        m.out.Clock,
		Logger:       m.out.Logger,
	})
}

// stateBytes estimates the memory that grows with the stored data: the index, the leases, the users and
// roles, and the tokens.
func (m *Member) stateBytes() int64 {
	v := m.r.machine.KV.View()
	defer v.Release()
	return v.IndexBytes() + m.Server.Log().Stats().MemoryBytes() + m.r.machine.Leases.MemoryBytes() +
		m.r.machine.Auth.MemoryBytes() + m.tokens.MemoryBytes()
}

// resizeBudget gives clients what the state leaves of the limit, and reports a problem if that is too little.
func (m *Member) resizeBudget() {
	state := m.stateBytes()
	total, fits := m.plan.clientBytes(state)
	m.Memory.SetTotal(total)
	// The text has no changing numbers, so that it is logged only once.
	text := ""
	if !fits {
		text = fmt.Sprintf(
			"the index, the leases and the users and roles leave clients too little of the memory limit of %s, "+
				"so this member may exceed it; raise the limit, or delete keys and compact the history",
			humanize.IBytes(uint64(m.plan.limit)))
	}
	changed := m.Server.Health.SetProblem(base.ProblemMemoryLow, text)
	if changed && !fits {
		m.out.Logger.Warn(text, zap.Int64("state-bytes", state))
	}
}
