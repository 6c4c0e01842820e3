package wire

import "keelson/internal/base"

// RangeRequest is etcdserverpb.RangeRequest (KV.Range and KV.RangeStream).
type RangeRequest struct {
	Raw []byte // the whole message as received; nil inside a Txn

	Key, RangeEnd                        []byte
	Limit, Revision                      int64
	SortOrder, SortTarget                int32
	Serializable, KeysOnly, CountOnly    bool
	MinModRevision, MaxModRevision       int64
	MinCreateRevision, MaxCreateRevision int64
}

// Range returns the requested keys.
func (m *RangeRequest) Range() base.KeyRange { return base.KeyRange{Key: m.Key, End: m.RangeEnd} }

// UnmarshalWire decodes b, which m then aliases.
func (m *RangeRequest) UnmarshalWire(b []byte) error {
	*m = RangeRequest{Raw: b}
	return m.merge(b)
}

// merge decodes b into m, as protobuf does when a message appears twice: each field that is present in b
// overwrites the same field of m.
func (m *RangeRequest) merge(b []byte) error {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			m.Key = r.sub
		case 2<<3 | typeBytes:
			m.RangeEnd = r.sub
		case 3<<3 | typeVarint:
			m.Limit = r.int()
		case 4<<3 | typeVarint:
			m.Revision = r.int()
		case 5<<3 | typeVarint:
			m.SortOrder = r.enum()
		case 6<<3 | typeVarint:
			m.SortTarget = r.enum()
		case 7<<3 | typeVarint:
			m.Serializable = r.isTrue()
		case 8<<3 | typeVarint:
			m.KeysOnly = r.isTrue()
		case 9<<3 | typeVarint:
			m.CountOnly = r.isTrue()
		case 10<<3 | typeVarint:
			m.MinModRevision = r.int()
		case 11<<3 | typeVarint:
			m.MaxModRevision = r.int()
		case 12<<3 | typeVarint:
			m.MinCreateRevision = r.int()
		case 13<<3 | typeVarint:
			m.MaxCreateRevision = r.int()
		}
	}
	return r.err
}

// PutRequest is etcdserverpb.PutRequest.
type PutRequest struct {
	Raw []byte // the whole message as received; nil inside a Txn

	Key, Value                       []byte
	Lease                            base.LeaseID
	PrevKV, IgnoreValue, IgnoreLease bool
}

// UnmarshalWire decodes b, which m then aliases.
func (m *PutRequest) UnmarshalWire(b []byte) error {
	*m = PutRequest{Raw: b}
	return m.merge(b)
}

func (m *PutRequest) merge(b []byte) error {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			m.Key = r.sub
		case 2<<3 | typeBytes:
			m.Value = r.sub
		case 3<<3 | typeVarint:
			m.Lease = base.LeaseID(r.num)
		case 4<<3 | typeVarint:
			m.PrevKV = r.isTrue()
		case 5<<3 | typeVarint:
			m.IgnoreValue = r.isTrue()
		case 6<<3 | typeVarint:
			m.IgnoreLease = r.isTrue()
		}
	}
	return r.err
}

// DeleteRangeRequest is etcdserverpb.DeleteRangeRequest.
type DeleteRangeRequest struct {
	Raw []byte // the whole message as received; nil inside a Txn

	Key, RangeEnd []byte
	PrevKV        bool
}

// Range returns the keys to delete.
func (m *DeleteRangeRequest) Range() base.KeyRange {
	return base.KeyRange{Key: m.Key, End: m.RangeEnd}
}

// UnmarshalWire decodes b, which m then aliases.
func (m *DeleteRangeRequest) UnmarshalWire(b []byte) error {
	*m = DeleteRangeRequest{Raw: b}
	return m.merge(b)
}

func (m *DeleteRangeRequest) merge(b []byte) error {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			m.Key = r.sub
		case 2<<3 | typeBytes:
			m.RangeEnd = r.sub
		case 3<<3 | typeVarint:
			m.PrevKV = r.isTrue()
		}
	}
	return r.err
}

// CompactionRequest is etcdserverpb.CompactionRequest.
type CompactionRequest struct {
	Raw []byte // the whole message as received

	Revision int64
	Physical bool
}

// UnmarshalWire decodes b, which m then aliases.
func (m *CompactionRequest) UnmarshalWire(b []byte) error {
	*m = CompactionRequest{Raw: b}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeVarint:
			m.Revision = r.int()
		case 2<<3 | typeVarint:
			m.Physical = r.isTrue()
		}
	}
	return r.err
}
