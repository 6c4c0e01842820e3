package lean

import (
	"bytes"
	"fmt"
	"net/url"
	"strconv"

	"golang.org/x/net/http2/hpack"
)

// Method is a full method name, such as "/etcdserverpb.KV/Put".
type Method string

// sender compresses request headers. The first header block for a method changes the dynamic table. Later
// blocks for that method are identical until another method's first block changes the table, so the sender
// caches them.
type sender struct {
	enc       *hpack.Encoder
	buf       bytes.Buffer
	authority string
	table     int // number of changes of the dynamic table
	kept      map[Method]keptBlock
}

type keptBlock struct {
	table int
	block []byte
}

func newSender(authority string, tableBytes uint32) *sender {
	s := &sender{authority: authority, kept: map[Method]keptBlock{}}
	s.enc = hpack.NewEncoder(&s.buf)
	s.enc.SetMaxDynamicTableSizeLimit(tableBytes)
	return s
}

// block returns the header block of a request. It is valid until the next call.
func (s *sender) block(m Method) []byte {
	if k, ok := s.kept[m]; ok && k.table == s.table {
		return k.block
	}
	s.buf.Reset()
	// The headers of etcd's client with grpc-go, in their order.
	for _, f := range [...]hpack.HeaderField{
		{Name: ":method", Value: "POST"}, {Name: ":scheme", Value: "http"}, {Name: ":path", Value: string(m)},
		{Name: ":authority", Value: s.authority}, {Name: "content-type", Value: "application/grpc"},
		{Name: "user-agent", Value: "grpc-go/1.85.0"},
		{Name: "te", Value: "trailers"},
		{Name: "client-api-version", Value: "3.7"},
	} {
		_ = s.enc.WriteField(f) // into memory
	}
	if changesTable(s.buf.Bytes()) {
		s.table++
		return s.buf.Bytes()
	}
	k := keptBlock{s.table, bytes.Clone(s.buf.Bytes())}
	s.kept[m] = k
	return k.block
}

// changesTable reports whether a header block inserts into the dynamic table or resizes it
// (RFC 7541, section 6). It also returns true for a malformed block.
func changesTable(b []byte) bool {
	for len(b) > 0 {
		var index uint64
		var ok bool
		switch first := b[0]; {
		case first&0x80 != 0: // an indexed field
			if _, b, ok = readInt(b, 7); !ok {
				return true
			}
			continue
		case first&0xc0 == 0x40, first&0xe0 == 0x20: // the dynamic table gained an entry or was resized
			return true
		}
		if index, b, ok = readInt(b, 4); !ok {
			return true
		}
		strings := 1
		if index == 0 {
			strings = 2 // name and value
		}
		for range strings {
			n, rest, ok := readInt(b, 7)
			if !ok || n > uint64(len(rest)) {
				return true
			}
			b = rest[n:]
		}
	}
	return false
}

// readInt reads an integer with a prefix of the given number of bits (RFC 7541, section 5.1).
func readInt(b []byte, bits uint) (n uint64, rest []byte, ok bool) {
	if len(b) == 0 {
		return 0, nil, false
	}
	most := uint64(1)<<bits - 1
	n = uint64(b[0]) & most
	if n < most {
		return n, b[1:], true
	}
	for i, c := range b[1:] {
		if i > 8 {
			break
		}
		n += uint64(c&0x7f) << (7 * i)
		if c&0x80 == 0 {
			return n, b[i+2:], true
		}
	}
	return 0, nil, false
}

// outcome holds the status fields from a response's headers or trailers.
type outcome struct {
	http    int // :status, 0 in trailers
	grpc    int // grpc-status, -1 when absent
	message string
}

// receiver reads header blocks. It caches blocks that do not change the dynamic table,
// because a server sends the same few blocks again and again.
type receiver struct {
	dec   *hpack.Decoder
	table int
	now   outcome
	kept  [4]struct {
		table   int
		block   []byte
		outcome outcome
	}
	next int // index of the entry in the kept field to replace next
}

func newReceiver() *receiver {
	r := &receiver{}
	r.dec = hpack.NewDecoder(4096, r.field)
	return r
}

func (r *receiver) field(f hpack.HeaderField) {
	switch f.Name {
	case ":status":
		r.now.http, _ = strconv.Atoi(f.Value)
	case "grpc-status":
		if n, err := strconv.Atoi(f.Value); err == nil {
			r.now.grpc = n
		}
	case "grpc-message":
		if s, err := url.PathUnescape(f.Value); err == nil {
			r.now.message = s
		}
	}
}

func (r *receiver) read(block []byte) (outcome, error) {
	for i := range r.kept {
		if k := &r.kept[i]; k.table == r.table && len(k.block) > 0 && bytes.Equal(k.block, block) {
			return k.outcome, nil
		}
	}
	r.now = outcome{grpc: -1}
	if _, err := r.dec.Write(block); err != nil {
		return outcome{}, fmt.Errorf("header block: %w", err)
	}
	if err := r.dec.Close(); err != nil {
		return outcome{}, fmt.Errorf("header block: %w", err)
	}
	if changesTable(block) {
		r.table++
		return r.now, nil
	}
	k := &r.kept[r.next]
	r.next = (r.next + 1) % len(r.kept)
	k.table, k.block, k.outcome = r.table, append(k.block[:0], block...), r.now
	return r.now, nil
}
