package etcdutl

import (
	"context"
	"errors"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/testing/adopttest"
)

// withoutRaftLog creates member "a" of three at revision 21, and deletes its separate raft log.
func withoutRaftLog(t *testing.T) (dir, walDir string) {
	t.Helper()
	walDir = filepath.ToSlash(t.TempDir()) + "/wal"
	dir, _ = restored(t, snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20}), "--wal-dir", walDir,
		"--name", "a", "--initial-advertise-peer-urls", "http://a:1",
		"--initial-cluster", "a=http://a:1,b=http://b:1,c=http://c:1")
	must(t, vfs.OS{}.RemoveAll(walDir))
	return dir, walDir
}

// wantRecover runs `etcdutl recover`, checks its exit code and output, and returns its standard output.
func wantRecover(t *testing.T, code int, want string, args ...string) string {
	t.Helper()
	rc, stdout, stderr := recoverWith("", args...)
	if rc != code || !strings.Contains(stdout+stderr, want) {
		t.Fatalf("recover %q: exit code %d, output:\n%s%s\nwant %d and %q", args, rc, stdout, stderr, code, want)
	}
	return stdout
}

// planWithoutRaftLog returns the name of a plan that recovers from member "a" alone.
func planWithoutRaftLog(t *testing.T, dir, walDir string) string {
	t.Helper()
	work := filepath.ToSlash(t.TempDir())
	report := wantRecover(t, 0, `"revision": 21,`, "report", dir, "--wal-dir", walDir, "--member", "a")
	must(t, vfs.WriteFile(vfs.OS{}, work+"/a.json", []byte(report)))
	wantRecover(t, 0, "Any writes after revision 21 are lost, because the raft log of a is missing",
		"plan", work+"/a.json", "-o", work+"/plan")
	wantRecover(t, 0, "DATA-DIR --wal-dir "+walDir+"\n", "plan", work+"/a.json", "-o", work+"/plan")
	return work + "/plan"
}

func TestRecoverWithoutRaftLog(t *testing.T) {
	dir, walDir := withoutRaftLog(t)
	wantRecover(t, 1, "pass --member", dir, "--wal-dir", walDir)
	wantRecover(t, 1, `--member "d" does not identify one member`, dir, "--wal-dir", walDir, "--member", "d")
	wantRecover(t, 0, "etcdutl recover report "+dir+" --wal-dir "+walDir+" --member a > a.json",
		dir, "--wal-dir", walDir, "--member", "a")
	plan := planWithoutRaftLog(t, dir, walDir)
	apply := []string{"apply", plan, dir, "--yes", "--wal-dir", walDir}
	wantRecover(t, 1, "was made with --wal-dir "+walDir, "apply", plan, dir, "--yes", "--member", "a")
	wantRecover(t, 1, "pass --member", apply...)
	wantRecover(t, 1, "the plan does not cover", append(apply, "--member", "b")...)
	for range 2 { // The second run must not mistake the new raft log for the old one.
		wantRecover(t, 0, "a is the only member of the new cluster", append(apply, "--member", "a")...)
		wantRecover(t, exitNotNeeded, "No recovery is needed. Start a.", dir, "--wal-dir", walDir)
	}
	wantRecover(t, 1, "leave out --member", dir, "--wal-dir", walDir, "--member", "a")
}

// TestRecoverWithoutRaftLogOthersRun checks that running members prevent a recovery even though the ID of the
// cluster was lost with the raft log.
func TestRecoverWithoutRaftLogOthersRun(t *testing.T) {
	dir, walDir := withoutRaftLog(t)
	plan := planWithoutRaftLog(t, dir, walDir)
	others := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("X-Etcd-Cluster-ID", "def")
		_, _ = io.WriteString(w, "[]")
	}))
	defer others.Close()
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", others.Listener.Addr().String())
	}
	rc, out, stderr := recoverAmong(dial, "", "apply", plan, dir, "--yes", "--wal-dir", walDir, "--member", "a")
	if rc != exitNotNeeded {
		t.Errorf("recover apply: exit code %d, want %d; output:\n%s%s", rc, exitNotNeeded, out, stderr)
	}
}

// TestRecoverMismatch checks that the data of one member is never reported with the raft log of another.
func TestRecoverMismatch(t *testing.T) {
	var dirs, logs [2]string
	for i, name := range []string{"a", "b"} {
		logs[i] = filepath.ToSlash(t.TempDir()) + "/wal"
		url := "http://" + name + ":1"
		dirs[i], _ = restored(t, snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20}), "--wal-dir", logs[i],
			"--name", name, "--initial-advertise-peer-urls", url, "--initial-cluster", name+"="+url)
	}
	wantRecover(t, 1, "do not belong together", "report", dirs[0], "--wal-dir", logs[1])
	wantRecover(t, 1, "then run etcdutl recover report "+dirs[1]+" --wal-dir "+logs[0]+" --member NAME",
		"report", dirs[1], "--wal-dir", logs[0])
}

func TestRecoverWithoutCheckpoint(t *testing.T) {
	dir := filepath.ToSlash(t.TempDir())
	must(t, vfs.OS{}.MkdirAll(dir+"/member/snap"))
	wantRecover(t, 1, "has no checkpoint, so it has no data", "report", dir, "--wal-dir", dir+"/wal", "--member", "a")
}

// mountedFS cannot rename its mount point, and fails all renames after a given number.
type mountedFS struct {
	vfs.OS
	mount   string
	renames int
}

func (m *mountedFS) Rename(from, to string) error {
	m.renames--
	if from == m.mount || to == m.mount || m.renames < 0 {
		return errors.New("device or resource busy")
	}
	return m.OS.Rename(from, to)
}

// TestRecoverMountedRaftLog interrupts a recovery at each rename and resumes it, with --wal-dir as a mount point.
func TestRecoverMountedRaftLog(t *testing.T) {
	for renames, done := 0, false; !done; renames++ {
		work := filepath.ToSlash(t.TempDir())
		walDir := work + "/wal"
		dir, _ := restored(t, snapshotFile(t, adopttest.Etcd{Applied: 9, Term: 2, Records: 20}), "--wal-dir", walDir,
			"--name", "a", "--initial-advertise-peer-urls", "http://a:1",
			"--initial-cluster", "a=http://a:1,b=http://b:1,c=http://c:1")
		report := wantRecover(t, 0, `"revision": 21,`, "report", dir, "--wal-dir", walDir)
		must(t, vfs.WriteFile(vfs.OS{}, work+"/a.json", []byte(report)))
		wantRecover(t, 0, "", "plan", work+"/a.json", "-o", work+"/plan")
		var output strings.Builder
		apply := func(renames int) int {
			return Run(Outside{
				FS: &mountedFS{mount: walDir, renames: renames}, Clock: clock.Real{}, Getenv: noEnv,
				Stdout: &output, Stderr: &output,
				Dial: func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("no route") },
			}, []string{"recover", "apply", work + "/plan", dir, "--wal-dir", walDir, "--yes"})
		}
		done = apply(renames) == 0
		if rc := apply(math.MaxInt); rc != 0 {
			t.Fatalf("resuming after %d renames: exit code %d, want 0; output:\n%s", renames, rc, &output)
		}
		wantRecover(t, exitNotNeeded, "No recovery is needed. Start a.", dir, "--wal-dir", walDir)
		if kept, _ := filepath.Glob(walDir + "/member.before-*/*.wal"); len(kept) != 1 {
			t.Errorf("after %d renames the old raft log is %q, want one file", renames, kept)
		}
	}
}

// TestRecoverEtcdWithoutRaftLog checks that the error names the command that can use etcd's database alone.
func TestRecoverEtcdWithoutRaftLog(t *testing.T) {
	dir := lostMember(t)
	must(t, vfs.OS{}.RemoveAll(dir+"/member/wal"))
	wantRecover(t, 1, "etcdutl snapshot restore "+dir+"/member/snap/db --skip-hash-check", dir)
	restored(t, dir+"/member/snap/db", "--skip-hash-check")
}
