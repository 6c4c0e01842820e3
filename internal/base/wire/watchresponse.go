package wire

// WatchResponse is etcdserverpb.WatchResponse. Events are encoded (AppendEvent) and shared between
// watchers, so they must not be changed.
type WatchResponse struct {
	Header                      ResponseHeader
	WatchID                     int64
	Created, Canceled, Fragment bool
	CompactRevision             int64
	CancelReason                string // valid UTF-8
	Events                      [][]byte
}

// AppendBody appends m without its header. Responses with the same header can share the result of
// AppendHeader: the header and the body together are the message.
func (m *WatchResponse) AppendBody(dst []byte) []byte {
	dst = appendVarint(dst, 2, uint64(m.WatchID))
	dst = appendBool(dst, 3, m.Created)
	dst = appendBool(dst, 4, m.Canceled)
	dst = appendVarint(dst, 5, uint64(m.CompactRevision))
	dst = appendBytes(dst, 6, m.CancelReason)
	dst = appendBool(dst, 7, m.Fragment)
	return appendMessages(dst, watchEventsField, m.Events)
}

// AppendWatchEvents is a faster form of AppendBody for a response that has only the given fields.
func AppendWatchEvents(dst []byte, watchID int64, fragment bool, events [][]byte) []byte {
	return appendMessages(appendBool(appendVarint(dst, 2, uint64(watchID)), 7, fragment), watchEventsField, events)
}

const watchEventsField = 11

// AppendHeader appends the header of a response.
func (m *WatchResponse) AppendHeader(dst []byte) []byte { return m.Header.appendField(dst) }
