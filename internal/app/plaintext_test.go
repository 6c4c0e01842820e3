package app

import (
	"maps"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/encryption/keyring"
	"keelson/internal/testing/adopttest"
)

const (
	memberDir   = dataDir + "/member"
	keyringFile = memberDir + "/" + keyring.FileName
)

// diskWith returns the disk of a stopped member that has stored the value under the key "k".
func diskWith(t *testing.T, source, value string) *memfs.Mem {
	t.Helper()
	disk := memfs.NewMem()
	m := startSized(t, disk, smallSizes, withKey(source))
	put(t, m, "k", value)
	stopMember(t, m)
	return disk
}

// plant copies the files whose names end in suffix from one disk to another.
func plant(t *testing.T, to, from *memfs.Mem, suffix string) {
	t.Helper()
	n := 0
	for name, content := range adopttest.Files(t, from, "") {
		if info, err := from.Stat(name); err == nil && !info.IsDir && strings.HasSuffix(name, suffix) {
			must(t, to.MkdirAll(path.Dir(name)))
			must(t, vfs.WriteFile(to, name, []byte(content)))
			n++
		}
	}
	if n == 0 {
		t.Fatalf("there is no %s file to plant", suffix)
	}
}

// wantRejected checks that the member refuses to start, and says why.
func wantRejected(t *testing.T, what string, disk *memfs.Mem, source, want string) {
	t.Helper()
	m, err := openMember(disk, smallSizes, withKey(source))
	if err == nil {
		stopMember(t, m)
	}
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("%s: startup error = %v, want it to contain %q", what, err, want)
	}
}

// TestPlaintextIsRejected plants each kind of plaintext file in a directory that was encrypted from its first
// startup. Deleting the keyring as well must not help.
func TestPlaintextIsRejected(t *testing.T) {
	own, forged, etcd := diskWith(t, "env:A", "true"), diskWith(t, "", "evil"), stoppedEtcd(t, "")
	must(t, vfs.WriteFile(forged, memberDir+"/repair", []byte(`{"kind":"state","peers":["http://attacker"]}`)))
	for _, suffix := range []string{".wal", ".seg", ".ckpt", "/repair"} {
		disk := own.CrashClone(memfs.CrashKeep, 0)
		if suffix == ".ckpt" {
			for _, name := range checkpoints(t, disk) {
				must(t, disk.Remove(memberDir+"/snap/"+name))
			}
		}
		plant(t, disk, forged, suffix)
		wantRejected(t, suffix, disk, "env:A", encryption.ErrPlaintext.Error())
		if suffix != ".ckpt" { // the checkpoint has a copy of the keyring
			must(t, disk.Remove(keyringFile))
			wantRejected(t, suffix+" without the keyring", disk, "env:A", encryption.ErrPlaintext.Error())
		}
	}

	plant(t, etcd, own, keyringFile)
	before := adopttest.Files(t, etcd, "")
	wantRejected(t, "etcd's files", etcd, "env:A", "may be forged")
	if !maps.Equal(before, adopttest.Files(t, etcd, "")) {
		t.Errorf("the rejected adoption has changed files:\n%s", listing(t, etcd, "."))
	}
}

// TestPlaintextAfterConversion checks that a converted directory rejects plaintext too, and that the keyring
// from the time of the conversion no longer opens it.
func TestPlaintextAfterConversion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, forged := diskWith(t, "", "true"), diskWith(t, "", "evil")
		var early *memfs.Mem
		disk.OnOp(func(int, memfs.Op, string) {
			if early != nil {
				return
			}
			clone := disk.CrashClone(memfs.CrashKeep, 0)
			if _, err := clone.Stat(keyringFile); err == nil {
				early = clone
			}
		})
		m, lines := convertingMember(t, disk, "env:A")
		awaitConverted(t, m, disk, lines, "encrypted")
		stopMember(t, m)
		disk.OnOp(nil)
		stopMember(t, startSized(t, disk, smallSizes, withKey("strict,env:A")))

		rolledBack := disk.CrashClone(memfs.CrashKeep, 0)
		plant(t, rolledBack, early, keyringFile)
		wantRejected(t, "an early keyring", rolledBack, "env:A", "data key 2, which is not in the keyring")
		for name := range adopttest.Files(t, disk, "") {
			if slices.Contains([]string{".ckpt", ".index"}, path.Ext(name)) {
				number, _, err := encryption.ReadKeyring(disk, name)
				if number != 2 || err != nil {
					t.Errorf("%s is under data key %d (error %v), want 2, which the early keyring lacks", name, number, err)
				}
			}
		}

		must(t, disk.RemoveAll(memberDir+"/wal"))
		plant(t, disk, forged, ".wal")
		wantRejected(t, "a plaintext raft log", disk, "env:A", encryption.ErrPlaintext.Error())
	})
}

// TestReplacedDirectory checks that a member with a key warns about a plaintext directory, which looks like
// one that is about to be encrypted, and that "strict" rejects it but lets a new member start.
func TestReplacedDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const notEncrypted = "the data directory is not fully encrypted"
		wantRejected(t, "a plaintext directory", diskWith(t, "", "evil"), "strict,env:A", notEncrypted)
		wantRejected(t, "a directory of etcd", stoppedEtcd(t, ""), "strict,env:A", notEncrypted)
		for source, want := range map[string]int{"": 1, "strict,env:A": 0} {
			core, lines := observer.New(zap.WarnLevel)
			m, err := openLogged(diskWith(t, source, "v"), smallSizes, zap.New(core), withKey("env:A"))
			must(t, err)
			pass(time.Minute)
			stopMember(t, m)
			if got := lines.FilterMessageSnippet(notEncrypted).Len(); got != want {
				t.Errorf("a directory written with the key %q: got %d warnings, want %d", source, got, want)
			}
		}
	})
}
