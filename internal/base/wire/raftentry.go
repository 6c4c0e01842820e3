package wire

import (
	"encoding/binary"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
)

// RaftEntry is a raft entry, as it is in the log or sent to another member.
type RaftEntry struct {
	Type  raftpb.EntryType
	Term  uint64
	Index uint64
	Data  []byte // aliases the input
}

// ParseRaftEntry decodes an entry in any valid encoding. It returns an error for an unknown entry type.
func ParseRaftEntry(b []byte) (e RaftEntry, err error) {
	var kind uint64
	r := reader{b: b}
	for r.next() {
		switch r.tag {
		case 1<<3 | typeVarint:
			kind = r.num
		case 2<<3 | typeVarint:
			e.Term = r.num
		case 3<<3 | typeVarint:
			e.Index = r.num
		case 4<<3 | typeBytes:
			e.Data = r.sub
		}
	}
	if r.err != nil {
		return e, r.err
	}
	if kind > uint64(raftpb.EntryConfChangeV2) {
		return e, fmt.Errorf("unknown entry type %d", kind)
	}
	e.Type = raftpb.EntryType(kind)
	return e, nil
}

// Message converts e to a raftpb.Entry, which shares e.Data.
func (e RaftEntry) Message() *raftpb.Entry {
	box := &struct { // one allocation for the entry and the numbers it points to
		entry       raftpb.Entry
		kind        raftpb.EntryType
		term, index uint64
	}{kind: e.Type, term: e.Term, index: e.Index}
	box.entry.Term, box.entry.Index = &box.term, &box.index
	if e.Type != raftpb.EntryNormal {
		box.entry.Type = &box.kind
	}
	if len(e.Data) > 0 {
		box.entry.Data = e.Data
	}
	return &box.entry
}

// RaftEntryHeadBytes is the largest number of bytes that AppendRaftEntryHead appends.
const RaftEntryHeadBytes = 2 + 3*11

// AppendRaftEntryHead encodes e without the bytes of Data, which the caller has to append. Normal
// entries have no type field and empty ones have no data field, as in etcd 3.7.
func AppendRaftEntryHead(dst []byte, e *raftpb.Entry) []byte {
	if t := e.GetType(); t != raftpb.EntryNormal {
		dst = appendVarint(dst, 1, uint64(t))
	}
	dst = binary.AppendUvarint(append(dst, 2<<3|typeVarint), e.GetTerm())
	dst = binary.AppendUvarint(append(dst, 3<<3|typeVarint), e.GetIndex())
	if len(e.Data) > 0 {
		dst = binary.AppendUvarint(append(dst, 4<<3|typeBytes), uint64(len(e.Data)))
	}
	return dst
}
