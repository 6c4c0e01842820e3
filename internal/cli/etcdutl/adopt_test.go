package etcdutl

import (
	"bytes"
	"io"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
	"keelson/internal/testing/adopttest"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// onDisk runs a command line with real files.
func onDisk(fs vfs.FS, args ...string) (rc int, stdout, stderr string) {
	var out, errOut bytes.Buffer
	rc = Run(Outside{FS: fs, Clock: clock.Real{}, Stdout: &out, Stderr: &errOut, LockDB: etcddb.Lock, Getenv: noEnv}, args)
	return rc, out.String(), errOut.String()
}

// etcdDir creates an etcd data directory and returns its path.
func etcdDir(t testing.TB, e adopttest.Etcd) string {
	t.Helper()
	dir := filepath.ToSlash(t.TempDir()) + "/d"
	e.Write(t, vfs.OS{}, datadir.Of(dir, ""))
	return dir
}

// TestAdopt tests the command line. Package adopt tests the conversion.
func TestAdopt(t *testing.T) {
	dir := etcdDir(t, adopttest.Etcd{Terms: []uint64{1, 2}, Commit: 2, Applied: 2, Term: 2, Records: 3})
	trial := filepath.ToSlash(t.TempDir()) + "/trial"
	_, hash, _ := onDisk(vfs.OS{}, "hashkv", dir)
	for _, c := range []struct {
		args     []string
		original string
	}{
		{[]string{"--to", trial}, dir + "/member/snap and " + dir + "/member/wal"},
		{nil, dir + "/member/snap/etcd and " + dir + "/member/wal/etcd"},
	} {
		to := dir
		if c.args != nil {
			to = trial
		}
		want := "adopted " + to + ": member abc of cluster def, term 2, revision 4\nthe original is in " + c.original + "\n"
		if rc, stdout, stderr := onDisk(
			vfs.OS{},
			append([]string{"adopt", dir}, c.args...)...); rc != 0 || stdout != want ||
			stderr != "" {
			t.Fatalf("rc %d, %s%s, want %s", rc, stdout, stderr, want)
		}
		if rc, _, stderr := onDisk(vfs.OS{}, "verify", to); rc != 0 {
			t.Errorf("verify failed: %s", stderr)
		}
		if _, got, stderr := onDisk(vfs.OS{}, "hashkv", to); got != hash || hash == "" {
			t.Errorf("hashkv printed %q, stderr %q; want %q as for etcd's directory", got, stderr, hash)
		}
	}
	for _, args := range [][]string{{"adopt", dir, "--undo"}, {"adopt", dir}} {
		if rc, _, stderr := onDisk(vfs.OS{}, args...); rc != 0 || stderr != "" {
			t.Errorf("%q: exit code %d, stderr %q; want 0 and no message", args, rc, stderr)
		}
	}
	if rc, stdout, stderr := onDisk(
		vfs.OS{},
		"adopt",
		dir,
	); rc != 1 || stdout != "" ||
		!strings.Contains(stderr, "is a data directory of Keelson already") {
		t.Errorf("second adopt: exit code %d, stdout %q, stderr %q; want 1 and an already-adopted error",
			rc, stdout, stderr)
	}
}

// TestAdoptBusyDatabase checks that the command waits up to --timeout for the lock.
func TestAdoptBusyDatabase(t *testing.T) {
	dir := etcdDir(t, adopttest.Etcd{Terms: []uint64{1}, Commit: 1, Applied: 1, Term: 1})
	var waited time.Duration
	var errOut bytes.Buffer
	rc := Run(Outside{FS: vfs.OS{}, Clock: clock.Real{}, Stdout: io.Discard, Stderr: &errOut, Getenv: noEnv,
		LockDB: func(_ string, d time.Duration) (io.Closer, error) { waited = d; return nil, etcddb.ErrBusy }},
		[]string{"adopt", dir, "--timeout", "3s"})
	if rc != 1 || waited != 3*time.Second || !strings.Contains(errOut.String(), "a running etcd has it open") {
		t.Errorf("adopt: exit code %d after %v, stderr %q; want 1 after 3s because etcd is running",
			rc, waited, &errOut)
	}
}

// TestEtcdsDirectory checks that a command that cannot use an etcd data directory suggests a command that can.
func TestEtcdsDirectory(t *testing.T) {
	dir := etcdDir(t, adopttest.Etcd{Terms: []uint64{1}, Commit: 1, Applied: 1, Term: 1})
	for line, want := range map[string]string{
		"verify " + dir:                                        "etcdutl snapshot status " + dir + "/member/snap/db",
		"defrag --data-dir " + dir:                             "defragment it with that release's etcdutl",
		"migrate --target-version 3.6 --data-dir " + dir:       "migrate it with the etcdutl of that release",
		"snapshot status " + dir + "/member/snap/db -w fields": "",
	} {
		rc, stdout, stderr := onDisk(vfs.OS{}, strings.Fields(line)...)
		if rejected := want != ""; (rc != 0) != rejected || (stdout == "") != rejected || !strings.Contains(stderr, want) {
			t.Errorf("%s: exit code %d, stdout %q, stderr %q; want error %q", line, rc, stdout, stderr, want)
		}
	}
}
