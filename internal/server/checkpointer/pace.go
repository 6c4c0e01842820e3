package checkpointer

import (
	"time"

	"keelson/internal/base"
)

// Besides the checkpoints that Config.Entries and Config.Bytes make due, which bound the
// time of a restart under any load, there are some that make it short when they cost
// little: when writes have paused, and now and then under a light load.
const (
	// paceLook is how often Run looks.
	paceLook = time.Second
	// quietBytes of raft log a second are no load.
	quietBytes = 64 << 10
	// pauseBytes are worth a checkpoint in a pause, lightBytes at any time: replaying
	// them takes some 10 and 50 ms when it is all small puts.
	pauseBytes = 1 << 20
	lightBytes = 4 << 20
	// lightEvery is the least time between those under load. A put that meets the
	// syncs of a checkpoint waits for them; at most one in lightShare shall.
	lightEvery = 5 * time.Second
	lightShare = 250
)

// pace is what Run remembers.
type pace struct {
	last    time.Time     // when the last checkpoint was finished
	took    time.Duration // how long it took
	taken   int64         // Manager.logged at it
	applied base.Index    // what it holds
	seen    int64         // Manager.logged at the last look
	quiet   bool          // next to nothing was written between the last two looks
	full    bool          // it was taken because the disk was full

	idleAt    base.Index // applied at the last look
	committed base.Index // the raft log on disk says that this was committed
}

// due: bytes are those of the raft log since the last checkpoint.
func (p *pace) due(bytes int64, now time.Time) bool {
	if p.quiet {
		return bytes >= pauseBytes
	}
	return bytes >= lightBytes && now.Sub(p.last) >= max(lightEvery, lightShare*p.took)
}

// dueInPause reports whether a checkpoint is to be taken now, for itself or for an index
// file.
func (m *Manager) dueInPause() bool {
	p, logged, now := &m.pace, m.logged.Load(), m.Clock.Now()
	p.quiet = logged-p.seen < quietBytes
	p.seen = logged
	return p.due(logged-p.taken, now) || p.quiet && m.indexDue(logged-p.taken, now)
}

// storeCommit makes the commit index and the mark of the raft log durable when nothing was
// applied since the last look. The commit index is otherwise written with the next entries
// only, and a tool that reads the raft log of a stopped member, or etcd, would take the
// last ones for uncommitted.
func (m *Manager) storeCommit() error {
	p, applied := &m.pace, m.Member.Applied()
	if applied != p.idleAt || applied == p.committed {
		p.idleAt = applied
		return nil
	}
	if err := m.markLog(true); err != nil {
		return err
	}
	if m.Replica.OnLog(func() error { return nil }) == nil {
		p.committed = applied
	}
	return nil
}
