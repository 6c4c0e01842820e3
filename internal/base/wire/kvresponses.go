package wire

// The key-value arguments of the functions below are encoded mvccpb.KeyValue messages. They are copied, so
// the caller may reuse their memory once the call returns.

// NewRangeResponse encodes a RangeResponse.
func NewRangeResponse(h ResponseHeader, kvs [][]byte, more bool, count int64) *Frame {
	f := newFrame(sizeRange(&h, kvs, more, count))
	*f.data = appendRange(*f.data, &h, kvs, more, count)
	return f
}

// AppendRangeResponse is like NewRangeResponse, but appends the message to dst.
func AppendRangeResponse(dst []byte, h ResponseHeader, kvs [][]byte, more bool, count int64) []byte {
	return appendRange(dst, &h, kvs, more, count)
}

// NewRangeStreamResponse encodes one message of a range stream. Only the last message has a header; pass a
// nil h for the others.
func NewRangeStreamResponse(h *ResponseHeader, kvs [][]byte, more bool, count int64) *Frame {
	n := sizeRange(h, kvs, more, count)
	f := newFrame(sizeMessage(n))
	*f.data = appendRange(appendOpen(*f.data, 1, n), h, kvs, more, count)
	return f
}

func appendRange(dst []byte, h *ResponseHeader, kvs [][]byte, more bool, count int64) []byte {
	dst = h.appendField(dst)
	dst = appendMessages(dst, 2, kvs)
	dst = appendBool(dst, 3, more)
	return appendVarint(dst, 4, uint64(count))
}

func sizeRange(h *ResponseHeader, kvs [][]byte, more bool, count int64) int {
	return h.sizeField() + sizeMessages(kvs) + sizeBool(more) + sizeVarint(uint64(count))
}

// NewPutResponse encodes a PutResponse; a nil prevKV is left out.
func NewPutResponse(h ResponseHeader, prevKV []byte) *Frame {
	f := newFrame(sizePut(&h, prevKV))
	*f.data = appendPut(*f.data, &h, prevKV)
	return f
}

// AppendPutResponse is like NewPutResponse, but appends the message to dst.
func AppendPutResponse(dst []byte, h ResponseHeader, prevKV []byte) []byte {
	return appendPut(dst, &h, prevKV)
}

func appendPut(dst []byte, h *ResponseHeader, prevKV []byte) []byte {
	return appendOptional(h.appendField(dst), 2, prevKV)
}

func sizePut(h *ResponseHeader, prevKV []byte) int { return h.sizeField() + sizeOptional(prevKV) }

// NewDeleteRangeResponse encodes a DeleteRangeResponse.
func NewDeleteRangeResponse(h ResponseHeader, deleted int64, prevKVs [][]byte) *Frame {
	f := newFrame(sizeDeleteRange(&h, deleted, prevKVs))
	*f.data = appendDeleteRange(*f.data, &h, deleted, prevKVs)
	return f
}

// AppendDeleteRangeResponse is like NewDeleteRangeResponse, but appends the message to dst.
func AppendDeleteRangeResponse(dst []byte, h ResponseHeader, deleted int64, prevKVs [][]byte) []byte {
	return appendDeleteRange(dst, &h, deleted, prevKVs)
}

func appendDeleteRange(dst []byte, h *ResponseHeader, deleted int64, prevKVs [][]byte) []byte {
	dst = h.appendField(dst)
	dst = appendVarint(dst, 2, uint64(deleted))
	return appendMessages(dst, 3, prevKVs)
}

func sizeDeleteRange(h *ResponseHeader, deleted int64, prevKVs [][]byte) int {
	return h.sizeField() + sizeVarint(uint64(deleted)) + sizeMessages(prevKVs)
}

// NewCompactionResponse encodes a CompactionResponse.
func NewCompactionResponse(h ResponseHeader) *Frame { return NewHeaderResponse(h) }
