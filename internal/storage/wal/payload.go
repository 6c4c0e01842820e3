package wal

import (
	"encoding/binary"
	"errors"
	"fmt"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/wire"
)

// The data of records, as etcd 3.7 encodes it. Appenders write the same bytes as
// the protobuf library. Parsers accept every encoding of a message, but reject
// values that no writer produces: the checksum does not cover the record type,
// so a flipped bit there could turn one message into another.

var (
	errEntry    = errors.New("not a raft entry")
	errState    = errors.New("not a hard state")
	errSnapshot = errors.New("not a snapshot record")
	errMetadata = errors.New("not the metadata of a member")
)

// parseEntry decodes an entry. Its data aliases b.
func parseEntry(b []byte) (e wire.RaftEntry, err error) {
	e, err = wire.ParseRaftEntry(b)
	switch {
	case err != nil:
		return e, fmt.Errorf("%w: %w", errEntry, err)
	case e.Term == 0 || e.Index == 0:
		return e, fmt.Errorf("%w: term %d, index %d", errEntry, e.Term, e.Index)
	case e.Type != raftpb.EntryNormal && len(e.Data) == 0:
		return e, fmt.Errorf("%w: a conf change without data", errEntry)
	}
	return e, nil
}

// entryMessage copies an entry into a message that owns its bytes.
func entryMessage(e wire.RaftEntry) *raftpb.Entry {
	e.Data = append(make([]byte, 0, len(e.Data)), e.Data...)
	return e.Message()
}

// hardState is raftpb.HardState as a value. The zero value means none.
type hardState struct{ term, vote, commit uint64 }

func (s hardState) isZero() bool { return s == hardState{} }

func (s hardState) message() *raftpb.HardState {
	if s.isZero() {
		return nil
	}
	return &raftpb.HardState{Term: &s.term, Vote: &s.vote, Commit: &s.commit}
}

// append encodes all three fields, even if they are zero, as etcd does.
func (s hardState) append(dst []byte) []byte {
	dst = append(dst, 0x08)
	dst = binary.AppendUvarint(dst, s.term)
	dst = append(dst, 0x10)
	dst = binary.AppendUvarint(dst, s.vote)
	dst = append(dst, 0x18)
	return binary.AppendUvarint(dst, s.commit)
}

func parseHardState(b []byte) (s hardState, err error) {
	strange := false
	err = wire.EachField(b, func(num int, v uint64, data []byte) {
		switch num {
		case 1:
			s.term = v
		case 2:
			s.vote = v
		case 3:
			s.commit = v
		default:
			strange = true
		}
	})
	switch {
	case err != nil:
		return s, fmt.Errorf("%w: %w", errState, err)
	case s.term == 0 || strange:
		return s, errState
	}
	return s, nil
}

// append encodes a snapshot record. Index and term are written even if zero:
// etcd requires them.
func (s Snapshot) append(dst []byte) ([]byte, error) {
	dst = append(dst, 0x08)
	dst = binary.AppendUvarint(dst, uint64(s.Index))
	dst = append(dst, 0x10)
	dst = binary.AppendUvarint(dst, uint64(s.Term))
	if s.ConfState == nil {
		return dst, nil
	}
	conf, err := proto.Marshal(s.ConfState)
	if err != nil {
		return dst, fmt.Errorf("wal: encode conf state: %w", err)
	}
	dst = append(dst, 0x1a)
	dst = binary.AppendUvarint(dst, uint64(len(conf)))
	return append(dst, conf...), nil
}

func parseSnapshot(b []byte) (s Snapshot, err error) {
	var conf []byte
	var seen [4]bool
	err = wire.EachField(b, func(num int, v uint64, data []byte) {
		switch num {
		case 1:
			s.Index = base.Index(v)
		case 2:
			s.Term = base.Term(v)
		case 3:
			conf = data
		default:
			return
		}
		seen[num] = true
	})
	switch {
	case err != nil:
		return s, fmt.Errorf("%w: %w", errSnapshot, err)
	case !seen[1] || !seen[2]:
		return s, errSnapshot
	case seen[3]:
		s.ConfState = new(raftpb.ConfState)
		if err := proto.Unmarshal(conf, s.ConfState); err != nil {
			return s, fmt.Errorf("%w: conf state: %w", errSnapshot, err)
		}
	}
	return s, nil
}

// AppendMetadata encodes the metadata that etcd stores in each segment.
func AppendMetadata(dst []byte, member base.MemberID, cluster base.ClusterID) []byte {
	dst = append(dst, 0x08)
	dst = binary.AppendUvarint(dst, uint64(member))
	dst = append(dst, 0x10)
	return binary.AppendUvarint(dst, uint64(cluster))
}

// firstRevisionField is not used by etcd, which skips unknown fields.
const firstRevisionField = 15

// AppendFirstRevision adds to metadata the revision of the key space that the log
// begins with: 1 in a new cluster, or the snapshot's revision in a restored one. Zero
// means unknown and adds nothing.
func AppendFirstRevision(dst []byte, revision int64) []byte {
	if revision == 0 {
		return dst
	}
	return protowire.AppendVarint(protowire.AppendTag(dst, firstRevisionField, protowire.VarintType), uint64(revision))
}

// ParseFirstRevision returns the revision that AppendFirstRevision added, or zero if it added none.
func ParseFirstRevision(b []byte) (revision int64, err error) {
	err = wire.EachField(b, func(num int, v uint64, _ []byte) {
		if num == firstRevisionField {
			revision = int64(v)
		}
	})
	if err != nil {
		return 0, fmt.Errorf("wal: %w: %w", errMetadata, err)
	}
	return revision, nil
}

// ParseMetadata decodes what AppendMetadata or etcd wrote.
func ParseMetadata(b []byte) (member base.MemberID, cluster base.ClusterID, err error) {
	err = wire.EachField(b, func(num int, v uint64, data []byte) {
		switch num {
		case 1:
			member = base.MemberID(v)
		case 2:
			cluster = base.ClusterID(v)
		}
	})
	if err != nil {
		return 0, 0, fmt.Errorf("wal: %w: %w", errMetadata, err)
	}
	return member, cluster, nil
}
