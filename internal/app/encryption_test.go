package app

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/ops/reencrypt"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
	"keelson/internal/testing/adopttest"
)

// marker is a string that appears in every key, value, user, role and lease-bound key in these tests.
const marker = "MARKED-SECRET"

// leaks records every file that the marker is written to, including temporary files.
type leaks struct {
	mu    sync.Mutex
	names map[string]int
}

func (l *leaks) watch(disk *memfs.Mem) {
	disk.OnWrite(func(name string, b []byte) {
		if bytes.Contains(b, []byte(marker)) {
			l.mu.Lock()
			defer l.mu.Unlock()
			if l.names == nil {
				l.names = map[string]int{}
			}
			l.names[name]++
		}
	})
}

func (l *leaks) check(t *testing.T, when string) {
	t.Helper()
	l.mu.Lock()
	defer l.mu.Unlock()
	for name, n := range l.names {
		t.Errorf("%s: %d writes of plaintext to %s", when, n, name)
	}
}

// pass advances time in a synctest bubble.
func pass(d time.Duration) { <-time.After(d) }

func withKey(source string) func(*config.Config) {
	return func(c *config.Config) { c.Encryption.Key, c.Auth.BcryptCost = source, 4 }
}

// useEverything sends every kind of request that stores data, with the marker in every field that can hold it.
func useEverything(t *testing.T, m *Member, life int) {
	t.Helper()
	do := func(kind wire.Kind, msg proto.Message) {
		t.Helper()
		_, err := request{kind, msg}.send(t.Context(), t, m)
		must(t, err)
	}
	lease := int64(100 + life)
	do(wire.KindLeaseGrant, &pb.LeaseGrantRequest{ID: lease, TTL: 1000})
	for i := range 120 {
		put := &pb.PutRequest{
			Key:   fmt.Appendf(nil, "%s/%03d", marker, i%70),
			Value: fmt.Appendf(nil, "%s %d %d", marker, life, i),
		}
		if i%9 == 0 {
			put.Lease = lease
		}
		do(wire.KindPut, put)
		if i%40 == 5 {
			put.Value = bytes.Repeat([]byte(marker), 20_000)
			do(wire.KindTxn, &pb.TxnRequest{Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestPut{RequestPut: put}}}})
		}
	}
	do(wire.KindDeleteRange, &pb.DeleteRangeRequest{Key: []byte(marker + "/01"), RangeEnd: []byte(marker + "/02")})
	name := fmt.Sprint(marker, life)
	for _, r := range []request{
		{wire.KindAuthRoleAdd, &pb.AuthRoleAddRequest{Name: name}},
		{
			wire.KindAuthRoleGrantPermission,
			&pb.AuthRoleGrantPermissionRequest{
				Name: name,
				Perm: &authpb.Permission{Key: []byte(marker), RangeEnd: []byte(marker + "z")},
			},
		},
		{wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: name, Password: marker}},
	} {
		_, _, err := m.Server.Users.AuthRequest(t.Context(), r.kind, r.msg)
		must(t, err)
	}
	do(wire.KindCompaction, &pb.CompactionRequest{Revision: m.Server.Header().Revision - 30, Physical: true})
	_, err := m.Server.Maintenance.Defragment(t.Context(), &pb.DefragmentRequest{})
	must(t, err)
	discard := func(*pb.SnapshotResponse) error { return nil }
	must(t, m.Server.Maintenance.Snapshot(t.Context(), &pb.SnapshotRequest{}, discard))
}

// TestNothingIsPlaintext checks that no key, value, user name or role name is ever written to a file in
// plaintext, whatever the member does and however it exits.
func TestNothingIsPlaintext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, found := memfs.NewMem(), leaks{}
		for life := range 6 {
			found.watch(disk)
			m := startSized(t, disk, smallSizes, withKey("env:A"))
			useEverything(t, m, life)
			if life%2 == 0 {
				_, err := m.Conversion.RotateKeys(t.Context(), &keelsonv1.RotateKeysRequest{})
				must(t, err)
				pass(time.Minute)
			}
			want := everything(t, m.Server.Machine())
			if life%3 == 2 {
				stopMember(t, m)
			} else {
				old := disk
				disk = disk.Crash([]memfs.CrashMode{memfs.CrashRandom, memfs.CrashKill}[life%2], uint64(life))
				_ = m.Stop() // its disk has no power
				old.OnWrite(nil)
			}
			found.check(t, fmt.Sprint("life ", life))
			found.watch(disk)
			m = startSized(t, disk, smallSizes, withKey("env:A"))
			if got := everything(t, m.Server.Machine()); got != want {
				t.Fatalf("start %d: the state differs from the expected state:\n%s", life, diff(got, want))
			}
			stopMember(t, m)
		}
		found.check(t, "at the end")
	})
}

// convertingMember starts a member that rewrites its files, and returns its log output.
func convertingMember(t *testing.T, disk *memfs.Mem, source string) (*Member, *observer.ObservedLogs) {
	t.Helper()
	core, lines := observer.New(zap.InfoLevel)
	m, err := openLogged(disk, smallSizes, zap.New(core), withKey(source))
	must(t, err)
	must(t, awaitReady(m))
	return m, lines
}

// awaitConverted waits until the member has rewritten all files and logged that. A member that finds nothing
// to rewrite at startup logs nothing.
func awaitConverted(t *testing.T, m *Member, disk *memfs.Mem, lines *observer.ObservedLogs, to string) {
	t.Helper()
	begun := func() bool { return lines.FilterMessage("rewriting files with outdated encryption").Len() > 0 }
	done := func() bool { return lines.FilterMessage("everything in "+dataDir+" is "+to+" now").Len() > 0 }
	pass(time.Second)
	for wait := 0; begun() && !done(); wait++ {
		if wait > 600 {
			s, err := reencrypt.Look(disk, datadir.Of(dataDir, ""))
			t.Errorf("the data is still not %s after %d s: status %v, error %v; files:\n%s",
				to, wait, s, err, listing(t, disk, dataDir))
			return
		}
		pass(time.Second)
	}
	isConverted(t, m, disk, to)
}

func isConverted(t *testing.T, m *Member, disk *memfs.Mem, to string) {
	t.Helper()
	status, err := m.Conversion.EncryptionStatus(t.Context(), &keelsonv1.EncryptionStatusRequest{})
	must(t, err)
	want := keelsonv1.EncryptionStatusResponse_ENCRYPTED
	if to == "plaintext" {
		want = keelsonv1.EncryptionStatusResponse_OFF
	}
	if status.State != want || status.OutdatedBytes != 0 {
		t.Errorf("after conversion to %s: status = %v, want state %v and no outdated bytes", to, status, want)
	}
	if to == "plaintext" {
		return
	}
	noPlaintext(t, disk, marker)
}

// noPlaintext searches all files for plaintext, except for the files that an adoption keeps.
func noPlaintext(t *testing.T, disk *memfs.Mem, text string) {
	t.Helper()
	disk = disk.CrashClone(memfs.CrashKeep, 0) // the member may change it
	for name, content := range adopttest.Files(t, disk, dataDir) {
		if strings.Contains(content, text) && path.Base(path.Dir(name)) != "etcd" {
			t.Errorf("found plaintext %q in %s", text, name)
		}
	}
}

// TestConversion encrypts a member that has data, changes its keys, and decrypts it again, both while it serves
// requests and while it is idle. The data must stay the same throughout. A power cut at any step must lose
// nothing, and the next startup must complete the conversion.
func TestConversion(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for _, idle := range []bool{true, false} {
		t.Run(fmt.Sprint("idle ", idle), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { convertBoth(t, idle) })
		})
	}
}

func convertBoth(t *testing.T, idle bool) {
	disk := memfs.NewMem()
	m := startSized(t, disk, smallSizes, withKey(""))
	useEverything(t, m, 0)
	stopMember(t, m)
	for _, step := range []struct {
		source, to string
		rotate     bool
	}{{"env:A", "encrypted", false}, {"env:B,env:A", "encrypted", true}, {"plain,env:B", "plaintext", false}} {
		c := &cutter{disk: disk, stride: 17, seed: 7, adjust: withKey(step.source)}
		disk.OnOp(c.cut)
		m, lines := convertingMember(t, disk, step.source)
		states := []string{everything(t, m.Server.Machine())}
		if step.rotate {
			_, err := m.Conversion.RotateKeys(t.Context(), &keelsonv1.RotateKeysRequest{})
			must(t, err)
		}
		for i := range 60 {
			if idle {
				break
			}
			c.issued.Add(1)
			put(t, m, fmt.Sprintf("%s/%03d", marker, i), fmt.Sprint(marker, step.to, i))
			states = append(states, everything(t, m.Server.Machine()))
			c.acked.Add(1)
			pass(100 * time.Millisecond)
		}
		awaitConverted(t, m, disk, lines, step.to)
		if got := everything(t, m.Server.Machine()); got != states[len(states)-1] {
			t.Errorf("conversion to %s changed the state:\n%s", step.to, diff(got, states[len(states)-1]))
		}
		disk.OnOp(nil)
		stopMember(t, m)
		for _, f := range c.found {
			checkFound(t, c.seed, f, states)
			m, lines := convertingMember(t, f.disk, step.source)
			awaitConverted(t, m, f.disk, lines, step.to)
			stopMember(t, m)
		}
		t.Logf("%s: %d power cuts", step.source, len(c.found))
	}
	m = startSized(t, disk, smallSizes, withKey("")) // the key is no longer needed
	useEverything(t, m, 1)
	stopMember(t, m)
}

// TestStartErrors checks that each reason why encrypted files are unreadable has its own error that says what
// to do, and that the failed startup changes no file.
func TestStartErrors(t *testing.T) {
	stopped := func(writes int) *memfs.Mem {
		disk := memfs.NewMem()
		for life := range 2 { // each stop leaves a checkpoint
			m := startSized(t, disk, smallSizes, withKey("env:A"))
			for i := range writes {
				put(t, m, fmt.Sprintf("k%d-%03d", life, i), strings.Repeat("v", 100))
			}
			stopMember(t, m)
		}
		return disk
	}
	own, other := stopped(200), stopped(200)
	newest := func(disk *memfs.Mem, dir, suffix string) string {
		names, err := disk.List(dir)
		must(t, err)
		return path.Join(
			dir,
			slices.Max(slices.DeleteFunc(names, func(n string) bool { return !strings.HasSuffix(n, suffix) })),
		)
	}
	// exchange replaces a file with a file from the other member.
	exchange := func(disk *memfs.Mem, dir, suffix string) {
		b, err := vfs.ReadFile(other, newest(other, dir, suffix), 1<<30)
		must(t, err)
		must(t, vfs.WriteFile(disk, newest(disk, dir, suffix), b))
	}
	const member = dataDir + "/member"
	for _, c := range []struct {
		name, source, want string
		do                 func(disk *memfs.Mem)
	}{
		{name: "no key", source: "", want: `under the key "A" (env); start with --encryption-key and that key`},
		{name: "only plain", source: "plain", want: `under the key "A" (env); start with --encryption-key and that key`},
		{name: "wrong key", source: "env:B", want: `under the key "A" (env): --encryption-key: env:B: that key is not there; add it`},
		{
			name:   "keyring of another member",
			source: "env:A",
			want:   "ckpt: the file was encrypted under another key",
			do:     func(disk *memfs.Mem) { exchange(disk, member, "keyring") },
		},
		{
			name:   "segment of another member",
			source: "env:A",
			want:   "seg: the file was encrypted under another key",
			do:     func(disk *memfs.Mem) { exchange(disk, member+"/revlog", ".seg") },
		},
		{
			name:   "checkpoint of another member",
			source: "env:A",
			want:   "ckpt: the file was encrypted under another key",
			do:     func(disk *memfs.Mem) { exchange(disk, member+"/snap", ".ckpt") },
		},
		{
			name:   "raft log of another member",
			source: "env:A",
			want:   "wal: the file was encrypted under another key",
			do:     func(disk *memfs.Mem) { exchange(disk, member+"/wal", ".wal") },
		},
		{
			name:   "no keyring and no checkpoint",
			source: "env:A",
			want:   "keyring is missing and no checkpoint has a copy",
			do: func(disk *memfs.Mem) {
				must(t, disk.Remove(member+"/keyring"))
				names, err := disk.List(member + "/snap")
				must(t, err)
				for _, name := range names {
					if path.Ext(name) == ".ckpt" {
						must(t, disk.Remove(member+"/snap/"+name))
					}
				}
			},
		},
		{
			name:   "bit in keyring",
			source: "env:A",
			want:   "move the keyring away",
			do:     func(disk *memfs.Mem) { must(t, disk.Corrupt(member+"/keyring", 100, 1)) },
		},
		{name: "bit in segment", source: "env:A", want: "seg is damaged at byte 0: the checksum", do: func(disk *memfs.Mem) { must(t, disk.Corrupt(newest(disk, member+"/revlog", ".seg"), 50, 1)) }},
		{name: "bit in raft log", source: "env:A", want: "wal is damaged at offset 88: checksum", do: func(disk *memfs.Mem) { must(t, disk.Corrupt(newest(disk, member+"/wal", ".wal"), 100, 1)) }},
	} {
		disk := own.CrashClone(memfs.CrashKeep, 0)
		if c.do != nil {
			c.do(disk)
		}
		before := adopttest.Files(t, disk, "")
		m, err := openMember(disk, smallSizes, withKey(c.source))
		if err == nil {
			t.Errorf("%s: the member started, want an error", c.name)
			stopMember(t, m)
			continue
		}
		says := []string{
			"start with",
			"add it after",
			"bring back",
			"bring the file back",
			"move the keyring away",
			"remove this member",
		}
		if line := failureLine(
			err,
			dataDir,
		); !strings.Contains(line, c.want) ||
			!slices.ContainsFunc(says, func(next string) bool { return strings.Contains(line, next) }) {
			t.Errorf("%s: failure message = %q, want it to contain %q and one of %q", c.name, line, c.want, says)
		}
		if !maps.Equal(before, adopttest.Files(t, disk, "")) {
			t.Errorf("%s: the failed start has changed something:\n%s", c.name, listing(t, disk, "."))
		}
	}
}

// TestRotateWhileIdle checks that after a rotation everything is written again under the new data key, even
// if nothing else happens.
func TestRotateWhileIdle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.NewMem()
		m := startSized(t, disk, Sizes{}, withKey("env:A"))
		useEverything(t, m, 0)
		pass(time.Minute)
		for range 2 {
			res, err := m.Conversion.RotateKeys(t.Context(), &keelsonv1.RotateKeysRequest{})
			must(t, err)
			pass(time.Minute)
			s, err := reencrypt.Look(disk, datadir.Of(dataDir, ""))
			must(t, err)
			if len(s) != 1 || s[res.DataKey].Files == 0 {
				t.Errorf("files by data key after the change to %d: %v\n%s", res.DataKey, s, listing(t, disk, "."))
			}
		}
		stopMember(t, m)
	})
}

// TestLostKeyring checks that a checkpoint holds a copy of the keyring soon after each keyring change, even if
// the member is idle. As a result, a member that loses its keyring does not need an outer key that has been
// replaced.
func TestLostKeyring(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.NewMem()
		keys := func(ids ...string) {
			var lines []string
			for _, id := range ids {
				lines = append(lines, keyIn(id))
			}
			must(t, vfs.WriteFile(disk, "keys", []byte(strings.Join(lines, "\n"))))
			must(t, disk.SyncDir("."))
		}
		keys("A")
		m := startSized(t, disk, Sizes{}, withKey("file:keys"))
		put(t, m, "k", "v")
		for _, ids := range [][]string{{"B", "A"}, {"C", "B"}} {
			pass(2 * time.Minute)
			keys(ids...)
			pass(3 * time.Minute)
			disk = disk.Crash(memfs.CrashLose, 0)
			_ = m.Stop() // its disk has no power
			must(t, disk.Remove(dataDir+"/member/keyring"))
			keys(ids[0])
			m = startSized(t, disk, Sizes{}, withKey("file:keys"))
			if len(get(t, m, "k").Kvs) != 1 {
				t.Errorf("keys %s: a key is missing", ids)
			}
		}
		stopMember(t, m)
	})
}

// TestLeftOverPlaintext checks that encryption also removes plaintext files left behind by a crash or by
// damage.
func TestLeftOverPlaintext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.NewMem()
		for life := range 2 { // each stop leaves a checkpoint
			m := startSized(t, disk, Sizes{}, withKey(""))
			useEverything(t, m, life)
			put(t, m, marker, "last")
			stopMember(t, m)
		}
		const member = dataDir + "/member/"
		names := checkpoints(t, disk)
		must(t, disk.Corrupt(member+"snap/"+names[len(names)-1], 100, 1))
		must(t, disk.MkdirAll(member+"revlog-00000000000000ff"))
		for _, name := range []string{
			"snap/keys.index.tmp", "snap/next.ckpt.tmp", "wal/0.tmp", "wal/1.tmp",
			"wal/0000000000000000-0000000000000000.wal.broken",
			"revlog/0000000000000001.idx.tmp", "revlog-00000000000000ff/received.db",
		} {
			must(t, vfs.WriteFile(disk, member+name, bytes.Repeat([]byte(marker), 1000)))
		}
		core, lines := observer.New(zap.InfoLevel)
		m, err := openLogged(disk, Sizes{}, zap.New(core), withKey("env:A"))
		must(t, err)
		must(t, awaitReady(m))
		awaitConverted(t, m, disk, lines, "encrypted")
		stopMember(t, m)
	})
}

// TestAdoptionWithKey checks that adoption converts an etcd member's files into encrypted files, except for the
// raft log, which is replaced soon afterward. A failed startup leaves no keyring behind.
func TestAdoptionWithKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := stoppedEtcd(t, "")
		before := adopttest.Files(t, disk, "")
		cfg := config.Default()
		cfg.DataDir, cfg.Encryption.Key = dataDir, "env:A"
		rc := recoverer{cfg: &cfg, fs: disk, clock: clock.Real{}, logger: zap.NewNop(), getenv: keyIn,
			lockDB: func(string, time.Duration) (io.Closer, error) { return nil, etcddb.ErrBusy }}
		if _, err := rc.run(t.Context()); err == nil || !maps.Equal(before, adopttest.Files(t, disk, "")) {
			t.Errorf("with etcd still running: got %v, want an error and unchanged files\n%s", err, listing(t, disk, "."))
		}
		disk.SetQuota(disk.UsedBytes() + 64<<10)
		if _, err := openMember(
			disk,
			smallSizes,
			withKey("env:B"),
		); err == nil ||
			!maps.Equal(before, adopttest.Files(t, disk, "")) {
			t.Errorf("start on a full disk: got error %v, want a failure that changes no file; files:\n%s",
				err, listing(t, disk, "."))
		}
		disk.SetQuota(0)

		var written sync.Map
		disk.OnWrite(func(name string, b []byte) {
			if bytes.Contains(b, []byte("key1")) {
				written.Store(name, true)
			}
		})
		m, lines := convertingMember(t, disk, "env:A")
		awaitConverted(t, m, disk, lines, "encrypted")
		for _, text := range []string{"key1", "data"} { // text from the database and from the raft log
			noPlaintext(t, disk, text)
		}
		written.Range(func(name, _ any) bool { t.Errorf("plaintext was written to %s", name); return true })
		if len(get(t, m, "key7").Kvs) != 1 {
			t.Error("a key is missing")
		}
		stopMember(t, m)
	})
}

// TestConversionOfAFullDisk checks that a member whose disk is full can be encrypted and decrypted. It
// serves, and completes the conversion when there is free space.
func TestConversionOfAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sizes := Sizes{
			WALSegmentBytes:    32 << 10,
			RevlogSegmentBytes: 32 << 10,
			RevlogTailBytes:    1 << 10,
			CheckpointBytes:    8 << 10,
		}
		disk := memfs.NewMem()
		m := startSized(t, disk, sizes, withKey(""))
		for _, source := range []string{"env:A", "plain,env:A"} {
			disk.SetQuota(disk.UsedBytes() + 200<<10)
			var err error
			for i := 0; err == nil; i++ {
				_, err = request{
					wire.KindPut,
					&pb.PutRequest{Key: fmt.Appendf(nil, "%s%04d", source, i), Value: bytes.Repeat([]byte(marker), 60)},
				}.send(
					t.Context(),
					t,
					m,
				)
				synctest.Wait() // with segments this small, the puts would outrun the creation of spares
			}
			if !errors.Is(err, errs.ErrNoSpace) {
				t.Fatal(err)
			}
			want := everything(t, m.Server.Machine())
			used := disk.UsedBytes() // the power cut may drop spares, but the disk does not shrink
			disk = disk.Crash(memfs.CrashRandom, 1)
			_ = m.Stop()                                        // its disk has no power
			disk.SetQuota(max(used, disk.UsedBytes()) + 16<<10) // no space for a segment
			core, lines := observer.New(zap.InfoLevel)
			m, err = openLogged(disk, sizes, zap.New(core), withKey(source))
			must(t, err)
			must(t, awaitReady(m))
			pass(time.Minute)
			if got := everything(t, m.Server.Machine()); got != want {
				t.Errorf("%s: the state differs from the expected state:\n%s", source, diff(got, want))
			}
			_, err = request{wire.KindDeleteRange, &pb.DeleteRangeRequest{Key: []byte(source + "0000")}}.send(t.Context(), t, m)
			must(t, err)
			if err := failureOf(m); err != nil {
				t.Fatal(err)
			}
			disk.SetQuota(0)
			awaitConverted(t, m, disk, lines, map[bool]string{true: "encrypted", false: "plaintext"}[source == "env:A"])
		}
		stopMember(t, m)
	})
}
