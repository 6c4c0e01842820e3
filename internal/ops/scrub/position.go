package scrub

import (
	"encoding/json"
	"errors"
	"io/fs"
	"slices"
	"time"

	"go.uber.org/zap"

	"keelson/internal/base/vfs"
)

// position is the scrub state that is saved across restarts, as JSON.
type position struct {
	// Next is when the next scheduled scrub begins.
	Next time.Time `json:"next"`
	// Complete is when the last scrub finished, or the zero time if none has.
	Complete time.Time `json:"complete"`
	// Began is when the latest scrub began, and Covered is when the last complete one did. Damage that is older than
	// Covered was not found again, so it is gone.
	Began   time.Time `json:"began,omitzero"`
	Covered time.Time `json:"covered,omitzero"`
	// UnderWay is set during a scrub. The After field names the last file that the scrub has read, if any.
	UnderWay bool     `json:"underWay"`
	After    string   `json:"after,omitempty"`
	Damage   []Damage `json:"damage,omitempty"` // the newest last
	Repairs  Repairs  `json:"repairs,omitempty"`
}

// Damage describes a corrupted part of a file.
type Damage struct {
	Time   time.Time `json:"time"`
	File   string    `json:"file"`
	Offset int64     `json:"offset"`
	Reason string    `json:"reason"`
	Repair string    `json:"repair,omitempty"` // how the file was repaired, "" if it was not
}

// add records a finding, replacing any earlier one at the same file and offset.
func (p *position) add(d Damage) {
	kept := make([]Damage, 0, maxDamage)
	for _, old := range p.Damage {
		if old.File != d.File || old.Offset != d.Offset {
			kept = append(kept, old)
		}
	}
	kept = append(kept, d)
	p.Damage = kept[max(len(kept)-maxDamage, 0):]
}

// hasRepaired reports whether a repair has already been counted. A startup may report the previous
// startup's repair again, and every scrub finds an obsolete damaged file until it is deleted.
func (p *position) hasRepaired(d Damage) bool {
	return slices.ContainsFunc(p.Damage, func(old Damage) bool {
		return old.File == d.File && old.Repair == d.Repair && (old.Time.Equal(d.Time) || d.Repair == notNeeded)
	})
}

// unrepaired reports whether any damage found since the given time could not be repaired.
func (p *position) unrepaired(since time.Time) bool {
	return slices.ContainsFunc(p.Damage, func(d Damage) bool { return d.Repair == "" && d.Time.After(since) })
}

const maxPositionBytes = 1 << 20

func readPosition(fsys vfs.FS, file string) (p position, err error) {
	b, err := vfs.ReadFile(fsys, file, maxPositionBytes)
	if err == nil {
		err = json.Unmarshal(b, &p)
	}
	return p, err
}

// load reads the saved position. If there is none, the first scrub begins after one interval.
func (m *Manager) load() {
	p, err := readPosition(m.cfg.FS, m.cfg.File)
	if err == nil {
		m.at = p
		return
	}
	if !errors.Is(err, fs.ErrNotExist) {
		m.cfg.Logger.Warn(
			"cannot read the saved scrub position; starting over",
			zap.String("file", m.cfg.File),
			zap.Error(err),
		)
	}
	m.at = position{Next: m.cfg.Clock.Now().Add(m.cfg.Interval)}
	m.save()
}

// save writes the position. An error is only logged: a restart would read some files again.
func (m *Manager) save() {
	m.saving <- struct{}{}
	defer func() { <-m.saving }()
	b, err := json.Marshal(m.position())
	if err == nil {
		var f vfs.File
		if f, err = m.cfg.FS.Create(m.cfg.File + ".tmp"); err == nil {
			_, err = f.WriteAt(b, 0)
			err = vfs.Replace(m.cfg.FS, f, m.cfg.File, err)
		}
	}
	if err != nil {
		m.cfg.Logger.Warn("cannot save the scrub position", zap.String("file", m.cfg.File), zap.Error(err))
	}
}

func (m *Manager) position() position {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.at
}

func (m *Manager) update(f func(*position)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f(&m.at)
}
