package grpcserver

import (
	"encoding/base64"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Parts of the HPACK encoding (RFC 7541, section 6 and appendix A).
const (
	indexed           = 0x80 // indexed field, with the index
	insertWithName    = 0x40 // literal field that enters the dynamic table
	literalField      = 0x00 // literal field that does not enter the dynamic table
	tableOff          = 0x20 // dynamic table size 0
	staticStatus200   = 8
	staticStatus      = 8 // the name :status
	staticContentType = 31
	firstDynamic      = 62
	// defaultTableBytes is the default size of the dynamic table.
	defaultTableBytes = 4096
)

const (
	contentTypeGRPC = "application/grpc"
	detailsKey      = "grpc-status-details-bin"
)

// headerEncoder writes a connection's header blocks with HPACK. Three fields that appear in nearly
// every response enter the client's dynamic table with the first response, and take one byte each
// from then on. No other field enters the table, so these are never evicted. The encoder is guarded by
// conn.mu, because blocks must be sent in the order in which they were encoded.
type headerEncoder struct {
	inserted int // entries in the client's dynamic table
	// These are each field's entry number in the table, counted from 1, or 0 if the field is not in the table.
	contentType, okStatus, okMessage int
	// The off field is set if the client's table is smaller than the default, in which case the table is not used.
	off, announceOff bool

	scratch      []byte // the memory of an earlier header block
	maxListBytes uint32 // the client's SETTINGS_MAX_HEADER_LIST_SIZE, or 0 for no limit
}

// disable stops using the dynamic table.
func (e *headerEncoder) disable() {
	if !e.off {
		*e = headerEncoder{off: true, announceOff: true, scratch: e.scratch, maxListBytes: e.maxListBytes}
	}
}

// begin starts a header block. It reuses the memory of the previous block.
func (e *headerEncoder) begin() []byte {
	b := e.scratch[:0]
	if e.announceOff {
		e.announceOff = false
		b = append(b, tableOff)
	}
	return b
}

// end keeps the memory of a block for the next one, unless it is large. An error message may quote a long path.
func (e *headerEncoder) end(block []byte) {
	if cap(block) <= 2<<10 {
		e.scratch = block
	}
}

// appendCached appends a field that enters the dynamic table. The entry argument points to the field's number in
// that table. nameIndex is the index of the name in the static table, or 0 if the name is not there.
func (e *headerEncoder) appendCached(b []byte, entry *int, nameIndex int, name, value string) []byte {
	switch {
	case *entry > 0:
		return append(b, indexed|byte(firstDynamic+e.inserted-*entry))
	case e.off:
		b = append(b, literalField)
		b = appendString(b, name)
	default:
		e.inserted++
		*entry = e.inserted
		b = append(b, insertWithName|byte(nameIndex))
		if nameIndex == 0 {
			b = appendString(b, name)
		}
	}
	return appendString(b, value)
}

// appendResponseHeaders appends the fields of gRPC's Response-Headers.
func (e *headerEncoder) appendResponseHeaders(b []byte, subtype string) []byte {
	b = append(b, indexed|staticStatus200)
	return e.appendContentType(b, subtype)
}

func (e *headerEncoder) appendContentType(b []byte, subtype string) []byte {
	if subtype == "" {
		return e.appendCached(b, &e.contentType, staticContentType, "content-type", contentTypeGRPC)
	}
	return appendField(b, "content-type", contentTypeGRPC+"+"+subtype)
}

// appendHTTPStatus appends :status.
func appendHTTPStatus(b []byte, code int) []byte {
	if code == 200 {
		return append(b, indexed|staticStatus200)
	}
	b = append(b, literalField|staticStatus)
	return appendString(b, strconv.Itoa(code))
}

// appendStatus appends the status fields of gRPC's Trailers. A nil status means OK.
func (e *headerEncoder) appendStatus(b []byte, st *status.Status) []byte {
	if st == nil || st.Code() == codes.OK {
		b = e.appendCached(b, &e.okStatus, 0, "grpc-status", "0")
		return e.appendCached(b, &e.okMessage, 0, "grpc-message", "")
	}
	b = appendField(b, "grpc-status", strconv.Itoa(int(st.Code())))
	b = append(b, literalField)
	b = appendString(b, "grpc-message")
	b = appendString(b, string(appendMessage(nil, st.Message())))
	if p := st.Proto(); len(p.GetDetails()) > 0 {
		if details, err := proto.Marshal(p); err == nil { // otherwise the details are left out
			b = appendField(b, detailsKey, base64.RawStdEncoding.EncodeToString(details))
		}
	}
	return b
}

// appendMetadata appends the application's metadata, skipping reserved names and the key in the without argument.
func appendMetadata(b []byte, md metadata.MD, without string) []byte {
	for name, values := range md {
		if name == without || reserved(name) {
			continue
		}
		for _, v := range values {
			b = appendField(b, name, encodeValue(name, v))
		}
	}
	return b
}

// appendFields appends HTTP headers. It omits those that are not allowed in HTTP/2.
func appendFields(b []byte, fields map[string][]string) []byte {
	for name, values := range fields {
		switch name {
		case "connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade":
			continue
		}
		if !validFieldName(name) {
			continue
		}
		for _, v := range values {
			b = appendField(b, name, strings.NewReplacer("\r", " ", "\n", " ").Replace(v))
		}
	}
	return b
}

// appendField appends a field that does not enter the dynamic table.
func appendField(b []byte, name, value string) []byte {
	b = append(b, literalField)
	b = appendString(b, name)
	return appendString(b, value)
}

// appendString appends a string without Huffman coding.
func appendString(b []byte, s string) []byte {
	const prefix = 1<<7 - 1
	n := len(s)
	if n < prefix {
		b = append(b, byte(n))
		return append(b, s...)
	}
	b = append(b, prefix)
	for n -= prefix; n >= 0x80; n >>= 7 {
		b = append(b, byte(n)|0x80)
	}
	b = append(b, byte(n))
	return append(b, s...)
}
