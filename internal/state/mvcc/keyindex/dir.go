package keyindex

import (
	"bytes"
	"encoding/binary"
	"slices"
)

// dir is the directory of a leaf. It lists the keys in order, with the offset of each key's record in
// the leaf's body.
//
//	+-------+------------+-------------+
//	| block | n x head   | n x offset  |      block: see type block
//	+-------+------------+-------------+
//	          4 each       2 each
//
// An insert copies at most the directory, which takes six bytes per key. Two bytes are enough for an offset
// because of maxSlots and maxSuffixBytes, and because a long key that is alone in its leaf has no suffix.
//
//	body  [rec 17][rec 3][rec 40] .. [rec n] (spare capacity)
//
// The body has a record for each key, in order of insertion. Copies of a leaf share its memory:
// a frozen leaf only has offsets for its own records, and only the newest copy, which the writer
// owns, appends to the body. A record that a reader may be using is never changed.
//
//	+------+--------+------+
//	| slen | suffix | slot |      slen: uvarint; slot: see appendSlot
//	+------+--------+------+
type dir struct{ block }

const offsetBytes = 2

// offsetsAt returns the start of the offsets in the block.
func (d dir) offsetsAt() int { return blockHeader + d.prefixLen() + headBytes*d.count() }

// offset returns the offset of the record of key i in the body.
func (d dir) offset(i int) int {
	return int(binary.LittleEndian.Uint16(d.block[d.offsetsAt()+offsetBytes*i:]))
}

// recordAt returns the suffix of the record at an offset, and the start of its slot.
func recordAt(body []byte, offset int) (suffix []byte, slotAt int) {
	n, at := int(body[offset]), offset+1
	if n >= 0x80 {
		long, width := binary.Uvarint(body[offset:])
		n, at = int(long), offset+width
	}
	return body[at : at+n : at+n], at + n
}

// suffix returns key i without the common prefix.
func (d dir) suffix(body []byte, i int) []byte {
	s, _ := recordAt(body, d.offset(i))
	return s
}

// key returns key i in two parts.
func (d dir) key(body []byte, i int) splitKey { return splitKey{d.prefix(), d.suffix(body, i)} }

// search returns the number of keys less than the given key, and whether the key itself is present.
func (d dir) search(body, key []byte) (int, bool) {
	lo, hi, rest := d.narrow(key)
	for lo < hi {
		mid := int(uint(lo+hi) >> 1)
		switch c := bytes.Compare(d.suffix(body, mid), rest); {
		case c == 0:
			return mid, true
		case c < 0:
			lo = mid + 1
		default:
			hi = mid
		}
	}
	return lo, false
}

// insert returns the directory with a new key at index i. If the own flag is set, no other node shares the
// directory, so it is changed in place as long as it has spare capacity.
func (d dir) insert(i int, head uint32, offset int, own bool) dir {
	n, size := d.count(), len(d.block)+headBytes+offsetBytes
	headAt, offsetAt := blockHeader+d.prefixLen()+headBytes*i, d.offsetsAt()+offsetBytes*i
	out := d.block
	if !own || cap(out) < size {
		out = append(slices.Grow(block(nil), size), d.block[:headAt]...)
	}
	out = out[:size]
	copy(out[offsetAt+headBytes+offsetBytes:], d.block[offsetAt:])
	copy(out[headAt+headBytes:], d.block[headAt:offsetAt])
	binary.LittleEndian.PutUint16(out[offsetAt+headBytes:], uint16(offset))
	binary.LittleEndian.PutUint32(out[headAt:], head)
	binary.LittleEndian.PutUint32(out, uint32(n+1))
	return dir{out}
}

// remove returns a copy of the directory without key i. The offsets are adjusted for a body from which the
// key's record, of the given size, has been removed.
func (d dir) remove(i, size int) dir {
	n, plen, gone := d.count(), d.prefixLen(), uint16(d.offset(i))
	out := newBlock(len(d.block)-headBytes-offsetBytes, n-1, plen)
	head, offset := blockHeader+plen+headBytes*i, d.offsetsAt()+offsetBytes*i
	copy(out[blockHeader:], d.block[blockHeader:head])
	copy(out[head:], d.block[head+headBytes:offset])
	copy(out[offset-headBytes:], d.block[offset+offsetBytes:])
	for rest := out[d.offsetsAt()-headBytes:]; len(rest) >= offsetBytes; rest = rest[offsetBytes:] {
		if at := binary.LittleEndian.Uint16(rest); at > gone {
			binary.LittleEndian.PutUint16(rest, at-uint16(size))
		}
	}
	return dir{out}
}

// packLeaf builds the directory and the body of a leaf from sorted, distinct keys and their
// slots. There must be at least one key.
func packLeaf(list []splitKey, slots []slot) (block, []byte) {
	n, plen := len(list), commonPrefix(list)
	size := 0
	for i := range list {
		size += recordBytes(list[i].len()-plen, &slots[i])
	}
	out := newBlock(blockHeader+plen+(headBytes+offsetBytes)*n, n, plen)
	heads := blockHeader + list[0].copyRange(out[blockHeader:], 0, plen)
	offsets := heads + headBytes*n
	body := growBody(nil, size, n)
	for i, s := range list {
		binary.LittleEndian.PutUint16(out[offsets+offsetBytes*i:], uint16(len(body)))
		body = binary.AppendUvarint(body, uint64(s.len()-plen))
		from := len(body)
		body = body[:from+s.len()-plen]
		s.copyRange(body[from:], plen, s.len())
		binary.LittleEndian.PutUint32(out[heads+headBytes*i:], headOf(body[from:]))
		body = appendSlot(body, &slots[i])
	}
	return out, body
}

// growBody returns a copy of a body with capacity for the given number of additional bytes and for later
// inserts. The items argument is the resulting number of keys. The spare capacity is an eighth of the size, so
// an insert copies eight times its own size on average, but it never exceeds what a full leaf is likely to need.
func growBody(body []byte, more, items int) []byte {
	need := len(body) + more
	spare := min(need/8, need/items*max(maxSlots-items, 0))
	return append(slices.Grow([]byte(nil), need+spare), body...)
}

// recordBytes returns the size of a record with a suffix of this length.
func recordBytes(suffix int, s *slot) int {
	return uvarintBytes(uint64(suffix)) + suffix + slotBytes(s)
}

func appendRecord(body, suffix []byte, s *slot) []byte {
	body = binary.AppendUvarint(body, uint64(len(suffix)))
	return appendSlot(append(body, suffix...), s)
}
