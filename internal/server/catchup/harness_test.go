package catchup

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/lifecycle"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/consensus/replica"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/revlog"
)

const patience = time.Minute

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// fixture is a Manager for a member with real stores on a simulated disk. The fixture itself implements
// Member, Replica, Peers and Metrics.
type fixture struct {
	*Manager
	t       *testing.T
	disk    *memfs.Mem
	machine *state.Machine
	applied base.Index
	tooOld  error        // returned by CheckVersion
	to      *fixture     // the member that receives snapshots, or nil if there is no connection
	sent    chan outcome // reported to raft
	held    atomic.Int32 // states that were captured and not released

	unsendable chan base.MemberID // calls of CannotSendSnapshot
	missed     atomic.Uint64      // the last index given to SnapshotNotReceived
	readErr    error              // if set, reading the records of a captured state fails
}

type outcome struct {
	to base.MemberID
	ok bool
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	disk := memfs.NewMem()
	must(t, disk.MkdirAll("m/snap"))
	log, err := revlog.Create(
		revlog.Options{FS: disk, Dir: "m/revlog", Clock: clock.Real{}, SegmentBytes: 32 << 10, TailBytes: 4 << 10},
	)
	must(t, err)
	kv, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(t, err)
	f := &fixture{t: t, disk: disk, sent: make(chan outcome, 10), machine: &state.Machine{
		KV: kv, Leases: lease.NewStore(2), Members: membership.NewStore(1), Alarms: alarm.NewStore(), Auth: auth.NewStore(),
	}}
	f.unsendable = make(chan base.MemberID, 10)
	f.machine.Members.Apply(
		pb.ConfChangeAddNode,
		membership.Change{Member: membership.Member{ID: 1, PeerURLs: []string{"http://a"}}},
	)
	life := lifecycle.New(clock.Real{})
	f.Manager = New(Config{
		Member: f, Machine: f.machine, Replica: f, Peers: f, Metrics: f, Life: life,
		Clock: clock.Real{}, Logger: zap.NewNop(), FS: disk, SnapDir: "m/snap",
	})
	t.Cleanup(func() {
		life.Stop()
		f.Close()
		if n := f.held.Load(); n != 0 {
			t.Errorf("the files of %d snapshots are still held, want 0", n)
		}
		kv.Close()
		must(t, log.Close())
	})
	return f
}

func (f *fixture) Applied() base.Index       { return f.applied }
func (f *fixture) StorageVersion() string    { return "3.7.0" }
func (f *fixture) CheckVersion(string) error { return f.tooOld }

func (f *fixture) Capture(context.Context) (*transfer.State, func(), error) {
	pos, v := f.machine.KV.Capture(), f.machine.KV.View()
	st := &transfer.State{Records: v.Records}
	if f.readErr != nil {
		st.Records = func(func(revlog.Record) bool) error { return f.readErr }
	}
	ck := &st.Checkpoint
	ck.Applied, ck.AppliedTerm = f.applied, 1
	ck.Revision, ck.CompactRev, ck.ScheduledCompact = pos.Revision, pos.CompactRev, pos.Scheduled
	var err error
	ck.ConfState, err = proto.Marshal(f.machine.Members.ConfState())
	must(f.t, err)
	ck.Sections, err = f.machine.Sections(pos.HashCache)
	must(f.t, err)
	f.held.Add(1)
	return st, func() { v.Release(); f.held.Add(-1) }, nil
}

func (f *fixture) Progress(context.Context) (replica.Progress, bool) { return replica.Progress{}, true }
func (f *fixture) SnapshotSent(to base.MemberID, ok bool)            { f.sent <- outcome{to, ok} }
func (f *fixture) CannotSendSnapshot(to base.MemberID)               { f.unsendable <- to }
func (f *fixture) SnapshotRejected(base.MemberID)                    {}
func (f *fixture) SnapshotNotReceived(index base.Index)              { f.missed.Store(uint64(index)) }
func (f *fixture) SnapshotTook(time.Duration)                        {}
func (f *fixture) SnapshotFormat(base.MemberID) string               { return transfer.FormatRecords }

func (f *fixture) SendSnapshot(ctx context.Context, m *pb.Message, format string, body func(io.Writer) error) error {
	err := errors.New("no connection")
	if f.to != nil {
		r, w := io.Pipe()
		go func() { w.CloseWithError(body(w)) }()
		err = f.to.Receive(ctx, m, format, r)
		r.CloseWithError(io.ErrClosedPipe)
	}
	f.SnapshotSent(base.MemberID(m.GetTo()), err == nil)
	return err
}

// awaitSent waits for the end of a transfer.
func (f *fixture) awaitSent(want outcome) {
	f.t.Helper()
	select {
	case got := <-f.sent:
		if got != want {
			f.t.Fatalf("raft was told %+v, want %+v", got, want)
		}
	case <-time.After(patience):
		f.t.Fatal("raft was not told how the transfer ended")
	}
}

func snapshotAt(index, term uint64) *pb.Snapshot {
	return &pb.Snapshot{
		Metadata: &pb.SnapshotMetadata{Index: &index, Term: &term, ConfState: &pb.ConfState{Voters: []uint64{1}}},
	}
}
