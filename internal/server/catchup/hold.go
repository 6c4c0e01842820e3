package catchup

import (
	"sync"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base"
)

// A member that was sent a snapshot needs the entries that follow it. If they are gone, it needs another
// snapshot, and that can repeat for as long as clients write. The log is therefore held:
//
//	while a snapshot is being sent                   to any member
//	then, until the member has those entries         as long as it makes progress
//	never                                            when the disk is nearly full
//
// In the last case the lagging member needs another snapshot. It can afford to wait, whereas this member's writes
// cannot.
const (
	// holdLog is how long the log is held for a member that makes no progress.
	holdLog = 30 * time.Second
	// holdFree is how much of the disk must stay free for the log to be held. It is small so that
	// small volumes hold the log too. If a log needs a larger segment than that and cannot create it,
	// the next checkpoint releases the raft log regardless of any hold.
	holdFree = 32 << 20
)

// HoldsLog reports whether the log below the given index must be kept for members that are catching up.
func (m *Manager) HoldsLog(below base.Index) bool {
	if !m.recipients.any() {
		return false
	}
	matches := map[base.MemberID]base.Index{}
	if p, leads := m.cfg.Replica.Progress(m.cfg.Life.Context()); leads {
		for id, member := range p.Members {
			matches[id] = member.Match
		}
	}
	if !m.recipients.needLog(m.cfg.Clock.Now(), below, matches) {
		return false
	}
	free, err := m.cfg.FS.FreeBytes(m.cfg.SnapDir)
	if err == nil && free < holdFree {
		m.cfg.Logger.Warn(
			"the disk is nearly full; releasing the log although members that are being sent a snapshot may need another one",
			zap.Int64("free-bytes", free),
		)
		return false
	}
	return true
}

// recipients are the members that are being sent a snapshot, and those that have received one and are still
// catching up from the log.
type recipients struct {
	mu         sync.Mutex
	sending    map[base.MemberID]bool
	catchingUp map[base.MemberID]progress
}

// progress is how far a member has caught up.
type progress struct {
	match base.Index // the member's match index at the last check
	until time.Time  // when the hold on the log ends, unless the match index grows
}

func newRecipients() recipients {
	return recipients{sending: map[base.MemberID]bool{}, catchingUp: map[base.MemberID]progress{}}
}

// begin records that a snapshot is being sent to a member. It returns false if a transfer is already in progress.
func (r *recipients) begin(to base.MemberID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.sending[to] {
		return false
	}
	r.sending[to] = true
	return true
}

// end records the end of a transfer. If ok is false, the member will be sent another snapshot.
func (r *recipients) end(to base.MemberID, ok bool, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.sending, to)
	if ok {
		r.catchingUp[to] = progress{until: now.Add(holdLog)}
	}
}

func (r *recipients) any() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.sending)+len(r.catchingUp) > 0
}

// needLog reports whether any recipient needs the log below the given index. The matches map holds the index
// of each member's last entry, as far as this member knows.
func (r *recipients) needLog(now time.Time, below base.Index, matches map[base.MemberID]base.Index) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, p := range r.catchingUp {
		match := matches[id]
		switch {
		case match+1 >= below:
			delete(r.catchingUp, id) // the entries that the member needs next are kept anyway
		case match > p.match:
			r.catchingUp[id] = progress{match, now.Add(holdLog)}
		case !now.Before(p.until):
			delete(r.catchingUp, id)
		}
	}
	return len(r.sending)+len(r.catchingUp) > 0
}
