package backup

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.etcd.io/etcd/server/v3/lease"
	"go.etcd.io/etcd/server/v3/storage/backend"
	"go.etcd.io/etcd/server/v3/storage/mvcc"
	"go.uber.org/zap"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/ops/backup"
	"keelson/internal/testing/backuptest"
)

// unpack decompresses like `zstd -d`. It uses the tool if that is installed.
func unpack(t *testing.T, in io.Reader, out io.Writer) {
	t.Helper()
	if tool, err := exec.LookPath("zstd"); err == nil {
		cmd := exec.Command(tool, "-d", "-c")
		cmd.Stdin, cmd.Stdout, cmd.Stderr = in, out, os.Stderr
		must(t, cmd.Run())
		return
	}
	d, err := zstd.NewReader(in)
	must(t, err)
	defer d.Close()
	_, err = io.Copy(out, d)
	must(t, err)
}

// TestWithoutKeelson checks that piping a base backup through `age -d | zstd -d` yields a file that etcd's
// own etcdutl can restore, and that the result has the HashKV recorded in the manifest.
func TestWithoutKeelson(t *testing.T) {
	dir := t.TempDir()
	s, err := backup.OpenStore(
		"file://"+filepath.ToSlash(dir)+"/repository",
		backup.Outside{FS: vfs.OS{}, Clock: clock.Real{}},
	)
	must(t, err)
	memberText, restoreText, err := backup.GenerateKeys(nil)
	must(t, err)
	keyFile := filepath.Join(dir, "member.key")
	must(t, errors.Join(os.WriteFile(keyFile, memberText, 0o600), os.Mkdir(filepath.Join(dir, "repository"), 0o700)))
	key, err := backup.ReadMemberKey(vfs.OS{}, filepath.ToSlash(keyFile))
	must(t, err)
	c := backuptest.NewCluster(t, 1).Connect(backup.NewRepository(s, key))
	c.Write(200)
	c.Compact(100)
	m := c.Base()

	ids, err := age.ParseIdentities(bytes.NewReader(restoreText))
	must(t, err)
	sealed, err := os.Open(filepath.Join(dir, "repository", m.Name, "snapshot.db.zst.age"))
	must(t, err)
	defer sealed.Close()
	text, err := age.Decrypt(sealed, ids...)
	must(t, err)
	file := filepath.Join(dir, "snapshot.db")
	out, err := os.Create(file)
	must(t, err)
	unpack(t, text, out)
	must(t, out.Close())

	restored := filepath.Join(dir, "restored")
	must(t, snapshot.NewV3(zap.NewNop()).Restore(snapshot.RestoreConfig{
		SnapshotPath: file, Name: "m1", OutputDataDir: restored, PeerURLs: []string{"http://localhost:2380"},
		InitialCluster: "m1=http://localhost:2380", InitialClusterToken: "again",
	}))
	b := backend.NewDefaultBackend(zap.NewNop(), filepath.Join(restored, "member", "snap", "db"))
	defer b.Close()
	store := mvcc.NewStore(zap.NewNop(), b, &lease.FakeLessor{}, mvcc.StoreConfig{})
	defer store.Close()
	h, _, err := mvcc.NewHashStorage(zap.NewNop(), store).HashByRev(0)
	must(t, err)
	if h.Revision != 201 || h.Hash != m.HashKV {
		t.Errorf("etcd has revision %d and HashKV %d, want 201 and %d", h.Revision, h.Hash, m.HashKV)
	}
}
