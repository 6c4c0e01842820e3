package repair

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/scrub"
	"keelson/internal/state/membership"
)

// request describes the damaged member to the leader.
type request struct {
	Kind          string            `json:"kind"` // scrub.State, Divergence or Identity
	Cluster       base.ClusterID    `json:"cluster"`
	FirstRevision int64             `json:"firstRevision"`       // 0 if unknown
	Generation    base.GenerationID `json:"generation,omitzero"` // 0 if unknown
	// Member holds the old ID and the name. The leader's first response fills in the rest.
	Member membership.Member `json:"member"`
	// Committed is the last entry that the member knows to be committed. Last and LastTerm identify
	// the last readable entry in its raft log.
	Committed base.Index `json:"committed"`
	Last      base.Index `json:"last"`
	LastTerm  base.Term  `json:"lastTerm"`
}

// idAfter returns the ID that the member has after the repair.
func (r *request) idAfter() base.MemberID {
	if r.Kind != scrub.Identity {
		return r.Member.ID
	}
	return membership.NewID(nil, "replaces "+r.Member.ID.String(), nil)
}

// job is a repair that the leader has agreed to. It is stored in the file member/repair. Package lostquorum
// reads its Kind and Received fields. The file is encrypted like a checkpoint, because a forged job could
// make the member fetch its data from an attacker.
type job struct {
	request
	Origin base.Origin  `json:"origin,omitzero"` // from the old raft log
	Damage scrub.Damage `json:"damage"`
	Peers  []string     `json:"peers"` // URLs of the other members
	// Old lists the revision log directories from before the repair; it is nil until startup has
	// listed them. Received is the new directory, once it is complete.
	Old      []string `json:"old"`
	Received string   `json:"received,omitempty"`
	// Kept is the name of the directories for the replaced files, and SetAside is set once all of
	// these files are durably there.
	Kept     string `json:"kept,omitempty"`
	SetAside bool   `json:"setAside,omitempty"`
	// Promote is set if the member was a voter, and is a learner because of a repair.
	Promote bool `json:"promote,omitempty"`
}

const maxJSONBytes = 1 << 20

func (m *Manager) jobFile() string { return m.cfg.Dirs.RepairFile() }

// load reads the saved job into m.job, if the job file exists.
func (m *Manager) load() error {
	b, err := vfs.ReadFile(m.files(), m.jobFile(), maxJSONBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(b, &m.job)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w; %s", m.jobFile(), err, byHand)
	}
	return nil
}

// save durably records j as the current job.
func (m *Manager) save(j *job) error {
	b, err := json.Marshal(j)
	if err != nil {
		return err
	}
	if err := vfs.WriteFile(m.files(), m.jobFile()+".tmp", b); err != nil {
		return err
	}
	m.job = j
	return vfs.Move(m.cfg.FS, m.jobFile()+".tmp", m.jobFile())
}

// drop deletes the job, durably.
func (m *Manager) drop() error {
	m.job = nil
	if err := m.cfg.FS.Remove(m.jobFile()); err != nil {
		return err
	}
	return m.cfg.FS.SyncDir(m.cfg.Dirs.Member)
}

// At most maxReplacements members get a new ID within replacementTime.
const (
	maxReplacements = 2
	replacementTime = 24 * time.Hour
)

// checkReplacements returns an error if too many members have recently been given a new ID.
func checkReplacements(past scrub.Repairs, now time.Time) error {
	n := 0
	for _, r := range past.After(now.Add(-replacementTime)) {
		if r.Kind == scrub.Identity {
			n++
		}
	}
	if n >= maxReplacements {
		return fmt.Errorf("%d damaged raft logs were replaced within a day", n)
	}
	return nil
}
