package state

import (
	"keelson/internal/base"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
)

// These are the names of the sections of a checkpoint. Each section uses the encoding of its store.
const (
	SectionLeases  = "leases"
	SectionMembers = "members"
	SectionAlarms  = "alarms"
	SectionHashes  = "hashes"
	// SectionAlarmMarks exists only while an alarm has an alarm.Mark. It is separate from SectionAlarms so that earlier
	// versions can read the checkpoint.
	SectionAlarmMarks = "alarm-marks"
	// SectionAuth holds the entries of etcd's auth buckets. Early versions of Keelson wrote it only
	// for data imported from etcd.
	SectionAuth = "auth-etcd"
)

// Sections encodes all stores except the key space for a checkpoint. The hashes argument holds the cached
// compaction hashes.
func (m *Machine) Sections(hashes []byte) ([]checkpoint.Section, error) {
	members, err := m.Members.AppendTo(nil)
	if err != nil {
		return nil, err
	}
	users, err := m.Auth.AppendTo(nil)
	if err != nil {
		return nil, err
	}
	sections := []checkpoint.Section{
		{Name: SectionLeases, Data: m.Leases.AppendTo(nil)},
		{Name: SectionMembers, Data: members},
		{Name: SectionAlarms, Data: m.Alarms.AppendTo(nil)},
		{Name: SectionHashes, Data: hashes},
		{Name: SectionAuth, Data: users},
	}
	if marks := m.Alarms.AppendMarks(nil); len(marks) > 0 {
		sections = append(sections, checkpoint.Section{Name: SectionAlarmMarks, Data: marks})
	}
	return sections, nil
}

// Restore loads the stores from the sections of a checkpoint. It returns the cached hashes of
// compactions.
func (m *Machine) Restore(secs []checkpoint.Section) (hashes []byte, err error) {
	var users, marks []byte
	for _, s := range secs {
		switch s.Name {
		case SectionLeases:
			err = m.Leases.Restore(s.Data)
		case SectionMembers:
			err = m.Members.Restore(s.Data)
		case SectionAlarms:
			err = m.Alarms.Restore(s.Data)
		case SectionAlarmMarks:
			marks = s.Data
		case SectionHashes:
			hashes = s.Data
		case SectionAuth:
			users = s.Data
		}
		if err != nil {
			return nil, err
		}
	}
	if err := m.Alarms.RestoreMarks(marks); err != nil {
		return nil, err
	}
	return hashes, m.Auth.Restore(users)
}

// AttachLeases scans the key space to attach keys to their leases, because checkpoints do not record this.
func (m *Machine) AttachLeases() {
	if m.Leases.Len() == 0 {
		return
	}
	v := m.KV.View()
	defer v.Release()
	v.Entries(base.KeyRange{Key: []byte{0}, End: []byte{0}}, func(key []byte, e mvcc.Entry) bool {
		m.Leases.Move(key, 0, e.Lease)
		return true
	})
}
