package wire

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// Field numbers of InternalRaftRequest that are not kinds.
const (
	raftFieldOldID  = 1   // not written by current versions, still read
	raftFieldHeader = 100 // RequestHeader
)

// RequestHeader is etcdserverpb.RequestHeader: the ID that the proposer waits for, and the user of
// the request.
type RequestHeader struct {
	ID           uint64
	Username     string // etcd 3.5 and 3.6 do not check that it is valid UTF-8
	AuthRevision uint64
}

func (h *RequestHeader) size() int {
	return sizeVarint(h.ID) + sizeBytes(len(h.Username)) + sizeVarint(h.AuthRevision)
}

// SizeRaftRequest returns the number of bytes that AppendRaftRequest appends for a body of bodyLen
// bytes. --max-request-bytes limits this size.
func SizeRaftRequest(h RequestHeader, kind Kind, bodyLen int) int {
	return protowire.SizeTag(protowire.Number(kind)) + protowire.SizeBytes(bodyLen) +
		protowire.SizeTag(raftFieldHeader) + protowire.SizeBytes(h.size())
}

// AppendRaftRequest appends an encoded InternalRaftRequest. The body argument is an encoded request of the
// given kind. Fields are written in number order, as in etcd, so the kind determines whether the request
// comes before or after the header. An empty body is written as an empty field, because the presence of
// the field identifies the kind.
func AppendRaftRequest(dst []byte, h RequestHeader, kind Kind, body []byte) []byte {
	dst = slices.Grow(dst, SizeRaftRequest(h, kind, len(body)))
	if kind < raftFieldHeader {
		dst = appendRaftBody(dst, kind, body)
	}
	dst = protowire.AppendTag(dst, raftFieldHeader, protowire.BytesType)
	dst = protowire.AppendVarint(dst, uint64(h.size()))
	dst = appendVarint(dst, 1, h.ID)
	dst = appendBytes(dst, 2, h.Username)
	dst = appendVarint(dst, 3, h.AuthRevision)
	if kind > raftFieldHeader {
		dst = appendRaftBody(dst, kind, body)
	}
	return dst
}

func appendRaftBody(dst []byte, kind Kind, body []byte) []byte {
	dst = protowire.AppendTag(dst, protowire.Number(kind), protowire.BytesType)
	return protowire.AppendBytes(dst, body)
}

// BodyOf returns the body in the result of AppendRaftRequest. It works only for kinds that are
// written before the header.
func BodyOf(data []byte, kind Kind, bodyLen int) []byte {
	at := protowire.SizeTag(protowire.Number(kind)) + protowire.SizeVarint(uint64(bodyLen))
	return data[at : at+bodyLen : at+bodyLen]
}

// RaftRequest is a decoded InternalRaftRequest. Kind is 0 if it has no known request. Body is the
// encoded request.
type RaftRequest struct {
	Header RequestHeader
	Kind   Kind
	Body   []byte
}

// ParseRaftRequest decodes an InternalRaftRequest. The returned Body aliases b, unless the field appears
// more than once, in which case protobuf requires the occurrences to be merged. It returns an error for
// two requests of different kinds, because no member proposes such an entry. For a v2 request, whether
// bare or wrapped, Body is the encoded V2Request.
func ParseRaftRequest(b []byte) (req RaftRequest, err error) {
	var oldID uint64
	r := reader{b: b}
	for r.next() {
		num, kind := r.tag>>3, Kind(r.tag>>3)
		switch {
		case r.tag == raftFieldOldID<<3|typeVarint:
			oldID = r.num
		case r.tag&7 != typeBytes:
		case num == raftFieldHeader:
			r.err = req.Header.merge(r.sub)
		case kind == KindV2 && req.Kind == 0:
			return parseV2(b, r.sub)
		case !kind.Known():
		case req.Kind == 0:
			req.Kind, req.Body = kind, r.sub
		case req.Kind == kind:
			// The slice's capacity is limited, so append always makes a copy.
			req.Body = append(req.Body, r.sub...)
		default:
			r.err = fmt.Errorf("holds two requests, of kinds %d and %d", req.Kind, kind)
		}
	}
	if r.err != nil {
		return RaftRequest{}, fmt.Errorf("raft request: %w", r.err)
	}
	if oldID != 0 {
		req.Header.ID = oldID
	}
	return req, nil
}

func (h *RequestHeader) merge(b []byte) error {
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeVarint:
			h.ID = r.num
		case 2<<3 | typeBytes:
			h.Username = string(r.sub)
		case 3<<3 | typeVarint:
			h.AuthRevision = r.num
		}
	}
	return r.err
}

// FirstRequest returns the kind and the body of the first field of an encoded InternalRaftRequest. The kind is 0 if
// that field is not a request.
func FirstRequest(b []byte) (Kind, []byte) {
	if len(b) == 0 || b[0]&7 != typeBytes || b[0] >= 0x80 || !Kind(b[0]>>3).Known() {
		return 0, nil
	}
	kind := Kind(b[0] >> 3)
	return kind, sub(b, int(kind))
}
