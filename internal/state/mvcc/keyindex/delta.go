package keyindex

import (
	"encoding/binary"
	"slices"
)

// The first change to a leaf after a Freeze copies the leaf. When changes are spread over many keys,
// nearly every change is the first for its leaf. The copy therefore shares the directory and the body, and
// stores the changed slots as deltas in its side table:
//
//	frozen leaf   body [ a b c d e f .. ]  deltas -
//	                     ^
//	copy          body --+                 deltas [ offset of c, c' ]
//
// A change then copies 48 to 272 bytes instead of the whole body, which is 1 KiB or more. The body is
// rewritten once the leaf has maxDeltas deltas.

const (
	// maxDeltas is how many changed slots a leaf may have. A value of 8 roughly minimizes the combined cost
	// of copying deltas and bodies.
	maxDeltas = 8
	// deltaOffsets is the size of the offsets before the slots, and deltaBytes is the size of a slot.
	deltaOffsets = maxDeltas * offsetBytes
	deltaBytes   = 32
)

// deltas is a list of changed slots. The slots have a fixed size, so that the writer can change them in
// place. They are preceded by the offsets of the records that they replace. An empty list has length 0.
//
//	+--------------------+--------+--------+-----
//	| maxDeltas x offset | slot 0 | slot 1 | ...
//	+--------------------+--------+--------+-----
//	  16                   32       32
type deltas []byte

func (l deltas) count() int {
	if len(l) == 0 {
		return 0
	}
	return (len(l) - deltaOffsets) / deltaBytes
}

// of returns the position of the delta for the record at the given offset, or -1 if there is none.
func (l deltas) of(offset int) int {
	for j := range l.count() {
		if int(binary.LittleEndian.Uint16(l[offsetBytes*j:])) == offset {
			return deltaOffsets + deltaBytes*j
		}
	}
	return -1
}

func (l deltas) slot(at int, s *slot) {
	b := l[at:][:deltaBytes]
	s.main = int64(binary.LittleEndian.Uint64(b))
	s.create = int64(binary.LittleEndian.Uint64(b[8:]))
	s.version = int64(binary.LittleEndian.Uint64(b[16:]))
	s.sub = binary.LittleEndian.Uint32(b[24:])
	s.link = binary.LittleEndian.Uint32(b[28:])
}

func (l deltas) setSlot(at int, s *slot) {
	b := l[at:][:deltaBytes]
	binary.LittleEndian.PutUint64(b, uint64(s.main))
	binary.LittleEndian.PutUint64(b[8:], uint64(s.create))
	binary.LittleEndian.PutUint64(b[16:], uint64(s.version))
	binary.LittleEndian.PutUint32(b[24:], s.sub)
	binary.LittleEndian.PutUint32(b[28:], s.link)
}

// with returns l with one more slot. The result must replace l.
func (l deltas) with(offset int, s *slot) deltas {
	if len(l) == 0 {
		l = make(deltas, deltaOffsets, deltaOffsets+deltaBytes)
	}
	j, at := l.count(), len(l)
	l = slices.Grow(l, deltaBytes)[:at+deltaBytes]
	binary.LittleEndian.PutUint16(l[offsetBytes*j:], uint16(offset))
	l.setSlot(at, s)
	return l
}

// copied returns a copy for a new leaf, with capacity for one more slot.
func (l deltas) copied() deltas {
	switch l.count() {
	case 0:
		return nil
	case maxDeltas:
		return slices.Clone(l)
	}
	return append(make(deltas, 0, len(l)+deltaBytes), l...)
}

// slot returns the slot of key i.
func (n *node) slot(i int) slot {
	offset := n.dir().offset(i)
	_, at := recordAt(n.body, offset)
	var s slot
	n.readSlot(offset, at, &s)
	return s
}

// readSlot reads the slot of the record at the given offset. In the body, the slot starts at slotAt.
func (n *node) readSlot(offset, slotAt int, s *slot) {
	if n.side != nil {
		if at := n.side.deltas.of(offset); at >= 0 {
			n.side.deltas.slot(at, s)
			return
		}
	}
	readSlot(n.body[slotAt:], s)
}

// setSlot replaces the slot of key i. The writer must own the node, which must have a side
// table.
func (n *node) setSlot(i int, s slot) {
	offset, l := n.dir().offset(i), n.side.deltas
	if at := l.of(offset); at >= 0 {
		l.setSlot(at, &s)
		return
	}
	if offset >= int(n.ownFrom) {
		_, at := recordAt(n.body, offset)
		var was slot
		if readSlot(n.body[at:], &was) == slotBytes(&s) {
			appendSlot(n.body[:at], &s)
			return
		}
	}
	if l.count() < maxDeltas {
		n.side.deltas = l.with(offset, &s)
		return
	}
	var buf [maxSlots]slot
	slots := n.slots(buf[:0])
	slots[i] = s
	n.rewrite(slots)
}

// slots appends all slots to buf, in key order.
func (n *node) slots(buf []slot) []slot {
	for i := range n.items() {
		buf = append(buf, n.slot(i))
	}
	return buf
}

// rewrite gives the node a new body that holds the given slots. The writer must own the node.
func (n *node) rewrite(slots []slot) {
	d := dir{slices.Clone(n.block)}
	size := 0
	for i := range slots {
		size += recordBytes(len(d.suffix(n.body, i)), &slots[i])
	}
	body := growBody(nil, size, len(slots))
	offsets := d.block[d.offsetsAt():]
	for i := range slots {
		suffix := d.suffix(n.body, i)
		binary.LittleEndian.PutUint16(offsets[offsetBytes*i:], uint16(len(body)))
		body = appendRecord(body, suffix, &slots[i])
	}
	n.block, n.body, n.ownFrom = d.block, body, 0
	if n.side != nil {
		n.side.deltas = nil
	}
}
