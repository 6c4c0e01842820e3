package wire

import "keelson/internal/base"

// This file encodes the two lease responses that are sent often; the others use package proto. The header,
// ID and TTL fields have the same numbers in both messages.

// NewLeaseGrantResponse encodes a LeaseGrantResponse; ttl is in seconds.
func NewLeaseGrantResponse(h ResponseHeader, id base.LeaseID, ttl int64) *Frame {
	f := newFrame(h.sizeField() + sizeVarint(uint64(id)) + sizeVarint(uint64(ttl)))
	*f.data = AppendLeaseKeepAliveResponse(*f.data, h, id, ttl)
	return f
}

// AppendLeaseKeepAliveResponse appends a LeaseKeepAliveResponse. The TTL is in seconds, and a TTL of 0 means
// that the lease does not exist.
func AppendLeaseKeepAliveResponse(dst []byte, h ResponseHeader, id base.LeaseID, ttl int64) []byte {
	dst = h.appendField(dst)
	dst = appendVarint(dst, 2, uint64(id))
	return appendVarint(dst, 3, uint64(ttl))
}
