package state

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
)

// feed combines a Machine that has an in-memory log with a source of entries to apply.
type feed struct {
	*Machine
	t     testing.TB
	index uint64
	who   auth.Identity // the user who proposes the requests
}

func newFeed(t testing.TB) *feed {
	t.Helper()
	fs := memfs.NewMem()
	must(t, fs.MkdirAll("r"))
	return newFeedOn(
		t,
		revlog.Options{FS: fs, Dir: "r", NoSync: true, Inline: true, SegmentBytes: 64 << 10, TailBytes: 4 << 10},
	)
}

// newFeedOn is like newFeed, but takes options for the log.
func newFeedOn(t testing.TB, opts revlog.Options) *feed {
	t.Helper()
	log, err := revlog.Create(opts)
	must(t, err)
	kv, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(t, err)
	t.Cleanup(func() {
		kv.Close()
		must(t, log.Close())
	})
	return &feed{t: t, Machine: &Machine{
		KV: kv, Leases: lease.NewStore(2), Members: membership.NewStore(1), Alarms: alarm.NewStore(), Auth: auth.NewStore(),
	}}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// entry applies an entry as if this member had proposed it.
func (f *feed) entry(typ raftpb.EntryType, data []byte) (Result, error) {
	f.index++
	e := &raftpb.Entry{Index: proto.Uint64(f.index), Term: proto.Uint64(1), Data: data}
	if typ != raftpb.EntryNormal {
		e.Type = typ.Enum()
	}
	return f.Apply(e, func(uint64) bool { return true })
}

// request applies a request.
func (f *feed) request(kind wire.Kind, m proto.Message) (Result, error) {
	body, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	must(f.t, err)
	return f.entry(
		raftpb.EntryNormal,
		wire.AppendRaftRequest(
			nil,
			wire.RequestHeader{ID: f.index + 1, Username: f.who.Name, AuthRevision: f.who.Revision},
			kind,
			body,
		),
	)
}
