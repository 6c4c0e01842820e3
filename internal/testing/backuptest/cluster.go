package backuptest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/backup"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/auth"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/state/transfer"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
)

// Start is the time at which a Cluster's clock begins.
var Start = time.Date(2026, 12, 1, 2, 0, 0, 0, time.UTC)

// Keys returns a new member key and its restore key.
func Keys(t testing.TB) (member, restore *backup.Key) {
	t.Helper()
	disk := memfs.NewMem()
	memberText, restoreText, err := backup.GenerateKeys(nil)
	must(t, errors.Join(err, vfs.WriteFile(disk, "member", memberText), vfs.WriteFile(disk, "restore", restoreText)))
	member, err = backup.ReadMemberKey(disk, "member")
	must(t, err)
	restore, err = backup.ReadRestoreKey(disk, "restore")
	must(t, err)
	return member, restore
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Cluster is a key space that remembers its whole history. Its methods fail the test on any error, except those
// that return one.
type Cluster struct {
	Config     backup.WriterConfig
	Writer     *backup.Writer
	Tip        backup.Position // where the next log file starts
	Now        time.Time       // advances by one second with each write
	ValueBytes int             // the size of the values
	Members    []membership.Member
	Alarms     []alarm.Alarm

	t         testing.TB
	rng       *rand.Rand
	index     base.Index
	records   [][]revlog.Record // by revision
	marks     []backup.Mark
	compacted int64
	users     []byte // the auth section of a checkpoint
	leases    *lease.Store
}

// NewCluster returns an empty cluster of the given generation. Clusters with different IDs write different data.
// Call Connect before taking backups.
func NewCluster(t testing.TB, id base.GenerationID) *Cluster {
	return &Cluster{
		Config: backup.WriterConfig{
			Generation: base.Generation{ID: id, Began: Start, Reason: base.ReasonBootstrap}, Cluster: 0xabc, Member: 1,
			Peers:     []string{"http://localhost:2380"},
			Retention: backup.Retention{Period: 7 * 24 * time.Hour, Interval: 24 * time.Hour},
		},
		Now: Start, ValueBytes: 50,
		Members: []membership.Member{{ID: 1, PeerURLs: []string{"http://localhost:2380"}, Name: "m1"}},
		t:       t, rng: rand.New(rand.NewPCG(uint64(id), 0)), index: 5, records: make([][]revlog.Record, 2),
		compacted: checkpoint.NeverCompacted, leases: lease.NewStore(0),
	}
}

// Connect creates a new Writer, as a member does when it takes over.
func (c *Cluster) Connect(r *backup.Repository) *Cluster {
	c.t.Helper()
	w, _, err := r.NewWriter(c.t.Context(), c.Config)
	must(c.t, err)
	c.Writer = w
	return c
}

// ForgetTimes drops the times of the revisions that have not been saved, as a restart does.
func (c *Cluster) ForgetTimes() { c.marks = nil }

// Revision returns the current revision.
func (c *Cluster) Revision() int64 { return int64(len(c.records)) - 1 }

// Write commits n random transactions.
func (c *Cluster) Write(n int) {
	for range n {
		revision, live := c.Revision()+1, c.keysAt(c.Revision())
		var txn []revlog.Record
		for sub := range 1 + c.rng.Int64N(3) {
			kv := &mvccpb.KeyValue{Key: fmt.Appendf(nil, "key %d-%d", sub, c.rng.IntN(8))}
			r := revlog.Record{Meta: revlog.Meta{Rev: base.Revision{Main: revision, Sub: sub}, Key: kv.Key}}
			r.Tombstone = live[string(kv.Key)] != "" && c.rng.IntN(3) == 0
			if !r.Tombstone {
				c.fill(kv, revision)
			}
			var err error
			r.KV, err = proto.Marshal(kv)
			must(c.t, err)
			txn = append(txn, r)
		}
		c.records = append(c.records, txn)
		c.index++
		before := backup.MillisOf(c.Now)
		c.Now = c.Now.Add(time.Second)
		c.marks = append(c.marks, backup.Mark{
			Revision: revision, Time: backup.MillisOf(c.Now), Previous: revision - 1, After: before,
		})
	}
}

// fill gives a key a random value and, sometimes, a new lease.
func (c *Cluster) fill(kv *mvccpb.KeyValue, revision int64) {
	kv.CreateRevision, kv.ModRevision, kv.Version = revision, revision, 1
	kv.Value = make([]byte, c.ValueBytes)
	for i := range kv.Value {
		kv.Value[i] = byte(c.rng.Uint32())
	}
	if c.rng.IntN(4) == 0 {
		kv.Lease = int64(c.Grant())
	}
}

// Grant creates a lease, whose TTL is 100 seconds more than its ID.
func (c *Cluster) Grant() base.LeaseID {
	id := base.LeaseID(c.leases.Len() + 1)
	_, err := c.leases.Grant(id, 100+int64(id))
	must(c.t, err)
	c.index++
	return id
}

// AddRole creates a role. Roles must be added in the order of their names.
func (c *Cluster) AddRole(name string) {
	role, err := proto.Marshal(&authpb.Role{Name: []byte(name)})
	must(c.t, err)
	c.users, err = auth.AppendEntry(c.users, auth.Entry{Bucket: "authRoles", Key: []byte(name), Value: role})
	must(c.t, err)
	c.index++
}

// Compact compacts the history at the given revision.
func (c *Cluster) Compact(revision int64) {
	c.compacted = revision
	c.index++
}

// keysAt returns the marshaled KeyValue of each key that is live at a revision.
func (c *Cluster) keysAt(revision int64) map[string]string {
	keys := map[string]string{}
	for _, r := range slices.Concat(c.records[:revision+1]...) {
		delete(keys, string(r.Key))
		if !r.Tombstone {
			keys[string(r.Key)] = string(r.KV)
		}
	}
	return keys
}

// retained returns the records up to a revision that a compaction leaves.
func (c *Cluster) retained(revision, compacted int64) []revlog.Record {
	all := slices.Concat(c.records[:revision+1]...)
	last := map[string]base.Revision{}
	for _, r := range all {
		if r.Rev.Main <= compacted {
			last[string(r.Key)] = r.Rev
		}
	}
	return slices.DeleteFunc(all, func(r revlog.Record) bool {
		return r.Rev.Main <= compacted && (last[string(r.Key)] != r.Rev || r.Tombstone && r.Rev.Main < compacted)
	})
}

func (c *Cluster) checkpoint() *checkpoint.Checkpoint {
	members := membership.NewStore(0)
	for _, m := range c.Members {
		change := raftpb.ConfChangeAddNode
		if m.IsLearner {
			change = raftpb.ConfChangeAddLearnerNode
		}
		members.Apply(change, membership.Change{Member: m})
	}
	alarms := alarm.NewStore()
	for _, a := range c.Alarms {
		alarms.Activate(a)
	}
	encoded, err := members.AppendTo(nil)
	must(c.t, err)
	conf, err := proto.Marshal(members.ConfState())
	must(c.t, err)
	return &checkpoint.Checkpoint{
		Applied: c.index, AppliedTerm: 2, ConfState: conf,
		Revision: c.Revision(), CompactRev: c.compacted, ScheduledCompact: c.compacted,
		Sections: []checkpoint.Section{
			{Name: state.SectionLeases, Data: c.leases.AppendTo(nil)},
			{Name: state.SectionMembers, Data: encoded},
			{Name: state.SectionAlarms, Data: alarms.AppendTo(nil)},
			{Name: state.SectionAuth, Data: c.users},
		},
	}
}

// Position returns the current position.
func (c *Cluster) Position() backup.Position {
	if c.index == c.Tip.Index {
		return c.Tip
	}
	d := c.Writer.Repository().NewDigester()
	for _, r := range c.retained(c.Revision(), c.compacted) {
		d.Add(r.Key, r.Tombstone, r.KV)
	}
	return backup.Position{
		Index: c.index, Term: 2, Revision: c.Revision(), CompactRevision: c.compacted,
		Digest: d.Digest(), Time: backup.MillisOf(c.Now),
	}
}

// Point returns the restore point of the last backup.
func (c *Cluster) Point() backup.Point {
	return backup.Point{Generation: c.Config.Generation.ID, Revision: c.Tip.Revision, Index: c.Tip.Index}
}

// Base takes a base at the current position. Call Log first, unless the log is to restart here.
func (c *Cluster) Base() *backup.Base {
	c.t.Helper()
	b, err := c.TryBase()
	must(c.t, err)
	return b
}

// TryBase is like Base, but returns the error.
func (c *Cluster) TryBase() (*backup.Base, error) {
	ctx, records := c.t.Context(), c.retained(c.Revision(), c.compacted)
	hash := etcddb.NewKVHasher(c.compacted)
	for _, r := range records {
		hash.Add(r.Rev, r.Tombstone, r.KV)
	}
	s := &transfer.State{Checkpoint: *c.checkpoint(), Records: func(yield func(revlog.Record) bool) error {
		slices.Values(records)(yield)
		return nil
	}}
	info := backup.BaseInfo{Position: c.Position(), Taken: c.Now, HashKV: hash.Sum(), EqualMembers: 1, Members: 1}
	b, err := c.Writer.WriteBase(ctx, info, func(w io.Writer) error {
		return transfer.WriteDB(ctx, w, transfer.DBOptions{StorageVersion: "3.7.0"}, s, nil)
	})
	if err == nil {
		c.Tip = info.Position
	}
	return b, err
}

// Log stores the changes since Tip, if there are any, and then a heartbeat.
func (c *Cluster) Log() {
	c.t.Helper()
	must(c.t, c.TryLog(c.Position()))
	must(c.t, c.Writer.Heartbeat(c.t.Context(), c.Now))
}

// TryLog stores the changes since Tip, and claims that they lead to the given position.
func (c *Cluster) TryLog(to backup.Position) error {
	if to == c.Tip {
		return nil
	}
	segment := backup.Segment{From: c.Tip, To: to, Marks: c.marks}
	_, err := c.Writer.WriteLog(c.t.Context(), segment, func(w *backup.LogWriter) error {
		for _, r := range slices.Concat(c.records[c.Tip.Revision+1:]...) {
			if err := w.Record(r.Rev, r.Tombstone, r.KV); err != nil {
				return err
			}
		}
		return w.Stores(c.checkpoint())
	})
	if err == nil {
		c.Tip = to
	}
	return err
}

// Check restores a point, and returns an error if that fails or the result is not what the cluster had.
func (c *Cluster) Check(ctx context.Context, r *backup.Repository, p backup.Point) error {
	s, err := r.Open(ctx, p, memfs.NewMem(), "scratch")
	if err != nil {
		return err
	}
	return errors.Join(c.Compare(s), s.Close())
}

// ErrWrongState means that a restore succeeded with data that the cluster never had.
var ErrWrongState = errors.New("the restored state is wrong")

// Compare returns an error that wraps ErrWrongState if the state is not what the cluster had at its point.
func (c *Cluster) Compare(s *backup.State) error {
	var got []revlog.Record
	err := s.Content.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
		got = append(got, revlog.Record{Meta: revlog.Meta{Rev: rev, Tombstone: tombstone}, KV: slices.Clone(payload)})
		return true
	})
	if err != nil {
		return err
	}
	want := c.retained(s.Point.Revision, s.Content.CompactRev)
	equal := slices.EqualFunc(got, want, func(a, b revlog.Record) bool {
		return a.Rev == b.Rev && a.Tombstone == b.Tombstone && bytes.Equal(a.KV, b.KV)
	})
	live := c.keysAt(s.Point.Revision)
	if !equal || s.Keys != len(live) {
		return fmt.Errorf("%w: %v has %d records and %d keys, want the cluster's %d records and %d keys",
			ErrWrongState, s.Point, len(got), s.Keys, len(want), len(live))
	}
	for payload := range maps.Values(live) {
		var kv mvccpb.KeyValue
		must(c.t, proto.Unmarshal([]byte(payload), &kv))
		want := etcddb.Lease{ID: base.LeaseID(kv.Lease), TTL: 100 + kv.Lease}
		if kv.Lease != 0 && !slices.Contains(s.Content.Leases, want) {
			return fmt.Errorf("%w: %v lacks the lease %+v of key %q", ErrWrongState, s.Point, want, kv.Key)
		}
	}
	return nil
}
