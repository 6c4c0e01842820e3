package wire

import "keelson/internal/base"

// The lease responses that are sent often. The others use package proto. In both messages header,
// ID and TTL have the same numbers.

// NewLeaseGrantResponse encodes a LeaseGrantResponse; ttl is in seconds.
func NewLeaseGrantResponse(h ResponseHeader, id base.LeaseID, ttl int64) *Frame {
	f := newFrame(h.sizeField() + sizeVarint(uint64(id)) + sizeVarint(uint64(ttl)))
	*f.data = AppendLeaseKeepAliveResponse(*f.data, h, id, ttl)
	return f
}

// AppendLeaseKeepAliveResponse appends a LeaseKeepAliveResponse. ttl is in seconds. 0 means that
// the lease does not exist.
func AppendLeaseKeepAliveResponse(dst []byte, h ResponseHeader, id base.LeaseID, ttl int64) []byte {
	dst = h.appendField(dst)
	dst = appendVarint(dst, 2, uint64(id))
	return appendVarint(dst, 3, uint64(ttl))
}
