package wire

import (
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// Wire types, the low three bits of a tag.
const (
	typeVarint = 0
	typeI64    = 1
	typeBytes  = 2
	typeGroup  = 3
	typeEnd    = 4
	typeI32    = 5
)

// maxDepth is the maximum nesting depth of messages. It is the same as in package proto.
const maxDepth = protowire.DefaultRecursionLimit

// reader reads the fields of one message:
//
//	r := reader{b: b}
//	for r.next() {
//		switch r.tag {
//		case 1<<3 | typeBytes:
//			m.Key = r.sub
//		}
//	}
//	return r.err
//
// A field with a known number but another wire type is an unknown field, as in protobuf. A decoder
// may set err, which ends the loop.
type reader struct {
	b   []byte // not read yet
	err error

	// The current field.
	tag uint64 // number<<3 | wire type
	num uint64 // value of a varint field
	sub []byte // value of a length-delimited field; aliases the input
}

// The int, enum and isTrue methods return the value of the current varint field.
func (r *reader) int() int64   { return int64(r.num) }
func (r *reader) enum() int32  { return int32(r.num) }
func (r *reader) isTrue() bool { return r.num != 0 }

// next reads one field. It returns false at the end of the message or after an error. It also validates
// unknown fields.
func (r *reader) next() bool {
	if len(r.b) == 0 || r.err != nil {
		return false
	}
	r.err = r.field()
	return r.err == nil
}

func (r *reader) field() error {
	tag, err := r.varint()
	if err != nil {
		return err
	}
	if n := tag >> 3; n < uint64(protowire.MinValidNumber) || n > uint64(protowire.MaxValidNumber) {
		return errMalformed{}
	}
	r.tag = tag
	switch tag & 7 {
	case typeVarint:
		r.num, err = r.varint()
		return err
	case typeBytes:
		r.sub, err = r.bytes()
		return err
	}
	// Fixed-size values, groups and reserved wire types are skipped, because no decoder uses them.
	// An end-group tag is an error here, because no group is open.
	n := protowire.ConsumeFieldValue(protowire.Number(tag>>3), protowire.Type(tag&7), r.b)
	if n < 0 {
		return errMalformed{}
	}
	r.b = r.b[n:]
	return nil
}

func (r *reader) varint() (uint64, error) {
	if len(r.b) > 0 && r.b[0] < 0x80 {
		v := uint64(r.b[0])
		r.b = r.b[1:]
		return v, nil
	}
	v, n := protowire.ConsumeVarint(r.b)
	if n < 0 {
		return 0, errMalformed{}
	}
	r.b = r.b[n:]
	return v, nil
}

func (r *reader) bytes() ([]byte, error) {
	n, err := r.varint()
	if err != nil {
		return nil, err
	}
	if n > uint64(len(r.b)) {
		return nil, errMalformed{}
	}
	// The capacity is limited, so that appending to a field cannot overwrite the next one.
	v := r.b[:n:n]
	r.b = r.b[n:]
	return v, nil
}

// enums appends the values of a repeated enum field, packed or not.
func (r *reader) enums(dst []int32) ([]int32, error) {
	if r.tag&7 == typeVarint {
		return append(dst, r.enum()), nil
	}
	dst = slices.Grow(dst, len(r.sub))
	packed := reader{b: r.sub}
	for len(packed.b) > 0 {
		v, err := packed.varint()
		if err != nil {
			return dst, err
		}
		dst = append(dst, int32(v))
	}
	return dst, nil
}

// EachField calls yield for each varint field and each length-delimited field of the message b. The data
// argument is nil for a varint field, and aliases b otherwise. Other fields are validated and skipped.
func EachField(b []byte, yield func(num int, v uint64, data []byte)) error {
	r := reader{b: b}
	for r.next() {
		switch r.tag & 7 {
		case typeVarint:
			yield(int(r.tag>>3), r.num, nil)
		case typeBytes:
			yield(int(r.tag>>3), 0, r.sub)
		}
	}
	return r.err
}

// FirstKey returns the key of a put, range or delete request. For a transaction, it returns the key of the
// first operation or, failing that, of the first comparison. It returns nil if there is no key, and it
// does not allocate.
func FirstKey(raw []byte, isTxn bool) []byte {
	const key, compare, success, comparedKey = 1, 1, 2, 3 // numbers of fields
	if !isTxn {
		return sub(raw, key)
	}
	if op := (reader{b: sub(raw, success)}); op.next() {
		return sub(op.sub, key)
	}
	return sub(sub(raw, compare), comparedKey)
}

// DeletesOneKey reports whether an encoded DeleteRangeRequest has no range end. It does not allocate.
func DeletesOneKey(raw []byte) bool {
	const rangeEnd = 2
	return len(sub(raw, rangeEnd)) == 0
}

// IsPointTxn reports whether an encoded TxnRequest compares and deletes only single keys, and has no nested
// transaction. It may read ranges. IsPointTxn does not allocate.
func IsPointTxn(raw []byte) bool {
	const compare, comparedEnd, deleteOp, txnOp = 1, 64, 3, 4 // numbers of fields
	r := reader{b: raw}
	for r.next() {
		switch {
		case r.tag&7 != typeBytes:
		case r.tag>>3 == compare:
			if len(sub(r.sub, comparedEnd)) > 0 {
				return false
			}
		case sub(r.sub, txnOp) != nil, !DeletesOneKey(sub(r.sub, deleteOp)):
			return false
		}
	}
	return r.err == nil
}

// sub returns the length-delimited field with the given number, or nil if the message has no such field.
func sub(b []byte, num int) []byte {
	r := reader{b: b}
	for r.next() {
		if r.tag == uint64(num)<<3|typeBytes {
			return r.sub
		}
	}
	return nil
}

// Number returns the varint field with the given number, or 0 if the field is missing. The message b must
// have been encoded by this program.
func Number(b []byte, num int) uint64 {
	r := reader{b: b}
	for r.next() {
		if r.tag == uint64(num)<<3|typeVarint {
			return r.num
		}
	}
	return 0
}
