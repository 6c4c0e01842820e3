package wire

import "fmt"

// V2Request is the subset that we use of etcdserverpb.Request, the request message of etcd's v2 store.
// etcd 3.5 and older write it to the raft log to publish a member's attributes, to set the cluster
// version, and for clients of the v2 API. etcd 3.7 removed the message from the schema.
type V2Request struct {
	ID     uint64
	Method string // PUT, POST, DELETE, QGET or SYNC
	Path   string
	Value  []byte
}

// UnmarshalWire decodes b, which m.Value then aliases.
func (m *V2Request) UnmarshalWire(b []byte) error {
	*m = V2Request{}
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeVarint:
			m.ID = r.num
		case 2<<3 | typeBytes:
			m.Method = string(r.sub)
		case 3<<3 | typeBytes:
			m.Path = string(r.sub)
		case 4<<3 | typeBytes:
			m.Value = r.sub
		}
	}
	return r.err
}

// parseV2 decodes an entry that has a field 2. The entry is either a bare v2 request, in which
// field 2 is the method, or an InternalRaftRequest that wraps a v2 request in field 2. A wrapped
// request starts with the tag of its ID, which etcd always writes, and no method starts with that
// byte.
func parseV2(entry, field2 []byte) (RaftRequest, error) {
	body := entry
	if len(field2) > 0 && field2[0] == 1<<3|typeVarint {
		body = field2
	}
	var v2 V2Request
	if err := v2.UnmarshalWire(body); err != nil {
		return RaftRequest{}, fmt.Errorf("v2 request: %w", err)
	}
	return RaftRequest{Header: RequestHeader{ID: v2.ID}, Kind: KindV2, Body: body}, nil
}
