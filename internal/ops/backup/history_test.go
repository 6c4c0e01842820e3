package backup

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"filippo.io/age"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	pb "go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/state"
	"keelson/internal/state/alarm"
	"keelson/internal/state/lease"
	"keelson/internal/state/membership"
	"keelson/internal/state/timeline"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
)

// cluster is a key space that only keeps its history. Revision r is written in second r of day0.
type cluster struct {
	t         *testing.T
	rng       *rand.Rand
	records   [][]revlog.Record // by revision
	compacted int64
	leases    *lease.Store
	exists    map[string]bool // keys now
}

func newCluster(t *testing.T, rng *rand.Rand) *cluster {
	return &cluster{
		t:         t,
		rng:       rng,
		records:   make([][]revlog.Record, 2),
		compacted: -1,
		leases:    lease.NewStore(0),
		exists:    map[string]bool{},
	}
}

func (c *cluster) revision() int64 { return int64(len(c.records)) - 1 }

func timeOf(revision int64) time.Time { return day0.Add(time.Duration(revision) * time.Second) }

// write writes a transaction.
func (c *cluster) write() {
	rev := int64(len(c.records))
	var all []revlog.Record
	for sub := range 1 + c.rng.Int64N(3) {
		key := fmt.Sprintf("key %d-%d", sub, c.rng.IntN(30))
		r := revlog.Record{Meta: revlog.Meta{Rev: base.Revision{Main: rev, Sub: sub}, Key: []byte(key)}}
		kv := &mvccpb.KeyValue{Key: r.Key}
		if c.exists[key] && c.rng.IntN(3) == 0 {
			r.Tombstone = true
		} else {
			r.Create, r.Version = rev, 1
			if c.rng.IntN(4) == 0 {
				r.Lease = base.LeaseID(1 + c.rng.IntN(5))
				_, _ = c.leases.Grant(r.Lease, 100+int64(r.Lease)) // it may exist
			}
			kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease = rev, rev, 1, int64(r.Lease)
			kv.Value = bytes.Repeat([]byte{byte(rev)}, c.rng.IntN(200))
		}
		var err error
		r.KV, err = proto.Marshal(kv)
		must(c.t, err)
		c.exists[key] = !r.Tombstone
		all = append(all, r)
	}
	c.records = append(c.records, all)
}

// keys returns the keys at a revision, with the revision of each.
func (c *cluster) keys(revision int64) map[string]int64 {
	keys := map[string]int64{}
	for _, all := range c.records[:revision+1] {
		for _, r := range all {
			delete(keys, string(r.Key))
			if !r.Tombstone {
				keys[string(r.Key)] = r.Rev.Main
			}
		}
	}
	return keys
}

// content returns the current content of a database file.
func (c *cluster) content() *etcddb.Content {
	kept := map[string]base.Revision{}
	for _, all := range c.records[:max(c.compacted, 0)+1] {
		for _, r := range all {
			delete(kept, string(r.Key))
			if !r.Tombstone {
				kept[string(r.Key)] = r.Rev
			}
		}
	}
	out := &etcddb.Content{
		Applied: 9, AppliedTerm: 2, ConfState: []byte(`{"voters":[1]}`), CompactRev: c.compacted, StorageVersion: "3.7.0",
		Members: []etcddb.Member{{ID: 1, JSON: []byte(`{"id":1,"peerURLs":["http://localhost:2380"],"name":"m1"}`)}},
		Records: func(yield func(base.Revision, bool, []byte) bool) error {
			for _, all := range c.records {
				for _, r := range all {
					if (r.Rev.Main > c.compacted || kept[string(r.Key)] == r.Rev) && !yield(r.Rev, r.Tombstone, r.KV) {
						return nil
					}
				}
			}
			return nil
		},
	}
	for _, l := range c.leases.All() {
		out.Leases = append(out.Leases, etcddb.Lease{ID: l.ID, TTL: l.TTL})
	}
	slices.SortFunc(out.Leases, func(a, b etcddb.Lease) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// checkpoint returns the current state without the records.
func (c *cluster) checkpoint() *checkpoint.Checkpoint {
	members := membership.NewStore(0)
	members.Apply(
		pb.ConfChangeAddNode,
		membership.Change{Member: membership.Member{ID: 1, PeerURLs: []string{"http://localhost:2380"}, Name: "m1"}},
	)
	m, err := members.AppendTo(nil)
	must(c.t, err)
	conf, err := proto.Marshal(members.ConfState())
	must(c.t, err)
	return &checkpoint.Checkpoint{
		Applied:          9,
		AppliedTerm:      2,
		Revision:         c.revision(),
		CompactRev:       c.compacted,
		ScheduledCompact: c.compacted,
		ConfState:        conf,
		Sections: []checkpoint.Section{
			{Name: state.SectionLeases, Data: c.leases.AppendTo(nil)}, {Name: state.SectionMembers, Data: m},
			{Name: state.SectionAlarms, Data: alarm.NewStore().AppendTo(nil)},
		},
	}
}

// base backs up the state now.
func (c *cluster) base(r *Repository) (Manifest, error) {
	ctx := c.t.Context()
	m, err := r.WriteBase(
		ctx,
		BaseInfo{Member: 1, Revision: c.revision(), CompactRevision: c.compacted, Time: timeOf(c.revision())},
		func(w io.Writer) error {
			p, err := etcddb.NewPlan(ctx, c.content())
			if err != nil {
				return err
			}
			return p.Write(ctx, w)
		},
	)
	if err == nil {
		err = r.WriteManifest(ctx, m)
	}
	return m, err
}

// log backs up the revisions starting at the given revision.
func (c *cluster) log(r *Repository, dir string, from int64) error {
	to := c.revision()
	_, err := r.WriteLog(c.t.Context(), LogFile{dir, from, to, timeOf(to)}, func(w *LogWriter) error {
		for rev := from; rev <= to; rev++ {
			for _, rec := range c.records[rev] {
				if err := w.Record(&rec); err != nil {
					return err
				}
			}
			w.Time(timeline.Point{Time: timeOf(rev), Revision: rev})
		}
		return w.State(c.checkpoint())
	})
	return err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newRepository returns an encrypted repository on a simulated disk.
func newRepository(t *testing.T) (*Repository, *memfs.Mem, []age.Identity) {
	t.Helper()
	id, err := age.GenerateX25519Identity()
	must(t, err)
	disk := memfs.NewMem()
	s, err := OpenStore("file:///backup/etcd", Outside{FS: disk, Clock: clock.Real{}})
	must(t, err)
	r := &Repository{Store: s, Cluster: 0xabc, Recipients: Recipients{id.Recipient()}}
	must(t, r.Claim(t.Context()))
	return r, disk, []age.Identity{id}
}

// compare restores a moment and compares it with the history.
func (c *cluster) compare(r *Reader, m Moment) error {
	s, err := r.Open(c.t.Context(), m, memfs.NewMem(), "scratch")
	if err != nil {
		return err
	}
	keys, leases, last := map[string]int64{}, map[base.LeaseID]bool{}, int64(1)
	hash := etcddb.NewKVHasher(s.Content.CompactRev)
	must(c.t, s.Content.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
		var kv wire.KeyValueView
		must(c.t, kv.UnmarshalWire(payload))
		delete(keys, string(kv.Key))
		if !tombstone {
			keys[string(kv.Key)] = rev.Main
			leases[kv.Lease] = true
		}
		last = rev.Main
		hash.Add(rev, tombstone, payload)
		return true
	}))
	want := c.keys(m.Revision)
	if !maps.Equal(keys, want) {
		return fmt.Errorf("revision %d: keys are %v, want %v", m.Revision, keys, want)
	}
	if last != m.Revision {
		return fmt.Errorf("revision %d: the records end at %d", m.Revision, last)
	}
	for _, l := range s.Content.Leases {
		delete(leases, l.ID)
	}
	delete(leases, 0)
	if len(leases) > 0 {
		return fmt.Errorf("revision %d: keys have the leases %v, which are missing", m.Revision, leases)
	}
	// The history up to that revision, with the same compaction, has the same hash.
	as := *c
	as.compacted, as.records = s.Content.CompactRev, c.records[:m.Revision+1]
	wanted := etcddb.NewKVHasher(as.compacted)
	must(c.t, as.content().Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
		wanted.Add(rev, tombstone, payload)
		return true
	}))
	if hash.Sum() != wanted.Sum() {
		return fmt.Errorf("revision %d: HashKV %d, want %d", m.Revision, hash.Sum(), wanted.Sum())
	}
	return s.Close()
}

func readAll(t *testing.T, fsys vfs.FS, name string) []byte {
	t.Helper()
	b, err := vfs.ReadFile(fsys, name, 1<<30)
	must(t, err)
	return b
}

func writeAll(t *testing.T, fsys vfs.FS, name string, b []byte) {
	t.Helper()
	must(t, vfs.WriteFile(fsys, name, b))
}
