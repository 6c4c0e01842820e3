package transfer

import (
	"bytes"
	"slices"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

// receiveFails checks that a body is rejected and that the disk is unchanged.
func receiveFails(t *testing.T, to *node, m *pb.Message, format string, b []byte, why string) {
	t.Helper()
	used := to.fs.(*memfs.Mem).UsedBytes()
	in, err := Receive(t.Context(), options(to.fs), m, format, bytes.NewReader(b))
	if err == nil {
		t.Fatalf("%s: Receive returned checkpoint %+v, want an error", why, in.Checkpoint)
	}
	names, _ := to.fs.List(memberDir)
	if !slices.Equal(names, []string{"revlog", "snap"}) || to.fs.(*memfs.Mem).UsedBytes() != used {
		t.Fatalf("%s: the directory holds %v and %d more bytes, want [revlog snap] and 0",
			why, names, to.fs.(*memfs.Mem).UsedBytes()-used)
	}
}

// TestDamagedStream cuts the stream at every length and changes every byte.
func TestDamagedStream(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	from, to := newNode(t), newNode(t)
	from.write(1, 6, 30)
	b, m := from.records()
	for i := range b {
		receiveFails(t, to, m, FormatRecords, b[:i], "cut")
		c := bytes.Clone(b)
		c[i] ^= 0x10
		receiveFails(t, to, m, FormatRecords, c, "changed")
	}
	receiveFails(t, to, m, FormatRecords, append(bytes.Clone(b), 0), "longer")
	receiveFails(t, to, m, "keelson-records-9", b, "unknown format")
	receiveFails(t, to, m, FormatDB, b, "no database")
	db, m := from.db()
	receiveFails(t, to, m, FormatDB, db[:len(db)/2], "half a database")
	receiveFails(t, to, m, FormatRecords, db, "a database as records")
}

// TestDisagreement checks that a snapshot is rejected if its index, term or configuration differs from
// its message.
func TestDisagreement(t *testing.T) {
	from, to := newNode(t), newNode(t)
	from.write(1, 5, 30)
	for _, body := range []func(*node) ([]byte, *pb.Message){(*node).records, (*node).db} {
		b, good := body(from)
		format := FormatRecords
		if b[0] != streamMagic[0] {
			format = FormatDB
		}
		for why, change := range map[string]func(*pb.SnapshotMetadata){
			"index":     func(m *pb.SnapshotMetadata) { *m.Index++ },
			"term":      func(m *pb.SnapshotMetadata) { *m.Term++ },
			"voters":    func(m *pb.SnapshotMetadata) { m.ConfState.Voters = []uint64{1} },
			"learners":  func(m *pb.SnapshotMetadata) { m.ConfState.Learners = nil },
			"no index":  func(m *pb.SnapshotMetadata) { m.Index = nil },
			"no conf":   func(m *pb.SnapshotMetadata) { m.ConfState = nil },
			"no voters": func(m *pb.SnapshotMetadata) { m.ConfState.Voters = nil },
		} {
			m := proto.CloneOf(good)
			change(m.Snapshot.Metadata)
			if format == FormatDB && (why == "voters" || why == "learners") {
				membersFollow(t, m, b)
				continue
			}
			receiveFails(t, to, m, format, b, why)
		}
		receiveFails(t, to, &pb.Message{}, format, b, "no snapshot")
	}
}

// membersFollow checks that the configuration in the message overrides the members in etcd's database,
// which may be wrong.
func membersFollow(t *testing.T, m *pb.Message, db []byte) {
	t.Helper()
	in, err := Receive(t.Context(), options(newNode(t).fs), m, FormatDB, bytes.NewReader(db))
	must(t, err)
	s, err := readSections(in.Checkpoint)
	must(t, err)
	if want := m.GetSnapshot().GetMetadata().GetConfState(); !sameConf(s.members.ConfState(), want) {
		t.Errorf("members {%s}, want {%s}", confText(s.members.ConfState()), confText(want))
	}
	must(t, in.Discard())
}

// send returns a stream with the given records, which may be invalid.
func send(t *testing.T, n *node, change func(*State), records ...revlog.Record) ([]byte, *pb.Message) {
	t.Helper()
	s, release := n.state()
	defer release()
	s.Records = func(yield func(revlog.Record) bool) error {
		for _, r := range records {
			if !yield(r) {
				break
			}
		}
		return nil
	}
	if change != nil {
		change(s)
	}
	var b bytes.Buffer
	must(t, WriteRecords(t.Context(), &b, s, nil))
	return b.Bytes(), message(s)
}

// TestHostileSender sends records that no store would write.
func TestHostileSender(t *testing.T) {
	from, to := newNode(t), newNode(t)
	from.write(1, 3, 10)
	v := from.kv.View()
	defer v.Release()
	var all []revlog.Record
	must(t, v.Records(func(r revlog.Record) bool { all = append(all, r); return !r.Tombstone && len(all) < 2 }))
	good := all[0]
	with := func(change func(*revlog.Record)) revlog.Record {
		r := good
		change(&r)
		return r
	}
	for why, records := range map[string][]revlog.Record{
		"twice":           {good, good},
		"backwards":       {with(func(r *revlog.Record) { r.Rev.Sub = 5 }), good},
		"another main":    {with(func(r *revlog.Record) { r.Rev.Main++ })},
		"future":          {with(func(r *revlog.Record) { r.Rev.Main = 1 << 40 })},
		"another key":     {with(func(r *revlog.Record) { r.Key = []byte("other") })},
		"no payload":      {with(func(r *revlog.Record) { r.KV = nil })},
		"broken payload":  {with(func(r *revlog.Record) { r.KV = []byte{0xff, 0xff} })},
		"another create":  {with(func(r *revlog.Record) { r.Create++ })},
		"another version": {with(func(r *revlog.Record) { r.Version++ })},
		"another lease":   {with(func(r *revlog.Record) { r.Lease++ })},
		"previous above":  {with(func(r *revlog.Record) { r.Prev.Main = r.Rev.Main + 1 })},
	} {
		b, m := send(t, from, nil, records...)
		receiveFails(t, to, m, FormatRecords, b, why)
	}
	for why, change := range map[string]func(*State){
		"no leases":      func(s *State) { s.Checkpoint.Sections = s.Checkpoint.Sections[1:] },
		"broken leases":  func(s *State) { s.Checkpoint.Sections[0].Data = []byte{9} },
		"broken members": func(s *State) { s.Checkpoint.Sections[1].Data = []byte("{") },
		"broken auth": func(s *State) {
			s.Checkpoint.Sections = append(s.Checkpoint.Sections, checkpoint.Section{Name: state.SectionAuth, Data: []byte{7}})
		},
	} {
		b, m := send(t, from, change, good)
		receiveFails(t, to, m, FormatRecords, b, why)
	}
}
