package etcdutl

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/wire"
	"keelson/internal/ops/backup"
	"keelson/internal/state/timeline"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
	"keelson/internal/testing/adopttest"
)

// backupOf creates an encrypted repository with a base at revision 21 and one change per second up to revision
// 51. It returns the repository's URL, the private key file, and a snapshot that contains the same data.
func backupOf(t *testing.T) (url, identity, whole string) {
	t.Helper()
	dir := filepath.ToSlash(t.TempDir())
	id, err := age.GenerateX25519Identity()
	must(t, err)
	identity = dir + "/key.txt"
	must(t, vfs.WriteFile(vfs.OS{}, identity, []byte(id.String()+"\n")))
	url = "file://" + dir + "/repository"
	store, err := backup.OpenStore(url, backup.Outside{FS: vfs.OS{}, Clock: clock.Real{}})
	must(t, err)
	r := &backup.Repository{Store: store, Cluster: adopttest.ClusterID, Recipients: backup.Recipients{id.Recipient()}}
	must(t, r.Claim(t.Context()))
	begin := time.Date(2026, 12, 18, 2, 0, 0, 0, time.UTC)

	first, err := etcddb.Read(vfs.OS{}, snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20}))
	must(t, err)
	defer first.Close()
	info := backup.BaseInfo{Member: adopttest.OwnID, Revision: 21, CompactRevision: -1, Time: begin}
	m, err := r.WriteBase(t.Context(), info, func(w io.Writer) error {
		p, err := etcddb.NewPlan(t.Context(), &first.Content)
		must(t, err)
		return p.Write(t.Context(), w)
	})
	must(t, err)
	must(t, r.WriteManifest(t.Context(), m, "members"))

	whole = snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 50})
	all, err := etcddb.Read(vfs.OS{}, whole)
	must(t, err)
	defer all.Close()
	for from := int64(22); from < 52; from += 10 {
		f := backup.LogFile{Base: m.Base, From: from, To: from + 9, Time: begin.Add(time.Duration(from+9-21) * time.Second)}
		_, err := r.WriteLog(t.Context(), f, func(w *backup.LogWriter) error {
			return all.Records(func(rev base.Revision, tombstone bool, payload []byte) bool {
				if rev.Main < f.From || rev.Main > f.To {
					return true
				}
				var kv wire.KeyValueView
				must(t, kv.UnmarshalWire(payload))
				must(
					t,
					w.Record(
						&revlog.Record{
							Meta: revlog.Meta{Rev: rev, Tombstone: tombstone, Key: kv.Key, Create: kv.CreateRevision, Version: kv.Version},
							KV:   payload,
						},
					),
				)
				w.Time(timeline.Point{Time: begin.Add(time.Duration(rev.Main-21) * time.Second), Revision: rev.Main})
				return true
			})
		})
		must(t, err)
	}
	return url, identity, whole
}

// TestBackupCommands checks that list, verify, restore and export agree with the hash of a snapshot at the
// same revision.
func TestBackupCommands(t *testing.T) {
	url, identity, whole := backupOf(t)
	dir := filepath.ToSlash(t.TempDir())
	ok := func(want string, args ...string) string {
		t.Helper()
		rc, stdout, stderr := onDisk(vfs.OS{}, args...)
		if rc != 0 || !strings.Contains(stdout, want) {
			t.Fatalf("%v: exit code %d, output:\n%s\n%s\nwant 0 and %q", args, rc, stdout, stderr, want)
		}
		return stdout
	}
	ok(
		"any moment since 2026-12-18 02:00:00.000 UTC can be restored, up to 2026-12-18 02:00:30.000 UTC, revision 51",
		"backup",
		"list",
		url,
	)
	ok(`"log_files":3`, "backup", "list", url, "-w", "json")
	ok("50 keys, HashKV 1899157447 of revision 21 as recorded", "backup", "verify", url, "--identity", identity)

	atTime := []string{url, "--identity", identity, "--at", "2026-12-18T03:00:15+01:00"}
	ok(
		"will restore revision 36, written 2026-12-18 02:00:15.000 UTC; 15 later revisions are left out",
		append([]string{"backup", "restore", "--dry-run"}, atTime...)...)
	hash := ok("", "hashkv", whole, "--rev", "36")

	ok("has revision 36", append([]string{"backup", "export", "-o", dir + "/s.db"}, atTime...)...)
	ok("36, 35, ", "snapshot", "status", dir+"/s.db")
	ok(hash, "hashkv", dir+"/s.db")

	ok(
		"on the other members use --revision 36",
		append([]string{"backup", "restore", "--keep-revisions", "--data-dir", dir + "/kept"}, atTime...)...)
	ok(hash, "hashkv", dir+"/kept")
	ok("", "verify", dir+"/kept")

	key := dir + "/keys"
	must(t, vfs.WriteFile(vfs.OS{}, key, []byte(strings.TrimSpace(ok("", "encryption", "keygen")))))
	ok(
		"revisions are raised by 1,000,000,000",
		"backup",
		"restore",
		url,
		"--identity",
		identity,
		"--revision",
		"36",
		"--data-dir",
		dir+"/raised",
		"--encryption-key",
		"file:"+key,
	)
	ok(fmt.Sprint(", ", revisionBump+36, ", ", revisionBump+36), "hashkv", dir+"/raised", "--encryption-key", "file:"+key)
	ok("", "verify", dir+"/raised", "--encryption-key", "file:"+key)
	if names, err := (vfs.OS{}).List(dir + "/raised/member"); err != nil || strings.Contains(fmt.Sprint(names), "backup") {
		t.Errorf("member directory contains %v, %v; want no backup files", names, err)
	}
}

// TestBackupErrors checks that failures are explained and leave no files behind.
func TestBackupErrors(t *testing.T) {
	url, identity, _ := backupOf(t)
	_, others, _ := backupOf(t)
	dir := filepath.ToSlash(t.TempDir())
	repository := strings.TrimPrefix(url, "file://")
	names, err := vfs.OS{}.List(repository)
	must(t, err)
	logs := repository + "/" + names[0] + "/log"
	files, err := vfs.OS{}.List(logs)
	must(t, err)
	must(t, vfs.WriteFile(vfs.OS{}, logs+"/"+files[1], nil))
	for _, c := range []struct {
		want string
		args []string
	}{
		{"Error: the backups are encrypted: a private key is needed (--identity)\n", []string{"verify", url}},
		{"is encrypted for other keys than those in --identity", []string{"verify", url, "--identity", others}},
		{
			"the first backup is of 2026-12-18 02:00:00 UTC",
			[]string{"verify", url, "--identity", identity, "--at", "2026-12-01T00:00:00Z"},
		},
		{
			"revision 52 cannot be restored; the repository has 21 to 51",
			[]string{"restore", url, "--identity", identity, "--revision", "52", "--data-dir", dir + "/d"},
		},
		{`--at "soon": it must be like`, []string{"restore", url, "--identity", identity, "--at", "soon"}},
		{"has no complete backup", []string{"list", "file://" + dir}},
		{"it must start with file:/// or s3://", []string{"list", "http://x"}},
		{files[1] + " is damaged: ", []string{"verify", url, "--identity", identity}},
	} {
		rc, _, stderr := onDisk(vfs.OS{}, append([]string{"backup"}, c.args...)...)
		if rc == 0 || !strings.Contains(stderr, c.want) {
			t.Errorf("%v: exit code %d, stderr %q; want a failure with %q", c.args, rc, stderr, c.want)
		}
	}
	if names, err := (vfs.OS{}).List(dir); err != nil || len(names) > 0 {
		t.Errorf("List(%q) = %v, %v; want an empty directory", dir, names, err)
	}
}
