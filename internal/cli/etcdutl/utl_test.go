package etcdutl

import (
	"bytes"
	"io"
	"path"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
)

// noLock is a LockDB for simulated disks.
func noLock(string, time.Duration) (io.Closer, error) { return io.NopCloser(nil), nil }

func noEnv(string) string { return "" }

func command(fs vfs.FS, line string) (rc int, stdout, stderr string) {
	var out, errOut bytes.Buffer
	rc = Run(
		Outside{FS: fs, Clock: clock.Real{}, Stdout: &out, Stderr: &errOut, LockDB: noLock, Getenv: noEnv},
		strings.Fields(line),
	)
	return rc, out.String(), errOut.String()
}

// newMember writes the files of a member that has put and deleted one key, with or without a
// checkpoint at the end.
func newMember(t *testing.T, withCheckpoint bool) vfs.FS {
	return memberIn(t, withCheckpoint, "revlog")
}

// memberIn creates a member whose revision log is in the directory of a snapshot received from another member.
func memberIn(t *testing.T, withCheckpoint bool, logDir string) *memfs.Mem {
	t.Helper()
	fs := memfs.NewMem()
	check := func(err error) {
		t.Helper()
		must(t, err)
	}
	for _, dir := range []string{"d/member/snap", "d/member/" + logDir} {
		check(fs.MkdirAll(dir))
	}

	w, err := wal.Create(
		wal.Options{FS: fs, Dir: "d/member/wal", SegmentBytes: 4096},
		wal.AppendMetadata(nil, 0xabc, 0xdef),
	)
	check(err)
	data := wire.AppendRaftRequest(nil, wire.RequestHeader{ID: 7}, wire.KindPut, []byte("\n\x01k"))
	index, term, commit := uint64(1), uint64(1), uint64(1)
	check(w.Append(&raftpb.HardState{Term: &term, Commit: &commit},
		[]*raftpb.Entry{{Index: &index, Term: &term, Data: data}}, true))
	check(w.Close())

	log, err := revlog.Create(revlog.Options{FS: fs, Dir: "d/member/" + logDir, SegmentBytes: 4096, Inline: true})
	check(err)
	_, err = log.Append(
		&revlog.Meta{Rev: base.Revision{Main: 2}, Create: 2, Version: 1, Key: []byte("k")},
		[]byte("\n\x01k"),
	)
	check(err)
	_, err = log.Append(
		&revlog.Meta{Rev: base.Revision{Main: 3}, Prev: base.Revision{Main: 2}, Tombstone: true, Key: []byte("k")},
		[]byte("\n\x01k"),
	)
	check(err)
	m := log.Capture()
	check(log.SyncTo(m))
	check(log.Close())
	if withCheckpoint {
		_, err = checkpoint.Write(fs, "d/member/snap", &checkpoint.Checkpoint{
			Applied:          1,
			AppliedTerm:      1,
			Revision:         3,
			CompactRev:       checkpoint.NeverCompacted,
			ScheduledCompact: checkpoint.NeverCompacted,
			Log:              m.AppendTo(nil),
			Sections:         []checkpoint.Section{{Name: "leases", Data: []byte("xyz")}},
		})
		check(err)
	}
	return fs
}

func TestVerifyIntactMember(t *testing.T) {
	rc, stdout, stderr := command(newMember(t, true), "verify d")
	want := `wal: member abc of cluster def, files 1, records 5, entries 1 to 1, commit 1
checkpoint: applied 1, revision 3
revlog: segments 1, records 2, payload 6 bytes, up to revision 3/0
all files are intact
`
	if rc != 0 || stdout != want || stderr != "" {
		t.Errorf("exit code %d, stderr %q, stdout:\n%s\nwant 0, empty stderr and:\n%s", rc, stderr, stdout, want)
	}
}

// TestVerifyYoungMember checks that a member without a checkpoint is complete if its log has the first entry.
func TestVerifyYoungMember(t *testing.T) {
	rc, stdout, _ := command(newMember(t, false), "verify d")
	if rc != 0 || !strings.Contains(stdout, "checkpoint: none\nall files are intact\n") {
		t.Errorf("verify: exit code %d, stdout:\n%s\nwant 0, no checkpoint and intact files", rc, stdout)
	}
}

func TestVerifyFindsDamage(t *testing.T) {
	for _, c := range []struct {
		what, dir, suffix string
		offset            int64
	}{
		{"raft log", "d/member/wal", ".wal", 90},
		{"checkpoint", "d/member/snap", ".ckpt", 40},
		{"revision log", "d/member/revlog", "1.seg", 40},
	} {
		fs := newMember(t, true)
		names, err := fs.List(c.dir)
		must(t, err)
		damaged := ""
		for _, name := range names {
			if strings.HasSuffix(name, c.suffix) {
				damaged = path.Join(c.dir, name)
			}
		}
		flipBit(t, fs, damaged, c.offset)
		rc, _, stderr := command(fs, "verify d")
		if rc != 1 || !strings.Contains(stderr, "Error: the member's files are damaged:") ||
			!strings.Contains(stderr, damaged) {
			t.Errorf("%s: rc %d, stderr %s does not name %s", c.what, rc, stderr, damaged)
		}
	}
}

// TestReceivedState checks that the revision log of a received snapshot is found through the checkpoint.
func TestReceivedState(t *testing.T) {
	dir := revlog.ReceivedDirName(1, 0)
	fs := memberIn(t, true, dir)
	if rc, out, stderr := command(fs, "verify d"); rc != 0 || !strings.Contains(out, "records 2") {
		t.Errorf("verify: exit code %d, output:\n%s%s\nwant 0 and 2 records", rc, out, stderr)
	}
	if rc, out, stderr := command(fs, "dump revlog d"); rc != 0 || strings.Count(out, "\n") != 2 {
		t.Errorf("dump revlog: exit code %d, output:\n%s%s\nwant 0 and 2 lines", rc, out, stderr)
	}
}

func flipBit(t *testing.T, fs vfs.FS, name string, offset int64) {
	t.Helper()
	f, err := fs.OpenReadWrite(name)
	must(t, err)
	defer f.Close()
	b := make([]byte, 1)
	if _, err := f.ReadAt(b, offset); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 4
	if _, err := f.WriteAt(b, offset); err != nil {
		t.Fatal(err)
	}
}

// TestGapBetweenCheckpointAndLog tests the complete function, which makes the check that involves several files.
func TestGapBetweenCheckpointAndLog(t *testing.T) {
	if err := complete(datadir.Dirs{}, wal.Summary{FirstIndex: 2}, nil); err == nil {
		t.Error("a log without its beginning and without a checkpoint is called complete")
	}
	if err := complete(datadir.Dirs{}, wal.Summary{FirstIndex: 9}, &checkpoint.Checkpoint{Applied: 7}); err == nil {
		t.Error("entry 8 is missing")
	}
	if err := complete(datadir.Dirs{}, wal.Summary{FirstIndex: 8}, &checkpoint.Checkpoint{Applied: 7}); err != nil {
		t.Error(err)
	}
}

func TestDump(t *testing.T) {
	fs := newMember(t, true)
	for part, want := range map[string][]string{
		"wal": {
			"metadata member=abc cluster=def", "entry term=1 index=1 put id=7 3 bytes",
			"state term=1 vote=0 commit=1", "snapshot term=0 index=0", "crc 00000000",
		},
		"checkpoint": {"0000000000000001.ckpt applied=1 term=1 revision=3 compacted=-1 compaction=-1", "records=2 sealed=false revisions=2/0..3/0", "section leases 3 bytes"},
		"revlog":     {`rev=2/0 prev=0/0 put key="k" create=2 version=1 lease=0 3 bytes`, `rev=3/0 prev=2/0 delete key="k"`},
	} {
		rc, stdout, stderr := command(fs, "dump "+part+" d")
		for _, line := range want {
			if rc != 0 || !strings.Contains(stdout, line) {
				t.Errorf("%s: exit code %d, stderr %q; want 0 and %q in:\n%s", part, rc, stderr, line, stdout)
			}
		}
	}
	if rc, _, stderr := command(
		newMember(t, false),
		"dump revlog d",
	); rc != 1 ||
		stderr != "Error: d/member/snap holds no checkpoint\n" {
		t.Errorf("dump revlog: exit code %d, stderr %q; want 1 and an error about the missing checkpoint", rc, stderr)
	}
}

func TestCommandLine(t *testing.T) {
	if rc, stdout, _ := command(nil, "version"); rc != 0 || stdout != "etcdutl version: 3.7.5\nAPI version: 3.7\n" {
		t.Errorf("version: exit code %d, stdout %q; want 0, version 3.7.5 and API version 3.7", rc, stdout)
	}
	if rc, stdout, _ := command(nil, "completion bash"); rc != 0 || !strings.Contains(stdout, "etcdutl") {
		t.Errorf("completion bash: exit code %d, want 0 and a script for etcdutl", rc)
	}
	for line, want := range map[string]string{
		"import":     "unknown command \"import\" for \"etcdutl\"",
		"hashkv":     "accepts 1 arg(s), received 0",
		"adopt":      "accepts 1 arg(s), received 0",
		"migrate":    "required flag(s) \"data-dir\", \"target-version\" not set",
		"defrag":     "required flag(s) \"data-dir\" not set",
		"verify -x":  "unknown shorthand flag: 'x' in -x",
		"completion": "accepts 1 arg(s), received 0",
	} {
		rc, _, stderr := command(nil, line)
		if rc != 1 || strings.Count(stderr, "Error: "+want+"\n") != 2 {
			t.Errorf("%s: exit code %d, stderr %q; want 1 and the error %q twice", line, rc, stderr, want)
		}
	}
}

// TestMistakes checks that the usage is printed only for an invalid command line, and only to stderr, so that
// scripts that read stdout never see it.
func TestMistakes(t *testing.T) {
	for line, want := range map[string]struct {
		rc    int
		usage bool
	}{
		"hashkv": {1, true}, "hashkv x --rev y": {1, true}, "defrag": {1, true}, "-w": {1, true}, "completion csh": {1, true},
		"hashkv missing": {1, false}, "snapshot restore": {128, false}, "nonsense": {1, false},
	} {
		rc, stdout, stderr := command(memfs.NewMem(), line)
		if rc != want.rc || stdout != "" || strings.Contains(stderr, "Usage:\n") != want.usage ||
			!strings.Contains(stderr, "Error: ") {
			t.Errorf("%s: exit code %d, stdout %q, stderr %q; want %d, an error, and usage = %v",
				line, rc, stdout, stderr, want.rc, want.usage)
		}
	}
	if rc, stdout, stderr := command(
		memfs.NewMem(),
		"hashkv --help",
	); rc != 0 || !strings.HasPrefix(stdout, "Usage:\n") ||
		stderr != "" {
		t.Errorf("hashkv --help: exit code %d, stdout %q, stderr %q; want 0 and usage on stdout only",
			rc, stdout, stderr)
	}
}
