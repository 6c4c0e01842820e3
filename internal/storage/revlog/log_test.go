package revlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption"
)

// written is what a test expects of one record.
type written struct {
	meta Meta
	kv   []byte
}

// model appends to a log and remembers the records.
type model struct {
	t    testing.TB
	log  *Log
	rng  *rand.Rand
	all  map[base.Revision]written
	revs []base.Revision // appended, ascending
	last map[string]base.Revision
	main int64
}

func newModel(t testing.TB, l *Log, seed uint64) *model {
	return &model{
		t: t, log: l, rng: rand.New(rand.NewPCG(seed, 1)),
		all: map[base.Revision]written{}, last: map[string]base.Revision{}, main: 1,
	}
}

// payload marshals a KeyValue like mvcc.
func payload(t testing.TB, m *Meta, value []byte) []byte {
	kv := &mvccpb.KeyValue{Key: m.Key}
	if !m.Tombstone {
		kv.CreateRevision, kv.ModRevision, kv.Version = m.Create, m.Rev.Main, m.Version
		kv.Value, kv.Lease = value, int64(m.Lease)
	}
	b, err := proto.Marshal(kv)
	must(t, err)
	return b
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// write appends n transactions.
func (m *model) write(n, maxValue int) {
	m.t.Helper()
	for range n {
		must(m.t, m.tx(maxValue))
	}
}

// fill appends transactions until the log has the given number of segments.
func (m *model) fill(segments, maxValue int) {
	m.t.Helper()
	for m.log.Stats().Segments < segments {
		m.write(1, maxValue)
	}
}

// tx appends one transaction with a few changes and values of up to maxValue bytes.
func (m *model) tx(maxValue int) error {
	m.main++
	for sub := range int64(1 + m.rng.IntN(3)) {
		rev := base.Revision{Main: m.main, Sub: sub}
		key := fmt.Sprintf("/registry/pods/%03d", m.rng.IntN(50))
		prev, existed := m.last[key]
		meta := Meta{Rev: rev, Prev: prev, Key: []byte(key)}
		if existed && m.rng.IntN(4) == 0 {
			meta.Tombstone = true
		} else {
			meta.Create, meta.Version = m.main, 1
			if existed {
				meta.Create, meta.Version = prev.Main, 1+m.rng.Int64N(1000)
			}
			if m.rng.IntN(3) == 0 {
				meta.Lease = base.LeaseID(m.rng.Uint64())
			}
		}
		value := make([]byte, m.rng.IntN(maxValue+1))
		for i := range value {
			value[i] = byte(m.rng.Uint32())
		}
		if err := m.append(meta, payload(m.t, &meta, value)); err != nil {
			return err
		}
	}
	return nil
}

func (m *model) append(meta Meta, kv []byte) error {
	stored, err := m.log.Append(&meta, kv)
	if err != nil {
		return err
	}
	if !bytes.Equal(stored, kv) {
		m.t.Fatalf("Append of %v returned other bytes", meta.Rev)
	}
	m.all[meta.Rev] = written{meta: meta, kv: bytes.Clone(kv)}
	m.revs = append(m.revs, meta.Rev)
	m.last[string(meta.Key)] = meta.Rev
	return nil
}

// killOld marks as dead every record that was superseded at or before the given main revision.
func (m *model) killOld(at int64) []base.Revision {
	var dead []base.Revision
	for _, rev := range m.revs {
		if prev := m.all[rev].meta.Prev; rev.Main <= at && !prev.IsZero() {
			dead = append(dead, prev)
			m.log.MarkDead(prev)
		}
	}
	return dead
}

// check reads revs in every possible way and expects exactly these records.
func (m *model) check(v *View, revs []base.Revision) {
	m.t.Helper()
	for _, rev := range revs {
		rec, err := v.Record(rev)
		if err != nil {
			m.t.Fatalf("Record(%v): %v", rev, err)
		}
		m.same(rec.Meta, rec.KV, rev)
	}
	if _, err := v.Get(base.Revision{Main: m.main + 1}); !errors.Is(err, ErrNotFound) {
		m.t.Fatalf("Get of a future revision: error = %v, want ErrNotFound", err)
	}
	m.checkGetAll(v, revs)
	i := 0
	err := v.Scan(base.Revision{}, base.Revision{Main: m.main + 1}, func(r Record) bool {
		if i >= len(revs) || r.Rev != revs[i] {
			m.t.Fatalf("Scan yielded unexpected revision %v as record %d of %d", r.Rev, i, len(revs))
		}
		m.same(r.Meta, r.KV, r.Rev)
		i++
		return true
	})
	if err != nil || i != len(revs) {
		m.t.Fatalf("Scan visited %d records, want %d (error: %v)", i, len(revs), err)
	}
}

// checkGetAll reads revs in random order, and then a revision that does not exist.
func (m *model) checkGetAll(v *View, revs []base.Revision) {
	m.t.Helper()
	mixed := slices.Clone(revs)
	rand.New(
		rand.NewPCG(7, uint64(len(mixed))),
	).Shuffle(
		len(mixed),
		func(i, j int) { mixed[i], mixed[j] = mixed[j], mixed[i] },
	)
	all, err := v.GetAll([][]byte{{1}}, append(mixed, base.Revision{Main: m.main + 1}))
	if !errors.Is(err, ErrNotFound) || len(all) != 1+len(revs) {
		m.t.Fatalf("GetAll: %d of %d records before one that is not there, %v", len(all)-1, len(revs), err)
	}
	for i, kv := range all[1:] {
		if !bytes.Equal(kv, m.all[mixed[i]].kv) {
			m.t.Fatalf("GetAll returned the wrong value for revision %v", mixed[i])
		}
	}
}

func (m *model) checkMetas(revs []base.Revision) {
	m.t.Helper()
	i := 0
	err := m.log.Metas(base.Revision{}, func(batch []Meta) error {
		for _, meta := range batch {
			if i >= len(revs) || meta.Rev != revs[i] {
				m.t.Fatalf("Metas yielded unexpected revision %v as record %d of %d", meta.Rev, i, len(revs))
			}
			m.same(meta, m.all[meta.Rev].kv, meta.Rev)
			i++
		}
		return nil
	})
	if err != nil || i != len(revs) {
		m.t.Fatalf("Metas visited %d records, want %d (error: %v)", i, len(revs), err)
	}
}

func (m *model) same(meta Meta, kv []byte, rev base.Revision) {
	m.t.Helper()
	want, ok := m.all[rev]
	if !ok {
		m.t.Fatalf("record %v was never appended", rev)
	}
	same := bytes.Equal(meta.Key, want.meta.Key) && bytes.Equal(kv, want.kv)
	got, expected := meta, want.meta
	got.Key, expected.Key = nil, nil
	if !same || !reflect.DeepEqual(got, expected) {
		m.t.Fatalf("record %v reads as %+v, not %+v, or has another payload", rev, meta, want.meta)
	}
}

// smallOptions has segments of a few records and no goroutine.
func smallOptions(fs vfs.FS) Options {
	return Options{FS: fs, Dir: "log", SegmentBytes: 4096, TailBytes: 512, Inline: true}
}

func mustCreate(t testing.TB, opts Options) *Log {
	t.Helper()
	l, err := Create(opts)
	must(t, err)
	return l
}

// onEachFS runs a test on simulated disks with and without mappings, and on the real one, with and
// without encryption.
func onEachFS(t *testing.T, f func(t *testing.T, opts Options)) {
	for suffix, keys := range map[string]*encryption.Keys{"": nil, " encrypted": keysOf(1, 1)} {
		run := func(name string, opts Options) {
			opts.Keys = keys
			t.Run(name+suffix, func(t *testing.T) { f(t, opts) })
		}
		run("mem", smallOptions(memfs.NewMem()))
		run("mem without map", smallOptions(memfs.NewMemWithoutMap()))
		opts := smallOptions(vfs.OS{})
		opts.Dir, opts.Inline = t.TempDir(), false
		run("os", opts)
	}
}

// keysOf returns data keys with the given numbers. The last key is used for new files; 0 stands for
// plaintext. Files with a key number < oldest are outdated. Different members have
// different secrets for the same key numbers.
func keysOf(oldest uint32, numbers ...uint32) *encryption.Keys {
	k := new(encryption.Keys)
	setKeys(k, 1, oldest, numbers...)
	return k
}

func setKeys(k *encryption.Keys, member byte, oldest uint32, numbers ...uint32) {
	var all []encryption.DataKey
	for _, n := range numbers {
		if n > 0 {
			all = append(all, encryption.DataKey{Number: n, Secret: [encryption.DataKeyBytes]byte{member, byte(n)}})
		}
	}
	k.Set(all, numbers[len(numbers)-1], oldest, nil)
}

func TestRecordsAreFoundWhereverTheyLive(t *testing.T) {
	onEachFS(t, func(t *testing.T, opts Options) {
		m := newModel(t, mustCreate(t, opts), 1)
		for range 200 {
			m.write(1, 300)
			if m.rng.IntN(10) == 0 {
				v := m.log.Publish()
				m.check(v, m.revs)
				v.Release()
			}
		}
		if n := m.log.Stats().Segments; n < 10 {
			t.Fatalf("the log has %d segments, want at least 10", n)
		}
		m.checkMetas(m.revs)
		man := m.log.Capture()
		must(t, m.log.SyncTo(man))
		m.checkMetas(m.revs)
		must(t, m.log.Close())

		l, err := Open(opts, man)
		must(t, err)
		m.log = l
		m.checkMetas(m.revs)
		m.write(50, 300)
		v := l.Publish()
		m.check(v, m.revs)
		v.Release()
		must(t, l.Close())
	})
}

func TestReclaimKeepsWhatIsLive(t *testing.T) {
	onEachFS(t, func(t *testing.T, opts Options) {
		opts.Inline = true // a background housekeeper could still be deleting a file when Retain returns
		m := newModel(t, mustCreate(t, opts), 2)
		m.write(300, 200)
		before := m.log.Publish()
		man := m.log.Capture()
		dead := m.killOld(m.main - 5)
		must(t, m.log.Rotate())
		rounds := 0
		for {
			more, err := m.log.Reclaim(context.Background(), 0, nil)
			must(t, err)
			if !more {
				break
			}
			rounds++
		}
		m.check(before, m.revs)
		live := slices.DeleteFunc(slices.Clone(m.revs), func(r base.Revision) bool { return slices.Contains(dead, r) })
		after := m.log.Publish()
		m.check(after, live)
		st := m.log.Stats()
		if st.DeadRecords != 0 || st.LiveBytes != st.Bytes || st.Records != int64(len(live)) {
			t.Fatalf("Stats() after %d rounds = %+v, want %d live records and no dead ones", rounds, st, len(live))
		}
		m.checkMetas(live)

		// The old files are deleted when no checkpoint and no view uses them.
		old := man.Segments[0].ID
		exists := func() bool {
			_, err := opts.FS.Stat(segmentName(opts.Dir, old))
			return err == nil
		}
		man2 := m.log.Capture()
		must(t, m.log.SyncTo(man2))
		m.log.Retain(man, man2)
		before.Release()
		m.log.housekeep()
		if !exists() {
			t.Fatal("a file that a retained checkpoint names is gone")
		}
		m.log.Retain(man2)
		if exists() {
			t.Fatal("an unused file is still there")
		}
		after.Release()
		must(t, m.log.Close())
		l, err := Open(opts, man2)
		must(t, err)
		m.log = l
		m.checkMetas(live)
		must(t, l.Close())
	})
}
