package wire

import (
	"math"

	"keelson/internal/base"
)

// TxnRequest is etcdserverpb.TxnRequest.
type TxnRequest struct {
	Raw []byte // the whole message as received; nil inside another Txn

	Compare []Compare
	Success []RequestOp
	Failure []RequestOp
}

// Values of Compare.Result and Compare.Target. The enums are open: other values are possible.
const (
	CompareEqual    int32 = 0
	CompareGreater  int32 = 1
	CompareLess     int32 = 2
	CompareNotEqual int32 = 3

	CompareVersion int32 = 0
	CompareCreate  int32 = 1
	CompareMod     int32 = 2
	CompareValue   int32 = 3
	CompareLease   int32 = 4
)

// Compare is one condition of a transaction. The fields from Version through Lease form a oneof, so at most
// one of them is set. An unset field is 0 or empty, and the target is compared with that zero value.
type Compare struct {
	Result, Target int32
	Key, RangeEnd  []byte

	Version, CreateRevision, ModRevision int64
	Value                                []byte
	Lease                                base.LeaseID
}

// Range returns the keys that are compared.
func (m *Compare) Range() base.KeyRange { return base.KeyRange{Key: m.Key, End: m.RangeEnd} }

// RequestOp is one operation of a transaction. At most one field is set. No field is set if the oneof
// was empty.
type RequestOp struct {
	Range       *RangeRequest
	Put         *PutRequest
	DeleteRange *DeleteRangeRequest
	Txn         *TxnRequest
}

// UnmarshalWire decodes b, which m then aliases.
func (m *TxnRequest) UnmarshalWire(b []byte) error { return m.UnmarshalLimited(b, math.MaxInt) }

// UnmarshalLimited is like UnmarshalWire, for a request that will be rejected if a list has more than
// maxOps elements. It keeps the first maxOps+1 elements of such a list and only validates the rest.
func (m *TxnRequest) UnmarshalLimited(b []byte, maxOps int) error {
	*m = TxnRequest{Raw: b}
	return m.merge(b, maxDepth, maxOps)
}

// merge adds the fields of b to m. The depth argument is the number of nesting levels still allowed,
// including this message.
func (m *TxnRequest) merge(b []byte, depth, maxOps int) error {
	depth--
	if depth < 0 {
		return errTooDeep{}
	}
	m.grow(b, maxOps)
	r := reader{b: b}
	for r.next() {
		switch {
		case r.tag == 1<<3|typeBytes && len(m.Compare) <= maxOps:
			m.Compare = append(m.Compare, Compare{})
			r.err = m.Compare[len(m.Compare)-1].merge(r.sub, depth)
		case r.tag == 2<<3|typeBytes && len(m.Success) <= maxOps:
			m.Success = append(m.Success, RequestOp{})
			r.err = m.Success[len(m.Success)-1].decode(r.sub, depth, maxOps)
		case r.tag == 3<<3|typeBytes && len(m.Failure) <= maxOps:
			m.Failure = append(m.Failure, RequestOp{})
			r.err = m.Failure[len(m.Failure)-1].decode(r.sub, depth, maxOps)
		default:
			r.err = txnShape.of(r.tag).skip(r.sub, depth)
		}
	}
	return r.err
}

// grow reserves capacity for the elements that b adds, so that each list is allocated once. It stops at
// malformed input and leaves it to merge to report the error.
func (m *TxnRequest) grow(b []byte, maxOps int) {
	var compares, success, failure int
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			compares++
		case 2<<3 | typeBytes:
			success++
		case 3<<3 | typeBytes:
			failure++
		}
	}
	m.Compare = withCapacity(m.Compare, compares, maxOps)
	m.Success = withCapacity(m.Success, success, maxOps)
	m.Failure = withCapacity(m.Failure, failure, maxOps)
}

// withCapacity returns list with capacity for more elements. It at least doubles the capacity when it has to
// grow, because a message may be merged many times.
func withCapacity[T any](list []T, more, maxOps int) []T {
	n := min(len(list)+more-1, maxOps) + 1
	if n <= cap(list) {
		return list
	}
	return append(make([]T, 0, max(n, 2*len(list))), list...)
}

func (m *Compare) merge(b []byte, depth int) error {
	depth--
	if depth < 0 {
		return errTooDeep{}
	}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeVarint:
			m.Result = r.enum()
		case 2<<3 | typeVarint:
			m.Target = r.enum()
		case 3<<3 | typeBytes:
			m.Key = r.sub
		case 4<<3 | typeVarint:
			m.clearOperand()
			m.Version = r.int()
		case 5<<3 | typeVarint:
			m.clearOperand()
			m.CreateRevision = r.int()
		case 6<<3 | typeVarint:
			m.clearOperand()
			m.ModRevision = r.int()
		case 7<<3 | typeBytes:
			m.clearOperand()
			m.Value = r.sub
		case 8<<3 | typeVarint:
			m.clearOperand()
			m.Lease = base.LeaseID(r.num)
		case 64<<3 | typeBytes:
			m.RangeEnd = r.sub
		}
	}
	return r.err
}

func (m *Compare) clearOperand() {
	m.Version, m.CreateRevision, m.ModRevision, m.Value, m.Lease = 0, 0, 0, nil, 0
}

// decode decodes b into an empty operation. A repeated oneof member is merged with its earlier value,
// while a different member replaces it. Replaced members are validated but not decoded.
func (m *RequestOp) decode(b []byte, depth, maxOps int) error {
	depth--
	if depth < 0 {
		return errTooDeep{}
	}
	r := reader{b: b}
	kept := -1
	for r.next() {
		if len(r.b) > 0 && opShape.of(r.tag) != noMessage { // usually there is one field
			if kept < 0 {
				kept = afterLastChange(r)
			}
			if len(r.b) > kept {
				r.err = opShape.of(r.tag).skip(r.sub, depth)
				continue
			}
		}
		switch r.tag {
		case 1<<3 | typeBytes:
			r.err = mergeLeaf(made(&m.Range), r.sub, depth)
		case 2<<3 | typeBytes:
			r.err = mergeLeaf(made(&m.Put), r.sub, depth)
		case 3<<3 | typeBytes:
			r.err = mergeLeaf(made(&m.DeleteRange), r.sub, depth)
		case 4<<3 | typeBytes:
			r.err = made(&m.Txn).merge(r.sub, depth, maxOps)
		}
	}
	return r.err
}

// afterLastChange finds the first field of an operation that no later field replaces, and returns the number
// of bytes that follow it. The reader r must be positioned at a member of the oneof.
func afterLastChange(r reader) int {
	tag, rest := r.tag, len(r.b)
	for r.next() {
		if r.tag != tag && opShape.of(r.tag) != noMessage {
			tag, rest = r.tag, len(r.b)
		}
	}
	return rest
}

// made returns *p, allocating it first if it is nil.
func made[T any](p **T) *T {
	if *p == nil {
		*p = new(T)
	}
	return *p
}

// mergeLeaf decodes a message that contains no other messages.
func mergeLeaf(m interface{ merge([]byte) error }, b []byte, depth int) error {
	if depth < 1 {
		return errTooDeep{}
	}
	return m.merge(b)
}

// shape describes which fields of a message inside a transaction are themselves messages.
type shape uint8

const (
	noMessage shape = iota
	leafShape
	opShape
	txnShape
)

// The of method returns the shape of the field with the given tag.
func (s shape) of(tag uint64) shape {
	switch num := tag >> 3; {
	case tag&7 != typeBytes:
	case s == txnShape && num == 1, s == opShape && num <= 3:
		return leafShape
	case s == txnShape && num <= 3:
		return opShape
	case s == opShape && num == 4:
		return txnShape
	}
	return noMessage
}

// skip returns the error that decoding b would return. It allocates nothing.
func (s shape) skip(b []byte, depth int) error {
	if s == noMessage {
		return nil
	}
	depth--
	if depth < 0 {
		return errTooDeep{}
	}
	r := reader{b: b}
	for r.next() {
		r.err = s.of(r.tag).skip(r.sub, depth)
	}
	return r.err
}

// longTxn exceeds the number of fields in any unnested transaction within the default --max-txn-ops.
const longTxn = 8 << 10

// IsLongTxn reports whether a transaction has too many fields to decode it again for a log line.
func IsLongTxn(b []byte) bool { return len(b) > longTxn && txnShape.countDown(b, longTxn) == 0 }

// DecodedTxnBytes returns an upper estimate of the memory that the decoded form of a transaction needs, not counting b
// itself. It does not allocate.
func DecodedTxnBytes(b []byte) int {
	const messageBytes = 128 // a Compare, or half of an operation, which consists of two messages
	return messageBytes * txnShape.elements(b, maxDepth)
}

// elements returns the number of messages in b, including nested messages down to the given depth.
func (s shape) elements(b []byte, depth int) (n int) {
	r := reader{b: b}
	for depth > 0 && r.next() {
		switch inner := s.of(r.tag); inner {
		case noMessage:
		case leafShape:
			n++
		default:
			n += 1 + inner.elements(r.sub, depth-1)
		}
	}
	return n
}

// countDown returns n minus the number of fields in b, including nested fields. It stops counting at 0.
func (s shape) countDown(b []byte, n int) int {
	r := reader{b: b}
	for s != noMessage && n > 0 && r.next() {
		n = s.of(r.tag).countDown(r.sub, n-1)
	}
	return n
}
