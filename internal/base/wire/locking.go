package wire

import "keelson/internal/base"

// The messages of v3lockpb.Lock and v3electionpb.Election. Their generated types are in etcd's
// server module, which Keelson does not import.

// LockRequest is v3lockpb.LockRequest.
type LockRequest struct {
	Name  []byte
	Lease base.LeaseID // if 0, the server grants a lease
}

// UnmarshalWire decodes b, which m then aliases.
func (m *LockRequest) UnmarshalWire(b []byte) error {
	*m = LockRequest{}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			m.Name = r.sub
		case 2<<3 | typeVarint:
			m.Lease = base.LeaseID(r.num)
		}
	}
	return r.err
}

// UnlockRequest is v3lockpb.UnlockRequest.
type UnlockRequest struct {
	Key []byte
}

// UnmarshalWire decodes b, which m then aliases.
func (m *UnlockRequest) UnmarshalWire(b []byte) (err error) {
	m.Key, err = bytesField(b)
	return err
}

// CampaignRequest is v3electionpb.CampaignRequest.
type CampaignRequest struct {
	Name  []byte
	Lease base.LeaseID // if 0, the server grants a lease
	Value []byte
}

// UnmarshalWire decodes b, which m then aliases.
func (m *CampaignRequest) UnmarshalWire(b []byte) error {
	*m = CampaignRequest{}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			m.Name = r.sub
		case 2<<3 | typeVarint:
			m.Lease = base.LeaseID(r.num)
		case 3<<3 | typeBytes:
			m.Value = r.sub
		}
	}
	return r.err
}

// LeaderKey is v3electionpb.LeaderKey. It identifies the leadership of a client.
type LeaderKey struct {
	Name, Key []byte
	Rev       int64 // create revision of Key
	Lease     base.LeaseID
}

func (m *LeaderKey) merge(b []byte) error {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			m.Name = r.sub
		case 2<<3 | typeBytes:
			m.Key = r.sub
		case 3<<3 | typeVarint:
			m.Rev = r.int()
		case 4<<3 | typeVarint:
			m.Lease = base.LeaseID(r.num)
		}
	}
	return r.err
}

func (m *LeaderKey) size() int {
	return sizeBytes(len(m.Name)) + sizeBytes(len(m.Key)) + sizeVarint(uint64(m.Rev)) + sizeVarint(uint64(m.Lease))
}

// ProclaimRequest is v3electionpb.ProclaimRequest.
type ProclaimRequest struct {
	Leader *LeaderKey // nil when absent
	Value  []byte
}

// UnmarshalWire decodes b, which m then aliases.
func (m *ProclaimRequest) UnmarshalWire(b []byte) error {
	*m = ProclaimRequest{}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			if m.Leader == nil {
				m.Leader = new(LeaderKey)
			}
			r.err = m.Leader.merge(r.sub)
		case 2<<3 | typeBytes:
			m.Value = r.sub
		}
	}
	return r.err
}

// ResignRequest is v3electionpb.ResignRequest.
type ResignRequest struct {
	Leader *LeaderKey // nil when absent
}

// UnmarshalWire decodes b, which m then aliases. The field has the same number in ProclaimRequest.
func (m *ResignRequest) UnmarshalWire(b []byte) error {
	var p ProclaimRequest
	err := p.UnmarshalWire(b)
	m.Leader = p.Leader
	return err
}

// LeaderRequest is v3electionpb.LeaderRequest.
type LeaderRequest struct {
	Name []byte
}

// UnmarshalWire decodes b, which m then aliases.
func (m *LeaderRequest) UnmarshalWire(b []byte) (err error) {
	m.Name, err = bytesField(b)
	return err
}

// bytesField decodes a message whose only field is a bytes field with number 1.
func bytesField(b []byte) (v []byte, err error) {
	r := reader{b: b}
	for r.next() {
		if r.tag == 1<<3|typeBytes {
			v = r.sub
		}
	}
	return v, r.err
}

// NewLockResponse encodes a LockResponse.
func NewLockResponse(h ResponseHeader, key []byte) *Frame {
	f := newFrame(h.sizeField() + sizeBytes(len(key)))
	*f.data = appendBytes(h.appendField(*f.data), 2, key)
	return f
}

// NewCampaignResponse encodes a CampaignResponse.
func NewCampaignResponse(h ResponseHeader, leader LeaderKey) *Frame {
	n := leader.size()
	f := newFrame(h.sizeField() + sizeMessage(n))
	dst := appendOpen(h.appendField(*f.data), 2, n)
	dst = appendBytes(dst, 1, leader.Name)
	dst = appendBytes(dst, 2, leader.Key)
	dst = appendVarint(dst, 3, uint64(leader.Rev))
	*f.data = appendVarint(dst, 4, uint64(leader.Lease))
	return f
}

// NewLeaderResponse encodes a LeaderResponse. kv is an encoded KeyValue.
func NewLeaderResponse(h ResponseHeader, kv []byte) *Frame { return NewPutResponse(h, kv) }

// NewHeaderResponse encodes a response that consists only of a header, as for Unlock, Proclaim and Resign.
func NewHeaderResponse(h ResponseHeader) *Frame {
	f := newFrame(h.sizeField())
	*f.data = h.appendField(*f.data)
	return f
}
