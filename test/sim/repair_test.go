package sim

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
)

// harms lists ways to damage a running member's file.
var harms = []struct {
	name string
	do   func(f vfs.File, size int64) error
}{
	{"a bit", func(f vfs.File, size int64) error { return rewrite(f, size/2, 1, func(b []byte) { b[0] ^= 4 }) }},
	{"zeros", func(f vfs.File, size int64) error {
		return rewrite(f, size/2, size/4, func(b []byte) {
			same := slices.Max(b) == 0 // the range may be inside a value that is all zeros
			clear(b)
			if same {
				b[0] = 1
			}
		})
	}},
	{"exchanged bytes", func(f vfs.File, size int64) error {
		return rewrite(f, size/2, size/2, func(b []byte) {
			slices.Reverse(b)
			b[0] ^= 1 // in case reversing changed nothing
		})
	}},
	// Use an odd length, so that the raft log is cut in the middle of a record. A cut at a record boundary could
	// go unnoticed, because the length of a released log file is not recorded.
	{"a cut", func(f vfs.File, size int64) error { return f.Truncate(size/2 | 1) }},
}

func rewrite(f vfs.File, off, n int64, change func([]byte)) error {
	b := make([]byte, n)
	if _, err := f.ReadAt(b, off); err != nil {
		return err
	}
	change(b)
	_, err := f.WriteAt(b, off)
	return err
}

// victims lists the files to damage while a member is running.
var victims = []struct {
	name, dir, suffix string
	newest            bool // whether to damage the file that the member is writing to
}{
	{
		"segment",
		revlogDir,
		".seg",
		false,
	},
	{"active segment", revlogDir, ".seg", true},
	{"sidecar", revlogDir, ".idx", false},
	{
		"checkpoint",
		snapDir,
		".ckpt",
		false,
	},
	{"raft log", memberDir + "/wal", ".wal", false},
	{"active raft log", memberDir + "/wal", ".wal", true},
}

// TestRepair damages a member's files while the cluster is under load. The member must always return
// correct data, repair all files automatically, and afterwards no longer depend on the other members.
func TestRepair(t *testing.T) {
	skipIfShort(t)
	for _, seed := range []uint64{plainSeed, encryptedSeed} {
		for _, v := range victims {
			for _, h := range harms {
				t.Run(fmt.Sprintf("%s, %s, seed %d", v.name, h.name, seed), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						s := newScenario(t, seed, 3, false)
						defer s.end()
						// Disable mmap, because a simulated mapping would not show the damage.
						for _, b := range s.c.present() {
							s.stop(b)
							b.disk = unmapped(t, b.disk)
							s.revive(b)
						}
						s.write(200)
						s.c.must("a follower", func() bool { s.b = s.follower(); return s.b != nil })
						for _, b := range []*node{s.b, s.c.leader().node} {
							name := s.harm(b, v.dir, v.suffix, v.newest, h.do)
							s.readsAll(b)
							if v.suffix == ".seg" && s.c.journal.count("a record is damaged; another member had it") == 0 {
								t.Error("no read has met the damage")
							}
							s.write(20)
							s.repairs(b, name)
							s.readsAll(b)
						}
						s.equal()
						for _, b := range s.c.present() {
							s.stop(b)
						}
						// The first member has to start without help from the others.
						for _, b := range s.c.present() {
							s.revive(b)
						}
						must(t, s.settles(whole))
					})
				})
			}
		}
	}
}

// unmapped copies a disk to a new disk that does not support memory mapping.
func unmapped(t *testing.T, disk *memfs.Mem) *memfs.Mem {
	t.Helper()
	to := memfs.NewMemWithoutMap()
	copyTree(t, disk, to, dataDir)
	return to
}

// harm damages either the second-newest file or the written part of the newest file.
func (s *scenario) harm(b *node, dir, suffix string, newest bool, do func(vfs.File, int64) error) (name string) {
	s.t.Helper()
	names, err := b.disk.List(dir)
	must(s.t, err)
	names = slices.DeleteFunc(names, func(n string) bool {
		// Files that are nearly empty are preallocated spares.
		return !strings.HasSuffix(n, suffix) || writtenBytes(s.t, b.disk, path.Join(dir, n)) < 100
	})
	name = path.Join(dir, names[len(names)-1])
	if !newest {
		name = path.Join(dir, names[max(len(names)-2, 0)])
	}
	f, err := b.disk.OpenReadWrite(name)
	must(s.t, err)
	must(s.t, do(f, writtenBytes(s.t, b.disk, name)))
	must(s.t, f.Close())
	return name
}

// writtenBytes returns the length of a file, excluding trailing zeros.
func writtenBytes(t *testing.T, disk vfs.FS, name string) int64 {
	t.Helper()
	b, err := vfs.ReadFile(disk, name, 1<<20)
	must(t, err)
	return int64(len(bytes.TrimRight(b, "\x00")))
}

// readsAll reads all keys from one member and checks their values.
func (s *scenario) readsAll(b *node) {
	s.t.Helper()
	l := b.process.Load()
	s.c.must("every write at "+b.name, func() bool { return l.writes() >= int64(s.acked) })
	var r pb.RangeResponse
	must(
		s.t,
		l.carry(
			context.Background(),
			identity{},
			&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Serializable: true},
			&r,
		),
	)
	if len(r.Kvs) != s.acked {
		s.t.Errorf("%s returns %d keys, want %d", b.name, len(r.Kvs), s.acked)
	}
	for _, kv := range r.Kvs {
		if string(kv.Value) != string(make([]byte, 99+s.c.seed)) {
			s.t.Errorf("%s returned %v, want the value that was written", b.name, kv)
		}
	}
}

// repairs scrubs the member twice. The first pass must find and repair the damage, unless the damaged file has
// already been deleted, and the second pass must find nothing new.
func (s *scenario) repairs(b *node, name string) {
	s.t.Helper()
	first := s.scrub(b)
	if _, err := b.disk.Stat(name); len(first) == 0 && err == nil {
		s.t.Errorf("the scrub of %s found no damage", b.name)
	}
	for _, d := range first {
		if d.Repair == "" {
			s.t.Errorf("%s does not repair %v", b.name, d)
		}
	}
	for _, d := range s.scrub(b) {
		if !slices.ContainsFunc(first, func(o *keelsonv1.Damage) bool { return o.File == d.File }) {
			s.t.Errorf("a later scrub of %s found damage that the first did not: %v", b.name, d)
		}
	}
}

func (s *scenario) scrub(b *node) []*keelsonv1.Damage {
	s.t.Helper()
	ctx, scrub := operator.context(context.Background()), b.process.Load().Scrub
	status := func() *keelsonv1.ScrubStatusResponse {
		r, err := scrub.ScrubStatus(ctx, nil)
		must(s.t, err)
		return r
	}
	before := status().CompleteUnixMs
	passTime(ctx, time.Millisecond)
	_, err := scrub.ScrubNow(ctx, nil)
	must(s.t, err)
	s.c.must("reading all files", func() bool {
		s.write(1)
		return status().CompleteUnixMs > before
	})
	return status().Damage
}

// equal waits until all members have every write, and compares their hashes.
func (s *scenario) equal() {
	s.t.Helper()
	must(s.t, s.settles(whole))
	hashes := map[uint32]bool{}
	for _, b := range s.c.present() {
		r, err := b.process.Load().Server.Maintenance.HashKV(operator.context(context.Background()), &pb.HashKVRequest{})
		must(s.t, err)
		hashes[r.Hash] = true
	}
	if len(hashes) != 1 {
		s.t.Errorf("the members differ: %v", hashes)
	}
}
