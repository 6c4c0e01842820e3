package etcdutl

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/state/membership"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/adopttest"
	"keelson/internal/testing/fakeclock"
)

// snapshotFile creates a snapshot with a digest.
func snapshotFile(t testing.TB, s adopttest.Etcd) string {
	t.Helper()
	name := filepath.ToSlash(t.TempDir()) + "/s.db"
	s.WriteDB(t, vfs.OS{}, name)
	b, err := vfs.ReadFile(vfs.OS{}, name, 1<<30)
	must(t, err)
	sum := sha256.Sum256(b)
	must(t, vfs.WriteFile(vfs.OS{}, name, append(b, sum[:]...)))
	return name
}

// TestResponses tests all formats. The numbers match etcd's etcdutl for the same file.
func TestResponses(t *testing.T) {
	file := snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20})
	for line, want := range map[string]string{
		"snapshot status":         "c192a0f6, 21, 20, 16 kB, 3.7.0\n",
		"snapshot status -w json": `{"hash":3247612150,"revision":21,"totalKey":20,"totalSize":16384,"version":"3.7.0"}` + "\n",
		"snapshot status -w fields": "\"Hash\" : 3247612150\n\"Revision\" : 21\n\"Keys\" : 20\n" +
			"\"Size\" : 16384\n\"Version\" : 3.7.0\n",
		"snapshot status -w protobuf": "4 Error: protobuf not supported as output format\n",
		"snapshot status -w x":        "4 Error: unsupported output format\n",
		"snapshot status -w table": `┌──────────┬──────────┬────────────┬────────────┬─────────┐
│   HASH   │ REVISION │ TOTAL KEYS │ TOTAL SIZE │ VERSION │
├──────────┼──────────┼────────────┼────────────┼─────────┤
│ c192a0f6 │       21 │         20 │      16 kB │   3.7.0 │
└──────────┴──────────┴────────────┴────────────┴─────────┘
`,
		"hashkv":             "1899157447, 21, -1\n",
		"hashkv --rev 5":     "3454504845, 5, -1\n",
		"hashkv --rev 22":    "1 Error: mvcc: required revision is a future revision\n",
		"hashkv -w json":     `{"hash":1899157447,"hashRevision":21,"compactRevision":-1}` + "\n",
		"hashkv -w fields":   "\"Hash\" : 1899157447\n\"Hash revision\" : 21\n\"Compact revision\" : -1\n",
		"hashkv -w protobuf": "4 Error: protobuf not supported as output format\n",
		"hashkv -w table": `┌────────────┬───────────────┬──────────────────┐
│    HASH    │ HASH REVISION │ COMPACT REVISION │
├────────────┼───────────────┼──────────────────┤
│ 1899157447 │            21 │               -1 │
└────────────┴───────────────┴──────────────────┘
`,
	} {
		rc, stdout, stderr := onDisk(vfs.OS{}, append(strings.Fields(line), file)...)
		got := stdout
		if rc != 0 {
			got = fmt.Sprint(rc, " ", stderr)
		}
		if got != want {
			t.Errorf("%s:\n%s\nwant\n%s", line, got, want)
		}
	}
}

func TestArguments(t *testing.T) {
	junk := filepath.ToSlash(t.TempDir()) + "/junk"
	must(t, vfs.WriteFile(vfs.OS{}, junk, bytes.Repeat([]byte("junk"), 4096)))
	for _, c := range []struct {
		rc         int
		line, want string
	}{
		{128, "snapshot status", "snapshot status requires exactly one argument"},
		{128, "snapshot restore", "snapshot restore requires exactly one argument"},
		{128, "snapshot restore f --bump-revision 3", "--mark-compacted required if --revision-bump > 0"},
		{128, "snapshot restore f --mark-compacted", "--mark-compacted required if --revision-bump > 0"},
		{1, "snapshot status /nofile", "stat /nofile: no such file or directory"},
		{1, "hashkv /nofile", "stat /nofile: no such file or directory"},
		{1, "snapshot status " + junk, "invalid database"},
		{128, "migrate --data-dir d --target-version 3", `wrong target version format, expected "X.Y", got "3"`},
		{128, "migrate --data-dir d --target-version 3.6.0", `wrong target version format, expected "X.Y", got "3.6.0"`},
		{128, "migrate --data-dir d --target-version 3.a", `failed to parse target version: strconv.ParseInt: parsing "a": invalid syntax`},
		{128, "migrate --data-dir d --target-version 3.4", `target version "3.4" not supported. Minimal "3.5"`},
		{1, "migrate --data-dir /nodir --target-version 3.6", "stat /nodir/member/snap/db: no such file or directory"},
		{1, "defrag --data-dir /nodir", "Failed to defragment etcd data[/nodir] (stat /nodir/member/snap/db: no such file or directory)"},
	} {
		if rc, stdout, stderr := onDisk(
			vfs.OS{},
			strings.Fields(c.line)...); rc != c.rc || stdout != "" ||
			stderr != "Error: "+c.want+"\n" {
			t.Errorf("%s: exit code %d, stdout %q, stderr %q; want %d and only the error %q",
				c.line, rc, stdout, stderr, c.rc, c.want)
		}
	}
}

// The restored helper restores a snapshot and returns the new member's directory.
func restored(t testing.TB, file string, args ...string) (dir, stderr string) {
	t.Helper()
	dir = filepath.ToSlash(t.TempDir()) + "/r"
	rc, stdout, stderr := onDisk(vfs.OS{}, append([]string{"snapshot", "restore", file, "--data-dir", dir}, args...)...)
	if rc != 0 || stdout != "" {
		t.Fatalf("snapshot restore: exit code %d, stdout %q, stderr %q; want 0 and empty stdout", rc, stdout, stderr)
	}
	return dir, stderr
}

// TestRestore checks that a restore creates the members, raft log and index of a new cluster, and keeps all
// other data.
func TestRestore(t *testing.T) {
	const cluster = "b=http://b:1,a=http://a:1,a=http://a:2,c=http://c:1"
	dir, stderr := restored(
		t,
		snapshotFile(t, adopttest.Etcd{Applied: 900, Term: 20, Records: 20}),
		"--name",
		"a",
		"--initial-cluster",
		cluster,
		"--initial-advertise-peer-urls",
		"http://a:2,http://a:1",
		"--initial-cluster-token",
		"tok",
	)
	last := 0
	for _, line := range []string{
		"restoring snapshot", "Trimming membership information from the backend...", "added member",
		"restored snapshot",
	} {
		at := strings.Index(stderr, "\t"+line)
		if at < last {
			t.Errorf("no line %q, or too early:\n%s", line, stderr)
		}
		last = at
	}
	ids := []base.MemberID{
		membership.NewID([]string{"http://a:1", "http://a:2"}, "tok", nil),
		membership.NewID([]string{"http://b:1"}, "tok", nil), membership.NewID([]string{"http://c:1"}, "tok", nil),
	}
	if !datadir.Of(dir, "").Guarded(vfs.OS{}) {
		t.Error("the restored directory has no guard against etcd")
	}
	sum, err := wal.Verify(vfs.OS{}, dir+"/member/wal", nil)
	must(t, err)
	own, cid, err := wal.ParseMetadata(sum.Metadata)
	must(t, err)
	if own != ids[0] || sum.LastIndex != 3 || sum.HardState.GetCommit() != 3 || sum.HardState.GetTerm() != 1 ||
		len(sum.Valid()) != 2 {
		t.Errorf("got member %s of cluster %s with log %+v; want member %v, commit 3 and term 1",
			own, cid, sum, ids[0])
	}
	ck, err := checkpoint.Read(vfs.OS{}, dir+"/member/snap/"+checkpoint.FileName(3))
	must(t, err)
	members := membership.NewStore(0)
	data, _ := ck.Section("members")
	must(t, members.Restore(data))
	if ck.AppliedTerm != 1 || ck.Revision != 21 || len(members.All()) != 3 || len(members.Removed()) != 0 ||
		members.Version() != "3.7.0" {
		t.Errorf("checkpoint %+v, members %v, removed %v; want term 1, revision 21, 3 members, version 3.7.0",
			ck, members.All(), members.Removed())
	}
	for _, id := range ids {
		if m, ok := members.Get(id); !ok || m.Name == "" || len(m.ClientURLs) != 0 {
			t.Errorf("member %s = %+v, want a name and no client URLs", id, m)
		}
	}
	if rc, _, stderr := onDisk(vfs.OS{}, "verify", dir); rc != 0 {
		t.Error(stderr)
	}
}

// TestRestoredLogsDiffer checks that the raft log of a restored member identifies its initial data, so that
// the member refuses to start with a different log.
func TestRestoredLogsDiffer(t *testing.T) {
	dir, _ := restored(t, snapshotFile(t, adopttest.Etcd{Applied: 900, Term: 20, Records: 20}))
	other, _ := restored(t, snapshotFile(t, adopttest.Etcd{Applied: 800, Term: 20, Records: 10}))
	empty, _ := restored(t, snapshotFile(t, adopttest.Etcd{Applied: 800, Term: 20}))
	m, err := wal.ReadMark(vfs.OS{}, dir+"/member/snap/"+wal.MarkName)
	must(t, err)
	for log, want := range map[string]int64{dir: 21, other: 11, empty: 2} {
		sum, err := wal.Verify(vfs.OS{}, log+"/member/wal", nil)
		must(t, err)
		if first, err := wal.ParseFirstRevision(sum.Metadata); first != want || err != nil {
			t.Errorf("the log begins with revision %d (%v), want %d", first, err, want)
		}
		w, _, err := wal.Open(
			wal.Options{FS: vfs.OS{}, Dir: log + "/member/wal", Clock: clock.Real{}},
			wal.Position{Index: 1, Term: 1, Mark: m},
		)
		if err == nil {
			must(t, w.Close())
		}
		if foreign := new(wal.ForeignError); errors.As(err, &foreign) != (log != dir) || log == dir && err != nil {
			t.Errorf("state of %s on the log of %s: %v", dir, log, err)
		}
	}
}

// TestRestoreCutOff fails each disk operation of a restore in turn. It checks that no member can start from
// the leftovers, and that the next run succeeds or finds the completed member.
func TestRestoreCutOff(t *testing.T) {
	file := snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20})
	for nth, failed := 1, true; failed; nth++ {
		dir := filepath.ToSlash(t.TempDir()) + "/r"
		disk := memfs.NewFaulty(vfs.OS{})
		disk.Inject(memfs.Rule{Op: memfs.OpChange, Nth: nth, Times: 1, Err: errors.New("cut off")})
		rc, _, first := onDisk(disk, "snapshot", "restore", file, "--data-dir", dir)
		failed = rc != 0
		if !failed {
			if !strings.Contains(first, "cut off") {
				break
			}
			failed = true // only the spare segment failed, and it is optional
		}
		if _, err := (vfs.OS{}).Stat(dir + "/member"); err != nil {
			if rc, _, stderr := onDisk(vfs.OS{}, "snapshot", "restore", file, "--data-dir", dir); rc != 0 {
				t.Fatalf("case %d: the second restore failed: %s\nfirst attempt: %s", nth, stderr, first)
			}
		}
		if rc, _, stderr := onDisk(vfs.OS{}, "verify", dir); rc != 0 {
			t.Fatalf("case %d: verify failed: %s\nfirst attempt: %s", nth, stderr, first)
		}
	}
}

// TestRestoreIsDurable checks that a restored member and its parent directories survive a power failure.
func TestRestoreIsDurable(t *testing.T) {
	snapshot, err := vfs.ReadFile(vfs.OS{}, snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20}), 1<<20)
	must(t, err)
	for _, flag := range []string{"", " --wal-dir /x/y/wal"} {
		disk := memfs.NewMem()
		must(t, vfs.WriteFile(disk, "snapshot", snapshot))
		rc, _, stderr := command(disk, "snapshot restore snapshot --data-dir /a/b/c"+flag)
		if rc == 0 {
			rc, _, stderr = command(disk.Crash(memfs.CrashLose, 0), "verify /a/b/c"+flag)
		}
		if rc != 0 {
			t.Errorf("the command failed with flag %q: %s", flag, stderr)
		}
	}
}

// TestRestoreAfterKill checks that the files of a killed run do not block the next run.
func TestRestoreAfterKill(t *testing.T) {
	file := snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20})
	dir := filepath.ToSlash(t.TempDir())
	must(t, vfs.OS{}.MkdirAll(dir+"/member.restoring/snap"))
	if rc, _, stderr := onDisk(vfs.OS{}, "snapshot", "restore", file, "--data-dir", dir); rc != 0 {
		t.Error(stderr)
	}
	rc, _, stderr := onDisk(vfs.OS{}, "snapshot", "restore", file, "--data-dir", dir)
	if want := fmt.Sprintf("Error: data-dir %q not empty or could not be read\n", dir); rc != 1 || stderr != want {
		t.Errorf("exit code %d, stderr %q; want 1 and %q", rc, stderr, want)
	}
	other := filepath.ToSlash(t.TempDir())
	rc, _, stderr = onDisk(vfs.OS{}, "snapshot", "restore", file, "--data-dir", other+"/x", "--wal-dir", other)
	if want := fmt.Sprintf("Error: wal-dir %q exists\n", other); rc != 1 || stderr != want {
		t.Errorf("exit code %d, stderr %q; want 1 and %q", rc, stderr, want)
	}
}

// TestBump checks that the bumped revision is compacted, and that the hash matches etcd's.
func TestBump(t *testing.T) {
	file := snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20})
	dir, stderr := restored(t, file, "--bump-revision", "1000", "--mark-compacted")
	if !strings.Contains(
		stderr,
		`bumping latest revision	{"latest-revision": 21, "bump-amount": 1000, "new-latest-revision": 1021}`,
	) ||
		!strings.Contains(stderr, `marking revision compacted	{"revision": 1021}`) {
		t.Error(stderr)
	}
	const want = "1031745464, 1021, 1021\n"
	if _, got, _ := onDisk(vfs.OS{}, "hashkv", dir); got != want {
		t.Errorf("hash %s, want %s", got, want)
	}
	// The first offline command also completes the compaction.
	if rc, _, stderr := onDisk(
		vfs.OS{},
		"defrag",
		"--data-dir",
		dir,
	); rc != 0 ||
		!strings.Contains(stderr, "finished defragmenting directory") {
		t.Errorf("defrag: exit code %d, stderr %q; want 0 and a completion message", rc, stderr)
	}
	if _, got, _ := onDisk(vfs.OS{}, "hashkv", dir); got != want {
		t.Errorf("hash after defrag %s, want %s", got, want)
	}
}

// TestDefrag checks that dead records are removed and that the hash does not change.
func TestDefrag(t *testing.T) {
	dir, _ := restored(t, snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 2000}))
	kill(t, &utl{Outside: Outside{FS: vfs.OS{}}}, dir, 2001)
	_, before, _ := onDisk(vfs.OS{}, "hashkv", dir)
	rc, stdout, stderr := onDisk(vfs.OS{}, "defrag", "--data-dir", dir)
	if rc != 0 || stdout != "" || !strings.Contains(stderr, "defragmenting\t{") ||
		!strings.Contains(stderr, "\"current-db-size-bytes-diff\": -") {
		t.Errorf("defrag: exit code %d, stdout %q, stderr %q; want 0 and a smaller size in the log",
			rc, stdout, stderr)
	}
	if _, after, _ := onDisk(vfs.OS{}, "hashkv", dir); after != before {
		t.Errorf("hashkv after defrag = %q, want %q", after, before)
	}
	_, verified, _ := onDisk(vfs.OS{}, "verify", dir)
	if !strings.Contains(verified, "records 1000,") || !strings.Contains(verified, "all files are intact") {
		t.Errorf("verify printed %q, want 1000 records and intact files", verified)
	}
	lock, err := vfs.OS{}.Lock(dir + "/member/LOCK")
	must(t, err)
	defer lock.Close()
	if rc, _, stderr := onDisk(
		vfs.OS{},
		"defrag",
		"--data-dir",
		dir,
		"--timeout",
		"1ms",
	); rc != 1 ||
		!strings.Contains(stderr, "is in use by a running member: stop it first") {
		t.Errorf("exit code %d, stderr %q; want 1 and an error about a running member", rc, stderr)
	}
}

// kill marks every second record of a restored member as dead, as a compaction would. It takes the member's
// encryption keys from u.
func kill(t testing.TB, u *utl, dir string, last int64) {
	t.Helper()
	name := dir + "/member/snap"
	ck, err := checkpoint.Read(u.files(), name+"/"+checkpoint.FileName(1))
	must(t, err)
	m, err := revlog.ParseManifest(ck.Log)
	must(t, err)
	log, err := revlog.Open(revlog.Options{FS: u.FS, Keys: u.keys, Dir: dir + "/member/revlog"}, m)
	must(t, err)
	for rev := int64(2); rev <= last; rev += 2 {
		log.MarkDead(base.Revision{Main: rev})
	}
	m = log.Capture()
	must(t, log.SyncTo(m))
	ck.Log = m.AppendTo(nil)
	_, err = checkpoint.Write(u.files(), name, ck)
	must(t, errors.Join(err, log.Close()))
}

func TestMigrate(t *testing.T) {
	dir, _ := restored(t, snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 2}))
	etcds := etcdDir(t, adopttest.Etcd{Terms: []uint64{1}, Commit: 1, Applied: 1, Term: 1})
	for _, c := range []struct {
		dir, version, want string
		rc                 int
	}{
		{dir, "3.7", "storage version up-to-date\t{\"storage-version\": \"3.7\"}", 0},
		{dir, "3.6", "etcd 3.6 cannot read a Keelson data directory", 1},
		{dir, "3.8", `cannot create migration plan: version "3.8.0" is not supported`, 1},
		{dir, "4.0", "cannot create migration plan: changing major storage version is not supported", 1},
		{etcds, "3.6", "was written by etcd", 1},
	} {
		rc, stdout, stderr := onDisk(vfs.OS{}, "migrate", "--data-dir", c.dir, "--target-version", c.version, "--force")
		if rc != c.rc || stdout != "" || !strings.Contains(stderr, c.want) {
			t.Errorf("migrate to %s: exit code %d, stdout %q, stderr %q; want %d and %q",
				c.version, rc, stdout, stderr, c.rc, c.want)
		}
	}
}

// TestProgress checks that a long step shows a progress bar on a terminal and erases it at the end.
func TestProgress(t *testing.T) {
	var out bytes.Buffer
	now := fakeclock.New(time.Unix(1, 0))
	u := &utl{Outside: Outside{Clock: now, Stderr: &out, Width: func() int { return 60 }}}
	bar := u.progress("checking", 10<<20)
	bar.add(1 << 20)
	now.Advance(progressDelay - 1)
	bar.add(2 << 20)
	bar.end()
	if out.Len() != 0 {
		t.Errorf("a short step printed %q, want no progress bar", out.String())
	}
	now.Advance(1)
	bar.add(2 << 20)
	bar.add(1)
	bar.end()
	if got := out.String(); !strings.HasPrefix(got, "\rchecking  [###############---------------]  50% of 10 MB\r    ") ||
		!strings.HasSuffix(got, " \r") {
		t.Errorf("progress = %q, want a bar at 50%% that is erased afterward", got)
	}
	if os.Getenv("TERM") != "" && terminalWidth(&out) != nil {
		t.Error("a buffer is called a terminal")
	}
}

// TestStatusOfDamage checks that the error describes the corruption.
func TestStatusOfDamage(t *testing.T) {
	file := snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 2000})
	b, err := vfs.ReadFile(vfs.OS{}, file, 1<<30)
	must(t, err)
	found := 0
	for page := 2; page*4096 < len(b)-etcddb.DigestBytes; page++ {
		damaged := bytes.Clone(b)
		damaged[page*4096+8] ^= 0x3 // flags
		must(t, vfs.WriteFile(vfs.OS{}, file, damaged))
		rc, _, stderr := onDisk(vfs.OS{}, "snapshot", "status", file)
		if rc == 1 && strings.HasPrefix(stderr, "Error: ") { // 0 if the page is free
			found++
		}
	}
	if found == 0 {
		t.Error("no damage was found")
	}
}

// TestChangedSnapshot checks that status and verify detect any modification of a snapshot.
func TestChangedSnapshot(t *testing.T) {
	file := snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20})
	saved, err := vfs.ReadFile(vfs.OS{}, file, 1<<30)
	must(t, err)
	flipped := func(at int) []byte {
		b := bytes.Clone(saved)
		b[at] ^= 1
		return b
	}
	value := bytes.Index(saved, []byte("*\x01v")) // field 5 of a KeyValue
	if value < 0 {
		t.Fatal("there is no value")
	}
	for what, c := range map[string]struct {
		content []byte
		want    string // empty if no error is expected
	}{
		"as saved":              {saved, ""},
		"a value":               {flipped(value + 2), "expected sha256 "},
		"the digest":            {flipped(len(saved) - 1), "expected sha256 "},
		"half a digest":         {saved[:len(saved)-16], "is not a valid length for a snapshot"},
		"a byte more":           {append(bytes.Clone(saved), '\n'), "is not a valid length for a snapshot"},
		"the last page":         {saved[:len(saved)-32-4096], "it says it has"},
		"a copy of the db file": {saved[:len(saved)-32], ""},
	} {
		must(t, vfs.WriteFile(vfs.OS{}, file, c.content))
		for _, command := range [][]string{{"snapshot", "status"}, {"verify"}} {
			rc, stdout, stderr := onDisk(vfs.OS{}, append(command, file)...)
			if ok := rc == 0 &&
				stdout != ""; ok != (c.want == "") || c.want != "" && (rc != 1 || stdout != "") ||
				!strings.Contains(stderr, c.want) {
				t.Errorf("%s, %q: exit code %d, stdout %q, stderr %q; want error %q",
					what, command, rc, stdout, stderr, c.want)
			}
			if plain := strings.Contains(stderr, "the file has no digest"); plain != (what == "a copy of the db file") {
				t.Errorf("%s, %q: stderr %q; want the missing digest reported only for a copy of the db file",
					what, command, stderr)
			}
		}
	}
}

// TestVerifyNoMember checks that a path without a member is not reported as damaged.
func TestVerifyNoMember(t *testing.T) {
	dir := filepath.ToSlash(t.TempDir())
	for path, want := range map[string]string{
		dir:           "is not a member's data directory",
		dir + "/none": "no such file",
	} {
		rc, stdout, stderr := onDisk(vfs.OS{}, "verify", path)
		if rc != 1 || stdout != "" || !strings.Contains(stderr, want) || strings.Contains(stderr, "damaged") {
			t.Errorf("verify %s: exit code %d, stdout %q, stderr %q; want 1 and %q, without \"damaged\"",
				path, rc, stdout, stderr, want)
		}
	}
}

// TestRestoreAfterKillWithWALDir checks that the raft log of a killed run does not block the next run.
func TestRestoreAfterKillWithWALDir(t *testing.T) {
	file := snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20})
	dir := filepath.ToSlash(t.TempDir())
	for _, name := range []string{"/killed", "/repeated"} {
		rc, _, stderr := onDisk(vfs.OS{}, "snapshot", "restore", file, "--data-dir", dir+name, "--wal-dir", dir+"/wal")
		if rc != 0 {
			t.Fatalf("restore into %s: exit code %d, want 0: %s", name, rc, stderr)
		}
		must(t, vfs.OS{}.Rename(dir+"/wal", dir+"/wal.restoring"))
	}
}
