package etcdutl

import (
	"crypto/sha256"
	"io"
	"path"
	"regexp"
	"strings"
	"testing"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/datadir"
	"keelson/internal/testing/adopttest"
)

// keyFile writes a new key and returns its ID.
func keyFile(t *testing.T, disk vfs.FS, name string) (id string) {
	t.Helper()
	rc, line, stderr := command(disk, "encryption keygen")
	if rc != 0 || !regexp.MustCompile(`^\d{4}-\d\d-\d\d-[0-9a-f]{4}:[0-9A-Za-z+/]{43}=\n$`).MatchString(line) {
		t.Fatalf("keygen: exit code %d, stdout %q, stderr %q; want 0 and one ID:key line", rc, line, stderr)
	}
	must(t, vfs.WriteFile(disk, name, []byte(line)))
	id, _, _ = strings.Cut(line, ":")
	return id
}

// encryptedMembers returns a disk with a restored member named "r" and an adopted member named "a". Both are
// encrypted with the key in the file "keys". The file "other" holds a different key.
func encryptedMembers(t *testing.T) (disk *memfs.Mem, keyID string) {
	t.Helper()
	disk = memfs.NewMem()
	keyID = keyFile(t, disk, "keys")
	keyFile(t, disk, "other")
	etcd := adopttest.Etcd{Terms: []uint64{1, 2}, Commit: 2, Applied: 2, Term: 2, Records: 300}
	etcd.Write(t, disk, datadir.Of("e", ""))
	etcd.WriteDB(t, disk, "s.db")
	b, err := vfs.ReadFile(disk, "s.db", 1<<30)
	must(t, err)
	sum := sha256.Sum256(b)
	must(t, vfs.WriteFile(disk, "s.db", append(b, sum[:]...)))
	for _, line := range []string{"snapshot restore s.db --data-dir r", "adopt e --to a"} {
		if rc, _, stderr := command(disk, line+" --encryption-key file:keys"); rc != 0 {
			t.Fatalf("%q failed: %s", line, stderr)
		}
	}
	return disk, keyID
}

// noPlaintext fails the test if any file contains a key or an entry's data in plaintext.
func noPlaintext(t *testing.T, disk vfs.FS, dir string) {
	t.Helper()
	for name, content := range adopttest.Files(t, disk, dir) {
		for _, marker := range []string{"key1", "data", "http://"} {
			if strings.Contains(content, marker) {
				t.Errorf("%s/%s contains the plaintext %q", dir, name, marker)
			}
		}
	}
}

// TestEncryptedMembers checks that every command works with the right key, names the required key when it is
// missing or wrong, and never writes plaintext.
func TestEncryptedMembers(t *testing.T) {
	disk, id := encryptedMembers(t)
	_, hash, _ := command(disk, "hashkv s.db")
	for _, dir := range []string{"r", "a"} {
		noPlaintext(t, disk, dir)
		for line, want := range map[string]string{
			"hashkv " + dir:            hash,
			"dump revlog " + dir:       `put key="key1" `,
			"dump checkpoint " + dir:   "section leases ",
			"defrag --data-dir " + dir: "",
			"verify " + dir:            "all files are intact\n",
		} {
			if rc, stdout, stderr := command(
				disk,
				line+" --encryption-key file:other,file:keys",
			); rc != 0 ||
				!strings.Contains(stdout, want) {
				t.Errorf("%s: rc %d, no %q in %s%s", line, rc, want, stdout, stderr)
			}
			locked := `the data directory is encrypted under the key "` + id + `" (file)`
			rc, stdout, stderr := command(disk, line+" --encryption-key file:other")
			if rc != 1 || stdout != "" ||
				!strings.Contains(stderr, locked+": --encryption-key: file:other: that key is not there") {
				t.Errorf("%s with another key: rc %d, %s%s", line, rc, stdout, stderr)
			}
			if strings.HasPrefix(line, "verify") {
				continue
			}
			if rc, stdout, stderr := command(
				disk,
				line,
			); rc != 1 || stdout != "" ||
				!strings.Contains(stderr, locked+"; start with --encryption-key") {
				t.Errorf("%s without a key: rc %d, %s%s", line, rc, stdout, stderr)
			}
		}
		noPlaintext(t, disk, dir)
		if rc, _, stderr := command(disk, "migrate --target-version 3.7 --data-dir "+dir); rc != 0 {
			t.Error(stderr)
		}
	}
	for flag, want := range map[string]string{"": " encrypted\n", " --encryption-key file:keys": " EntryConfChange "} {
		if rc, stdout, stderr := command(disk, "dump wal r"+flag); rc != 0 || !strings.Contains(stdout, want) {
			t.Errorf("dump wal%s: rc %d, %s%s", flag, rc, stdout, stderr)
		}
	}
}

// TestKeyVariable checks that the server's key variable is used unless the flag is set.
func TestKeyVariable(t *testing.T) {
	disk, _ := encryptedMembers(t)
	for flag, want := range map[string]int{"": 0, "--encryption-key=file:other": 1} {
		var out strings.Builder
		env := func(name string) string { return map[string]string{"KEELSON_ENCRYPTION_KEY": "file:keys"}[name] }
		args := strings.Fields("hashkv r " + flag)
		if rc := Run(Outside{FS: disk, Stdout: &out, Stderr: &out, Getenv: env}, args); rc != want {
			t.Errorf("%q: exit code %d, output %q; want %d", flag, rc, out.String(), want)
		}
	}
}

// TestVerifyWithoutKey checks that verify detects corruption without the key, here after a defragmentation.
func TestVerifyWithoutKey(t *testing.T) {
	disk, id := encryptedMembers(t)
	u := &utl{Outside: Outside{FS: disk, Clock: clock.Real{}, Stderr: io.Discard}, encryptionKey: "file:keys"}
	must(t, u.unlock(t.Context(), datadir.Of("r", "")))
	kill(t, u, "r", 301)
	if rc, _, stderr := command(disk, "defrag --data-dir r --encryption-key file:keys"); rc != 0 {
		t.Fatal(stderr)
	}
	noPlaintext(t, disk, "r")
	rc, stdout, stderr := command(disk, "verify r")
	if rc != 0 || !strings.Contains(stdout, `pass the key "`+id+`" (file)`) ||
		!strings.Contains(stdout, "revlog: segments 1, records 150\n") {
		t.Errorf("verify: exit code %d, output:\n%s%s\nwant 0, a request for the key and 150 records",
			rc, stdout, stderr)
	}
	damaged := 0
	for name, content := range adopttest.Files(t, disk, "r") {
		sealed := strings.HasSuffix(name, ".seg") && len(content) > 200 && strings.Trim(content[150:], "\x00") != ""
		if !sealed && path.Ext(name) != ".ckpt" && path.Ext(name) != ".wal" {
			continue
		}
		name, damaged = "r/"+name, damaged+1
		flipBit(t, disk, name, 150)
		if rc, _, stderr := command(disk, "verify r"); rc != 1 || !strings.Contains(stderr, name) {
			t.Errorf("verify with damaged %s: exit code %d, stderr %q; want 1 and the file's name", name, rc, stderr)
		}
		flipBit(t, disk, name, 150)
	}
	if damaged != 3 {
		t.Errorf("the test damaged %d files, want 3", damaged)
	}
}

// TestEncryptionStatus checks that `encryption status` works without the key.
func TestEncryptionStatus(t *testing.T) {
	disk, id := encryptedMembers(t)
	must(t, vfs.WriteFile(disk, "a/member/snap/old.broken", []byte("plaintext")))
	for line, want := range map[string]string{
		"r":           "state:          encrypted\nkey:            " + id + "\ndata keys:      1\nnewest: ",
		"r -w json":   `"state":"encrypted","source":"file","key_id":"` + id + `","keys":[{"number":1,"age_seconds":`,
		"r -w fields": "\"DataKey\" : 1\n",
		"r -w table":  "│   STATE   │",
		"a":           "plaintext left: 1 files, 9 B\ndata key 1: ",
	} {
		if rc, stdout, stderr := command(disk, "encryption status "+line); rc != 0 || !strings.Contains(stdout, want) {
			t.Errorf("%s: rc %d, no %q in\n%s%s", line, rc, want, stdout, stderr)
		}
	}
	if rc, stdout, stderr := command(
		newMember(t, true),
		"encryption status d",
	); rc != 0 ||
		!strings.HasPrefix(stdout, "state:          off\nkey:            -\n") {
		t.Errorf("encryption status: exit code %d, output:\n%s%s\nwant 0, state off and no key", rc, stdout, stderr)
	}
}

// TestUndoEncryptedAdoption checks that an etcd directory does not require a key after its adoption has failed
// or been undone.
func TestUndoEncryptedAdoption(t *testing.T) {
	disk, _ := encryptedMembers(t)
	full := memfs.NewFaulty(disk)
	full.Inject(memfs.Rule{Op: memfs.OpCreate, Name: "adopting.plan*", Err: vfs.ErrNoSpace})
	if rc, _, stderr := command(
		full,
		"adopt e --encryption-key file:keys",
	); rc != 1 || !strings.Contains(stderr, "made a new data key") ||
		!strings.Contains(stderr, "free some space") {
		t.Errorf("adopt on a full disk: exit code %d, stderr %q; want 1 and advice to free space", rc, stderr)
	}
	if _, err := disk.Stat("e/member/keyring"); err == nil {
		t.Error("the keyring is left")
	}
	for _, line := range []string{"adopt e --encryption-key file:keys", "adopt e --undo", "adopt e", "hashkv e"} {
		if rc, _, stderr := command(disk, line); rc != 0 {
			t.Fatalf("%q failed: %s", line, stderr)
		}
	}
}

// TestNoKeyForNewMember checks that no files are left behind if the key cannot be read.
func TestNoKeyForNewMember(t *testing.T) {
	disk, _ := encryptedMembers(t)
	for _, line := range []string{"snapshot restore s.db --data-dir x", "adopt e --to x", "adopt e"} {
		rc, _, stderr := command(disk, line+" --encryption-key file:none")
		if rc != 1 || !strings.Contains(stderr, "--encryption-key: file:none: ") {
			t.Errorf("%s: exit code %d, stderr %q; want 1 and an error about the key file", line, rc, stderr)
		}
		if names, err := disk.List("x/member"); err == nil {
			t.Errorf("%s left the files %q behind, want no member directory", line, names)
		}
	}
	if rc, _, stderr := command(disk, "adopt e"); rc != 0 {
		t.Error(stderr)
	}
}
