package transfer

import (
	"bytes"
	"math"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/membership"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/etcddb"
)

// exported returns the state of a node as a database file.
func exported(t *testing.T, n *node) *etcddb.File {
	t.Helper()
	s, release := n.state()
	defer release()
	c, err := ContentOf(s, "3.7.0")
	must(t, err)
	c.Auth = []etcddb.AuthEntry{{Bucket: "authUsers", Key: []byte("root"), Value: []byte("hash")}}
	plan, err := etcddb.NewPlan(t.Context(), c)
	must(t, err)
	var b bytes.Buffer
	must(t, plan.Write(t.Context(), &b))
	disk := memfs.NewMem()
	must(t, vfs.WriteFile(disk, "db", b.Bytes()))
	f, err := etcddb.Read(disk, "db")
	must(t, err)
	t.Cleanup(func() { must(t, f.Close()) })
	return f
}

// TestImport checks that an unedited import has the same hash as its source, that an Edit changes the
// members and the log position, and that a Bump marks the old revisions as compacted.
func TestImport(t *testing.T) {
	n := newNode(t)
	n.write(3, 120, 40)
	n.compact(60)
	n.write(4, 60, 40)
	want, _, err := n.kv.HashKV(t.Context(), 0)
	must(t, err)
	members := []membership.Member{{ID: 5, PeerURLs: []string{"http://new:1"}, Name: "new"}}
	for _, e := range []Edit{{}, {Applied: 1, Term: 1, Members: members}, {Bump: 1000}} {
		disk, told := memfs.NewMem(), 0
		must(t, disk.MkdirAll(snapDir))
		in, err := Import(t.Context(), options(disk), &exported(t, n).Content, e, func(bytes int) { told += bytes })
		must(t, err)
		must(t, in.Commit(snapDir))
		store, err := in.Open(mvcc.Config{})
		must(t, err)
		ck, err := checkpoint.Read(disk, snapDir+"/"+checkpoint.FileName(in.Checkpoint.Applied))
		must(t, err)
		small, err := readSections(ck)
		must(t, err)
		if auth, err := decodeAuth(small.auth); err != nil || len(auth) != 1 || told == 0 {
			t.Errorf("got auth entries %v, error %v and %d bytes of progress; want one entry and some progress",
				auth, err, told)
		}
		if _, ok := small.members.Get(
			5,
		); ok != (e.Members != nil) ||
			(len(small.members.Removed()) == 0) != (e.Members != nil) {
			t.Errorf("got members %v, removed %v; want them replaced only if the import specifies members",
				small.members.All(), small.members.Removed())
		}
		if e.Applied != 0 && (ck.Applied != 1 || ck.AppliedTerm != 1) || e.Applied == 0 && ck.Applied != n.applied {
			t.Errorf("%+v: the checkpoint has unexpected applied index %d or term %d", e, ck.Applied, ck.AppliedTerm)
		}
		got, _, err := store.HashKV(t.Context(), 0)
		must(t, err)
		if e.Bump == 0 && got != want {
			t.Errorf("hash %+v, want %+v", got, want)
		}
		if top := want.Revision + e.Bump; e.Bump > 0 && (got.Revision != top || got.CompactRev != top) {
			t.Errorf("hash = %+v, want revision and compaction revision %d", got, top)
		}
		store.Close()
		must(t, in.Log.Close())
	}
}

// TestImportRejections checks that a failed import leaves no files.
func TestImportRejections(t *testing.T) {
	n := newNode(t)
	n.write(3, 20, 40)
	for what, e := range map[string]Edit{
		"overflow":          {Bump: math.MaxInt64},
		"no revisions left": {Bump: 1 << 62}, // leaves no space for later revisions
		"members":           {Members: []membership.Member{}},
	} {
		disk := memfs.NewMem()
		must(t, disk.MkdirAll(memberDir))
		if _, err := Import(t.Context(), options(disk), &exported(t, n).Content, e, nil); err == nil {
			t.Errorf("%s: Import succeeded, want an error", what)
		}
		if names, err := disk.List(memberDir); err != nil || len(names) > 0 {
			t.Errorf("%s: List = %v, %v; want no files", what, names, err)
		}
	}
	f := exported(t, n)
	f.Records = func(yield func(base.Revision, bool, []byte) bool) error {
		yield(base.Revision{Main: 2}, false, []byte("junk"))
		return nil
	}
	disk := memfs.NewMem()
	if _, err := Import(t.Context(), options(disk), &f.Content, Edit{}, nil); err == nil {
		t.Error("a payload that is none is taken")
	}
}
