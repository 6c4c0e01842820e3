package wire

import "io"

// Elements is an iterator over the encoded KeyValues of a response. They are read one by one while the
// response is being sent.
type Elements interface {
	Len() int   // the number of elements not yet read
	Bytes() int // the sum of SizeElement over all of them
	// Next returns the next element, which is valid until the following call. It is called Len times.
	Next() ([]byte, error)
}

// SizeElement returns the size of an element of n bytes in a response.
func SizeElement(n int) int { return sizeMessage(n) }

// Pairs holds the stored key-value pairs of a response, either as encoded KeyValues or as Elements that are
// read while the response is being sent.
type Pairs struct {
	KVs    [][]byte
	Unread Elements // if nil, KVs holds the pairs
}

func (p *Pairs) size() int {
	if p.Unread != nil {
		return p.Unread.Bytes()
	}
	return sizeMessages(p.KVs)
}

// Draft is an encoded message, or part of a message, with gaps for the key-value pairs that have not been read
// yet. The zero value is an empty draft.
type Draft struct {
	Bytes  []byte
	gaps   []gap // in Bytes, in order
	unread int   // bytes of all unread pairs
}

// gap marks the place in a Draft where unread pairs belong.
type gap struct {
	at, field int
	list      Elements
}

// Size returns the size of the complete message.
func (d *Draft) Size() int { return len(d.Bytes) + d.unread }

func (d *Draft) appendPairs(field int, p *Pairs) {
	switch {
	case p.Unread == nil:
		d.Bytes = appendMessages(d.Bytes, field, p.KVs)
	case p.Unread.Len() > 0:
		d.gaps = append(d.gaps, gap{len(d.Bytes), field, p.Unread})
		d.unread += p.Unread.Bytes()
	}
}

// appendDraft appends another Draft with its gaps.
func (d *Draft) appendDraft(o *Draft) {
	for _, g := range o.gaps {
		g.at += len(d.Bytes)
		d.gaps = append(d.gaps, g)
	}
	d.Bytes = append(d.Bytes, o.Bytes...)
	d.unread += o.unread
}

func (d *Draft) appendRange(h *ResponseHeader, p *Pairs, more bool, count int64) {
	d.Bytes = h.appendField(d.Bytes)
	d.appendPairs(2, p)
	d.Bytes = appendVarint(appendBool(d.Bytes, 3, more), 4, uint64(count))
}

func (d *Draft) appendDeleteRange(h *ResponseHeader, deleted int64, p *Pairs) {
	d.Bytes = appendVarint(h.appendField(d.Bytes), 2, uint64(deleted))
	d.appendPairs(3, p)
}

// Reader returns the message of a Draft piece by piece. It reads each pair when it is needed.
type Reader struct {
	d     Draft
	at    int    // position in d.Bytes
	gap   int    // the next one in d.gaps
	list  *gap   // the current gap
	left  int    // elements of list that are not read yet
	rest  []byte // the rest of the current piece
	kv    []byte // the piece after rest
	err   error
	small [smallPart]byte
}

// smallPart is large enough for the tag and length of an element.
const smallPart = 16

// NewRangeReader returns a Reader for the same message that NewRangeResponse encodes.
func NewRangeReader(h ResponseHeader, list Elements, more bool, count int64) *Reader {
	r := new(Reader)
	r.d.appendRange(&h, &Pairs{Unread: list}, more, count)
	return r
}

// NewRangeStreamReader returns a Reader for the same message that NewRangeStreamResponse encodes.
func NewRangeStreamReader(h *ResponseHeader, list Elements, more bool, count int64) *Reader {
	var inner Draft
	inner.appendRange(h, &Pairs{Unread: list}, more, count)
	r := new(Reader)
	r.d.Bytes = appendOpen(nil, 1, inner.Size())
	r.d.appendDraft(&inner)
	return r
}

// NewPutReader returns a Reader for the same message that NewPutResponse encodes. The prev argument holds at
// most one pair.
func NewPutReader(h ResponseHeader, prev Elements) *Reader {
	r := new(Reader)
	r.d.Bytes = h.appendField(nil)
	r.d.appendPairs(2, &Pairs{Unread: prev})
	return r
}

// NewDeleteRangeReader returns a Reader for the same message that NewDeleteRangeResponse encodes.
func NewDeleteRangeReader(h ResponseHeader, deleted int64, prevs Elements) *Reader {
	r := new(Reader)
	r.d.appendDeleteRange(&h, deleted, &Pairs{Unread: prevs})
	return r
}

// NewTxnReader returns a Reader for the same message that NewTxnResponse encodes. It takes ownership of the
// given Draft.
func NewTxnReader(h ResponseHeader, succeeded bool, responses *Draft) *Reader {
	r := new(Reader)
	r.d.appendTxn(&h, succeeded, responses)
	return r
}

// Size returns the size of the message.
func (r *Reader) Size() int { return r.d.Size() }

// Read implements io.Reader. It fills dst unless the message ends or an element cannot be read.
// Later calls return the same error.
func (r *Reader) Read(dst []byte) (int, error) {
	n := 0
	for n < len(dst) {
		if len(r.rest) == 0 && !r.advance() {
			break
		}
		k := copy(dst[n:], r.rest)
		r.rest = r.rest[k:]
		n += k
	}
	switch {
	case r.err != nil:
		return n, r.err
	case n == 0 && len(dst) > 0:
		return 0, io.EOF
	}
	return n, nil
}

// advance goes to the next piece. It returns false at the end.
func (r *Reader) advance() bool {
	switch {
	case r.kv != nil:
		r.rest, r.kv = r.kv, nil
		return true
	case r.err != nil:
		return false
	case r.left == 0 && r.gap < len(r.d.gaps) && r.d.gaps[r.gap].at == r.at:
		r.list = &r.d.gaps[r.gap]
		r.left = r.list.list.Len() // at least 1
		r.gap++
	}
	if r.left > 0 {
		r.left--
		if r.kv, r.err = r.list.list.Next(); r.err != nil {
			return false
		}
		r.rest = appendOpen(r.small[:0], r.list.field, len(r.kv))
		return true
	}
	end := len(r.d.Bytes)
	if r.gap < len(r.d.gaps) {
		end = r.d.gaps[r.gap].at
	}
	r.rest, r.at = r.d.Bytes[r.at:end], end
	return len(r.rest) > 0
}
