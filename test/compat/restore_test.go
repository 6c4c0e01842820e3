package compat

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"sync"
	"testing"

	bolt "go.etcd.io/bbolt"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	clientsnapshot "go.etcd.io/etcd/client/v3/snapshot"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"
)

// builtUtl is Keelson's etcdutl. It is built once for all tests.
var builtUtl struct {
	once sync.Once
	path string
	err  error
}

// utl runs Keelson's etcdutl.
func utl(t testing.TB, args ...string) (stdout, stderr string, err error) {
	t.Helper()
	builtUtl.once.Do(func() {
		keelsonBinary(t) // makes the directory, which is removed at the end
		dir := built.dir
		if dir == "" {
			if dir, builtUtl.err = os.MkdirTemp("", "keelson-compat"); builtUtl.err != nil {
				return
			}
			built.dir = dir
		}
		builtUtl.path = filepath.Join(dir, "etcdutl")
		build := exec.Command("go", "build", "-o", builtUtl.path, "./cmd/etcdutl")
		build.Dir = filepath.Join("..", "..")
		if out, err := build.CombinedOutput(); err != nil {
			builtUtl.err = fmt.Errorf("go build ./cmd/etcdutl: %w\n%s", err, out)
		}
	})
	if builtUtl.err != nil {
		t.Fatal(builtUtl.err)
	}
	var out, errOut bytes.Buffer
	cmd := exec.Command(builtUtl.path, args...)
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err = cmd.Run()
	return out.String(), errOut.String(), err
}

// mustUtl runs etcdutl, which must succeed, and returns its output.
func mustUtl(t testing.TB, args ...string) string {
	t.Helper()
	stdout, stderr, err := utl(t, args...)
	if err != nil {
		t.Fatalf("etcdutl %s: %v\n%s", strings.Join(args, " "), err, stderr)
	}
	return stdout
}

// save takes a snapshot.
func save(t testing.TB, s *server, path string) {
	t.Helper()
	config := clientv3.Config{Endpoints: []string{s.clientURL}, Logger: zap.NewNop()}
	if _, err := clientsnapshot.SaveWithVersion(testContext(t), zap.NewNop(), config, path); err != nil {
		t.Fatalf("save: %v", err)
	}
}

// fillAuth makes users and roles. It does not enable authentication.
func fillAuth(t testing.TB, client *clientv3.Client) {
	t.Helper()
	ctx := testContext(t)
	_, err1 := client.UserAdd(ctx, "root", "secret")
	_, err2 := client.RoleAdd(ctx, "reader")
	_, err3 := client.RoleGrantPermission(ctx, "reader", "key", "kez", clientv3.PermissionType(clientv3.PermRead))
	_, err4 := client.UserAdd(ctx, "joe", "other")
	_, err5 := client.UserGrantRole(ctx, "joe", "reader")
	must(t, errors.Join(err1, err2, err3, err4, err5))
}

// buckets reads buckets of a database.
func buckets(t testing.TB, path string, names ...string) map[string]string {
	t.Helper()
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true})
	must(t, err)
	defer db.Close()
	all := map[string]string{}
	err = db.View(func(tx *bolt.Tx) error {
		for _, name := range names {
			err := tx.Bucket([]byte(name)).ForEach(func(k, v []byte) error {
				all[name+"/"+string(k)] = string(v)
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
	must(t, err)
	return all
}

// TestRestoreOfEtcdsSnapshot checks that Keelson and etcd restore an etcd snapshot to the same data and
// the same raft log, with and without --bump-revision. A snapshot of the restored member must again have
// the same data, including users and roles.
func TestRestoreOfEtcdsSnapshot(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	source := startEtcd(t, serverOptions{dir: filepath.Join(dir, "source")})
	client := newClient(t, source.clientURL)
	compacted := fillForSnapshot(t, client)
	fillAuth(t, client)
	path := filepath.Join(dir, "snapshot.db")
	save(t, source, path)
	checkTools(t, path)
	for name, bump := range map[string]uint64{"plain": 0, "bumped": 10000} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			peer := freeURL(t)
			theirs, ours := filepath.Join(dir, "etcd"), filepath.Join(dir, "keelson")
			cfg := snapshot.RestoreConfig{SnapshotPath: path, Name: "m", OutputDataDir: theirs, PeerURLs: []string{peer},
				InitialCluster: "m=" + peer, InitialClusterToken: "t", RevisionBump: bump, MarkCompacted: bump > 0}
			must(t, snapshot.NewV3(zap.NewNop()).Restore(cfg))
			mustUtl(t, append([]string{"snapshot", "restore", path, "--data-dir", ours}, restoreFlags(cfg)...)...)
			sameLogs(t, ours, theirs)

			etcd := startEtcd(t, serverOptions{dir: theirs, peerURL: peer})
			sum := hashOf(t, etcd)
			if got, want := mustUtl(
				t,
				"hashkv",
				ours,
			), fmt.Sprintf(
				"%d, %d, %d\n",
				sum.Hash,
				sum.HashRevision,
				sum.CompactRevision,
			); got != want {
				t.Errorf("hashkv of the restored directory: %s, etcd serves %s", got, want)
			}
			keelson := startKeelson(t, serverOptions{dir: ours})
			sameIDs(t, etcd, keelson)
			at := compacted
			if bump > 0 {
				at = sum.CompactRevision
			}
			sameStores(t, keelson, etcd, at)

			again := filepath.Join(dir, "again.db")
			save(t, keelson, again)
			checkTools(t, again)
			if got, want := buckets(
				t,
				again,
				"auth",
				"authUsers",
				"authRoles",
				"lease",
			), buckets(
				t,
				path,
				"auth",
				"authUsers",
				"authRoles",
				"lease",
			); !reflect.DeepEqual(
				got,
				want,
			) {
				t.Errorf("users, roles and leases saved again: %q\nwere %q", got, want)
			}
		})
	}
}

func restoreFlags(c snapshot.RestoreConfig) []string {
	return []string{
		"--name",
		c.Name,
		"--initial-cluster",
		c.InitialCluster,
		"--initial-cluster-token",
		c.InitialClusterToken,
		"--initial-advertise-peer-urls",
		strings.Join(c.PeerURLs, ","),
		fmt.Sprintf("--bump-revision=%d", c.RevisionBump),
		fmt.Sprintf("--mark-compacted=%t", c.MarkCompacted),
		fmt.Sprintf("--skip-hash-check=%t", c.SkipHashCheck),
	}
}

func hashOf(t testing.TB, s *server) *pb.HashKVResponse {
	t.Helper()
	response, err := pb.NewMaintenanceClient(
		newClient(t, s.clientURL).ActiveConnection(),
	).HashKV(
		testContext(t),
		&pb.HashKVRequest{},
	)
	must(t, err)
	return response
}

// sameLogs checks that etcd's code reads the same content from both raft logs. Keelson's metadata has one
// extra field.
func sameLogs(t *testing.T, a, b string) {
	t.Helper()
	read := func(dir string) string {
		c := readLog(t, dir)
		return fmt.Sprint(c.metadata.GetNodeID(), c.metadata.GetClusterID(), c.state, c.entries, c.snapshots)
	}
	if left, right := read(a), read(b); left != right {
		t.Errorf("the raft logs of the restored members differ:\n%s\n%s", left, right)
	}
}

// sameIDs compares the member IDs and cluster IDs of two members.
func sameIDs(t *testing.T, a, b *server) {
	t.Helper()
	ctx := testContext(t)
	var seen [2]*clientv3.StatusResponse
	for i, s := range []*server{a, b} {
		status, err := newClient(t, s.clientURL).Status(ctx, s.clientURL)
		must(t, err)
		seen[i] = status
	}
	x, y := seen[0], seen[1]
	if x.Header.ClusterId != y.Header.ClusterId || x.Header.MemberId != y.Header.MemberId ||
		x.Header.Revision != y.Header.Revision ||
		x.StorageVersion != y.StorageVersion {
		t.Errorf("headers or storage versions differ:\n%s: %v %s\n%s: %v %s",
			a.kind, x.Header, x.StorageVersion, b.kind, y.Header, y.StorageVersion)
	}
}

// checkTools compares `snapshot status` in Keelson's etcdutl and in etcd's.
func checkTools(t *testing.T, path string) {
	t.Helper()
	want, err := snapshot.NewV3(zap.NewNop()).Status(path)
	must(t, err)
	got := mustUtl(t, "snapshot", "status", path, "-w", "json")
	if wanted := fmt.Sprintf(`{"hash":%d,"revision":%d,"totalKey":%d,"totalSize":%d,"version":"%s"}`+"\n",
		want.Hash, want.Revision, want.TotalKey, want.TotalSize, want.Version); got != wanted {
		t.Errorf("snapshot status printed %q, want etcd's %q", got, wanted)
	}
}

// TestRestoreRejections checks that Keelson's etcdutl rejects the same input as etcd's, with the same errors.
func TestRestoreRejections(t *testing.T) {
	dir := t.TempDir()
	source := startKeelson(t, serverOptions{dir: filepath.Join(dir, "source"), noSync: true})
	good := filepath.Join(dir, "good.db")
	save(t, source, good)
	whole, err := os.ReadFile(good)
	must(t, err)
	file := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		must(t, os.WriteFile(path, content, 0o600))
		return path
	}
	flipped := bytes.Clone(whole)
	flipped[len(flipped)/2] ^= 1
	full := filepath.Join(dir, "full")
	must(t, os.MkdirAll(filepath.Join(full, "x"), 0o700))
	usual := snapshot.RestoreConfig{SnapshotPath: good, Name: "m", PeerURLs: []string{"http://127.0.0.1:1"},
		InitialCluster: "m=http://127.0.0.1:1", InitialClusterToken: "t"}
	for name, change := range map[string]func(*snapshot.RestoreConfig){
		"scheme":       func(c *snapshot.RestoreConfig) { c.PeerURLs = []string{"b://x:1"} },
		"cluster":      func(c *snapshot.RestoreConfig) { c.InitialCluster = "m=nonsense" },
		"name":         func(c *snapshot.RestoreConfig) { c.Name = "m9" },
		"other url":    func(c *snapshot.RestoreConfig) { c.PeerURLs = []string{"http://127.0.0.1:9999"} },
		"more urls":    func(c *snapshot.RestoreConfig) { c.PeerURLs = append(c.PeerURLs, "http://127.0.0.1:2") },
		"duplicate":    func(c *snapshot.RestoreConfig) { c.InitialCluster += ",n=http://127.0.0.1:1" },
		"full":         func(c *snapshot.RestoreConfig) { c.OutputDataDir = full },
		"missing":      func(c *snapshot.RestoreConfig) { c.SnapshotPath = filepath.Join(dir, "nothing") },
		"short":        func(c *snapshot.RestoreConfig) { c.SnapshotPath = file("short", whole[:20]) },
		"no digest":    func(c *snapshot.RestoreConfig) { c.SnapshotPath = file("plain", whole[:len(whole)-32]) },
		"wrong digest": func(c *snapshot.RestoreConfig) { c.SnapshotPath = file("flipped", flipped) },
		"skipped check": func(c *snapshot.RestoreConfig) {
			c.SnapshotPath, c.SkipHashCheck = file("plain", whole[:len(whole)-32]), true
		},
	} {
		cfg := usual
		cfg.PeerURLs = append([]string(nil), usual.PeerURLs...)
		change(&cfg)
		target := cfg.OutputDataDir
		cfg.OutputDataDir = target
		if target == "" {
			cfg.OutputDataDir = filepath.Join(t.TempDir(), "etcd")
		}
		want := snapshot.NewV3(zap.NewNop()).Restore(cfg)
		if want != nil && name == "wrong digest" { // Keelson prints the digests in hexadecimal, and adds advice
			want = fmt.Errorf("expected sha256 %x, got %x: the snapshot was changed after it was saved; use another one",
				flipped[len(flipped)-32:], sha256.Sum256(flipped[:len(flipped)-32]))
		}
		if target == "" {
			target = filepath.Join(t.TempDir(), "keelson")
		}
		_, stderr, err := utl(
			t,
			append([]string{"snapshot", "restore", cfg.SnapshotPath, "--data-dir", target}, restoreFlags(cfg)...)...)
		switch {
		case (err == nil) != (want == nil):
			t.Errorf("%s: got error %v, want etcd's result %v", name, err, want)
		case want != nil && !strings.HasSuffix(stderr, "Error: "+want.Error()+"\n"):
			t.Errorf("%s: stderr %q, want etcd's error %v", name, stderr, want)
		case want != nil && target != full:
			if _, err := os.Stat(target); err == nil {
				t.Errorf("%s: the refused restore has left %s behind", name, target)
			}
		}
	}
}

// TestKubernetesRestored restores a snapshot of a real control plane with etcdutl. The data must match
// what etcd reported, and a member must be able to run on it.
func TestKubernetesRestored(t *testing.T) {
	t.Parallel()
	source := readSource(t, k8sSnapshot)
	dir := t.TempDir()
	path := filepath.Join(dir, "k8s.db")
	unpack(t, k8sSnapshot, path)
	if got := mustUtl(t, "snapshot", "status", path); got != "15875a75, 31662, 5907, 53 MB, 3.7.0\n" {
		t.Errorf("snapshot status printed %q, want \"15875a75, 31662, 5907, 53 MB, 3.7.0\"", got)
	}
	restored := filepath.Join(dir, "restored")
	mustUtl(t, "snapshot", "restore", path, "--data-dir", restored, "--wal-dir", filepath.Join(dir, "wal"))
	if got := mustUtl(
		t,
		"verify",
		restored,
		"--wal-dir",
		filepath.Join(dir, "wal"),
	); !strings.Contains(
		got,
		"all files are intact",
	) {
		t.Errorf("verify printed %q, want \"all files are intact\"", got)
	}
	// keepsKubernetes starts the member without --wal-dir.
	must(t, os.Rename(filepath.Join(dir, "wal"), filepath.Join(restored, "member", "wal")))
	keepsKubernetes(t, source, restored)
}

// keepsKubernetes starts a member, compares its data with the source, and returns the running member.
func keepsKubernetes(t *testing.T, source *k8sSource, dir string) *server {
	t.Helper()
	if got, want := mustUtl(
		t,
		"hashkv",
		dir,
	), fmt.Sprintf(
		"%d, %d, %d\n",
		uint32(k8sHashKV),
		k8sRevision,
		k8sCompacted,
	); got != want {
		t.Errorf("hashkv %s, want %s", got, want)
	}
	member := startKeelson(t, serverOptions{dir: dir})
	client := newClient(t, member.clientURL)
	source.checkLists(t, client)
	source.checkOldRevisions(t, client)
	source.checkWatches(t, client)
	checkCounts(t, client)
	checkHash(t, client)
	goesOn(t, client)
	must(t, member.stop())
	if got := mustUtl(t, "verify", dir); !strings.Contains(got, "all files are intact") {
		t.Errorf("verify printed %q, want \"all files are intact\"", got)
	}
	mustUtl(t, "defrag", "--data-dir", dir)
	member = startKeelson(t, serverOptions{dir: dir})
	client = newClient(t, member.clientURL)
	source.checkOldRevisions(t, client)
	checkHash(t, client)
	return member
}

// goesOn checks that the member accepts writes, deletes and leases.
func goesOn(t *testing.T, client *clientv3.Client) {
	t.Helper()
	ctx := testContext(t)
	lease, err := client.Grant(ctx, 100)
	must(t, err)
	put, err := client.Put(ctx, "goes on", "yes", clientv3.WithLease(lease.ID))
	must(t, err)
	if put.Header.Revision != k8sRevision+1 {
		t.Errorf("the first write got revision %d", put.Header.Revision)
	}
	if response, err := client.Delete(ctx, "goes on"); err != nil || response.Deleted != 1 {
		t.Errorf("Delete() = %v, %v; want 1 key deleted", response, err)
	}
}

func unpack(t *testing.T, from, to string) {
	t.Helper()
	in, err := os.Open(from)
	must(t, err)
	defer in.Close()
	z, err := gzip.NewReader(in)
	must(t, err)
	out, err := os.Create(to)
	must(t, err)
	if _, err := io.Copy(out, z); err != nil {
		t.Fatal(err)
	}
	must(t, out.Close())
}

// eventually repeats a check until it succeeds. If the context ends first, the test fails with the last error.
func eventually(ctx context.Context, t *testing.T, check func() error) {
	t.Helper()
	for {
		err := check()
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			t.Fatal(err)
		}
	}
}

// TestEtcdGoesOn takes a Keelson snapshot with empty values, values that span many pages, and several
// levels of branch pages. bbolt must find no damage in it. etcd then writes to it, compacts it and
// defragments it, and must have the same data as the original member. Finally, Keelson restores a
// snapshot of that etcd.
func TestEtcdGoesOn(t *testing.T) {
	dir := t.TempDir()
	keelson := startKeelson(t, serverOptions{dir: filepath.Join(dir, "keelson"), noSync: true})
	ours := newClient(t, keelson.clientURL)
	putSizes(t, ours, 0, 250)
	path := filepath.Join(dir, "snapshot.db")
	save(t, keelson, path)
	checkTools(t, path)
	checkPages(t, path)

	peer := freeURL(t)
	restored := filepath.Join(dir, "etcd")
	if err := snapshot.NewV3(
		zap.NewNop(),
	).Restore(
		snapshot.RestoreConfig{SnapshotPath: path, Name: "m", OutputDataDir: restored,
			PeerURLs: []string{peer}, InitialCluster: "m=" + peer, InitialClusterToken: "t"},
	); err != nil {
		t.Fatal(err)
	}
	etcd := startEtcd(t, serverOptions{dir: restored, peerURL: peer, noSync: true})
	theirs := newClient(t, etcd.clientURL)
	sameHash(t, keelson, etcd)
	for _, client := range []*clientv3.Client{ours, theirs} {
		putSizes(t, client, 250, 330)
		status, err := client.Status(testContext(t), client.Endpoints()[0])
		must(t, err)
		if _, err := client.Compact(testContext(t), status.Header.Revision-40, clientv3.WithCompactPhysical()); err != nil {
			t.Fatal(err)
		}
	}
	sameHash(t, keelson, etcd)
	if _, err := theirs.Defragment(testContext(t), etcd.clientURL); err != nil {
		t.Fatal(err)
	}
	sameHash(t, keelson, etcd)

	back := filepath.Join(dir, "back.db")
	save(t, etcd, back)
	checkPages(t, back)
	again := filepath.Join(dir, "again")
	mustUtl(t, "snapshot", "restore", back, "--data-dir", again)
	sameHash(t, startKeelson(t, serverOptions{dir: again}), etcd)
}

// putSizes runs transactions with many puts and some deletions. The value sizes are deterministic: they depend
// only on the numbers in the given range.
func putSizes(t *testing.T, client *clientv3.Client, from, to int) {
	t.Helper()
	for i := from; i < to; i++ {
		var ops []clientv3.Op
		for k := range 100 {
			size := (i*100 + k) * 7919 % 300
			switch n := i*100 + k; {
			case n%400 == 0:
				size = n * 7919 % 100_000
			case n%50 == 0:
				size = n * 7919 % 9000
			}
			key := fmt.Sprintf("key%02d/%04d", k, i*13%200)
			if (i+k)%9 == 0 {
				ops = append(ops, clientv3.OpDelete(key))
			} else {
				ops = append(ops, clientv3.OpPut(key, strings.Repeat(fmt.Sprint(i%10), size)))
			}
		}
		if _, err := client.Txn(testContext(t)).Then(ops...).Commit(); err != nil {
			t.Fatal(err)
		}
	}
}

// checkPages checks every page with bbolt.
func checkPages(t *testing.T, path string) {
	t.Helper()
	db, err := bolt.Open(path, 0o600, &bolt.Options{ReadOnly: true})
	must(t, err)
	defer db.Close()
	err = db.View(func(tx *bolt.Tx) (all error) {
		for err := range tx.Check() {
			all = errors.Join(all, err)
		}
		return all
	})
	if err != nil {
		t.Error(err)
	}
}

func sameHash(t *testing.T, a, b *server) {
	t.Helper()
	x, y := hashOf(t, a), hashOf(t, b)
	if x.Hash != y.Hash || x.HashRevision != y.HashRevision || x.CompactRevision != y.CompactRevision {
		t.Errorf("%s: hash %d at %d, compacted %d\n%s: hash %d at %d, compacted %d",
			a.kind, x.Hash, x.HashRevision, x.CompactRevision, b.kind, y.Hash, y.HashRevision, y.CompactRevision)
	}
}
