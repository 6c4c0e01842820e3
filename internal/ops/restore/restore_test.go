package restore

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"go.uber.org/zap"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/consensus/bootstrap"
	"keelson/internal/ops/backup"
	"keelson/internal/state/membership"
	"keelson/internal/storage/checkpoint"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/encryption"
	"keelson/internal/storage/etcddb"
	"keelson/internal/storage/revlog"
	"keelson/internal/storage/wal"
	"keelson/internal/testing/backuptest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// source is one state, in each of the forms that can be restored.
type source struct {
	repo     *backup.Repository
	point    backup.Point
	state    *backup.State
	snapshot []byte
}

// withSource runs a test in a synctest bubble.
func withSource(t *testing.T, test func(t *testing.T, s source)) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.NewMem()
		must(t, disk.MkdirAll("/backups"))
		store, err := backup.OpenStore("file:///backups", backup.Outside{FS: disk, Clock: clock.Real{}})
		must(t, err)
		s := source{repo: backup.NewRepository(store, nil)}
		c := backuptest.NewCluster(t, 7).Connect(s.repo)
		c.Write(20)
		c.Base()
		c.Write(20)
		c.Log()
		s.point = c.Point()
		s.state, err = s.repo.Open(t.Context(), s.point, disk, "state")
		must(t, err)
		defer s.state.Close()
		var file bytes.Buffer
		must(t, s.state.WriteSnapshot(t.Context(), &file))
		s.snapshot = file.Bytes()
		test(t, s)
	})
}

func newTarget(disk vfs.FS, walDir string) Target {
	return Target{
		FS: disk, Clock: clock.Real{}, Logger: zap.NewNop(), Dirs: datadir.Of("data", walDir),
		Keys: func(context.Context, datadir.Dirs) (*encryption.Keys, error) { return nil, nil },
		Plan: bootstrap.Plan{
			MemberID: 0x11, ClusterID: 0x22, Origin: base.Origin{Reason: base.ReasonBackupRestore, Parent: 7},
			Members: []membership.Member{{ID: 0x11, Name: "new", PeerURLs: []string{"http://10.0.0.1:2380"}}},
		},
	}
}

// restorers has a function for each way to build a member.
var restorers = map[string]func(context.Context, Target, source) error{
	"content": func(ctx context.Context, t Target, s source) error { return FromContent(ctx, t, &s.state.Content) },
	"backup":  func(ctx context.Context, t Target, s source) error { return FromBackup(ctx, t, s.repo, s.point) },
	"snapshot": func(ctx context.Context, t Target, s source) error {
		received, err := receive(context.WithoutCancel(ctx), memfs.NewMem(), s.snapshot)
		if err != nil {
			return err
		}
		return errors.Join(FromSnapshot(ctx, t, received), received.Close())
	},
}

func receive(ctx context.Context, disk vfs.FS, file []byte) (*Snapshot, error) {
	return Receive(ctx, disk, "upload", bytes.NewReader(file), int64(len(file)))
}

// TestMemberSurvivesPowerCut checks the member that is left if the power fails right after a restore.
func TestMemberSurvivesPowerCut(t *testing.T) {
	for name, restore := range restorers {
		for _, walDir := range []string{"", "logs/wal"} {
			t.Run(name+" "+walDir, func(t *testing.T) {
				withSource(t, func(t *testing.T, s source) {
					disk := memfs.NewMem()
					target := newTarget(disk, walDir)
					target.Start = func(revision int64) int64 { return revision + 1000 }
					must(t, restore(t.Context(), target, s))
					checkMember(t, disk.Crash(memfs.CrashLose, 1), target, s.point.Revision+1000)
				})
			})
		}
	}
}

func checkMember(t *testing.T, disk vfs.FS, target Target, start int64) {
	t.Helper()
	ck, err := checkpoint.Read(disk, path.Join(target.Dirs.Checkpoints, checkpoint.FileName(1)))
	must(t, err)
	if ck.Revision != start || ck.ScheduledCompact != start {
		t.Errorf("the member is at revision %d and compacts at %d, want %d for both",
			ck.Revision, ck.ScheduledCompact, start)
	}
	manifest, err := revlog.ParseManifest(ck.Log)
	must(t, err)
	records, err := revlog.Open(revlog.Options{FS: disk, Dir: path.Join(target.Dirs.Member, "revlog")}, manifest)
	must(t, err)
	must(t, records.Close())

	log, err := wal.Verify(disk, target.Dirs.WAL, nil)
	must(t, err)
	member, cluster, err := wal.ParseMetadata(log.Metadata)
	must(t, err)
	if member != target.Plan.MemberID || cluster != target.Plan.ClusterID || log.LastIndex != 1 {
		t.Errorf("the raft log is for member %s of cluster %s and ends at %d, want %s, %s and 1",
			member, cluster, log.LastIndex, target.Plan.MemberID, target.Plan.ClusterID)
	}
	origin, err := wal.ParseOrigin(log.Metadata)
	must(t, err)
	if want := target.Plan.Origin; origin.Reason != want.Reason || origin.Parent != want.Parent {
		t.Errorf("the origin is %+v, want the reason and the parent of %+v", origin, want)
	}
	names, err := disk.List(target.Dirs.Member)
	must(t, err)
	if slices.Contains(names, downloadDir) {
		t.Errorf("the member's directory has %q, want no temporary files", names)
	}
}

func TestRestoreFails(t *testing.T) {
	for name, restore := range restorers {
		t.Run(name, func(t *testing.T) {
			withSource(t, func(t *testing.T, s source) {
				target := newTarget(memfs.NewMem(), "")
				target.Start = func(revision int64) int64 { return revision }
				if err := restore(t.Context(), target, s); err == nil || !strings.Contains(err.Error(), "cannot start") {
					t.Errorf("starting at a revision of the data: got %v, want an error about the revision", err)
				}
				ctx, cancel := context.WithCancel(t.Context())
				cancel()
				if err := restore(ctx, newTarget(memfs.NewMem(), ""), s); !errors.Is(err, context.Canceled) {
					t.Errorf("with a canceled context: got %v, want %v", err, context.Canceled)
				}
			})
		})
	}
}

// TestStartIsAboveCompaction restores data whose last records were deletions that a compaction has removed.
func TestStartIsAboveCompaction(t *testing.T) {
	withSource(t, func(t *testing.T, s source) {
		c := s.state.Content
		c.CompactRev = s.point.Revision + 5
		disk := memfs.NewMem()
		target := newTarget(disk, "")
		target.Start = func(revision int64) int64 { return revision + 1 }
		must(t, FromContent(t.Context(), target, &c))
		checkMember(t, disk, target, c.CompactRev+1)
	})
}

func TestBackupHistoryIsDropped(t *testing.T) {
	withSource(t, func(t *testing.T, s source) {
		var records int
		target := newTarget(memfs.NewMem(), "")
		target.Progress = func(int) { records++ }
		must(t, FromBackup(t.Context(), target, s.repo, s.point))
		// The deletions of the last revision stay, and a transaction has at most three.
		if records < s.state.Keys || records > s.state.Keys+3 {
			t.Errorf("the member has %d records, want one for each of the %d keys", records, s.state.Keys)
		}
	})
}

func checkEmpty(t *testing.T, disk vfs.FS) {
	t.Helper()
	if names, err := disk.List("."); err != nil || len(names) > 0 {
		t.Errorf("the disk has %q and the error %v, want no files", names, err)
	}
}

func TestReceiveEncrypts(t *testing.T) {
	withSource(t, func(t *testing.T, s source) {
		disk := memfs.NewMem()
		received, err := receive(t.Context(), disk, s.snapshot)
		must(t, err)
		stored, err := vfs.ReadFile(disk, "upload", 1<<30)
		must(t, err)
		if key := []byte("key 0-"); !bytes.Contains(s.snapshot, key) || bytes.Contains(stored, key) {
			t.Errorf("want the text %q in the snapshot, but not in the temporary file", key)
		}
		must(t, errors.Join(received.Close(), received.Close()))
		checkEmpty(t, disk)
	})
}

// withDigest returns a snapshot with the digest of its database, as an attacker would send it.
func withDigest(file []byte) []byte {
	db := slices.Clone(file[:len(file)-etcddb.DigestBytes])
	sum := sha256.Sum256(db)
	return append(db, sum[:]...)
}

func TestReceiveRejects(t *testing.T) {
	withSource(t, func(t *testing.T, s source) {
		size := int64(len(s.snapshot))
		changed := slices.Clone(s.snapshot)
		changed[size/2] ^= 1
		canceled, cancel := context.WithCancel(t.Context())
		cancel()
		for _, test := range []struct {
			name  string
			ctx   context.Context
			file  []byte
			size  int64
			quota int64
			want  error
		}{
			{"changed", t.Context(), changed, size, 0, etcddb.ErrFormat},
			{"no digest", t.Context(), s.snapshot, size - etcddb.DigestBytes, 0, etcddb.ErrFormat},
			{"negative size", t.Context(), s.snapshot, -size, 0, etcddb.ErrFormat},
			{"no database", t.Context(), withDigest(make([]byte, size)), size, 0, etcddb.ErrFormat},
			{"cut short", t.Context(), s.snapshot[:size-1], size, 0, io.ErrUnexpectedEOF},
			{"no space", t.Context(), nil, size, size / 2, vfs.ErrNoSpace},
			{"canceled", canceled, s.snapshot, size, 0, context.Canceled},
		} {
			disk := memfs.NewMem()
			disk.SetQuota(test.quota)
			_, err := Receive(test.ctx, disk, "upload", bytes.NewReader(test.file), test.size)
			if !errors.Is(err, test.want) {
				t.Errorf("%s: got %v, want %v", test.name, err, test.want)
			}
			checkEmpty(t, disk)
		}

		s.state.Content.StorageVersion = "9.0.0"
		var newer bytes.Buffer
		must(t, s.state.WriteSnapshot(t.Context(), &newer))
		_, err := receive(t.Context(), memfs.NewMem(), newer.Bytes())
		if err == nil || !strings.Contains(err.Error(), "9.0") {
			t.Errorf("a snapshot from a newer release: got %v, want an error about its version", err)
		}
	})
}

// TestHostileSnapshots damages the start of each page and corrects the digest. The result may be an error or a member,
// but never a panic, and a rejected file must be gone.
func TestHostileSnapshots(t *testing.T) {
	withSource(t, func(t *testing.T, s source) {
		const pageBytes = 4096
		rng := rand.New(rand.NewPCG(1, 1))
		rejected := 0
		for range 200 {
			file := slices.Clone(s.snapshot)
			file[rng.IntN(len(file)/pageBytes)*pageBytes+rng.IntN(128)] = byte(rng.Uint32())
			disk := memfs.NewMem()
			received, err := receive(t.Context(), disk, withDigest(file))
			if err == nil {
				target := newTarget(memfs.NewMem(), "")
				target.Converted = func() error { return errors.New("the raft log is not needed") }
				_ = FromSnapshot(t.Context(), target, received)
				must(t, received.Close())
			} else {
				rejected++
			}
			checkEmpty(t, disk)
		}
		if rejected == 0 {
			t.Error("no damaged snapshot was rejected, want some")
		}
	})
}
