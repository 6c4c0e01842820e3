package transfer

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"path"
	"testing"

	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/revlog"
)

const (
	memberDir = "m"
	snapDir   = "m/snap"
)

// node is a member with its state, as in packages server and app.
type node struct {
	t       testing.TB
	fs      vfs.FS
	log     *revlog.Log
	kv      *mvcc.Store
	small   *stores
	applied base.Index
	term    base.Term
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func logOptions(fsys vfs.FS, dir string) revlog.Options {
	return revlog.Options{FS: fsys, Dir: path.Join(memberDir, dir), SegmentBytes: 4 << 10, TailBytes: 512, Inline: true}
}

func options(fsys vfs.FS) Options {
	return Options{FS: fsys, StateDir: memberDir, SegmentBytes: 4 << 10, TailBytes: 512, inline: true}
}

// newNode creates a new member on a simulated disk.
func newNode(t testing.TB) *node {
	t.Helper()
	disk := memfs.NewMem()
	must(t, disk.MkdirAll(snapDir))
	must(t, disk.SyncDir("/"))
	must(t, disk.SyncDir(memberDir))
	log, err := revlog.Create(logOptions(disk, revlog.DefaultDirName))
	must(t, err)
	n := &node{t: t, fs: disk, log: log, small: newStores(), applied: 1, term: 1}
	n.kv, err = mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(t, err)
	for id := range uint64(3) {
		ch := membership.Change{
			Member: membership.Member{
				ID:        base.MemberID(id + 1),
				PeerURLs:  []string{fmt.Sprintf("http://m%d:2380", id+1)},
				IsLearner: id == 2,
			},
		}
		n.small.members.Apply(pb.ConfChangeAddNode, ch)
	}
	n.small.members.Apply(pb.ConfChangeRemoveNode, membership.Change{Member: membership.Member{ID: 99}})
	n.small.members.SetAttributes(1, "one", []string{"http://m1:2379"})
	n.small.members.SetVersion("3.7.0")
	_, err = n.small.leases.Grant(77, 600)
	must(t, err)
	n.small.alarms.Activate(alarm.Alarm{Member: 2, Kind: alarm.NoSpace})
	return n
}

// write runs the given number of transactions.
func (n *node) write(seed uint64, txs, maxValue int) {
	n.t.Helper()
	rng := rand.New(rand.NewPCG(seed, 5))
	for range txs {
		tx := n.kv.Begin()
		for range 1 + rng.IntN(3) {
			key := fmt.Appendf(nil, "/registry/pods/%03d", rng.IntN(60))
			if rng.IntN(4) == 0 {
				_, err := tx.Delete(key)
				must(n.t, err)
				continue
			}
			value := make([]byte, rng.IntN(maxValue+1))
			for i := range value {
				value[i] = byte(rng.Uint32())
			}
			must(n.t, tx.Put(key, value, base.LeaseID(77*rng.IntN(2))))
		}
		tx.End()
		n.kv.Publish()
		n.applied++
	}
}

// compact compacts and waits for the hash.
func (n *node) compact(rev int64) {
	n.t.Helper()
	must(n.t, n.kv.Compact(rev))
	n.kv.Publish()
	for n.kv.CompactionPending() {
		_, err := n.kv.CompactStep(100)
		must(n.t, err)
	}
	_, _, err := n.kv.HashKV(context.Background(), rev) // waits for the hash
	must(n.t, err)
	n.applied++
}

// capture returns a checkpoint of the current state.
func (n *node) capture() checkpoint.Checkpoint {
	n.t.Helper()
	n.kv.Renew()
	n.kv.Publish()
	pos, man := n.kv.Capture(), n.log.Capture()
	conf, err := proto.Marshal(n.small.members.ConfState())
	must(n.t, err)
	secs, err := n.small.sections()
	must(n.t, err)
	for i := range secs {
		if secs[i].Name == state.SectionHashes {
			secs[i].Data = pos.HashCache
		}
	}
	must(n.t, n.log.SyncTo(man))
	return checkpoint.Checkpoint{
		Applied: n.applied, AppliedTerm: n.term, Revision: pos.Revision, CompactRev: pos.CompactRev,
		ScheduledCompact: pos.Scheduled, ConfState: conf, Log: man.AppendTo(nil), Sections: secs,
	}
}

// checkpoint writes a checkpoint.
func (n *node) checkpoint() {
	n.t.Helper()
	ck := n.capture()
	_, err := checkpoint.Write(n.fs, snapDir, &ck)
	must(n.t, err)
	must(n.t, checkpoint.Purge(n.fs, snapDir, 2))
}

// state returns the state for a sender, along with a function that releases its view.
func (n *node) state() (s *State, release func()) {
	n.t.Helper()
	ck := n.capture()
	v := n.kv.View()
	return &State{Checkpoint: ck, Records: v.Records}, v.Release
}

// message returns the raft snapshot message.
func message(s *State) *pb.Message {
	var conf pb.ConfState
	if err := proto.Unmarshal(s.Checkpoint.ConfState, &conf); err != nil {
		panic(err)
	}
	typ := pb.MsgSnap
	return &pb.Message{Type: &typ, Snapshot: &pb.Snapshot{Metadata: &pb.SnapshotMetadata{
		ConfState: &conf,
		Index:     proto.Uint64(uint64(s.Checkpoint.Applied)),
		Term:      proto.Uint64(uint64(s.Checkpoint.AppliedTerm)),
	}}}
}

// records returns the current state as a stream, and its message.
func (n *node) records() ([]byte, *pb.Message) {
	n.t.Helper()
	s, release := n.state()
	defer release()
	var b bytes.Buffer
	must(n.t, WriteRecords(context.Background(), &b, s, nil))
	return b.Bytes(), message(s)
}

func (n *node) db() ([]byte, *pb.Message) {
	n.t.Helper()
	s, release := n.state()
	defer release()
	var b bytes.Buffer
	planned := int64(0)
	o := DBOptions{StorageVersion: "3.7.0", Planned: func(n int64) { planned = n }}
	must(n.t, WriteDB(context.Background(), &b, o, s, nil))
	if planned != int64(b.Len()) {
		n.t.Fatalf("WriteDB wrote %d bytes, want the planned %d", b.Len(), planned)
	}
	return b.Bytes(), message(s)
}

func storeConfig() mvcc.Config { return mvcc.Config{Logger: zap.NewNop()} }

// install does what the server does with a received state.
func (n *node) install(in *Incoming) (gone <-chan struct{}, err error) {
	store, err := in.Open(storeConfig())
	if err != nil {
		return nil, err
	}
	if err := in.Commit(snapDir); err != nil {
		return nil, err
	}
	if n.small, err = readSections(in.Checkpoint); err != nil {
		return nil, err
	}
	old, err := n.kv.Replace(store)
	if err != nil {
		return nil, err
	}
	n.log, n.applied, n.term = in.Log, in.Checkpoint.Applied, in.Checkpoint.AppliedTerm
	if err := checkpoint.Purge(n.fs, snapDir, 1); err != nil {
		return nil, err
	}
	n.log.Retain(in.Manifest)
	return old.Retire(), nil
}

func (n *node) close() {
	n.kv.Close()
	_ = n.log.Close()
}

// start does what package app does at startup.
func start(t testing.TB, fsys vfs.FS) *node {
	t.Helper()
	ck, older, err := checkpoint.Load(fsys, snapDir, zap.NewNop())
	must(t, err)
	man, err := revlog.ParseManifest(ck.Log)
	must(t, err)
	opts := logOptions(fsys, man.DirName())
	opts.Older = []revlog.Manifest{}
	keep := 1
	for _, o := range older {
		m, err := revlog.ParseManifest(o.Log)
		must(t, err)
		if m.DirName() == man.DirName() {
			opts.Older = append(opts.Older, m)
			keep++
		}
	}
	n := &node{t: t, fs: fsys, applied: ck.Applied, term: ck.AppliedTerm}
	n.small, err = readSections(ck)
	must(t, err)
	n.log, err = revlog.Open(opts, man)
	must(t, err)
	hashes, _ := ck.Section(state.SectionHashes)
	n.kv, err = mvcc.Open(mvcc.Config{Log: n.log, Logger: zap.NewNop()}, mvcc.Position{
		Revision: ck.Revision, CompactRev: ck.CompactRev, Scheduled: ck.ScheduledCompact, HashCache: hashes})
	must(t, err)
	must(t, checkpoint.Purge(fsys, snapDir, keep))
	_, err = revlog.RemoveOthers(fsys, memberDir, man.DirName())
	must(t, err)
	return n
}

// summary returns everything that a client can read, as text.
func (n *node) summary() string {
	n.t.Helper()
	v := n.kv.View()
	defer v.Release()
	var b bytes.Buffer
	fmt.Fprintf(
		&b,
		"applied %d/%d revision %d compacted %d keys %d\n",
		n.applied,
		n.term,
		v.Revision(),
		v.CompactRevision(),
		v.Keys(),
	)
	from := max(v.CompactRevision(), 1)
	for rev := from; rev <= v.Revision(); rev += 1 + (v.Revision()-from)/40 {
		h, _, err := n.kv.HashKV(context.Background(), rev)
		must(n.t, err)
		fmt.Fprintf(&b, "hash %+v\n", h)
	}
	must(n.t, v.Scan(from, v.Revision(), func(e base.Event) bool {
		fmt.Fprintf(&b, "%v %v %x prev ", e.Rev, e.Delete, e.KV)
		prev, ok, err := v.KVAt(e.Prev)
		must(n.t, err)
		fmt.Fprintf(&b, "%v %x\n", ok, prev)
		return true
	}))
	members, err := json.Marshal(n.small.members.All())
	must(n.t, err)
	fmt.Fprintf(
		&b,
		"members %s removed %v version %s downgrade %+v\nleases %+v\nalarms %+v\nauth %x\n",
		members,
		n.small.members.Removed(),
		n.small.members.Version(),
		n.small.members.DowngradeJob(),
		n.small.leases.All(),
		n.small.alarms.List(alarm.None),
		n.small.auth,
	)
	return b.String()
}

// oneAtATime returns one byte per read.
type oneAtATime struct{ r io.Reader }

func (o oneAtATime) Read(b []byte) (int, error) { return o.r.Read(b[:min(1, len(b))]) }
