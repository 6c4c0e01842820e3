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
	// A checkpoint is worthwhile after pauseBytes of raft log during a pause, and after lightBytes at any time.
	// Replaying these amounts takes about 10 ms and 50 ms respectively if all entries are small puts.
	pauseBytes = 1 << 20
	lightBytes = 4 << 20
	// lightEvery is the minimum time between these checkpoints under load. A put that coincides with a
	// checkpoint's syncs has to wait for them, which should happen to at most one in every lightShare puts.
	lightEvery = 5 * time.Second
	lightShare = 250
)

// pace is the state that Run keeps to decide when a checkpoint is due.
type pace struct {
	last    time.Time     // when the last checkpoint was finished
	took    time.Duration // how long the last checkpoint took
	taken   int64         // Manager.logged when the last checkpoint was taken
	applied base.Index    // applied index of the last checkpoint
	seen    int64         // Manager.logged at the last check
	quiet   bool          // almost nothing was written between the last two checks
	full    bool          // the last checkpoint was taken because the disk was full

	idleAt    base.Index // applied index at the last check
	committed base.Index // commit index in the raft log on disk
}

// due reports whether a checkpoint is due, given the bytes of raft log since the last checkpoint.
func (p *pace) due(bytes int64, now time.Time) bool {
	if p.quiet {
		return bytes >= pauseBytes
	}
	return bytes >= lightBytes && now.Sub(p.last) >= max(lightEvery, lightShare*p.took)
}

// dueInPause reports whether a checkpoint should be taken now, either for its own sake or so that an index file can
// be written.
func (m *Manager) dueInPause() bool {
	p, logged, now := &m.pace, m.logged.Load(), m.cfg.Clock.Now()
	p.quiet = logged-p.seen < quietBytes
	p.seen = logged
	return p.due(logged-p.taken, now) || p.quiet && m.indexDue(logged-p.taken, now)
}

// storeCommit makes the commit index and the raft log mark durable if nothing was applied since the last
// check. Otherwise the commit index is written only with the next entries, so etcd or a tool that reads a
// stopped member's raft log would treat the last entries as uncommitted.
func (m *Manager) storeCommit() error {
	p, applied := &m.pace, m.cfg.Member.Applied()
	if applied != p.idleAt || applied == p.committed {
		p.idleAt = applied
		return nil
	}
	if err := m.markLog(true); err != nil {
		return err
	}
	if m.cfg.Replica.OnLog(func() error { return nil }) == nil {
		p.committed = applied
	}
	return nil
}
