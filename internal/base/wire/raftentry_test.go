package wire

import (
	"bytes"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// TestRaftEntry checks that every kind of entry is encoded as the protobuf library would encode it.
func TestRaftEntry(t *testing.T) {
	for _, e := range []*raftpb.Entry{
		{Term: proto.Uint64(1), Index: proto.Uint64(1)},
		{Term: proto.Uint64(300), Index: proto.Uint64(1 << 40), Data: []byte("x")},
		{Term: proto.Uint64(1 << 63), Index: proto.Uint64(127), Data: []byte(strings.Repeat("y", 300))},
		{
			Type:  raftpb.EntryConfChange.Enum(),
			Term:  proto.Uint64(1 << 62),
			Index: proto.Uint64(1 << 63),
			Data:  []byte("conf"),
		},
	} {
		want, err := proto.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		head := AppendRaftEntryHead(nil, e)
		if got := append(head, e.Data...); !bytes.Equal(got, want) {
			t.Errorf("%v is encoded as %x, want %x", e, got, want)
		}
		if len(head) > RaftEntryHeadBytes {
			t.Errorf("%v: the header has %d bytes, want at most %d", e, len(head), RaftEntryHeadBytes)
		}
		back, err := ParseRaftEntry(want)
		if err != nil || !proto.Equal(back.Message(), e) {
			t.Errorf("decoded %+v, %v; want %v", back, err, e)
		}
	}
	// etcd 3.6 writes the type of normal entries. Unknown fields are skipped.
	old, err := ParseRaftEntry([]byte{0x08, 0, 0x10, 2, 0x18, 3, 0x22, 1, 'a', 0x28, 9})
	if e := old.Message(); err != nil || e.Type != nil || e.GetTerm() != 2 || e.GetIndex() != 3 ||
		string(e.GetData()) != "a" {
		t.Errorf("ParseRaftEntry = %v, %v; want term 2, index 3, data \"a\" and no type", e, err)
	}
	for _, bad := range [][]byte{{0x08, 3, 0x10, 1}, {0x10, 1, 0x22, 9, 1}, {0x10}} {
		if e, err := ParseRaftEntry(bad); err == nil {
			t.Errorf("ParseRaftEntry(%x) = %+v, want an error", bad, e)
		}
	}
}
