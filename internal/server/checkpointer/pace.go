package checkpointer

import (
	"time"

	"keelson/internal/base"
)

// The checkpoints that Config.Entries and Config.Bytes trigger bound the restart time under any load.
// Additional checkpoints shorten it further when they are cheap: when writes have paused, and occasionally
// under light load.
const (
	// paceLook is how often Run checks whether such a checkpoint is due.
	paceLook = time.Second
	// Less than quietBytes of raft log per second counts as a pause.
	quietBytes = 64 << 10
	// pauseBytes of raft log justify a checkpoint during a pause, and lightBytes at any time. Replaying them takes
	// about 10 ms and 50 ms if they are all small puts.
	pauseBytes = 1 << 20
	lightBytes = 4 << 20
	// lightEvery is the minimum time between these checkpoints under load. A put that coincides with a
	// checkpoint's syncs has to wait for them, which should happen to at most one put in lightShare.
	lightEvery = 5 * time.Second
	lightShare = 250
)

// pace is what Run remembers.
type pace struct {
	last    time.Time     // when the last checkpoint was finished
	took    time.Duration // how long it took
	taken   int64         // Manager.logged when it was taken
	applied base.Index    // its applied index
	seen    int64         // Manager.logged at the last check
	quiet   bool          // almost nothing was written between the last two checks
	full    bool          // it was taken because the disk was full

	idleAt    base.Index // applied index at the last check
	committed base.Index // commit index in the raft log on disk
}

// due reports whether a checkpoint is due, given the bytes of raft log since the last one.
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

// storeCommit makes the commit index and the raft log mark durable if nothing was applied since the last
// check. Otherwise the commit index is written only with the next entries, so etcd or a tool that reads a
// stopped member's raft log would treat the last entries as uncommitted.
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
