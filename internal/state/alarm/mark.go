package alarm

import (
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	"keelson/internal/base"
	"keelson/internal/base/decode"
	"keelson/internal/base/wire"
)

// A Mark says that a NOSPACE alarm was raised by a member's quota rather than by an operator. It travels in a field
// that etcd skips, so it must never affect what an entry does. See
// docs/internals/adr/0016-the-space-alarm-clears-itself.md.
type Mark struct {
	Cost    int64           // the quota cost in bytes of the request that did not fit
	Keelson []base.MemberID // the members that were known to run Keelson
}

// markField is the field number of a Mark. It is far above the numbers that etcd uses.
const markField = 7500

// AppendTo appends the mark to an encoded AlarmRequest.
func (m Mark) AppendTo(request []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(request, markField, protowire.BytesType), m.encode(nil))
}

// MarkOf returns the mark in an encoded AlarmRequest. Like etcd, it skips a field that it cannot decode.
func MarkOf(request []byte) (m Mark, ok bool) {
	err := wire.EachField(request, func(num int, _ uint64, data []byte) {
		if num == markField {
			c := decode.Cursor{B: data}
			m = decodeMark(&c)
			ok = !c.Bad
		}
	})
	return m, ok && err == nil
}

// encode appends the cost, the number of members and their IDs as unsigned varints.
func (m Mark) encode(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(m.Cost))
	dst = binary.AppendUvarint(dst, uint64(len(m.Keelson)))
	for _, id := range m.Keelson {
		dst = binary.AppendUvarint(dst, uint64(id))
	}
	return dst
}

func decodeMark(c *decode.Cursor) Mark {
	m := Mark{Cost: int64(c.Uvarint())}
	for n := c.Uvarint(); n > 0 && !c.Bad; n-- {
		m.Keelson = append(m.Keelson, base.MemberID(c.Uvarint()))
	}
	return m
}

// ActivateMarked raises a member's NOSPACE alarm with a mark. It does nothing if that alarm is already active, so an
// operator's alarm remains the operator's.
func (s *Store) ActivateMarked(member base.MemberID, m Mark) {
	s.mu.Lock()
	defer s.mu.Unlock()
	a := Alarm{member, NoSpace}
	if _, had := s.set[a]; !had {
		s.set[a] = struct{}{}
		s.marks[a] = m
	}
}

// Mark returns the mark of an alarm, if the alarm is active and has one. The caller must not modify the mark.
func (s *Store) Mark(a Alarm) (Mark, bool) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	m, ok := s.marks[a]
	return m, ok
}

// AppendMarks appends the checkpoint section of the marks: the member ID and the mark of each marked alarm.
func (s *Store) AppendMarks(dst []byte) []byte {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, a := range slices.SortedFunc(maps.Keys(s.marks), compare) {
		dst = binary.AppendUvarint(dst, uint64(a.Member))
		dst = s.marks[a].encode(dst)
	}
	return dst
}

// RestoreMarks loads a section written by AppendMarks. It must be called after Restore.
func (s *Store) RestoreMarks(section []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	c := decode.Cursor{B: section}
	marks := make(map[Alarm]Mark)
	for len(c.B) > 0 {
		a := Alarm{base.MemberID(c.Uvarint()), NoSpace}
		marks[a] = decodeMark(&c)
		if _, active := s.set[a]; c.Bad || !active {
			return errors.New("alarm marks section is malformed")
		}
	}
	s.marks = marks
	return nil
}
