package etcdutl

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
	"keelson/internal/ops/lostquorum"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/etcddb"
	"keelson/internal/testing/adopttest"
	"keelson/internal/testing/backuptest"
)

// recoverWith runs `etcdutl recover` with no other member reachable.
func recoverWith(stdin string, args ...string) (rc int, stdout, stderr string) {
	return recoverAmong(
		func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no route") },
		stdin,
		args...)
}

func recoverAmong(
	dial func(ctx context.Context, network, address string) (net.Conn, error),
	stdin string,
	args ...string,
) (rc int, stdout, stderr string) {
	var out, errOut bytes.Buffer
	rc = Run(Outside{
		FS:     vfs.OS{},
		Clock:  clock.Real{},
		Stdin:  strings.NewReader(stdin),
		Stdout: &out,
		Stderr: &errOut,
		LockDB: etcddb.Lock,
		Getenv: noEnv,
		Dial:   dial,
	}, append([]string{"recover"}, args...))
	return rc, out.String(), errOut.String()
}

// lostMember creates the etcd member "a" at revision 11. It is the only survivor of members "a", "b" and "c".
func lostMember(t *testing.T) (dir string) {
	t.Helper()
	members := []etcddb.Member{}
	for id, text := range map[base.MemberID]string{
		adopttest.OwnID: `{"id":2748,"peerURLs":["http://a:1"],"name":"a","clientURLs":["http://a:2"]}`,
		1:               `{"id":1,"peerURLs":["http://b:1"],"name":"b"}`, 2: `{"id":2,"peerURLs":["http://c:1"],"name":"c"}`,
	} {
		members = append(members, etcddb.Member{ID: id, JSON: []byte(text)})
	}
	return etcdDir(
		t,
		adopttest.Etcd{Terms: []uint64{1, 2, 2}, Commit: 3, Applied: 3, Term: 2, Records: 10, Members: members},
	)
}

// TestRecoverEtcd follows the documented recovery procedure with an etcd data directory.
func TestRecoverEtcd(t *testing.T) {
	dir := lostMember(t)
	_, hash, _ := onDisk(vfs.OS{}, "hashkv", dir)
	ok := func(want string, args ...string) string {
		t.Helper()
		rc, stdout, stderr := recoverWith("yes\n", args...)
		if rc != 0 || !strings.Contains(stdout, want) {
			t.Fatalf("recover %q: exit code %d, output:\n%s%s\nwant 0 and %q", args, rc, stdout, stderr, want)
		}
		return stdout
	}
	text := ok(
		"Member a (abc) of a cluster of 3 voters: b c a.\n  data     intact: all files verified\n  newest   revision 11; raft term 2, index 3\n  history  generation unknown\n"+
			"  others   b http://b:1 not responding\n           c http://c:1 not responding\nThe cluster has lost quorum. If you can restart 1 of b, c, do so",
		dir,
	)
	if !strings.Contains(text, "etcdutl recover report "+dir+" > a.json") {
		t.Errorf("the output does not suggest the report command:\n%s", text)
	}
	ok(`"missing":1`, dir, "-w", "json")
	work := filepath.ToSlash(t.TempDir())
	report := ok(`"revision": 11,`, "report", dir)
	if strings.Contains(report, "key1") {
		t.Errorf("the report reveals key names: %s", report)
	}
	must(t, vfs.WriteFile(vfs.OS{}, work+"/a.json", []byte(report)))
	plan := work + "/plan"
	ok("up to revision 11 is kept", "plan", work+"/a.json", "-o", plan)
	if _, again, _ := onDisk(vfs.OS{}, "hashkv", dir); again != hash {
		t.Errorf("hashkv printed %q, want the earlier %q", again, hash)
	}
	if rc, _, stderr := recoverWith(
		"no\n",
		"apply",
		plan,
		dir,
	); rc != 1 ||
		!strings.Contains(stderr, "nothing was changed") {
		t.Errorf("recover apply: exit code %d, stderr %q; want 1 and \"nothing was changed\"", rc, stderr)
	}
	for range 2 { // the second time nothing is left to do
		out := ok("a is the only member of the new cluster", "apply", plan, dir)
		if !strings.Contains(out, "etcdctl --endpoints http://a:2 member add b --peer-urls=http://b:1\n") ||
			!strings.Contains(
				out,
				"etcd --name c --initial-cluster-state existing --initial-cluster a=http://a:1,b=http://b:1,c=http://c:1 ...\n",
			) {
			t.Errorf("the output lacks the commands that add b and start c:\n%s", out)
		}
	}
	var p lostquorum.Plan
	encoded, err := vfs.ReadFile(vfs.OS{}, plan, maxPlanBytes)
	must(t, errors.Join(err, json.Unmarshal(encoded, &p)))
	if got, least := revisionOf(t, dir), backup.StartRevision(11, p.Made); got != p.NewRevision || got < least {
		t.Errorf("the member is at revision %d, want the plan's %d, which must be at least %d", got, p.NewRevision, least)
	}
	names, err := vfs.OS{}.List(dir)
	must(t, err)
	if len(names) != 3 || names[0] != "RECOVERED" || names[1] != "member" ||
		!strings.HasPrefix(names[2], "member.before-") {
		t.Errorf("data directory contains %q, want RECOVERED, member and member.before-*", names)
	}
	// The new cluster has a quorum, and the plan refers to the old cluster.
	if rc, _, stderr := recoverWith("", dir); rc != 3 || !strings.Contains(stderr, "No recovery is needed. Start a.") {
		t.Errorf("recover: exit code %d, stderr %q; want 3 and advice to start a", rc, stderr)
	}
}

// TestRecoverFromBackup checks that a backup is used if it is newer than all survivors and of their generation.
func TestRecoverFromBackup(t *testing.T) {
	dir, f := lostMember(t), newBackups(t)
	// This generation has the survivor's cluster ID and more revisions, but another history.
	other := backuptest.NewCluster(t, 0xbbbb<<48)
	other.Config.Cluster = adopttest.ClusterID
	other.Connect(f.writer).Write(60)
	other.Base()

	_, text, _ := recoverWith("", "report", dir)
	var report lostquorum.Report
	must(t, json.Unmarshal([]byte(text), &report))
	plan := func(id base.GenerationID, revision int64, args ...string) (rc int, output string) {
		report.Lineage.ID, report.Revision = id, revision
		b, err := json.Marshal(report)
		must(t, errors.Join(err, vfs.WriteFile(vfs.OS{}, f.dir+"/a.json", b)))
		args = append(args, f.dir+"/a.json", "--with-backup", f.url, "--identity", f.identity)
		rc, stdout, stderr := recoverWith("", append([]string{"plan"}, args...)...)
		return rc, stdout + stderr
	}
	for _, c := range []struct {
		id       base.GenerationID
		revision int64
		rc       int
		want     string
	}{
		{0, 11, 1, "do not know their generation"},
		{7, 11, 1, "has no backups of the survivors' generation"},
		{firstGeneration, 55, 0, "The backup does not have them: it ends at revision 51."},
	} {
		if rc, out := plan(c.id, c.revision); rc != c.rc || !strings.Contains(out, c.want) {
			t.Errorf("generation %s: exit code %d, output:\n%s\nwant %d and %q", c.id, rc, out, c.rc, c.want)
		}
	}

	rc, out := plan(firstGeneration, 11, "-o", f.dir+"/plan", "-w", "json")
	var p lostquorum.Plan
	if err := json.Unmarshal([]byte(out), &p); rc != 0 || err != nil || p.KeptRevision != 51 {
		t.Fatalf("recover plan: exit code %d, output:\n%s\nwant 0 and a plan that keeps revision 51", rc, out)
	}
	apply := []string{"apply", f.dir + "/plan", dir, "--yes"}
	if rc, _, stderr := recoverWith("", apply...); rc != 1 || !strings.Contains(stderr, "--identity") {
		t.Errorf("recover apply without the key: exit code %d, stderr %q; want 1 and a request for it", rc, stderr)
	}
	if rc, out, stderr := recoverWith("", append(apply, "--identity", f.identity)...); rc != 0 {
		t.Fatalf("recover apply: exit code %d, want 0; output:\n%s%s", rc, out, stderr)
	}
	f.checkMember(dir, 51, p.NewRevision, base.ReasonRecover)
}

// TestRecoverRejects checks that a plan applies only to the directories and the state that it was made from.
func TestRecoverRejects(t *testing.T) {
	dir, work := lostMember(t), filepath.ToSlash(t.TempDir())
	_, report, _ := recoverWith("", "report", dir)
	for name, c := range map[string]struct{ from, to, want string }{
		"changed": {`"index": 3`, `"index": 2`, "has changed since its report"},
		"other":   {`"member": "abc"`, `"member": "1"`, "the plan does not cover member abc"},
	} {
		must(t, vfs.WriteFile(vfs.OS{}, work+"/r", []byte(strings.Replace(report, c.from, c.to, 1))))
		if rc, out, stderr := recoverWith("", "plan", work+"/r", "-o", work+"/plan"); rc != 0 {
			t.Fatalf("%s: recover plan failed:\n%s%s", name, out, stderr)
		}
		if rc, _, stderr := recoverWith(
			"",
			"apply",
			work+"/plan",
			dir,
			"--yes",
		); rc != 1 ||
			!strings.Contains(stderr, c.want) {
			t.Errorf("%s: exit code %d, stderr %q; want 1 and %q", name, rc, stderr, c.want)
		}
	}
	if names, err := (vfs.OS{}).List(dir); err != nil || len(names) != 1 {
		t.Errorf("List(%q) = %q, %v; want one entry", dir, names, err)
	}
}

// TestRecoverOthersRun checks that nothing is recovered while a quorum can run, even if those members accept
// only clients with a certificate. A different cluster at the same address does not count.
func TestRecoverOthersRun(t *testing.T) {
	dir, work := lostMember(t), filepath.ToSlash(t.TempDir())
	_, report, _ := recoverWith("", "report", dir)
	must(t, vfs.WriteFile(vfs.OS{}, work+"/r", []byte(report)))
	must(t, vfs.WriteFile(vfs.OS{}, work+"/s", []byte(strings.ReplaceAll(report, "http://b", "https://b"))))
	for _, name := range []string{"r", "s"} {
		if rc, _, stderr := recoverWith("", "plan", work+"/"+name, "-o", work+"/plan-"+name); rc != 0 {
			t.Fatal(stderr)
		}
	}
	cluster := "fed"
	members := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Etcd-Cluster-ID", cluster)
		_, _ = io.WriteString(w, "[]")
	})
	plain, secure := httptest.NewServer(members), httptest.NewUnstartedServer(members)
	defer plain.Close()
	secure.TLS = &tls.Config{ClientAuth: tls.RequireAnyClientCert}
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	dial := func(to net.Addr) func(context.Context, string, string) (net.Conn, error) {
		return func(ctx context.Context, _, address string) (net.Conn, error) {
			if address != "b:1" {
				return nil, errors.New("no route")
			}
			return new(net.Dialer).DialContext(ctx, "tcp", to.String())
		}
	}
	if rc, out, stderr := recoverAmong(
		dial(plain.Listener.Addr()),
		"",
		dir,
	); rc != 0 ||
		!strings.Contains(out, "b http://b:1 not responding") {
		t.Errorf("recover: exit code %d, output:\n%s%s\nwant 0 and b reported as unreachable", rc, out, stderr)
	}
	cluster = "def"
	if rc, out, stderr := recoverAmong(
		dial(plain.Listener.Addr()),
		"",
		dir,
	); rc != 3 ||
		!strings.Contains(stderr, "No recovery is needed. Start b and a.") {
		t.Errorf("recover: exit code %d, output:\n%s%s\nwant 3 and advice to start b and a", rc, out, stderr)
	}
	for name, to := range map[string]net.Addr{"r": plain.Listener.Addr(), "s": secure.Listener.Addr()} {
		if rc, out, stderr := recoverAmong(dial(to), "", "apply", work+"/plan-"+name, dir, "--yes"); rc != 3 {
			t.Errorf("%s: recover apply: exit code %d, want 3; output:\n%s%s", name, rc, out, stderr)
		}
	}
}

// TestRecoverRestored checks that the raft log of a restored member is not used in place of a damaged
// checkpoint. The log begins at entry 1, but lacks the keys from the snapshot.
func TestRecoverRestored(t *testing.T) {
	dir, _ := restored(t, snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20}))
	if _, out, stderr := recoverWith("", "report", dir); !strings.Contains(out, `"revision": 21`) {
		t.Errorf("recover report printed:\n%s%s\nwant revision 21", out, stderr)
	}
	flipBit(t, vfs.OS{}, dir+"/member/snap/"+checkpoint.FileName(1), 40)
	if rc, out, stderr := recoverWith("", "report", dir); rc != 0 || !strings.Contains(out, `"data": "damaged"`) {
		t.Errorf("recover report: exit code %d, output:\n%s%s\nwant 0 and damaged data", rc, out, stderr)
	}
	if rc, out, stderr := recoverWith("", dir); rc != 0 || !strings.Contains(out, "its data cannot be used") {
		t.Errorf("recover: exit code %d, output:\n%s%s\nwant 0 and \"its data cannot be used\"", rc, out, stderr)
	}
}
