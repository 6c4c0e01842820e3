package etcdutl

import (
	"strings"
	"testing"

	"go.uber.org/zap"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/mvcc"
	"keelson/internal/storage/revlog"
)

// withIndex creates the index file of a store with two keys.
func withIndex(t *testing.T) vfs.FS {
	t.Helper()
	disk := newMember(t, true)
	scratch := memfs.NewMem()
	must(t, scratch.MkdirAll("log"))
	log, err := revlog.Create(revlog.Options{FS: scratch, Dir: "log", SegmentBytes: 4096, Inline: true})
	must(t, err)
	defer log.Close()
	s, err := mvcc.Open(mvcc.Config{Log: log, Logger: zap.NewNop()}, mvcc.EmptyPosition())
	must(t, err)
	defer s.Close()
	for _, key := range []string{"k", "l", "l"} {
		tx := s.Begin()
		must(t, tx.Put([]byte(key), []byte("v"), 5))
		tx.End()
	}
	s.Publish()
	im, ok := s.Image()
	if !ok {
		t.Fatal("Image() returned false, want an image")
	}
	if _, err := im.Write(disk, "d/member/snap/"+mvcc.IndexFileName, func(int) error { return nil }); err != nil {
		t.Fatal(err)
	}
	return disk
}

// TestIndexFile checks that the index file is verified and dumped, and that corruption in it is reported
// without failing the verification of the member.
func TestIndexFile(t *testing.T) {
	disk := withIndex(t)
	if rc, stdout, stderr := command(
		disk,
		"verify d",
	); rc != 0 ||
		!strings.Contains(stdout, "\nindex: keys 2, records 3, up to revision 4\nall files are intact\n") {
		t.Errorf("verify: exit code %d, output:\n%s\n%s\nwant 0 and an intact index of 2 keys", rc, stderr, stdout)
	}
	want := "put rev=2/0 key=\"k\" create=2 version=1 lease=5 older=0\n" +
		"put rev=4/0 key=\"l\" create=3 version=2 lease=5 older=1\n"
	if rc, stdout, stderr := command(disk, "dump index d"); rc != 0 || stdout != want {
		t.Errorf("dump index: exit code %d, output:\n%s\n%s\nwant 0 and:\n%s", rc, stderr, stdout, want)
	}
	flipBit(t, disk, "d/member/snap/"+mvcc.IndexFileName, 45)
	if rc, stdout, stderr := command(
		disk,
		"verify d",
	); rc != 0 ||
		!strings.Contains(stdout, "\nindex: damaged, will be rebuilt at the next startup: ") {
		t.Errorf("verify: exit code %d, output:\n%s\n%s\nwant 0 and a report of the damaged index", rc, stderr, stdout)
	}
	if rc, _, stderr := command(
		disk,
		"dump index d",
	); rc != 1 ||
		!strings.Contains(stderr, "keys.index: block 0 at 40: checksum does not match") {
		t.Errorf("dump index: exit code %d, stderr %q; want 1 and a checksum error", rc, stderr)
	}
	if rc, _, stderr := command(newMember(t, true), "dump index d"); rc != 1 || !strings.Contains(stderr, "keys.index") {
		t.Errorf("dump index: exit code %d, stderr %q; want 1 and an error naming keys.index", rc, stderr)
	}
}
