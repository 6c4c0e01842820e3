package compare

import (
	"encoding/binary"
	"errors"

	"keelson/bench/internal/lean"
)

// The methods under test.
const (
	putMethod         = lean.Method("/etcdserverpb.KV/Put")
	rangeMethod       = lean.Method("/etcdserverpb.KV/Range")
	rangeStreamMethod = lean.Method("/etcdserverpb.KV/RangeStream")
	deleteMethod      = lean.Method("/etcdserverpb.KV/DeleteRange")
	txnMethod         = lean.Method("/etcdserverpb.KV/Txn")
	compactMethod     = lean.Method("/etcdserverpb.KV/Compact")
	watchMethod       = lean.Method("/etcdserverpb.Watch/Watch")
	grantMethod       = lean.Method("/etcdserverpb.Lease/LeaseGrant")
	keepAliveMethod   = lean.Method("/etcdserverpb.Lease/LeaseKeepAlive")
	defragmentMethod  = lean.Method("/etcdserverpb.Maintenance/Defragment")
	snapshotMethod    = lean.Method("/etcdserverpb.Maintenance/Snapshot")
)

// Requests are encoded by hand, because a protobuf library would use too much CPU time. Numbers in
// the comments are field numbers of etcd's rpc.proto.

func appendBytes[T ~string | ~[]byte](b []byte, field int, v T) []byte {
	b = binary.AppendUvarint(b, uint64(field)<<3|2)
	b = binary.AppendUvarint(b, uint64(len(v)))
	return append(b, v...)
}

func appendInt(b []byte, field int, v int64) []byte {
	if v == 0 {
		return b
	}
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(field)<<3), uint64(v))
}

// sizeOfBytes returns the number of bytes that appendBytes adds for a field whose number is below 16.
func sizeOfBytes(n int) int { return 1 + sizeOfUvarint(uint64(n)) + n }

func sizeOfUvarint(v uint64) (n int) {
	for n = 1; v >= 0x80; n++ {
		v >>= 7
	}
	return n
}

// appendPut appends a PutRequest: key 1, value 2, lease 3.
func appendPut(b, key, value []byte, lease int64) []byte {
	return appendInt(appendBytes(appendBytes(b, 1, key), 2, value), 3, lease)
}

// rangeOf holds the fields of a RangeRequest.
type rangeOf struct {
	key, end     string
	limit, rev   int64
	serializable bool
	countOnly    bool
}

// prefix returns a request for all keys with a prefix.
func prefix(p string) rangeOf { return rangeOf{key: p, end: prefixEnd(p)} }

func prefixEnd(p string) string { return p[:len(p)-1] + string(p[len(p)-1]+1) }

// appendRange appends a RangeRequest: key 1, range_end 2, limit 3, revision 4, serializable 7,
// count_only 9.
func appendRange(b []byte, r rangeOf) []byte {
	b = appendBytes(b, 1, r.key)
	if r.end != "" {
		b = appendBytes(b, 2, r.end)
	}
	b = appendInt(appendInt(b, 3, r.limit), 4, r.rev)
	if r.serializable {
		b = appendInt(b, 7, 1)
	}
	if r.countOnly {
		b = appendInt(b, 9, 1)
	}
	return b
}

// appendPutOp appends a put to a TxnRequest, as a success operation (field 2) that holds a request_put (field
// 2).
func appendPutOp(b, key, value []byte) []byte {
	put := sizeOfBytes(len(key)) + sizeOfBytes(len(value))
	b = binary.AppendUvarint(append(b, 2<<3|2), uint64(sizeOfBytes(put)))
	b = binary.AppendUvarint(append(b, 2<<3|2), uint64(put))
	return appendPut(b, key, value, 0)
}

// appendSwap appends a TxnRequest that puts a value if the key has the given version (0 for a missing key),
// and reads the key otherwise. The compare (field 1) has a key (field 3) and a version (field 4); its result
// EQUAL and its target VERSION are both zero. The failure operation (field 3) holds a request_range (field 1).
func appendSwap(b, key, value []byte, version int64) []byte {
	compare := sizeOfBytes(len(key))
	if version != 0 {
		compare += 1 + sizeOfUvarint(uint64(version))
	}
	b = binary.AppendUvarint(append(b, 1<<3|2), uint64(compare))
	b = appendInt(appendBytes(b, 3, key), 4, version)
	b = appendPutOp(b, key, value)
	get := sizeOfBytes(len(key))
	b = binary.AppendUvarint(append(b, 3<<3|2), uint64(sizeOfBytes(get)))
	b = binary.AppendUvarint(append(b, 1<<3|2), uint64(get))
	return appendBytes(b, 1, key)
}

// appendWatch appends a WatchRequest whose create_request (field 1) has a key (field 1) and a range_end (field
// 2).
func appendWatch(b []byte, key, end string) []byte {
	create := appendBytes(nil, 1, key)
	if end != "" {
		create = appendBytes(create, 2, end)
	}
	return appendBytes(b, 1, create)
}

// fields calls f for every field of a message, passing the field number and either its integer value or its
// bytes.
func fields(b []byte, f func(field int, v uint64, bytes []byte) error) error {
	for len(b) > 0 {
		tag, n := binary.Uvarint(b)
		if n <= 0 {
			return errMessage
		}
		b = b[n:]
		v, n := binary.Uvarint(b)
		if n <= 0 {
			return errMessage
		}
		b = b[n:]
		var bytes []byte
		switch tag & 7 {
		case 0:
		case 2:
			if v > uint64(len(b)) {
				return errMessage
			}
			bytes, b = b[:v], b[v:]
		default:
			return errMessage
		}
		if err := f(int(tag>>3), v, bytes); err != nil {
			return err
		}
	}
	return nil
}

var errMessage = errors.New("the response cannot be decoded")
