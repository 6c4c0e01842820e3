package compat

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/etcdutl/v3/snapshot"
	"go.uber.org/zap"
)

// TestAdopt checks that Keelson adopts the data directory of a stopped or killed etcd, either through
// etcdutl or at startup. The member keeps its identity, and etcd can still use the original files.
func TestAdopt(t *testing.T) {
	t.Parallel()
	stopped, killed := (*server).stop, func(s *server) error { s.kill(); return nil }
	for _, c := range []struct {
		name    string
		end     func(*server) error
		byStart bool
	}{
		{"stopped, by the tool", stopped, false},
		{"killed, by the tool", killed, false},
		{"stopped, by the start", stopped, true},
		{"killed, by the start", killed, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			dir := t.TempDir()
			source := startEtcd(t, serverOptions{dir: filepath.Join(dir, "m"), snapshotCount: 100})
			client := newClient(t, source.clientURL)
			compacted := fillForSnapshot(t, client)
			fillAuth(t, client)
			if !c.byStart {
				_, stderr, err := utl(t, "adopt", source.dir, "--timeout", "100ms")
				if err == nil || !strings.Contains(stderr, "is in use by a running member: stop it first") {
					t.Fatalf("adopting a running member: %v %s", err, stderr)
				}
			}
			must(t, c.end(source))
			if !c.byStart {
				mustUtl(t, "adopt", source.dir)
			}
			keelson := startKeelson(t, serverOptions{dir: source.dir})
			original := filepath.Join(dir, "original")
			copyOriginal(t, source.dir, original)
			etcd := startEtcd(t, serverOptions{dir: original})
			sameIDs(t, etcd, keelson)
			sameStores(t, keelson, etcd, compacted)
			again := filepath.Join(dir, "again.db")
			save(t, keelson, again)
			checkTools(t, again)
			db := filepath.Join(source.dir, "member", "snap", "etcd", "db") // the copy is locked
			got, want := buckets(t, again, "authUsers", "authRoles", "lease"), buckets(t, db, "authUsers", "authRoles", "lease")
			if fmt.Sprint(got) != fmt.Sprint(want) && strings.HasPrefix(c.name, "stopped") {
				t.Errorf("users, roles and leases: %q\nwere %q", got, want)
			}
		})
	}
}

// TestStartThatCannotAdopt checks that the server does not bootstrap a new member when etcd's data
// directory is incomplete, and that its error says what to do.
func TestStartThatCannotAdopt(t *testing.T) {
	dir := t.TempDir()
	cutOff := []byte(`{"next": [{"in": "wal", "from": "adopting/x", "to": "x"}]}`)
	for name, sub := range map[string]string{
		"say with --wal-dir where it is": "member/snap/db",
		"use the --wal-dir of that time": "member/adopting.plan",
	} {
		data := filepath.Join(dir, filepath.Base(sub))
		file := filepath.Join(data, filepath.FromSlash(sub))
		must(t, errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, cutOff, 0o600)))
		if _, err := launch(t, "keelson", serverOptions{dir: data}); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("started with %v, which does not say %q", err, name)
		}
	}
}

// TestStartOnClosedStore checks that authentication stays enabled when Keelson adopts etcd's data,
// with the same users and permissions.
func TestStartOnClosedStore(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "m")
	etcd := startEtcd(t, serverOptions{dir: dir})
	client, ctx := newClient(t, etcd.clientURL), testContext(t)
	fillAuth(t, client)
	_, err1 := client.RoleAdd(ctx, "root")
	_, err2 := client.UserGrantRole(ctx, "root", "root")
	_, err3 := client.Put(ctx, "key1", "v")
	_, err4 := client.AuthEnable(ctx)
	must(t, errors.Join(err1, err2, err3, err4, etcd.stop()))
	keelson, err := launch(t, "keelson", serverOptions{dir: dir})
	must(t, err)
	if _, err := newClient(t, keelson.clientURL).Get(ctx, "key1"); !errors.Is(err, rpctypes.ErrUserEmpty) {
		t.Errorf("a read without a user: %v", err)
	}
	joe, err := clientv3.New(
		clientv3.Config{
			Endpoints:   []string{keelson.clientURL},
			Username:    "joe",
			Password:    "other",
			DialTimeout: startLimit,
			Logger:      zap.NewNop(),
		},
	)
	must(t, err)
	defer joe.Close()
	if r, err := joe.Get(ctx, "key1"); err != nil || len(r.Kvs) != 1 {
		t.Errorf("joe reads a key with permission: %v, %v", r, err)
	}
	if _, err := joe.Put(ctx, "key1", "w"); !errors.Is(err, rpctypes.ErrPermissionDenied) {
		t.Errorf("joe writes a key that he may only read: %v", err)
	}
}

// TestKubernetesAdopted checks that Keelson adopts the data directory of a real control plane.
func TestKubernetesAdopted(t *testing.T) {
	t.Parallel()
	const memberID, clusterID = uint64(12328053997652247864), uint64(2415596799041264236)
	source := readSource(t, k8sSnapshot)
	etcds := filepath.Join(t.TempDir(), "etcds")
	untar(t, k8sRaftFiles, etcds)
	// A snapshot is the database file followed by its hash.
	database := filepath.Join(etcds, "member", "snap", "db")
	unpack(t, k8sSnapshot, database)
	info, err := os.Stat(database)
	must(t, err)
	must(t, os.Truncate(database, info.Size()-sha256.Size))
	for name, adopt := range map[string]func(t *testing.T, dir string){
		"by the start": func(*testing.T, string) {},
		"by the tool": func(t *testing.T, dir string) {
			got := mustUtl(t, "adopt", dir)
			if want := fmt.Sprintf(
				"member %x of cluster %x, term 2, revision %d, compacted %d",
				memberID, clusterID, k8sRevision, k8sCompacted,
			); !strings.Contains(got, want) {
				t.Errorf("%s does not say %s", got, want)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "k8s")
			copyTree(t, etcds, dir)
			adopt(t, dir)
			member := keepsKubernetes(t, source, dir)
			status, err := newClient(t, member.clientURL).Status(testContext(t), member.clientURL)
			must(t, err)
			if h := status.Header; h.MemberId != memberID || h.ClusterId != clusterID {
				t.Errorf("it is member %d of cluster %d", h.MemberId, h.ClusterId)
			}
			original := filepath.Join(t.TempDir(), "original")
			copyOriginal(t, dir, original)
			sameTree(t, filepath.Join(original, "member"), filepath.Join(etcds, "member"))
		})
	}
}

// TestMixedCluster restores a cluster of one Keelson member and two etcd members from a snapshot.
// Keelson then adopts each etcd member while the others keep running: one through etcdutl after a
// graceful shutdown, and the other at startup after a kill.
func TestMixedCluster(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	source := startEtcd(t, serverOptions{dir: filepath.Join(dir, "source")})
	fillForSnapshot(t, newClient(t, source.clientURL))
	path := filepath.Join(dir, "snapshot.db")
	save(t, source, path)
	source.kill()

	names := []string{"m0", "m1", "m2"}
	var peers, cluster []string
	for _, name := range names {
		peers = append(peers, freeURL(t))
		cluster = append(cluster, name+"="+peers[len(peers)-1])
	}
	opts := func(i int) serverOptions {
		return serverOptions{dir: filepath.Join(dir, names[i]), name: names[i], peerURL: peers[i]}
	}
	for i, name := range names {
		cfg := snapshot.RestoreConfig{
			SnapshotPath:        path,
			Name:                name,
			OutputDataDir:       opts(i).dir,
			PeerURLs:            []string{peers[i]},
			InitialCluster:      strings.Join(cluster, ","),
			InitialClusterToken: "mixed",
		}
		if i == 0 {
			mustUtl(t, append([]string{"snapshot", "restore", path, "--data-dir", cfg.OutputDataDir}, restoreFlags(cfg)...)...)
			continue
		}
		must(t, snapshot.NewV3(zap.NewNop()).Restore(cfg))
	}
	members := startTogether(t, []string{keelsonKind(), "etcd", "etcd"}, opts)
	write(t, members[0], 1)
	sameHashes(t, members)

	for i, end := range []func(*server) error{
		1: (*server).stop,
		2: func(s *server) error { s.kill(); return nil },
	} {
		if end == nil {
			continue
		}
		must(t, end(members[i]))
		write(t, members[0], 2*i)
		if i == 1 {
			mustUtl(t, "adopt", members[i].dir)
		}
		members[i] = startKeelson(t, opts(i))
		write(t, members[i], 2*i+1)
		sameHashes(t, members)
	}
}

// startTogether starts the members of a cluster at the same time.
func startTogether(t *testing.T, kinds []string, opts func(int) serverOptions) []*server {
	t.Helper()
	all, errs := make([]*server, len(kinds)), make([]error, len(kinds))
	var starts sync.WaitGroup
	for i, kind := range kinds {
		starts.Go(func() { all[i], errs[i] = launch(t, kind, opts(i)) })
	}
	starts.Wait()
	must(t, errors.Join(errs...))
	return all
}

// write makes a few writes that vary with the given round number.
func write(t *testing.T, s *server, round int) {
	t.Helper()
	client, ctx := newClient(t, s.clientURL), testContext(t)
	eventually(ctx, t, func() error { // the leader may just have been killed
		_, err := client.Put(ctx, "key", fmt.Sprint("round ", round))
		return err
	})
	for i := range 20 {
		if _, err := client.Put(ctx, fmt.Sprintf("key%03d", i), fmt.Sprint("round ", round)); err != nil {
			t.Fatal(err)
		}
		if _, err := client.Delete(ctx, fmt.Sprintf("key%03d", 40+round)); err != nil {
			t.Fatal(err)
		}
	}
	grant := &pb.LeaseGrantRequest{ID: int64(100 + round), TTL: 5000}
	if _, err := pb.NewLeaseClient(client.ActiveConnection()).LeaseGrant(ctx, grant); err != nil {
		t.Fatal(err)
	}
}

// sameHashes waits until all members are at the same revision, and then compares their hashes.
func sameHashes(t *testing.T, members []*server) {
	t.Helper()
	ctx := testContext(t)
	first, err := newClient(t, members[0].clientURL).Get(ctx, "key") // linearizable
	must(t, err)
	var want *pb.HashKVResponse
	for _, m := range members {
		client := newClient(t, m.clientURL)
		eventually(ctx, t, func() error {
			here, err := client.Get(ctx, "key", clientv3.WithSerializable())
			if err == nil && here.Header.Revision < first.Header.Revision {
				err = fmt.Errorf("%s is at revision %d of %d", m.dir, here.Header.Revision, first.Header.Revision)
			}
			return err
		})
		sum, err := pb.NewMaintenanceClient(
			client.ActiveConnection(),
		).HashKV(
			ctx,
			&pb.HashKVRequest{Revision: first.Header.Revision},
		)
		must(t, err)
		if want == nil {
			want = sum
		}
		if sum.Hash != want.Hash || sum.CompactRevision != want.CompactRevision ||
			sum.Header.ClusterId != want.Header.ClusterId {
			t.Errorf("%s: %v, the first member has %v", m.kind, sum, want)
		}
	}
}

// copyOriginal copies etcd's files from an adopted data directory to a new one.
func copyOriginal(t *testing.T, adopted, to string) {
	t.Helper()
	for _, part := range []string{"snap", "wal"} {
		copyTree(t, filepath.Join(adopted, "member", part, "etcd"), filepath.Join(to, "member", part))
	}
}

func copyTree(t *testing.T, from, to string) {
	t.Helper()
	must(t, os.CopyFS(to, os.DirFS(from)))
	err := filepath.WalkDir(to, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			err = os.Chmod(path, 0o700)
		}
		return err
	})
	must(t, err)
}

// sameTree compares two directories byte by byte.
func sameTree(t *testing.T, got, want string) {
	t.Helper()
	files := func(root string) (all []string) {
		err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
			if err == nil && !d.IsDir() {
				all = append(all, strings.TrimPrefix(path, root))
			}
			return err
		})
		must(t, err)
		return all
	}
	names := files(want)
	if have := files(got); !slices.Equal(have, names) {
		t.Fatalf("%s contains %q, want the same files as %s: %q", got, have, want, names)
	}
	for _, name := range names {
		a, err1 := os.ReadFile(got + name)
		b, err2 := os.ReadFile(want + name)
		if err := errors.Join(err1, err2); err != nil || !bytes.Equal(a, b) {
			t.Errorf("%s has changed: %v", got+name, err)
		}
	}
}

// untar unpacks a data directory.
func untar(t *testing.T, from, to string) {
	t.Helper()
	in, err := os.Open(from)
	must(t, err)
	defer in.Close()
	z, err := gzip.NewReader(in)
	must(t, err)
	for r := tar.NewReader(z); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return
		}
		must(t, err)
		name := filepath.Join(to, filepath.FromSlash(h.Name))
		if h.FileInfo().IsDir() {
			err = os.MkdirAll(name, 0o700)
		} else {
			err = errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), writeFrom(name, r))
		}
		must(t, err)
	}
}

func writeFrom(name string, r io.Reader) error {
	out, err := os.OpenFile(name, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, r)
	return errors.Join(err, out.Close())
}
