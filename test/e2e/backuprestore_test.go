package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/test/harness"
)

// encryptedBackups is a repository in a directory, with its keys.
type encryptedBackups struct {
	t                  *testing.T
	dir, url, identity string
	flags              []string // for the members
}

func newEncryptedBackups(t *testing.T) encryptedBackups {
	dir, keys := t.TempDir(), t.TempDir()
	harness.Run(t, "etcdutl", "backup", "keygen", keys)
	url := "file://" + filepath.ToSlash(dir)
	return encryptedBackups{t, dir, url, filepath.Join(keys, "backup-restore.key"), []string{
		"--backup-url", url, "--backup-key", filepath.Join(keys, "backup-member.key"), "--backup-log-interval", "1s",
	}}
}

func (b encryptedBackups) args(command string, more ...string) []string {
	return append([]string{"backup", command, b.url, "--identity", b.identity}, more...)
}

// put writes a key, waits until the latest restore point has it, and returns that point and the write's revision.
func (b encryptedBackups) put(m *harness.Member, key, value string) (point string, revision int64) {
	t := b.t
	t.Helper()
	var response struct{ Header struct{ Revision int64 } }
	eventually(t, "a write through "+m.Name, func() bool {
		out, err := harness.Command(t, "etcdctl", "--endpoints", m.ClientURL(), "put", key, value, "-w", "json").Output()
		return err == nil && json.Unmarshal(out, &response) == nil
	})
	revision = response.Header.Revision
	want := fmt.Sprintf("%s:%d@", awaitGeneration(t, m).ID, revision)
	var listing struct{ Latest string }
	eventually(t, "the restore point "+want, func() bool {
		out, err := harness.Command(t, "etcdutl", b.args("list", "-w", "json")...).Output()
		return err == nil && json.Unmarshal(out, &listing) == nil && strings.HasPrefix(listing.Latest, want)
	})
	return listing.Latest, revision
}

// restore restores the first member, and then runs the commands that this prints for the others.
func (b encryptedBackups) restore(members []*harness.Member, point string) {
	t := b.t
	t.Helper()
	out := harness.Run(t, "etcdutl", b.args("restore", point, "--name", members[0].Name, "--data-dir", members[0].Dir)...)
	for _, m := range members[1:] {
		_, rest, found := strings.Cut(out, "# on "+m.Name+"\n")
		if !found {
			t.Fatalf("the first restore printed no command for %s:\n%s", m.Name, out)
		}
		line, _, _ := strings.Cut(rest, "\n")
		shell := harness.Command(t, "/bin/sh", "-c", strings.Replace(line, members[0].Dir, m.Dir, 1))
		shell.Env = append(shell.Env, "PATH="+harness.BinDir())
		if text, err := shell.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", line, err, text)
		}
	}
}

// TestBackupRestoreCluster loses a cluster twice, and restores it without changing any flag of the members.
func TestBackupRestoreCluster(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	backups := newEncryptedBackups(t)
	members := harness.NewCluster(t, 3, backups.flags...)
	launch := func() {
		for _, m := range members {
			m.Launch()
		}
	}
	awaitReady := func() {
		t.Helper()
		for _, m := range members {
			if !m.AwaitReady() {
				t.Fatalf("%s exited", m.Name)
			}
		}
	}
	launch()
	awaitReady()
	parent := awaitGeneration(t, members[0]).ID
	good, branch := backups.put(members[0], "color", "blue")
	_, highest := backups.put(members[0], "color", "wrong")

	// The second time, the members are restarted on their empty disks before the operator arrives.
	for _, waiting := range []bool{false, true} {
		for _, m := range members {
			m.Kill()
			if err := os.RemoveAll(m.Dir); err != nil {
				t.Fatal(err)
			}
			if waiting {
				m.Launch()
				m.Log.Await(t, "not bootstrapping an empty cluster")
				live, _ := gatewayGet(t, m.ClientURL()+"/livez")
				ready, advice := gatewayGet(t, m.ClientURL()+"/readyz")
				if live != 200 || ready != 503 || !strings.Contains(advice, "etcdutl backup restore") {
					t.Errorf("while waiting: /livez %d, /readyz %d %q; want 200, and 503 with the restore command",
						live, ready, advice)
				}
			}
		}
		backups.restore(members, good)
		if !waiting {
			launch()
		}
		awaitReady()
		for _, m := range members {
			got := harness.Run(t, "etcdctl", "--endpoints", m.ClientURL(), "get", "", "--prefix")
			if got != "color\nblue\n" {
				t.Errorf("%s has %q, want only the key and value at %s", m.Name, got, good)
			}
		}
		g := awaitGeneration(t, members[0])
		if g.Reason != base.ReasonBackupRestore || g.Parent != parent || g.BranchRevision != branch {
			t.Errorf("the generation is %+v, want a backup restore of %s", g, good)
		}
		_, revision := backups.put(members[2], "later", "1")
		if revision < highest+1e9 {
			t.Errorf("the first write has revision %d, want at least a billion more than %d", revision, highest)
		}
		highest = revision
	}
	for _, m := range members {
		m.Kill()
	}
	if out := harness.Run(t, "etcdutl", backups.args("verify")...); strings.Count(out, "is intact") != 3 {
		t.Errorf("verify printed:\n%s\nwant three intact generations", out)
	}
}

// TestBackupWithoutKeelson checks that age, zstd and etcd's own programs are enough to restore a base.
func TestBackupWithoutKeelson(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	etcd := os.Getenv("KEELSON_ETCD_BIN")
	if etcd == "" {
		t.Skip("KEELSON_ETCD_BIN is not set")
	}
	theirs := upstreamEtcdutl(t)
	for _, program := range []string{"age", "zstd"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("a program is missing: %v", err)
		}
	}
	backups := newEncryptedBackups(t)
	m := harness.NewMember(t, "m1", backups.flags...)
	m.Start()
	backups.put(m, "color", "blue")
	harness.Run(t, "etcdctl", "--endpoints", m.ClientURL(), "backup", "now", "--wait")
	m.Stop()

	bases := must(filepath.Glob(filepath.Join(backups.dir, "*", "*", "*", "*.age")))(t)
	if len(bases) == 0 {
		t.Fatalf("%s has no base", backups.dir)
	}
	snapshot := filepath.Join(t.TempDir(), "snapshot.db")
	harness.Run(t, "/bin/sh", "-c", `age -d -i "$0" "$1" | zstd -d > "$2"`,
		backups.identity, bases[len(bases)-1], snapshot)
	restored := harness.NewMember(t, "m1")
	restored.Program = etcd
	harness.Run(t, theirs, "snapshot", "restore", snapshot, "--name", "m1", "--data-dir", restored.Dir,
		"--initial-cluster", "m1="+restored.PeerURL(), "--initial-advertise-peer-urls", restored.PeerURL())
	restored.Start()
	if got := harness.Run(t, "etcdctl", "--endpoints", restored.ClientURL(), "get", "color"); got != "color\nblue\n" {
		t.Errorf("etcd has %q, want the key color with the value blue", got)
	}
}
