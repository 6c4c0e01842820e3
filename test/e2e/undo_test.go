package e2e

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"keelson/test/harness"
)

// undoer runs etcdctl against one member.
type undoer struct {
	t *testing.T
	*harness.Member
}

func startUndoer(t *testing.T, flags ...string) undoer {
	skipIfShort(t)
	m := harness.NewMember(t, "m1", flags...)
	m.Start()
	return undoer{t, m}
}

func (u undoer) try(line string) (string, error) {
	args := append(strings.Fields(line), "--endpoints", u.ClientURL(), "--command-timeout=1m")
	out, err := harness.Command(u.t, "etcdctl", args...).CombinedOutput()
	return string(out), err
}

// ok runs a command that must succeed and print something that matches the pattern. It returns the last submatch.
func (u undoer) ok(line, pattern string) string {
	u.t.Helper()
	out, err := u.try(line)
	match := regexp.MustCompile(pattern).FindStringSubmatch(out)
	if err != nil || match == nil {
		u.t.Fatalf("etcdctl %s: %v, output %q; want success and output that matches %q", line, err, out, pattern)
	}
	return match[len(match)-1]
}

func (u undoer) fails(line, text string) {
	u.t.Helper()
	out, err := u.try(line)
	if err == nil || !strings.Contains(out, text) {
		u.t.Fatalf("etcdctl %s: %v, output %q; want a failure that says %q", line, err, out, text)
	}
}

// write runs a command and returns the revision after it.
func (u undoer) write(line string) string {
	u.t.Helper()
	return u.ok(line+" -w json", `"revision":(\d+)`)
}

func (u undoer) has(key, value string) {
	u.t.Helper()
	u.ok("get --print-value-only "+key, "^"+value+"\n?$")
}

func (u undoer) compact() { u.ok("compact "+u.write("put other x"), "compacted") }

// timeOfLastChange waits until the member has noted the time of a key's last change, and returns that time.
func (u undoer) timeOfLastChange(key string) time.Time {
	var last time.Time
	eventually(u.t, "the time of the change is settled", func() bool {
		var h struct{ Versions []struct{ Time time.Time } }
		if err := json.Unmarshal([]byte(u.ok("history -w json "+key, ".*")), &h); err != nil {
			u.t.Fatal(err)
		}
		previous := last
		last = h.Versions[0].Time
		return !last.IsZero() && last.Equal(previous)
	})
	return last
}

func at(when time.Time) string { return " --at " + when.UTC().Format(time.RFC3339Nano) }

func TestUndoFromHistory(t *testing.T) {
	u := startUndoer(t, "--max-txn-ops=16")
	u.write("put k one")
	u.write("put k two")
	u.ok("undo k --yes", "in the history")
	u.has("k", "one")
	u.write("del k")
	u.ok("history k", `(?s)5 .*\(deleted\)\n4 .*one\n3 .*two\n2 .*one\n$`)
	u.ok("undo k --yes", "put back 1 key")
	u.has("k", "one")
	u.ok("undo k --yes", "(?s)1 created since would be deleted.*\ndeleted 1 key")
	u.has("k", "")
	u.fails("undo typo --rev 2 --yes", "no such keys")
	u.fails("undo typo --yes", "does not exist")

	// The member cannot tell whether a write came before or after a time just before its next point.
	u.write("put timed v")
	put := u.timeOfLastChange("timed")
	u.write("del timed")
	deleted := u.timeOfLastChange("timed")
	u.fails("undo timed --yes"+at(deleted.Add(-time.Millisecond)), "use --rev 8 for the state before")
	u.ok("undo timed --yes"+at(put), "put back 1 key")
	u.has("timed", "v")

	lease := u.ok("lease grant 3600", `lease (\w+)`)
	u.write("put timed v --lease " + lease)
	u.ok("undo timed --yes", "put back 1 key")
	u.ok("lease timetolive --keys "+lease, `attached keys\(\[\]\)`)
	var before string
	for _, name := range "abcdefghijklmnopqrst" {
		before = u.write("put svc/" + string(name) + " v --lease " + lease)
	}
	u.write("del --prefix svc/")
	u.ok("undo --prefix svc/ --yes --rev "+before, "put back 20 keys")
	u.ok("lease revoke "+lease, "revoked")
	u.has("svc/a", "")
	u.ok("undo --prefix svc/ --dry-run --rev "+before, "loses its lease")

	u.write("put /registry/pods/shop/a v")
	pods := u.write("put /registry/pods/shop/b v")
	u.write("del --prefix /registry/")
	u.ok("undo --prefix /registry/ --yes --rev "+pods, "put back 2 keys")
	const modRevision = `"mod_revision":(\d+)`
	if u.ok("get -w json /registry/pods/shop/a", modRevision) == u.ok("get -w json /registry/pods/shop/b", modRevision) {
		t.Error("two Kubernetes objects were restored with the same revision, want one revision each")
	}

	u.compact()
	u.ok("history timed", "compacted before revision")
	u.fails("undo --prefix svc/ --yes --rev "+before, "has been compacted")
}

func TestUndoFromBackup(t *testing.T) {
	url := "file://" + filepath.ToSlash(t.TempDir())
	keys := t.TempDir()
	memberKey, restoreKey := filepath.Join(keys, "member.key"), filepath.Join(keys, "restore.key")
	skipIfShort(t)
	harness.Run(t, "etcdutl", "backup", "keygen", memberKey, restoreKey)
	u := startUndoer(t, "--backup-url", url, "--backup-log-interval=1s", "--backup-key", memberKey)
	eventually(t, "the first backup is complete", func() bool {
		_, err := u.try("backup list")
		return err == nil
	})
	yes := " --yes --identity " + restoreKey

	blue := u.write("put shop/color blue")
	whenBlue := u.timeOfLastChange("shop/color")
	u.write("put shop/color red")
	u.write("put shop/size large")
	u.write("del shop/size")
	u.compact()
	u.fails("undo shop/color --yes", "--identity")
	u.ok("undo shop/size"+yes, "in the backup")
	u.has("shop/size", "large")
	u.ok("undo shop/color"+yes, "in the backup")
	u.has("shop/color", "blue")
	u.write("put shop/color green")
	point := u.ok("undo --prefix shop/"+at(whenBlue)+yes, `in the backup (\S+):`)
	u.has("shop/color", "blue")

	// Another cluster has a different value with the same revision.
	other := startUndoer(t)
	other.write("put shop/color wrong")
	other.ok("undo --prefix shop/ --url "+url+" --from "+point+yes, "1 changed since")
	other.has("shop/color", "blue")

	// After a restore, old revisions belong to the parent generation.
	u.Stop()
	if err := os.RemoveAll(u.Dir); err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "etcdutl", "backup", "restore", url, "latest", "--identity", restoreKey,
		"--name", u.Name, "--data-dir", u.Dir)
	u.Start()
	u.write("put shop/color black")
	u.ok("undo shop/color --rev "+blue+yes, "in the backup "+point[:16])
	u.has("shop/color", "blue")
	u.fails("undo shop/color --ago 1h"+yes, "only since")

	// The restored generation's base has a record without a key, which the empty prefix must not select.
	u.ok("backup now --wait", "backed up")
	u.write("put shop/new 1")
	harness.Run(t, "etcdctl", "undo", "--prefix", "", "--from", "latest", "--identity", restoreKey, "--yes",
		"--endpoints", u.ClientURL())
}

func (u undoer) putFrom(key, value string) {
	u.t.Helper()
	put := harness.Command(u.t, "etcdctl", "put", key, "--endpoints", u.ClientURL(), "--command-timeout=1m")
	put.Stdin = strings.NewReader(value)
	if out, err := put.CombinedOutput(); err != nil {
		u.t.Fatalf("put %s: %v, output %q", key, err, out)
	}
}

func (u undoer) awaitBackup() {
	eventually(u.t, "the backups work", func() bool {
		_, err := u.try("backup status")
		return err == nil
	})
}

func TestUndoLargeKeys(t *testing.T) {
	u := startUndoer(t)
	u.putFrom("big/a", strings.Repeat("x", 1572830)) // This fits in a put, but not in a transaction.
	u.putFrom("big/b", strings.Repeat("x", 800_000))
	u.putFrom("big/c", strings.Repeat("x", 800_000))
	undo := "undo --prefix big/ --yes --rev " + u.write("put big/z v")
	u.write("del --prefix big/")
	out, err := u.try(undo)
	advice := regexp.MustCompile(`(?s)put back 3 keys.*skipped .*: big/a\n.*at least (\d+)`).FindStringSubmatch(out)
	if err == nil || advice == nil {
		t.Fatalf("undo: %v, output %q; want a failure that names big/a and a limit, after restoring the rest", err, out)
	}
	u.has("big/z", "v")

	limit := "--max-request-bytes=" + advice[1]
	u.Stop()
	u.startWith(limit)
	u.ok(undo+" "+limit, "put back 1 key")
}

func TestUndoRejectsPlaintextForgery(t *testing.T) {
	skipIfShort(t)
	repo, keys := filepath.Join(t.TempDir(), "repo"), t.TempDir()
	if err := os.Mkdir(repo, 0o700); err != nil {
		t.Fatal(err)
	}
	url := "file://" + filepath.ToSlash(repo)
	memberKey, restoreKey := filepath.Join(keys, "member.key"), filepath.Join(keys, "restore.key")
	harness.Run(t, "etcdutl", "backup", "keygen", memberKey, restoreKey)

	// Plaintext backups of the cluster's own generation are the best that a forger can make.
	u := startUndoer(t, "--backup-url", url, "--backup-log-interval=1s")
	u.awaitBackup()
	undo := "undo k --yes --rev " + u.write("put k forged")
	u.write("put k real")
	u.compact()
	point := u.ok(undo+" --dry-run", `(?s)nothing is authenticated.*in the backup (\S+):`)
	u.Stop()
	u.startWith("--backup-key", memberKey)

	u.fails(undo, "--identity")
	u.fails("undo k --yes --url "+url+" --from "+point, "--identity")
	u.fails("backup list", "not signed")
	out, err := u.try(undo + " --identity " + restoreKey)
	if err == nil || strings.Contains(out, "waiting") {
		t.Errorf("undo with the key: %v, output %q; want a failure without waiting", err, out)
	}
	u.has("k", "real")
}

func TestUndoAfterRollback(t *testing.T) {
	repo, disk := t.TempDir(), filepath.Join(t.TempDir(), "disk")
	url := "file://" + filepath.ToSlash(repo)
	u := startUndoer(t, "--backup-url", url, "--backup-log-interval=1s")
	u.awaitBackup()
	u.write("put k first")
	u.Stop()
	if err := os.CopyFS(disk, os.DirFS(u.Dir)); err != nil {
		t.Fatal(err)
	}
	u.Start()
	for i := range 6 {
		u.write(fmt.Sprint("put k lost", i))
	}
	u.ok("backup now --wait", "backed up")
	generation := u.ok("backup status", `GENERATION +(\w+)`)
	u.Stop()
	if err := os.RemoveAll(u.Dir); err != nil {
		t.Fatal(err)
	}
	if err := os.CopyFS(u.Dir, os.DirFS(disk)); err != nil {
		t.Fatal(err)
	}

	// The member cannot read the repository, so it cannot notice the rollback.
	u.startWith("--backup-url", url+"/unmounted")
	u.write("put k good")
	u.write("put k bad")
	u.compact()
	u.fails("undo k --yes --rev 3 --url "+url, "has not yet confirmed")
	u.fails("undo k --yes --url "+url+" --from "+generation+at(time.Now()), "use --from "+generation+":8@")
	u.has("k", "bad")
}

func TestUndoNamespaceInterrupted(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows cannot send signals to another process")
	}
	u := startUndoer(t)
	const key = "/registry/namespaces/shop"
	u.write("put " + key + " object")
	before := u.write("put /registry/pods/shop/a v")
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL} {
		u.write("del --prefix /registry/pods/")
		temp := t.TempDir()
		undo := harness.Command(t, "etcdctl", "undo", "--namespace=shop", "--yes", "--rev", before,
			"--endpoints", u.ClientURL(), "--command-timeout=1m")
		undo.Env = append(undo.Environ(), "TMPDIR="+temp)
		stderr, err := undo.StderrPipe()
		if err != nil {
			t.Fatal(err)
		}
		if err := undo.Start(); err != nil {
			t.Fatal(err)
		}
		advice, _ := bufio.NewReader(stderr).ReadString('\n') // A missing line fails the checks below.
		eventually(t, "the Namespace object is removed", func() bool { return u.ok("get "+key, ".*") == "" })
		if err := undo.Process.Signal(sig); err != nil {
			t.Fatal(err)
		}
		if undo.Wait() == nil {
			t.Errorf("%v: undo succeeded, want a failure", sig)
		}
		_, file, _ := strings.Cut(strings.TrimSpace(advice), "etcdctl put "+key+" < ")
		saved, err := os.ReadFile(file)
		if sig == syscall.SIGKILL {
			u.putFrom(key, string(saved))
		} else if err == nil {
			t.Errorf("%v: %s was left behind", sig, file)
		}
		u.has(key, "object")
	}
}

// startWith starts the stopped member with additional flags.
func (u undoer) startWith(flags ...string) {
	u.Flags = append(u.Flags, flags...)
	u.Start()
}
