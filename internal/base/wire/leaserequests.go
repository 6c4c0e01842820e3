package wire

import "keelson/internal/base"

// LeaseGrantRequest is etcdserverpb.LeaseGrantRequest.
type LeaseGrantRequest struct {
	Raw []byte // the whole message as received

	TTL int64 // seconds
	ID  base.LeaseID
}

// UnmarshalWire decodes b, which m then aliases.
func (m *LeaseGrantRequest) UnmarshalWire(b []byte) error {
	*m = LeaseGrantRequest{Raw: b}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeVarint:
			m.TTL = r.int()
		case 2<<3 | typeVarint:
			m.ID = base.LeaseID(r.num)
		}
	}
	return r.err
}

// EncodeLeaseGrantRequest encodes a LeaseGrantRequest; ttl is in seconds.
func EncodeLeaseGrantRequest(id base.LeaseID, ttl int64) []byte {
	b := make([]byte, 0, sizeVarint(uint64(ttl))+sizeVarint(uint64(id)))
	return appendVarint(appendVarint(b, 1, uint64(ttl)), 2, uint64(id))
}

// LeaseRevokeRequest is etcdserverpb.LeaseRevokeRequest.
type LeaseRevokeRequest struct {
	Raw []byte // the whole message as received

	ID base.LeaseID
}

// UnmarshalWire decodes b, which m then aliases.
func (m *LeaseRevokeRequest) UnmarshalWire(b []byte) (err error) {
	*m = LeaseRevokeRequest{Raw: b}
	m.ID, err = leaseIDField(b)
	return err
}

// EncodeLeaseRevokeRequest encodes a LeaseRevokeRequest.
func EncodeLeaseRevokeRequest(id base.LeaseID) []byte {
	return appendVarint(make([]byte, 0, sizeVarint(uint64(id))), 1, uint64(id))
}

// LeaseKeepAliveRequest is etcdserverpb.LeaseKeepAliveRequest.
type LeaseKeepAliveRequest struct {
	ID base.LeaseID
}

// UnmarshalWire decodes b. It does not keep b.
func (m *LeaseKeepAliveRequest) UnmarshalWire(b []byte) (err error) {
	m.ID, err = leaseIDField(b)
	return err
}

// leaseIDField decodes a message whose only field is the lease ID, field 1.
func leaseIDField(b []byte) (id base.LeaseID, err error) {
	r := reader{b: b}
	for r.next() {
		if r.tag == 1<<3|typeVarint {
			id = base.LeaseID(r.num)
		}
	}
	return id, r.err
}

// LeaseTimeToLiveRequest is etcdserverpb.LeaseTimeToLiveRequest.
type LeaseTimeToLiveRequest struct {
	ID   base.LeaseID
	Keys bool
}

// UnmarshalWire decodes b. It does not keep b.
func (m *LeaseTimeToLiveRequest) UnmarshalWire(b []byte) error {
	*m = LeaseTimeToLiveRequest{}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeVarint:
			m.ID = base.LeaseID(r.num)
		case 2<<3 | typeVarint:
			m.Keys = r.isTrue()
		}
	}
	return r.err
}

// LeaseLeasesRequest is etcdserverpb.LeaseLeasesRequest, which is empty.
type LeaseLeasesRequest struct{}

// UnmarshalWire only checks that b is a well-formed protobuf message.
func (m *LeaseLeasesRequest) UnmarshalWire(b []byte) error { return skipFields(b) }
