package mvcc

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/mvcc/keyindex"
	"keelson/internal/storage/revlog"
)

// This file simulates the store's surroundings for TestModel: checkpoints, reclaims and power
// failures, which may overlap.

// saved holds a checkpoint on disk, along with the state that opening the checkpoint must restore.
type saved struct {
	checkpoint
	model model
	index []string
}

// meanwhile runs operations that may happen while a background goroutine is working.
func (p *player) meanwhile() {
	for range p.rnd.IntN(3) {
		p.step()
	}
}

// save takes a checkpoint in the same way as the server. No other operation waits for the disk.
func (p *player) save() {
	if p.saving {
		return
	}
	p.saving = true
	defer func() { p.saving = false }()
	p.Renew()
	p.Publish()
	s := saved{checkpoint: p.capture(), model: *p.model, index: p.index()}
	im, whole := p.Image()
	s.model.changes = slices.Clip(s.model.changes)
	s.model.hashes = slices.Clone(s.model.hashes)
	p.meanwhile()
	p.sync(&s.checkpoint)
	p.saved = append(p.saved, s)
	p.saved = p.saved[max(0, len(p.saved)-2):]
	p.meanwhile()
	if whole && p.rnd.IntN(2) == 0 {
		p.writeImage(im)
	}
	var manifests []revlog.Manifest
	for _, s := range p.saved {
		manifests = append(manifests, s.manifest)
	}
	p.log.Retain(manifests...)
}

// reclaim rewrites all segments with dead records and takes a checkpoint, like the server.
// Sometimes the power fails in between.
func (p *player) reclaim() {
	if p.reclaiming {
		return
	}
	p.reclaiming = true
	defer func() { p.reclaiming = false }()
	if p.rnd.IntN(2) == 0 {
		if err := p.log.Rotate(); err != nil {
			p.t.Fatal(err)
		}
	}
	dark := false
	for range 1 + p.rnd.IntN(4) {
		again, err := p.log.Reclaim(context.Background(), p.rnd.Float64(), func(int) {
			switch {
			case dark:
			case !p.saving && p.rnd.IntN(20) == 0:
				dark = true
				p.opts.FS.(*memfs.Mem).PowerOff()
			default:
				p.meanwhile()
			}
		})
		if dark {
			p.crashSome()
			return
		}
		if err != nil {
			p.t.Fatal(err)
		}
		if !again {
			break
		}
	}
	p.save()
}

// crashSome restarts from a checkpoint, usually the newest. The index must match the checkpoint.
// The model stands in for the raft log by replaying the later changes.
func (p *player) crashSome() {
	i := len(p.saved) - 1
	if p.rnd.IntN(4) == 0 {
		i = 0 // the newest file is broken
	}
	p.saved = p.saved[:i+1]
	s := p.saved[i]
	p.crash(s.checkpoint, p.rnd.Uint64())
	*p.model = s.model
	p.model.hashes = slices.Clone(s.model.hashes)
	if got := p.index(); !slices.Equal(got, s.index) {
		p.t.Fatalf("index after the restart:\n%q\nwant\n%q", got, s.index)
	}
	if !p.CompactionPending() {
		p.checkRetained()
	}
}

// end finishes all background work and checks that the disk holds exactly the retained records, both
// before and after a restart.
func (p *player) end() {
	p.finish(7)
	if err := p.log.Rotate(); err != nil {
		p.t.Fatal(err)
	}
	for again := true; again; {
		var err error
		if again, err = p.log.Reclaim(context.Background(), 0, nil); err != nil {
			p.t.Fatal(err)
		}
	}
	for range 2 {
		p.checkRetained()
		if st := p.log.Stats(); st.DeadRecords != 0 || st.Records != int64(len(p.index())) {
			p.t.Fatalf("log stats = %+v, want no dead records and %d records, one per retained version",
				st, len(p.index()))
		}
		p.reopen()
	}
}

// index returns every version in the index.
func (p *player) index() (versions []string) {
	v := p.View()
	defer v.Release()
	v.root.ScanAll(nil, nil, func(key []byte, olds []keyindex.Old, latest Entry) bool {
		for _, old := range append(olds, keyindex.Old{Rev: latest.Mod, Tombstone: latest.Tombstone}) {
			versions = append(versions, fmt.Sprintf("%v %v %q", old.Rev, old.Tombstone, key))
		}
		return true
	})
	return versions
}

// checkRetained compares the versions that are left after compactions, in the index and in
// Records, with the model.
func (p *player) checkRetained() {
	var want, records []string
	for i := range p.model.changes {
		if c := &p.model.changes[i]; p.model.kept(c, p.model.compact) {
			want = append(want, fmt.Sprintf("%v %v %q", c.rev, c.deleted(), c.key))
		}
	}
	v := p.View()
	defer v.Release()
	if err := v.Records(func(r revlog.Record) bool {
		records = append(records, fmt.Sprintf("%v %v %q", r.Rev, r.Tombstone, r.Key))
		return true
	}); err != nil {
		p.t.Fatal(err)
	}
	if !slices.Equal(records, want) {
		p.t.Fatalf("records after compaction %d:\n%q\nwant\n%q", p.model.compact, records, want)
	}
	index := p.index()
	slices.Sort(index)
	slices.Sort(want)
	if !slices.Equal(index, want) {
		p.t.Fatalf("index after compaction %d:\n%q\nwant\n%q", p.model.compact, index, want)
	}
}

// deletedKey returns a member with a deleted key whose put and delete are in segments that are
// rewritten at different times. The put is next to many live records, and the delete is next to many dead
// records.
func deletedKey(t *testing.T) *member {
	t.Helper()
	m := newMember(t)
	rotate := func() {
		t.Helper()
		must(t, m.log.Rotate())
	}
	m.put("victim", "old")
	for i := range 20 {
		m.put(fmt.Sprintf("live%02d", i), strings.Repeat("x", 120)) // too large to be merged with a neighbor
	}
	rotate()
	m.del("victim")
	for range 20 {
		m.put("dies", "x")
	}
	rotate()
	m.put("last", "x")
	return m
}

// mustBeGone checks that the key that deletedKey deleted is still gone, and that the other keys exist.
func mustBeGone(t *testing.T, m *member, when string) {
	t.Helper()
	v := m.View()
	defer v.Release()
	if e, ok := v.Get([]byte("victim")); ok {
		t.Fatalf("%s: the deleted key came back: %+v", when, e)
	}
	if n := v.root.Count(nil, nil); n != 22 {
		t.Fatalf("%s: %d keys, want 22", when, n)
	}
}

// onDisk returns the number of records of a key on disk.
func onDisk(t *testing.T, m *member, key string) (n int) {
	t.Helper()
	v := m.log.Publish()
	defer v.Release()
	if err := v.Scan(base.Revision{}, base.Revision{Main: m.Revision() + 1}, func(r revlog.Record) bool {
		if string(r.Key) == key {
			n++
		}
		return true
	}); err != nil {
		t.Fatal(err)
	}
	return n
}

// TestTombstoneMayGoFirst checks that no restart resurrects a key whose last tombstone was reclaimed
// before the puts that preceded it.
func TestTombstoneMayGoFirst(t *testing.T) {
	m := deletedKey(t)
	m.compact(m.Revision())
	for _, step := range []struct {
		share float64
		left  int
	}{{0.2, 1}, {0.2, 1}, {0, 0}, {0, 0}} {
		for again := true; again; {
			var err error
			if again, err = m.log.Reclaim(context.Background(), step.share, nil); err != nil {
				t.Fatal(err)
			}
		}
		m.Renew()
		m.Publish()
		c := m.checkpoint()
		m.log.Retain(c.manifest)
		m.crash(c, 1)
		if n := onDisk(t, m, "victim"); n != step.left {
			t.Fatalf("%d records of the key on disk, want %d", n, step.left)
		}
		mustBeGone(t, m, fmt.Sprint("dead share ", step.share))
	}
}

// TestChurnLeavesNothing checks that keys that are created and deleted leave no records on disk, even
// without a restart.
func TestChurnLeavesNothing(t *testing.T) {
	m := newMember(t)
	for round := range 5 {
		for i := range 200 {
			key := fmt.Sprintf("event-%d-%d", round, i)
			m.put(key, "x")
			m.del(key)
		}
		m.compact(m.Revision())
		must(t, m.log.Rotate())
		for again := true; again; {
			var err error
			if again, err = m.log.Reclaim(context.Background(), 0, nil); err != nil {
				t.Fatal(err)
			}
		}
		if st := m.log.Stats(); st.Records > 1 { // the tombstone at the compaction itself
			t.Fatalf("round %d: %d records are left, want at most 1", round, st.Records)
		}
	}
}

var orderLength = flag.Int("mvcc.order", 4, "length of the orders TestEveryInterleaving tries; 5 takes 20 seconds")

// TestEveryInterleaving deletes a key, compacts, and tries every order of the following steps.
// No matter which checkpoint the member restarts from, the key must stay deleted and the other keys must exist.
func TestEveryInterleaving(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	steps := []struct {
		name string
		do   func(m *member, disk *[]checkpoint)
	}{
		{"slice", func(m *member, _ *[]checkpoint) {
			if _, err := m.CompactStep(12); err != nil {
				t.Fatal(err)
			}
		}},
		{"reclaim much", func(m *member, _ *[]checkpoint) { reclaimOnce(t, m, 0.2) }},
		{"reclaim all", func(m *member, _ *[]checkpoint) { reclaimOnce(t, m, 0) }},
		{"checkpoint", func(m *member, disk *[]checkpoint) {
			*disk = append((*disk)[max(0, len(*disk)-1):], m.checkpoint())
		}},
		{"retain", func(m *member, disk *[]checkpoint) {
			m.Renew()
			m.Publish()
			var manifests []revlog.Manifest
			for _, c := range *disk {
				manifests = append(manifests, c.manifest)
			}
			m.log.Retain(manifests...)
		}},
		{"crash", func(m *member, disk *[]checkpoint) { m.crash((*disk)[len(*disk)-1], 1) }},
		{"crash to the older", func(m *member, disk *[]checkpoint) {
			*disk = (*disk)[:1]
			m.crash((*disk)[0], 2)
		}},
	}
	total := 1
	for range *orderLength {
		total *= len(steps)
	}
	for n := range total {
		m := deletedKey(t)
		must(t, m.Compact(m.Revision()))
		m.Publish()
		disk := []checkpoint{m.checkpoint()}
		var order []string
		for i, rest := 0, n; i < *orderLength; i, rest = i+1, rest/len(steps) {
			step := steps[rest%len(steps)]
			order = append(order, step.name)
			step.do(m, &disk)
			mustBeGone(t, m, strings.Join(order, ", "))
		}
		when := strings.Join(order, ", ") + ", the end"
		m.finish(100)
		for reclaimOnce(t, m, 0) {
		}
		if n := onDisk(t, m, "victim"); n != 0 {
			t.Fatalf("%s: %d records of the key on disk", when, n)
		}
		m.crash(m.checkpoint(), uint64(n))
		mustBeGone(t, m, when)
		m.close()
	}
}

func reclaimOnce(t *testing.T, m *member, share float64) bool {
	t.Helper()
	again, err := m.log.Reclaim(context.Background(), share, nil)
	must(t, err)
	return again
}
