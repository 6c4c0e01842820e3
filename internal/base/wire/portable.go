package wire

import (
	"slices"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Portable returns an encoding of a client's request that means the same to every version of etcd.
// For the requests that ordinary clients send, it returns the body argument unchanged.
//
// We put a client's bytes into the raft log as they are, but etcd members may decode unusual
// encodings differently than we do:
//   - Before 3.7.5, a range_end that is present but empty means "all keys from here on".
//   - 3.5 and 3.6 skip the entry or panic if a known field has the wrong wire type.
//   - 3.5 and 3.6 replace an operation that appears twice in a RequestOp instead of merging it.
func Portable(kind Kind, body []byte) ([]byte, error) {
	switch {
	case kind == KindPut && !putLayout.matches(body):
		return reencode(new(PutRequest), body)
	case kind == KindDeleteRange && !deleteLayout.matches(body):
		return reencode(new(DeleteRangeRequest), body)
	case kind == KindTxn && !txnLayout.matches(body):
		return reencode(new(TxnRequest), body)
	case kind == KindCompaction, kind == KindAlarm, kind >= KindAuthEnable:
		// These are rare, and flat enough that dropping unknown fields is all they need.
		m := newRequest(kind)
		if err := (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(body, m); err != nil {
			return nil, err
		}
		return proto.Marshal(m)
	}
	return body, nil
}

// newRequest returns an empty request of a kind, or nil if etcd's schema does not have the kind.
func newRequest(kind Kind) proto.Message {
	entry := new(etcdserverpb.InternalRaftRequest).ProtoReflect()
	field := entry.Descriptor().Fields().ByNumber(protoreflect.FieldNumber(kind))
	if field == nil || field.Message() == nil {
		return nil
	}
	return entry.NewField(field).Message().Interface()
}

// layout identifies a message type whose usual encoding is described in the layouts table; 0 means none.
type layout uint8

const (
	rangeLayout layout = iota + 1
	putLayout
	deleteLayout
	compareLayout
	opLayout
	txnLayout
)

var layouts = [...]struct {
	varints, bytes uint64    // bit n-1 is set if field n has this wire type
	rangeEnd       uint64    // the number of the field range_end, if there is one
	messages       [5]layout // by field number
	oneField       bool      // the message is a single oneof
}{
	rangeLayout:   {bytes: fieldSet(1, 2), varints: fieldSet(3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13), rangeEnd: 2},
	putLayout:     {bytes: fieldSet(1, 2), varints: fieldSet(3, 4, 5, 6)},
	deleteLayout:  {bytes: fieldSet(1, 2), varints: fieldSet(3), rangeEnd: 2},
	compareLayout: {bytes: fieldSet(3, 7, 64), varints: fieldSet(1, 2, 4, 5, 6, 8), rangeEnd: 64},
	opLayout: {
		bytes: fieldSet(1, 2, 3, 4), oneField: true,
		messages: [5]layout{1: rangeLayout, 2: putLayout, 3: deleteLayout, 4: txnLayout},
	},
	txnLayout: {bytes: fieldSet(1, 2, 3), messages: [5]layout{1: compareLayout, 2: opLayout, 3: opLayout}},
}

func fieldSet(numbers ...int) (set uint64) {
	for _, n := range numbers {
		set |= 1 << (n - 1)
	}
	return set
}

// matches reports whether b has the usual encoding. The request was decoded before, so its depth
// is bounded.
func (m layout) matches(b []byte) bool {
	l := &layouts[m]
	r := reader{b: b}
	for r.next() {
		num := r.tag >> 3
		bit := uint64(1) << (num - 1) // 0 above field 64
		switch {
		case r.tag&7 == typeVarint && l.varints&bit != 0:
		case r.tag&7 != typeBytes || l.bytes&bit == 0:
			return false
		case l.oneField && len(r.b) > 0, num == l.rangeEnd && len(r.sub) == 0:
			return false
		case num < uint64(len(l.messages)) && l.messages[num] != 0 && !l.messages[num].matches(r.sub):
			return false
		}
	}
	return r.err == nil
}

// encodable is a request type with a handwritten decoder and encoder.
type encodable interface {
	UnmarshalWire([]byte) error
	appendTo(dst []byte) []byte
}

func reencode(m encodable, body []byte) ([]byte, error) {
	if err := m.UnmarshalWire(body); err != nil {
		return nil, err
	}
	return m.appendTo(nil), nil
}

func (m *RangeRequest) appendTo(dst []byte) []byte {
	dst = appendBytes(dst, 1, m.Key)
	dst = appendBytes(dst, 2, m.RangeEnd)
	dst = appendVarint(dst, 3, uint64(m.Limit))
	dst = appendVarint(dst, 4, uint64(m.Revision))
	dst = appendVarint(dst, 5, uint64(m.SortOrder))
	dst = appendVarint(dst, 6, uint64(m.SortTarget))
	dst = appendBool(dst, 7, m.Serializable)
	dst = appendBool(dst, 8, m.KeysOnly)
	dst = appendBool(dst, 9, m.CountOnly)
	dst = appendVarint(dst, 10, uint64(m.MinModRevision))
	dst = appendVarint(dst, 11, uint64(m.MaxModRevision))
	dst = appendVarint(dst, 12, uint64(m.MinCreateRevision))
	return appendVarint(dst, 13, uint64(m.MaxCreateRevision))
}

func (m *PutRequest) appendTo(dst []byte) []byte {
	dst = appendBytes(dst, 1, m.Key)
	dst = appendBytes(dst, 2, m.Value)
	dst = appendVarint(dst, 3, uint64(m.Lease))
	dst = appendBool(dst, 4, m.PrevKV)
	dst = appendBool(dst, 5, m.IgnoreValue)
	return appendBool(dst, 6, m.IgnoreLease)
}

func (m *DeleteRangeRequest) appendTo(dst []byte) []byte {
	dst = appendBytes(dst, 1, m.Key)
	dst = appendBytes(dst, 2, m.RangeEnd)
	return appendBool(dst, 3, m.PrevKV)
}

// appendTo omits a zero operand, because it compares the same as a missing operand.
func (m *Compare) appendTo(dst []byte) []byte {
	dst = appendVarint(dst, 1, uint64(m.Result))
	dst = appendVarint(dst, 2, uint64(m.Target))
	dst = appendBytes(dst, 3, m.Key)
	dst = appendVarint(dst, 4, uint64(m.Version))
	dst = appendVarint(dst, 5, uint64(m.CreateRevision))
	dst = appendVarint(dst, 6, uint64(m.ModRevision))
	dst = appendBytes(dst, 7, m.Value)
	dst = appendVarint(dst, 8, uint64(m.Lease))
	if len(m.RangeEnd) == 0 {
		return dst
	}
	return protowire.AppendBytes(protowire.AppendTag(dst, 64, protowire.BytesType), m.RangeEnd)
}

func (m *RequestOp) appendTo(dst []byte) []byte {
	switch {
	case m.Range != nil:
		return appendNested(dst, 1, m.Range.appendTo)
	case m.Put != nil:
		return appendNested(dst, 2, m.Put.appendTo)
	case m.DeleteRange != nil:
		return appendNested(dst, 3, m.DeleteRange.appendTo)
	case m.Txn != nil:
		return appendNested(dst, 4, m.Txn.appendTo)
	}
	return dst
}

func (m *TxnRequest) appendTo(dst []byte) []byte {
	for i := range m.Compare {
		dst = appendNested(dst, 1, m.Compare[i].appendTo)
	}
	for i := range m.Success {
		dst = appendNested(dst, 2, m.Success[i].appendTo)
	}
	for i := range m.Failure {
		dst = appendNested(dst, 3, m.Failure[i].appendTo)
	}
	return dst
}

// appendNested appends a sub-message. It encodes the content in place and then inserts the tag and
// the length, so that deep nesting needs no more memory than the result.
func appendNested(dst []byte, num int, content func([]byte) []byte) []byte {
	start := len(dst)
	dst = content(dst)
	return slices.Insert(dst, start, appendOpen(nil, num, len(dst)-start)...)
}
