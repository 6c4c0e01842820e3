package etcdutl

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/state/alarm"
	"keelson/internal/state/membership"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/adopttest"
	"keelson/internal/testing/backuptest"
)

const firstGeneration base.GenerationID = 0xaaaa << 48

// backups is an encrypted repository. Its cluster has three voters, a learner and a member that never started.
// There is a base at revision 21, and three log files with one change per second up to revision 51.
type backups struct {
	t                  *testing.T
	dir, url, identity string
	store              backup.Store
	writer             *backup.Repository
	cluster            *backuptest.Cluster
}

func newBackups(t *testing.T) *backups {
	t.Helper()
	dir := filepath.ToSlash(t.TempDir())
	f := &backups{t: t, dir: dir, url: "file://" + dir + "/repository", identity: dir + "/" + restoreKeyName}
	must(t, os.Mkdir(dir+"/repository", 0o700))
	must(t, os.Mkdir(dir+"/tmp", 0o700))
	t.Setenv("TMPDIR", dir+"/tmp")
	t.Cleanup(func() {
		if names, _ := filepath.Glob(dir + "/tmp/etcdutl-*"); len(names) > 0 {
			t.Errorf("the temporary files %q were not removed", names)
		}
	})
	f.expect(0, "--backup-key", "keygen", dir)
	key, err := backup.ReadMemberKey(vfs.OS{}, dir+"/"+memberKeyName)
	must(t, err)
	f.store, err = backup.OpenStore(f.url, backup.Outside{FS: vfs.OS{}, Clock: clock.Real{}})
	must(t, err)
	f.writer = backup.NewRepository(f.store, key)

	c := backuptest.NewCluster(t, firstGeneration)
	c.Members = nil
	for i, name := range []string{"m1", "m2", "it's m3", "pupil", ""} {
		c.Members = append(c.Members, membership.Member{
			ID: base.MemberID(i + 1), Name: name, IsLearner: name == "pupil",
			PeerURLs: []string{fmt.Sprintf("http://10.0.0.%d:2380", i+1)},
		})
	}
	c.Connect(f.writer).Write(20)
	c.Base()
	for range 3 {
		c.Write(10)
		c.Log()
	}
	f.cluster = c
	return f
}

// expect runs `etcdutl backup`, checks its exit code and that it printed a text, and returns its standard output.
func (f *backups) expect(code int, text string, args ...string) string {
	f.t.Helper()
	rc, stdout, stderr := onDisk(vfs.OS{}, append([]string{"backup"}, args...)...)
	if rc != code || !strings.Contains(stdout+stderr, text) || strings.Contains(stderr, "\tinfo\t") {
		f.t.Fatalf("backup %q: exit code %d, output:\n%s%s\nwant %d, %q and no log lines",
			args, rc, stdout, stderr, code, text)
	}
	return stdout
}

// run is like expect, but adds the URL and the restore key.
func (f *backups) run(code int, text, command string, args ...string) string {
	f.t.Helper()
	return f.expect(code, text, append([]string{command, f.url, "--identity", f.identity}, args...)...)
}

func (f *backups) restore(name, dir string, args ...string) (r restoreResult) {
	f.t.Helper()
	out := f.run(0, "", "restore", append(args, "--name", name, "--data-dir", f.dir+"/"+dir, "-w", "json")...)
	must(f.t, json.Unmarshal([]byte(out), &r))
	return r
}

func (f *backups) files(pattern string) []string {
	f.t.Helper()
	names, err := filepath.Glob(f.dir + "/repository/" + firstGeneration.String() + "/" + pattern)
	must(f.t, err)
	return names
}

func reportOf(t *testing.T, dir string) (r lostquorum.Report) {
	t.Helper()
	_, out, stderr := recoverWith("", "report", dir)
	if err := json.Unmarshal([]byte(out), &r); err != nil || r.Data != lostquorum.Whole {
		t.Fatalf("recover report %s printed %s%s, want an intact member", dir, out, stderr)
	}
	return r
}

func revisionOf(t *testing.T, dir string) int64 { return reportOf(t, dir).Revision }

// checkMember checks that a member has only the keys that the cluster had at a revision, and the expected origin.
func (f *backups) checkMember(dir string, revision, start int64, reason base.GenerationReason) {
	t := f.t
	t.Helper()
	log, err := wal.Verify(vfs.OS{}, datadir.Of(dir, "").WAL, nil)
	must(t, err)
	origin, err := wal.ParseOrigin(log.Metadata)
	must(t, err)
	if origin.Reason != reason || origin.Parent != firstGeneration || origin.BranchRevision != revision {
		t.Errorf("the origin is %+v, want a %s of %s at revision %d", origin, reason, firstGeneration, revision)
	}
	s, err := lostquorum.Read(t.Context(), lostquorum.Source{FS: vfs.OS{}, Dirs: datadir.Of(dir, ""), Clock: clock.Real{}})
	must(t, err)
	defer s.Close()
	if s.Report.Revision != start {
		t.Errorf("the member is at revision %d, want %d", s.Report.Revision, start)
	}
	content, _, err := s.Content("3.7.0")
	must(t, err)
	if got, want := f.digestOf(content), f.digestAt(revision); got != want {
		t.Errorf("the member's keys have the digest %s, want %s as at revision %d", got, want, revision)
	}
}

// digestAt returns the digest of the keys in an export of the given revision.
func (f *backups) digestAt(revision int64) string {
	f.t.Helper()
	f.run(0, "not encrypted", "export", fmt.Sprintf("%s:%d", firstGeneration, revision), "-o", f.dir+"/export.db")
	return f.digestOfFile(f.dir + "/export.db")
}

func (f *backups) digestOfFile(name string) string {
	t := f.t
	t.Helper()
	db, err := etcddb.Read(vfs.OS{}, name)
	must(t, err)
	defer db.Close()
	return f.digestOf(&db.Content)
}

func (f *backups) digestOf(c *etcddb.Content) string {
	t := f.t
	t.Helper()
	d := f.writer.NewDigester()
	must(t, c.Records(func(_ base.Revision, tombstone bool, payload []byte) bool {
		var kv wire.KeyValueView
		must(t, kv.UnmarshalWire(payload))
		d.Add(kv.Key, tombstone, payload)
		return true
	}))
	return d.Digest()
}

func TestBackupKeygen(t *testing.T) {
	f := newBackups(t)
	for _, name := range []string{memberKeyName, restoreKeyName} {
		info, err := os.Stat(f.dir + "/" + name)
		must(t, err)
		if runtime.GOOS != "windows" && info.Mode() != 0o600 {
			t.Errorf("%s has mode %v, want 0600", name, info.Mode())
		}
	}
	before := adopttest.Files(t, vfs.OS{}, f.dir)
	f.expect(1, "exists", "keygen", f.dir)
	f.expect(1, "exists", "keygen", f.dir+"/"+memberKeyName, f.dir+"/new")
	f.expect(1, "exists", "keygen", f.dir+"/same", f.dir+"/same")
	f.expect(1, "is a member key", "keygen", f.dir+"/new", "--rotate", f.dir+"/"+memberKeyName)
	if !maps.Equal(before, adopttest.Files(t, vfs.OS{}, f.dir)) {
		t.Error("a failed keygen changed or left files")
	}
	f.expect(0, "", "keygen", f.dir+"/rotated", "--rotate", f.identity)
	f.expect(0, "is intact", "verify", f.url, "--identity", f.dir+"/rotated/"+restoreKeyName)
	f.expect(0, "", "keygen", f.dir+"/other")
	f.expect(1, "FAILED", "verify", f.url, "--identity", f.dir+"/other/"+restoreKeyName)
}

func TestBackupList(t *testing.T) {
	f := newBackups(t)
	latest := f.cluster.Point().String()
	f.run(0, "2026-12-01T02:00:20.000Z to 2026-12-01T02:00:50.000Z", "list")
	f.run(0, "revisions 21 to 51", "list")
	f.run(0, `"latest":"`+latest+`"}`, "list", "-w", "json")
	f.expect(0, "signatures not checked", "list", f.url)
	f.expect(1, "has no backups", "list", "file://"+f.dir+"/tmp")

	other := backuptest.NewCluster(t, 0xbbbb<<48)
	other.Config.Generation.Reason = "\x1b[2J"
	other.Connect(f.writer).Base()
	f.run(0, "none: 2 generations qualify", "list")
	must(t, os.Remove(f.files("log/*")[1]))
	for line := range strings.Lines(f.run(1, "between revisions 31 and 51", "list")) {
		if len(line) > 101 || strings.Contains(line, "\x1b") {
			t.Errorf("the line %q has more than 100 columns or a control character", line)
		}
	}
}

// TestBackupSelectors checks that every way to select a point exports the keys that the cluster had then.
func TestBackupSelectors(t *testing.T) {
	f := newBackups(t)
	c := f.cluster
	c.Write(5)
	want, at := c.Position(), backup.FormatTime(c.Now)
	c.Write(5)
	c.Log()
	for _, args := range [][]string{{"--at", at}, {"--rev", "56"}, {"aaaa:56"}, {"aaaa", "--at", at}} {
		f.run(0, at+"; 5 later revisions are left out", "export", append(args, "-o", f.dir+"/s.db")...)
		if got := f.digestOfFile(f.dir + "/s.db"); got != want.Digest {
			t.Errorf("%q exported keys with the digest %s, want %s", args, got, want.Digest)
		}
	}
	// None of these may fall back to the latest state.
	for _, args := range [][]string{
		{""}, {"--at", ""}, {"--at", "0001-01-01T00:00:00Z"}, {"--rev", "0"}, {"--ago", "0s"}, {"--ago", "-5m"},
		{"latest", "--rev", "30"}, {"aaaa:40", "--rev", "30"}, {"--rev", "30", "--at", at}, {"51"},
	} {
		f.run(exitArguments, "", "restore", append(args, "--dry-run")...)
	}
	f.expect(1, "the path is empty", "verify", f.url, "--identity", "")
	f.expect(1, "unknown command", "veriyf", f.url)
}

// TestBackupRestoreCluster restores one member, and the others with the commands that it prints.
func TestBackupRestoreCluster(t *testing.T) {
	f := newBackups(t)
	first := f.restore("m1", "m1", "--rev", "36", "--initial-cluster-token", "old")
	f.checkMember(f.dir+"/m1", 36, first.StartRevision, base.ReasonBackupRestore)
	want := reportOf(t, f.dir+"/m1")
	if len(first.Others) != 2 || len(want.Members) != 3 || first.StartRevision < 1e9 {
		t.Fatalf("restored %+v with the members %+v, want the three voters and a raised revision", first, want.Members)
	}

	// The new cluster starts before the other members are restored, and so the repository has higher revisions.
	next := backuptest.NewCluster(t, 0xbbbb<<48)
	_, err := fmt.Sscanf(first.Cluster, "%x", &next.Config.Cluster)
	must(t, err)
	next.Connect(f.writer)
	next.Tip = backup.Position{Index: 1, Revision: first.StartRevision + 5}
	to := backup.Position{Index: 2, Revision: next.Tip.Revision}
	_, err = next.Writer.WriteLog(t.Context(), backup.Segment{From: next.Tip, To: to},
		func(*backup.LogWriter) error { return nil })
	must(t, err)
	for i, other := range first.Others {
		dir := fmt.Sprint(f.dir, "/other", i)
		f.expect(0, "has already started", append(other.Command[2:], "--data-dir", dir)...)
		got := reportOf(t, dir)
		if got.Name != other.Name || got.Cluster != want.Cluster || got.Origin != want.Origin {
			t.Errorf("%q restored %+v, want the cluster and origin of %+v", other.Command, got, want)
		}
	}

	f.run(exitArguments, "--start-revision must be above", "restore", "aaaa:30", "--dry-run",
		"--start-revision", fmt.Sprint(first.StartRevision))
	second := f.restore("m1", "second", first.Point, "--initial-cluster-token", "old")
	if second.StartRevision < to.Revision+1e9 || second.Cluster == first.Cluster {
		t.Errorf("the second restore is %+v, want higher revisions and another cluster ID than %+v", second, first)
	}
}

func TestBackupRestoreMessages(t *testing.T) {
	f := newBackups(t)
	f.cluster.Alarms = []alarm.Alarm{{Member: 2, Kind: alarm.NoSpace}}
	f.cluster.Write(1)
	f.cluster.Log()
	for _, text := range []string{"pupil was a learner", "had never started", "etcdctl alarm disarm"} {
		f.run(0, text, "restore", "--dry-run")
	}
	f.run(0, `--name 'it'\''s m3' --data-dir `, "restore", "--name", "m1", "--data-dir", f.dir+"/d")
	r := f.restore("x", "x", "--initial-cluster", "x=http://10.1.1.1:1,y=http://10.1.1.2:1")
	if len(r.Others) != 1 || !slices.Contains(r.Others[0].Command, r.Members) {
		t.Errorf("the other members' commands are %q, want one with the given member list", r.Others)
	}
}

// TestBackupRestoreRejects checks that a dry run fails like a restore, and that neither leaves files behind.
func TestBackupRestoreRejects(t *testing.T) {
	f := newBackups(t)
	f.cluster.Members[1].Name = "m1"
	f.cluster.Write(1)
	f.cluster.Log()
	for _, c := range []struct {
		code       int
		text, args string
	}{
		{exitArguments, "in the backup: it's m3, m1, m2", "aaaa:30 --name m9"},
		{exitArguments, "must be above 52", "aaaa:30 --start-revision 52"},
		{exitArguments, "must be above 52", "aaaa:30 --start-revision 0"},
		{exitArguments, "must be below", "aaaa:30 --start-revision 100000000000000"},
		{1, "revision 53 cannot be restored", "--rev 53"},
		{1, `several members named "m1"`, "latest"},
		{1, "10.9.9.9", "aaaa:30 --initial-advertise-peer-urls http://10.9.9.9:1"},
		{1, "missing-key", "aaaa:30 --encryption-key file:missing-key"},
		{1, "temporary files", "aaaa:30 --temp-dir missing-directory"},
	} {
		args := append([]string{"--name", "m1", "--data-dir", f.dir + "/d"}, strings.Fields(c.args)...)
		f.run(c.code, c.text, "restore", args...)
		f.run(c.code, c.text, "restore", append(args, "--dry-run")...)
		if _, err := os.Stat(f.dir + "/d"); err == nil {
			t.Fatalf("%s left the data directory behind", c.args)
		}
	}
}

// TestBackupRestoreTarget checks that a restore replaces the files of a member that never started, but never data.
func TestBackupRestoreTarget(t *testing.T) {
	f := newBackups(t)
	dir := f.dir + "/d"
	must(t, os.MkdirAll(dir+"/member/snap", 0o700))
	must(t, os.MkdirAll(dir+"/lost+found", 0o700))
	lock, err := vfs.OS{}.Lock(dir + "/member/LOCK")
	must(t, err)
	f.run(1, "stop it", "restore", "--name", "m1", "--data-dir", dir)
	must(t, lock.Close())
	f.restore("m1", "d")

	onlyDB := f.dir + "/etcd"
	must(t, os.MkdirAll(onlyDB+"/member/snap", 0o700))
	must(t, os.WriteFile(onlyDB+"/member/snap/db", []byte("data"), 0o600))
	for _, dir := range []string{dir, onlyDB, f.dir + "/repository"} {
		before := adopttest.Files(t, vfs.OS{}, dir)
		f.run(1, "never overwrites data", "restore", "--name", "m1", "--data-dir", dir)
		f.run(1, "never overwrites data", "restore", "--name", "m1", "--data-dir", dir, "--dry-run")
		if !maps.Equal(before, adopttest.Files(t, vfs.OS{}, dir)) {
			t.Errorf("a rejected restore changed %s", dir)
		}
	}
}

// TestBackupRestoreEmpty checks the start revision of a state that has no records to count from.
func TestBackupRestoreEmpty(t *testing.T) {
	f := newBackups(t)
	backuptest.NewCluster(t, 0xbbbb<<48).Connect(f.writer).Base()
	f.expect(0, "", "restore", f.url, "bbbb", "--identity", f.identity, "--data-dir", f.dir+"/d", "--start-revision", "99")
	if got := revisionOf(t, f.dir+"/d"); got != 99 {
		t.Errorf("the member is at revision %d, want 99", got)
	}
}

func flipLastByte(t *testing.T, name string) {
	t.Helper()
	b, err := os.ReadFile(name)
	must(t, err)
	b[len(b)-1] ^= 1
	must(t, os.WriteFile(name, b, 0o600))
}

func TestBackupVerify(t *testing.T) {
	f := newBackups(t)
	f.run(0, "Read 1 base and 3 log files", "verify")
	f.run(0, "Read 1 base and 1 log file,", "verify", "--rev", "25")
	f.run(1, "has no generation cccc", "verify", "cccc")
	f.expect(1, "--identity", "verify", f.url)
	f.expect(1, "has no backups", "verify", "file://"+f.dir+"/tmp")

	// A restore works around a damaged base, but verify reports it.
	f.cluster.Base()
	flipLastByte(t, f.files("base*/*/*.age")[1])
	f.run(0, "rebuilt from other files", "restore", "--dry-run")
	f.run(1, "damaged or foreign files", "verify", "latest")
	f.run(1, "FAILED", "verify")

	flipLastByte(t, f.files("log/*")[2])
	f.run(0, "can be restored", "verify", "--rev", "25")
	f.run(1, "", "restore", "--dry-run")
	f.run(1, "", "export", "-o", f.dir+"/tmp/s.db")
	if names, err := (vfs.OS{}).List(f.dir + "/tmp"); err != nil || len(names) > 0 {
		t.Errorf("a failed export left %q, %v; want no files", names, err)
	}
}

// TestBackupForgedSuccessor adds a generation in plaintext that claims to replace the signed one.
func TestBackupForgedSuccessor(t *testing.T) {
	f := newBackups(t)
	forged := backuptest.NewCluster(t, 0xbbbb<<48)
	forged.Config.Generation.Parent = firstGeneration
	forged.Config.Generation.Began = f.cluster.Now.Add(time.Hour)
	forged.Connect(backup.NewRepository(f.store, nil)).Base()

	f.expect(1, "--identity", "restore", f.url, "--dry-run")
	f.expect(0, "nothing is authenticated", "verify", f.url, "bbbb")
	f.run(1, "", "restore", "--dry-run")
	f.run(1, "", "restore", "bbbb", "--dry-run")
	f.run(1, "Generation bbbb000000000000 FAILED", "verify")
	f.run(0, "is intact", "verify", "aaaa")
}

// signalOnCreate is a file system that calls a function when a file is created.
type signalOnCreate struct {
	vfs.FS
	signal *func()
}

func (s signalOnCreate) Create(name string) (vfs.File, error) {
	(*s.signal)()
	return s.FS.Create(name)
}

// TestBackupInterrupted checks that a signal takes effect only after the temporary files have been removed.
func TestBackupInterrupted(t *testing.T) {
	f := newBackups(t)
	tmp := f.dir + "/tmp"
	for _, args := range [][]string{
		{"verify"}, {"export", "-o", tmp + "/s.db"}, {"restore", "--name", "m1", "--data-dir", tmp + "/d"},
	} {
		var signal func()
		var out bytes.Buffer
		left := []string{"the signal was not released"}
		rc := Run(Outside{
			FS: signalOnCreate{vfs.OS{}, &signal}, Clock: clock.Real{}, Stdout: &out, Stderr: &out, Getenv: noEnv,
			HoldSignals: func(onSignal func()) func() {
				signal = onSignal
				return func() { left, _ = vfs.OS{}.List(tmp) }
			},
		}, slices.Concat([]string{"backup"}, args, []string{f.url, "--identity", f.identity}))
		if rc != 1 || len(left) > 0 {
			t.Errorf("%q: exit code %d, left %q; want 1 and no files; output:\n%s", args, rc, left, &out)
		}
	}
}
