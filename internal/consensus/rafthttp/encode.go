package rafthttp

import (
	"encoding/binary"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/wire"
)

// streamKind is what a stream carries.
type streamKind int

const (
	// msgAppStream carries MsgApp only:
	//
	//	| 00 |                                                    link heartbeat
	//	| 01 | BE64 count | { BE64 n | Entry, n }×count | BE64 commit |
	//	| 02 | BE64 n | Message, n bytes |
	//
	// A frame of kind 01 continues where the previous message ended, in the same term.
	// Both sides track that position from the start of the connection.
	msgAppStream streamKind = iota
	// messageStream carries all other message types, and also MsgApp when there is no
	// MsgApp stream:
	//
	//	| BE64 n | Message, n bytes |                a heartbeat is 08 08: the
	//	                                             type, from and to being zero
	messageStream
)

// String returns the name that etcd uses for the stream in logs.
func (k streamKind) String() string {
	if k == msgAppStream {
		return "stream MsgApp v2"
	}
	return "stream Message"
}

// path returns the URL path of the stream without the member ID.
func (k streamKind) path() string {
	if k == msgAppStream {
		return "/raft/stream/msgapp"
	}
	return "/raft/stream/message"
}

// Kinds of frames on the MsgApp stream.
const (
	frameHeartbeat = 0
	frameEntries   = 1
	frameMessage   = 2
)

// position is where a MsgApp stream is: the last index sent, and the term. Both ends track it.
type position struct{ term, index uint64 }

// after returns the position after a full MsgApp.
func after(m *pb.Message) position {
	p := position{term: m.GetTerm(), index: m.GetIndex()}
	if n := len(m.Entries); n > 0 {
		p.index = m.Entries[n-1].GetIndex()
	}
	return p
}

// continues reports whether m may be sent as entries only.
func (p position) continues(m *pb.Message) bool {
	plain := m.Vote == nil && m.Reject == nil && m.RejectHint == nil && len(m.Context) == 0 && m.Snapshot == nil
	return plain && p.index == m.GetIndex() && p.term == m.GetLogTerm() && m.GetLogTerm() == m.GetTerm()
}

// encoder encodes the frames of one connection.
type encoder struct {
	kind streamKind
	at   position
}

// append appends the frame of m to dst.
func (e *encoder) append(dst []byte, m *pb.Message) ([]byte, error) {
	if e.kind == messageStream {
		return appendMessageFrame(dst, m)
	}
	if !e.at.continues(m) {
		dst, err := appendMessageFrame(append(dst, frameMessage), m)
		e.at = after(m)
		return dst, err
	}
	dst = append(dst, frameEntries)
	dst = binary.BigEndian.AppendUint64(dst, uint64(len(m.Entries)))
	var scratch [wire.RaftEntryHeadBytes]byte
	for _, ent := range m.Entries {
		head := wire.AppendRaftEntryHead(scratch[:0], ent)
		dst = binary.BigEndian.AppendUint64(dst, uint64(len(head)+len(ent.Data)))
		dst = append(append(dst, head...), ent.Data...)
	}
	e.at.index += uint64(len(m.Entries))
	return binary.BigEndian.AppendUint64(dst, m.GetCommit()), nil
}

// appendHeartbeat appends a link heartbeat.
func (e *encoder) appendHeartbeat(dst []byte) []byte {
	if e.kind == msgAppStream {
		return append(dst, frameHeartbeat)
	}
	return append(dst, 0, 0, 0, 0, 0, 0, 0, 2, 0x08, byte(pb.MsgHeartbeat))
}

// appendMessageFrame appends a length and the message.
func appendMessageFrame(dst []byte, m *pb.Message) ([]byte, error) {
	start := len(dst)
	dst, err := proto.MarshalOptions{}.MarshalAppend(append(dst, 0, 0, 0, 0, 0, 0, 0, 0), m)
	if err != nil {
		return dst[:start], err
	}
	binary.BigEndian.PutUint64(dst[start:], uint64(len(dst)-start-8))
	return dst, nil
}
