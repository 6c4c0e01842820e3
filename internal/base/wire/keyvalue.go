package wire

import "keelson/internal/base"

// AppendKeyValue appends an encoded mvccpb.KeyValue. These bytes are stored, and copied to
// responses and events.
func AppendKeyValue(dst, key []byte, create, mod, version int64, value []byte, lease base.LeaseID) []byte {
	dst = appendBytes(dst, 1, key)
	dst = appendVarint(dst, 2, uint64(create))
	dst = appendVarint(dst, 3, uint64(mod))
	dst = appendVarint(dst, 4, uint64(version))
	dst = appendBytes(dst, 5, value)
	return appendVarint(dst, 6, uint64(lease))
}

// SizeKeyValue returns the number of bytes that AppendKeyValue appends.
func SizeKeyValue(key []byte, create, mod, version int64, value []byte, lease base.LeaseID) int {
	return sizeBytes(len(key)) + sizeVarint(uint64(create)) + sizeVarint(uint64(mod)) +
		sizeVarint(uint64(version)) + sizeBytes(len(value)) + sizeVarint(uint64(lease))
}

// KeyValueView is a decoded mvccpb.KeyValue. Its bytes alias the input.
type KeyValueView struct {
	Key                                  []byte
	CreateRevision, ModRevision, Version int64
	Value                                []byte
	Lease                                base.LeaseID
}

// UnmarshalWire decodes b, which m then aliases.
func (m *KeyValueView) UnmarshalWire(b []byte) error {
	*m = KeyValueView{}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			m.Key = r.sub
		case 2<<3 | typeVarint:
			m.CreateRevision = r.int()
		case 3<<3 | typeVarint:
			m.ModRevision = r.int()
		case 4<<3 | typeVarint:
			m.Version = r.int()
		case 5<<3 | typeBytes:
			m.Value = r.sub
		case 6<<3 | typeVarint:
			m.Lease = base.LeaseID(r.num)
		}
	}
	return r.err
}

// AppendEvent appends an encoded mvccpb.Event. For a put, kv is the stored KeyValue. For a delete, the
// event gets a KeyValue that contains only key and modRev. A nil prevKV means that there is no previous
// value, while an empty prevKV is encoded as an empty message.
func AppendEvent(dst []byte, isDelete bool, kv, key []byte, modRev int64, prevKV []byte) []byte {
	if isDelete {
		dst = appendBool(dst, 1, true) // type = DELETE
		dst = appendOpen(dst, 2, SizeKeyValue(key, 0, modRev, 0, nil, 0))
		dst = AppendKeyValue(dst, key, 0, modRev, 0, nil, 0)
	} else {
		dst = append(appendOpen(dst, 2, len(kv)), kv...)
	}
	return appendOptional(dst, 3, prevKV)
}

// EventOf returns the type and the encoded KeyValue of the encoded mvccpb.Event b. The kv result aliases b.
func EventOf(b []byte) (isDelete bool, kv []byte, err error) {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeVarint:
			isDelete = r.isTrue()
		case 2<<3 | typeBytes:
			kv = r.sub
		}
	}
	return isDelete, kv, r.err
}

// SizeEvent returns the number of bytes that AppendEvent appends.
func SizeEvent(isDelete bool, kv, key []byte, modRev int64, prevKV []byte) int {
	if isDelete {
		return 2 + sizeMessage(SizeKeyValue(key, 0, modRev, 0, nil, 0)) + sizeOptional(prevKV)
	}
	return sizeMessage(len(kv)) + sizeOptional(prevKV)
}

// appendOptional appends the encoded sub-message m, unless m is nil.
func appendOptional(dst []byte, num int, m []byte) []byte {
	if m == nil {
		return dst
	}
	return append(appendOpen(dst, num, len(m)), m...)
}

func sizeOptional(m []byte) int {
	if m == nil {
		return 0
	}
	return sizeMessage(len(m))
}
