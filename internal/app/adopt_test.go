package app

import (
	"errors"
	"io"
	"io/fs"
	"maps"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/clock"
	"keelson/internal/base/errs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/storage/datadir"
	"keelson/internal/storage/etcddb"
	"keelson/internal/testing/adopttest"
	"keelson/internal/testing/fakeclock"
)

// stoppedEtcd returns a disk with the data directory of an etcd member.
func stoppedEtcd(t testing.TB, walDir string) *memfs.Mem {
	t.Helper()
	disk := memfs.NewMem()
	e := adopttest.Etcd{Terms: []uint64{1, 1, 2}, Commit: 3, Applied: 3, Term: 2, Records: 20}
	e.Write(t, disk, datadir.Of(dataDir, walDir))
	return disk.Crash(memfs.CrashKeep, 0)
}

// TestStartOnEtcd checks that an etcd member continues as Keelson with all its data, and that a restart finds
// nothing to adopt.
func TestStartOnEtcd(t *testing.T) {
	disk := stoppedEtcd(t, "")
	before := adopttest.Files(t, disk, dataDir+"/member/wal")
	m := startMember(t, disk)
	if m.ID() != adopttest.OwnID || m.Server.Machine().KV.Revision() != 21 || len(m.Server.Machine().Leases.All()) != 1 {
		t.Errorf("got member %s, want the adopted member at revision 21 with 1 lease; state:\n%s",
			m.ID(), everything(t, m.Server.Machine()))
	}
	// The quota of the etcd member was exceeded. The operator must disarm the alarm.
	_, err := request{
		wire.KindAlarm,
		&pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: adopttest.OwnID, Alarm: pb.AlarmType_NOSPACE},
	}.send(
		t.Context(),
		t,
		m,
	)
	must(t, err)
	if rev := put(t, m, "k", "v"); rev != 22 {
		t.Errorf("the first write got revision %d", rev)
	}
	stopMember(t, m)
	if !maps.Equal(before, adopttest.Files(t, disk, dataDir+"/member/wal/etcd")) {
		t.Error("the original has changed")
	}
	m = startMember(t, disk)
	if res := get(t, m, "k"); len(res.Kvs) != 1 || len(get(t, m, "key7").Kvs) != 1 {
		t.Errorf("after another start: get(k) = %v, want both k and key7 to exist", res)
	}
	stopMember(t, m)
}

// TestPowerCutsWhileAdopting cuts the power at each step of the first startup on etcd's files. The
// next startup must recover the same member with the same state.
func TestPowerCutsWhileAdopting(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for _, walDir := range []string{"", "fast/wal"} {
		withLog := func(c *config.Config) { c.WALDir = walDir }
		disk := stoppedEtcd(t, walDir)
		c := &cutter{disk: disk, stride: 1, seed: 3}
		disk.OnOp(c.cut)
		m := startSized(t, disk, smallSizes, withLog)
		want := everything(t, m.Server.Machine())
		disk.OnOp(nil)
		stopMember(t, m)
		for _, f := range c.found {
			m, err := openMember(f.disk, smallSizes, withLog)
			if err != nil {
				t.Fatalf("power cut at step %d (%s): %v", f.step, f.call, err)
			}
			if err := awaitReady(m); err != nil {
				t.Fatalf("power cut at step %d (%s): %v", f.step, f.call, err)
			}
			if got := everything(t, m.Server.Machine()); m.ID() != adopttest.OwnID || got != want {
				t.Fatalf("power cut at step %d (%s): member %s\n%s", f.step, f.call, m.ID(), diff(got, want))
			}
			if datadir.Of(dataDir, walDir).Fenced(f.disk) {
				t.Fatalf("power cut at step %d (%s): the fence is left after the next startup", f.step, f.call)
			}
			stopMember(t, m)
		}
		t.Logf("raft log in %q: %d power cuts", walDir, len(c.found))
	}
}

// TestStartBesideEtcd checks that starting on the files of a running etcd changes nothing, and that the error
// says what to do.
func TestStartBesideEtcd(t *testing.T) {
	disk := stoppedEtcd(t, "")
	before := adopttest.Files(t, disk, "")
	cfg := config.Default()
	cfg.DataDir = dataDir
	rc := recoverer{cfg: &cfg, fs: disk, clock: clock.Real{}, logger: zap.NewNop(),
		lockDB: func(string, time.Duration) (io.Closer, error) { return nil, etcddb.ErrBusy }}
	_, err := rc.run(t.Context())
	if err == nil || !strings.Contains(err.Error(), "is as it was") || !strings.Contains(err.Error(), "stop it first") {
		t.Error(err)
	}
	if !maps.Equal(before, adopttest.Files(t, disk, "")) {
		t.Error("something has changed")
	}
}

// TestStartOnEtcdWithUsers checks that authentication stays enabled.
func TestStartOnEtcdWithUsers(t *testing.T) {
	disk := memfs.NewMem()
	e := adopttest.Etcd{Terms: []uint64{1}, Commit: 1, Applied: 1, Term: 1, Records: 2, AuthOn: true}
	e.Write(t, disk, datadir.Of(dataDir, ""))
	m := startSized(t, disk, Sizes{}, nil)
	if !m.Server.Machine().Auth.View().Enabled() {
		t.Error("authentication is off")
	}
	get := request{wire.KindRange, &pb.RangeRequest{Key: []byte("key0")}}
	if _, err := get.send(t.Context(), t, m); !errors.Is(err, errs.ErrUserEmpty) {
		t.Errorf("unauthenticated read: got error %v, want ErrUserEmpty", err)
	}
	stopMember(t, m)
}

// TestLongAdoption checks that a slow startup is reported to the log and to the init daemon.
func TestLongAdoption(t *testing.T) {
	now := fakeclock.New(time.Unix(1, 0))
	core, lines := observer.New(zap.InfoLevel)
	asked := 0
	rc := recoverer{clock: now, logger: zap.New(core), notify: func(state string) error {
		if state == extendTimeout {
			asked++
		}
		return nil
	}}
	add, end := rc.adoptionStep("adopting", 10<<20)
	add(4 << 20)
	now.Advance(adoptionReport)
	add(1)
	if asked != 1 || lines.Len() != 0 {
		t.Errorf("got %d timeout extensions and log lines %v, want 1 and no lines", asked, lines.All())
	}
	add(2 << 20)
	if asked != 2 || lines.Len() != 1 || lines.All()[0].ContextMap()["done"] != "6.3 MB" {
		t.Errorf("got %d timeout extensions and log lines %v, want 2 and one line with 6.3 MB done", asked, lines.All())
	}
	end()
	if asked != 3 {
		t.Errorf("got %d timeout extensions at the end, want 3", asked)
	}
}

// TestKillWhileAdopting kills the first startup before each sync of the member's directory, and then cuts the
// power during the second startup.
func TestKillWhileAdopting(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	// start returns the member's state, and the disk images that a crash before each of these syncs would leave.
	start := func(disk *memfs.Mem, mode memfs.CrashMode) (state string, crashed []*memfs.Mem) {
		disk.OnOp(func(_ int, op memfs.Op, name string) {
			if op == memfs.OpSyncDir && name == dataDir+"/member" {
				crashed = append(crashed, disk.CrashClone(mode, 0))
			}
		})
		m := startSized(t, disk, smallSizes, nil)
		state = everything(t, m.Server.Machine())
		stopMember(t, m)
		return state, crashed
	}
	want, kills := start(stoppedEtcd(t, ""), memfs.CrashKill)
	for i, killed := range kills {
		_, cuts := start(killed, memfs.CrashLose)
		for j, cut := range cuts {
			if got, _ := start(cut, memfs.CrashLose); got != want {
				t.Fatalf("the state differs after kill %d and power cut %d:\n%s", i, j, diff(got, want))
			}
		}
	}
}

// TestStartOnUnfinished checks that a member refuses to start on etcdutl's unfinished work or on the wrong
// raft log.
func TestStartOnUnfinished(t *testing.T) {
	d := datadir.Of(dataDir, "")
	for left, want := range map[string]string{
		d.AdoptingMark(): "the conversion into",
		d.WithSuffix(datadir.RestoringSuffix).Member: "the restore into",
		d.CopyMark(): "start without --wal-dir",
	} {
		disk := memfs.NewMem()
		must(t, disk.MkdirAll(left))
		m, err := openMember(disk, smallSizes, func(c *config.Config) { c.WALDir = "w" })
		if err == nil {
			stopMember(t, m)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("start with %s: got error %v, want %q", left, err, want)
		}
	}
}

// TestUnreadableParent starts a member that has no permission to open the parent of its directories.
func TestUnreadableParent(t *testing.T) {
	disk := memfs.NewFaulty(memfs.NewMem())
	disk.Inject(memfs.Rule{Op: memfs.OpSyncDir, Name: "closed", Err: fs.ErrPermission})
	m, err := openMember(disk, smallSizes, func(c *config.Config) { c.DataDir, c.WALDir = "closed/d", "closed/w" })
	must(t, err)
	stopMember(t, m)
}
