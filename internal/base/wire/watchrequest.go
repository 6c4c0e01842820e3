package wire

import "keelson/internal/base"

// WatchRequest is etcdserverpb.WatchRequest. At most one field is set. None is set if the oneof was
// empty or has a member of a newer version.
type WatchRequest struct {
	Create   *WatchCreateRequest
	Cancel   *WatchCancelRequest
	Progress bool
}

// Values of WatchCreateRequest.Filters, an open enum.
const (
	FilterNoPut    int32 = 0
	FilterNoDelete int32 = 1
)

// WatchCreateRequest is etcdserverpb.WatchCreateRequest.
type WatchCreateRequest struct {
	Key, RangeEnd  []byte
	StartRevision  int64
	ProgressNotify bool
	Filters        []int32
	PrevKV         bool
	WatchID        int64
	Fragment       bool
}

// Range returns the keys to watch.
func (m *WatchCreateRequest) Range() base.KeyRange {
	return base.KeyRange{Key: m.Key, End: m.RangeEnd}
}

// WatchCancelRequest is etcdserverpb.WatchCancelRequest.
type WatchCancelRequest struct {
	WatchID int64
}

// UnmarshalWire decodes b, which m then aliases.
func (m *WatchRequest) UnmarshalWire(b []byte) error {
	*m = WatchRequest{}
	var create *WatchCreateRequest // allocated once, however often it is replaced
	var cancel *WatchCancelRequest
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			if m.Create == nil {
				*made(&create) = WatchCreateRequest{}
				*m = WatchRequest{Create: create}
			}
			r.err = m.Create.merge(r.sub)
		case 2<<3 | typeBytes:
			if m.Cancel == nil {
				*made(&cancel) = WatchCancelRequest{}
				*m = WatchRequest{Cancel: cancel}
			}
			r.err = m.Cancel.merge(r.sub)
		case 3<<3 | typeBytes:
			*m = WatchRequest{Progress: true}
			r.err = skipFields(r.sub)
		}
	}
	return r.err
}

func (m *WatchCreateRequest) merge(b []byte) error {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeBytes:
			m.Key = r.sub
		case 2<<3 | typeBytes:
			m.RangeEnd = r.sub
		case 3<<3 | typeVarint:
			m.StartRevision = r.int()
		case 4<<3 | typeVarint:
			m.ProgressNotify = r.isTrue()
		case 5<<3 | typeVarint, 5<<3 | typeBytes:
			m.Filters, r.err = r.enums(m.Filters)
		case 6<<3 | typeVarint:
			m.PrevKV = r.isTrue()
		case 7<<3 | typeVarint:
			m.WatchID = r.int()
		case 8<<3 | typeVarint:
			m.Fragment = r.isTrue()
		}
	}
	return r.err
}

func (m *WatchCancelRequest) merge(b []byte) error {
	r := reader{b: b}
	for r.next() {
		if r.tag == 1<<3|typeVarint {
			m.WatchID = r.int()
		}
	}
	return r.err
}

// skipFields validates a message whose fields are not needed.
func skipFields(b []byte) error {
	r := reader{b: b}
	for r.next() {
	}
	return r.err
}
