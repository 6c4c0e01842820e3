package wire

// A TxnResponse is encoded in two steps, because the header is known only after the last operation.
// Package state appends a ResponseOp for each operation to a Draft (field 3 of TxnResponse,
// repeated). The server adds the header when it sends the response.
//
// Headers inside a transaction have only the revision. The header of a nested TxnResponse is an
// empty message.

// NewTxnResponse encodes a TxnResponse. The responses argument holds its encoded ResponseOps.
func NewTxnResponse(h ResponseHeader, succeeded bool, responses []byte) *Frame {
	f := newFrame(sizeTxn(&h, succeeded, len(responses)))
	*f.data = appendTxn(*f.data, &h, succeeded, responses)
	return f
}

// AppendTxnResponse is like NewTxnResponse, but appends the message to dst.
func AppendTxnResponse(dst []byte, h ResponseHeader, succeeded bool, responses []byte) []byte {
	return appendTxn(dst, &h, succeeded, responses)
}

func appendTxn(dst []byte, h *ResponseHeader, succeeded bool, responses []byte) []byte {
	dst = h.appendField(dst)
	dst = appendBool(dst, 2, succeeded)
	return append(dst, responses...)
}

func sizeTxn(h *ResponseHeader, succeeded bool, responses int) int {
	return h.sizeField() + sizeBool(succeeded) + responses
}

// RangeOp appends the response of a range.
func (d *Draft) RangeOp(revision int64, kvs Pairs, more bool, count int64) {
	h := ResponseHeader{Revision: revision}
	d.openOp(1, h.sizeField()+kvs.size()+sizeBool(more)+sizeVarint(uint64(count)))
	d.appendRange(&h, &kvs, more, count)
}

// PutOp appends the response of a put. prev has at most one pair.
func (d *Draft) PutOp(revision int64, prev Pairs) {
	h := ResponseHeader{Revision: revision}
	d.openOp(2, h.sizeField()+prev.size())
	d.Bytes = h.appendField(d.Bytes)
	d.appendPairs(2, &prev)
}

// DeleteRangeOp appends the response of a delete.
func (d *Draft) DeleteRangeOp(revision, deleted int64, prevs Pairs) {
	h := ResponseHeader{Revision: revision}
	d.openOp(3, h.sizeField()+sizeVarint(uint64(deleted))+prevs.size())
	d.appendDeleteRange(&h, deleted, &prevs)
}

// TxnOp appends the response of a nested transaction. The inner draft holds the responses of that
// transaction's operations, and must not be used afterwards.
func (d *Draft) TxnOp(succeeded bool, inner *Draft) {
	var h ResponseHeader
	d.openOp(4, sizeTxn(&h, succeeded, inner.Size()))
	d.appendTxn(&h, succeeded, inner)
}

func (d *Draft) appendTxn(h *ResponseHeader, succeeded bool, responses *Draft) {
	d.Bytes = appendBool(h.appendField(d.Bytes), 2, succeeded)
	d.appendDraft(responses)
}

// openOp appends the tag and length of a ResponseOp, and of its oneof member with field number num. The
// caller then appends the n bytes of that member.
func (d *Draft) openOp(num, n int) {
	d.Bytes = appendOpen(appendOpen(d.Bytes, 3, sizeMessage(n)), num, n)
}
