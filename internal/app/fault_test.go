package app

import (
	"context"
	"errors"
	"fmt"
	"path"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/errs"
	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
)

var errBroken = errors.New("the drive is broken")

// TestRaftLogFails checks that a failed write or sync of the raft log stops the member. No request is
// acknowledged after the failure, and requests that were acknowledged before it survive a restart.
func TestRaftLogFails(t *testing.T) {
	for _, op := range []memfs.Op{memfs.OpSync, memfs.OpWrite} {
		t.Run(op.String(), func(t *testing.T) {
			disk := memfs.NewMem()
			faulty := memfs.NewFaulty(disk)
			m := startSized(t, faulty, Sizes{}, nil)
			for i := range 20 {
				put(t, m, fmt.Sprint("k", i), "v")
			}
			faulty.Inject(memfs.Rule{Op: op, Name: "*.wal", Err: errBroken})
			q := request{wire.KindPut, &pb.PutRequest{Key: []byte("lost"), Value: []byte("v")}}
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			defer cancel()
			responses := make(chan error, 1)
			go func() {
				_, err := q.send(ctx, t, m)
				responses <- err
			}()
			select {
			case err := <-m.Server.Failure():
				if !errors.Is(err, errBroken) {
					t.Fatalf("Failure() reported %v, want %v", err, errBroken)
				}
			case <-time.After(patience):
				t.Fatal("the failure is not reported")
			}
			_ = m.Stop() // returns the error of the log
			if err := <-responses; err == nil {
				t.Fatal("a put was acknowledged that is not on disk")
			}
			if _, err := q.send(ctx, t, m); err == nil {
				t.Fatal("a put was acknowledged after the failure")
			}

			m = startSized(t, disk.CrashClone(memfs.CrashLose, 0), Sizes{}, nil)
			for i := range 20 {
				if len(get(t, m, fmt.Sprint("k", i)).Kvs) != 1 {
					t.Fatalf("key k%d is missing", i)
				}
			}
			if len(get(t, m, "lost").Kvs) != 0 {
				t.Fatal("what never got to the disk is there")
			}
			stopMember(t, m)
		})
	}
}

// TestNothingIsStoredAfterAFailure checks that shutdown takes no checkpoint if the state machine has stopped in the
// middle of an entry. The applied index of such a checkpoint would not match the state.
func TestNothingIsStoredAfterAFailure(t *testing.T) {
	disk := memfs.NewMem()
	m := startMember(t, disk)
	put(t, m, "k", "v")
	m.Server.Failed(errBroken)
	<-m.Server.Failure() // app receives this error and stops the member
	before := checkpoints(t, disk)
	_ = m.Stop()
	if after := checkpoints(t, disk); !slices.Equal(before, after) {
		t.Fatalf("a checkpoint was taken after the failure: %v", after)
	}
}

func checkpoints(t testing.TB, fs vfs.FS) (names []string) {
	t.Helper()
	all, err := fs.List(path.Join(dataDir, "member/snap"))
	must(t, err)
	for _, n := range all {
		if strings.HasSuffix(n, ".ckpt") {
			names = append(names, n)
		}
	}
	slices.Sort(names)
	return names
}

// TestBrokenCheckpoint checks that if the newest checkpoint is damaged, the member recovers the same state from the
// previous checkpoint and the raft log.
func TestBrokenCheckpoint(t *testing.T) {
	disk := memfs.NewMem()
	adjust := func(c *config.Config) { c.Raft.SnapshotCount = 20 }
	for life := range 2 { // each stop leaves a checkpoint
		m := startSized(t, disk, smallSizes, adjust)
		for i := range 100 {
			put(t, m, fmt.Sprintf("k%02d", i%50), fmt.Sprint(100*life+i))
		}
		stopMember(t, m)
	}
	names := checkpoints(t, disk)
	if len(names) < 2 {
		t.Fatalf("checkpoints %v, want two at least", names)
	}
	startsWithoutNewest(t, disk, adjust)

	// Without a valid checkpoint the member refuses to start.
	for _, n := range names {
		must(t, disk.Corrupt(path.Join(dataDir, "member/snap", n), 9, 0xff))
	}
	if m, err := openMember(disk, smallSizes, adjust); err == nil {
		_ = m.Stop()
		t.Fatal("started without a valid checkpoint")
	} else if !strings.Contains(err.Error(), names[len(names)-1]) {
		t.Fatalf("the error names no file: %v", err)
	}
}

// startsWithoutNewest damages the newest checkpoint in many ways. The member must start with the
// same state each time.
func startsWithoutNewest(t *testing.T, disk *memfs.Mem, adjust func(*config.Config)) {
	t.Helper()
	m := startSized(t, disk.CrashClone(memfs.CrashKeep, 0), smallSizes, adjust)
	want := everything(t, m.Server.Machine())
	stopMember(t, m)
	names := checkpoints(t, disk)
	newest := path.Join(dataDir, "member/snap", names[len(names)-1])
	info, err := disk.Stat(newest)
	must(t, err)
	for off := int64(0); off < info.Size; off += 1 + info.Size/40 {
		broken := disk.CrashClone(memfs.CrashKeep, 0)
		must(t, broken.Corrupt(newest, off, 0x40))
		m := startSized(t, broken, smallSizes, adjust)
		if got := everything(t, m.Server.Machine()); got != want {
			t.Fatalf("the state changed after byte %d was flipped:\n%s", off, diff(got, want))
		}
		put(t, m, "continues", "v")
		stopMember(t, m)
	}
}

// TestBrokenCheckpointAfterRewrite checks that as long as the older of two checkpoints is kept, the member
// also keeps the segments that were rewritten after that checkpoint and the raft log that follows it.
func TestBrokenCheckpointAfterRewrite(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for _, source := range []string{"", "env:A"} {
		t.Run("key "+source, func(t *testing.T) { breakAfterRewrite(t, source) })
	}
}

func breakAfterRewrite(t *testing.T, source string) {
	disk := memfs.NewMem()
	adjust := func(c *config.Config) { c.Raft.SnapshotCount, c.Encryption.Key = 1<<20, source }
	sizes := smallSizes
	sizes.CheckpointBytes, sizes.IndexBytes, sizes.IndexRecords = 1<<30, 1<<30, 1<<30 // no other checkpoints
	write := func(m *Member, life int) (revision int64) {                             // several segments of each log
		for i := range 400 {
			revision = put(t, m, fmt.Sprintf("k%02d", i%50), fmt.Sprintf("%0150d", 400*life+i))
		}
		return revision
	}
	for life := range 2 { // each stop leaves a checkpoint
		m := startSized(t, disk, sizes, adjust)
		write(m, life)
		stopMember(t, m)
	}
	before := checkpoints(t, disk)
	m := startSized(t, disk, sizes, adjust)
	_, err := request{
		wire.KindCompaction,
		&pb.CompactionRequest{Revision: write(m, 2), Physical: true},
	}.send(
		t.Context(),
		t,
		m,
	)
	must(t, err)
	// A rewrite ends with a checkpoint. The old files are deleted together with the oldest checkpoint.
	late := time.After(patience)
	for slices.Contains(checkpoints(t, disk), before[len(before)-2]) {
		select {
		case <-late:
			t.Fatal("nothing was rewritten")
		default:
			runtime.Gosched()
		}
	}
	stopMember(t, m)
	if after := checkpoints(t, disk); len(after) != 2 || after[0] != before[len(before)-1] {
		t.Fatalf("checkpoints = %v, want two, starting with the last of %v", after, before)
	}
	startsWithoutNewest(t, disk, adjust)
}

// TestRaftLogGone checks that a checkpoint or a revision log without a raft log is rejected.
func TestRaftLogGone(t *testing.T) {
	for _, gone := range [][]string{{"wal"}, {"wal", "snap"}} {
		disk := memfs.NewMem()
		m := startMember(t, disk)
		put(t, m, "k", "v")
		stopMember(t, m)
		for _, dir := range gone {
			must(t, disk.RemoveAll(path.Join(dataDir, "member", dir)))
		}
		if _, err := openMember(disk, Sizes{}, nil); err == nil || !strings.Contains(err.Error(), "no raft log") {
			t.Fatalf("opening the member without %v: got error %v, want \"no raft log\"", gone, err)
		}
	}
}

// TestSmallDisk checks that a member with the default sizes serves on a 70 MB disk without filling it.
func TestSmallDisk(t *testing.T) {
	const size = 70_000_000
	disk := memfs.NewMem()
	disk.SetQuota(size)
	for range 2 {
		m := startMember(t, disk)
		for i := range 100 {
			put(t, m, fmt.Sprint("k", i), "v")
		}
		if used := disk.UsedBytes(); used > size/4 {
			t.Errorf("UsedBytes() = %d, want at most %d", used, size/4)
		}
		stopMember(t, m)
	}
}

// TestSecondProcess checks that a member refuses to start on a data directory that is in use, and that the
// directory remains usable.
func TestSecondProcess(t *testing.T) {
	disk := memfs.NewMem()
	m := startMember(t, disk)
	if _, err := openMember(disk, Sizes{}, nil); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Fatal(err)
	}
	put(t, m, "k", "v")
	stopMember(t, m)
	stopMember(t, startMember(t, disk))
}

// TestFullDisk checks that on a full disk writes are rejected with a clear error. Reads, deletes,
// compactions and defragmentation continue, and the member does not stop. Writes are accepted again when
// there is free space. No acknowledged write is lost.
func TestFullDisk(t *testing.T) {
	for _, source := range []string{"", "env:A"} {
		t.Run("key "+source, func(t *testing.T) { fillDisk(t, source) })
	}
}

func fillDisk(t *testing.T, source string) {
	sizes := Sizes{
		WALSegmentBytes:    32 << 10,
		RevlogSegmentBytes: 32 << 10,
		RevlogTailBytes:    1 << 10,
		CheckpointBytes:    8 << 10,
	}
	disk := memfs.NewMem()
	m := startSized(t, disk, sizes, withKey(source))
	disk.SetQuota(disk.UsedBytes() + 400<<10)
	q := func(i int) request {
		return request{wire.KindPut, &pb.PutRequest{Key: fmt.Appendf(nil, "k%04d", i), Value: make([]byte, 900)}}
	}
	stored := 0
	var err error
	for ; stored < 5000; stored++ {
		if _, err = q(stored).send(t.Context(), t, m); err != nil {
			break
		}
	}
	if !errors.Is(err, errs.ErrNoSpace) {
		t.Fatalf("after %d writes: got error %v, want ErrNoSpace", stored, err)
	}
	if stored < 50 {
		t.Fatalf("%d writes succeeded before the disk was full, want at least 50", stored)
	}
	if a := m.Server.Alarms(); len(a) != 0 {
		t.Fatalf("a full disk raised %v; it clears by itself", a)
	}
	for _, ok := range []request{
		{wire.KindRange, &pb.RangeRequest{Key: []byte("k0000")}},
		{wire.KindDeleteRange, &pb.DeleteRangeRequest{Key: []byte("k0000")}},
		{wire.KindDeleteRange, &pb.DeleteRangeRequest{Key: []byte("k0001"), RangeEnd: []byte("k0040")}},
		{wire.KindCompaction, &pb.CompactionRequest{Revision: int64(stored), Physical: true}},
	} {
		if _, err := ok.send(t.Context(), t, m); err != nil {
			t.Fatalf("%v on a full disk: %v", ok, err)
		}
	}
	if _, err := m.Server.Maintenance.Defragment(
		t.Context(),
		&pb.DefragmentRequest{},
	); err != nil &&
		!errors.Is(err, errs.ErrNoSpace) {
		t.Fatalf("defragmenting a full disk: %v", err)
	}
	select {
	case err := <-m.Server.Failure():
		t.Fatalf("the member stopped: %v", err)
	default:
	}
	full := everything(t, m.Server.Machine())
	crashed := disk.CrashClone(memfs.CrashLose, 0)

	disk.SetQuota(0)
	deadline, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for {
		if _, err = q(9000).send(deadline, t, m); err == nil {
			break
		}
		if !errors.Is(err, errs.ErrNoSpace) || deadline.Err() != nil {
			t.Fatalf("with free space again: %v", err)
		}
	}
	want := everything(t, m.Server.Machine())
	stopMember(t, m)
	m = startSized(t, disk, sizes, withKey(source))
	if got := everything(t, m.Server.Machine()); got != want {
		t.Fatalf("the state changed after a restart:\n%s", diff(got, want))
	}
	stopMember(t, m)

	// A restart on the full disk has all data, too.
	m = startSized(t, crashed, sizes, withKey(source))
	if got := everything(t, m.Server.Machine()); got != full {
		t.Fatalf("restarted on the full disk:\n%s", diff(got, full))
	}
	stopMember(t, m)
}

// TestLongFullDisk checks that many deletes on a disk that stays full do not stop the member. The raft log
// drops entries that are not strictly needed.
func TestLongFullDisk(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	// As with production sizes, there are many checkpoints per raft log file, so it does not matter if a checkpoint is
	// late on a busy machine.
	sizes := Sizes{
		WALSegmentBytes:    256 << 10,
		RevlogSegmentBytes: 32 << 10,
		RevlogTailBytes:    1 << 10,
		CheckpointBytes:    8 << 10,
	}
	disk := memfs.NewMem()
	m := startSized(t, disk, sizes, nil)
	disk.SetQuota(disk.UsedBytes() + 600<<10)
	var err error
	for i := 0; err == nil && i < 5000; i++ {
		put := request{wire.KindPut, &pb.PutRequest{Key: fmt.Appendf(nil, "k%04d", i), Value: make([]byte, 900)}}
		_, err = put.send(t.Context(), t, m)
	}
	if !errors.Is(err, errs.ErrNoSpace) {
		t.Fatalf("got error %v, want ErrNoSpace; member failure: %v", err, failureOf(m))
	}
	for i := range 20_000 {
		gone := request{wire.KindDeleteRange, &pb.DeleteRangeRequest{Key: fmt.Appendf(nil, "missing%d", i)}}
		if _, err := gone.send(t.Context(), t, m); err != nil {
			t.Fatalf("delete %d on a full disk: %v; member failure: %v; files:\n%s",
				i, err, failureOf(m), listing(t, disk, "."))
		}
	}
	stopMember(t, m)
}

// TestWayOutOfAFullDisk checks that on a full disk, deleting everything at once is rejected before it could
// stop the member. Smaller deletes and compactions free space.
func TestWayOutOfAFullDisk(t *testing.T) {
	sizes := Sizes{
		WALSegmentBytes:    256 << 10,
		RevlogSegmentBytes: 32 << 10,
		RevlogTailBytes:    1 << 10,
		CheckpointBytes:    8 << 10,
	}
	disk := memfs.NewMem()
	faulty := memfs.NewFaulty(disk)
	m := startSized(t, faulty, sizes, nil)
	q := func(i int) request {
		return request{wire.KindPut, &pb.PutRequest{Key: fmt.Appendf(nil, "k%05d", i), Value: make([]byte, 300)}}
	}
	stored := 0
	for ; stored < 1000; stored++ {
		_, err := q(stored).send(t.Context(), t, m)
		must(t, err)
	}
	// There is no space for a segment, even if a checkpoint releases space.
	full := faulty.Inject(memfs.Rule{Op: memfs.OpPreallocate, Name: "*.seg", Err: vfs.ErrNoSpace})
	var err error
	for ; err == nil && stored < 2000; stored++ {
		_, err = q(stored).send(t.Context(), t, m)
	}
	if !errors.Is(err, errs.ErrNoSpace) {
		t.Fatalf("after %d writes: got error %v, want ErrNoSpace", stored, err)
	}
	stored-- // The last write was rejected. Deleting its key alone would leave no new revision to compact.
	all := &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	for _, r := range []request{
		{wire.KindDeleteRange, all},
		{
			wire.KindTxn,
			&pb.TxnRequest{Failure: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: all}}}},
		},
	} {
		if _, err := r.send(t.Context(), t, m); !errors.Is(err, errs.ErrNoSpace) {
			t.Fatalf("%v on a full disk: got error %v, want ErrNoSpace; member failure: %v", r, err, failureOf(m))
		}
	}

	disk.SetQuota(disk.UsedBytes()) // from here on only released space is free
	full.Remove()
	deadline, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	insist := func(what string, r request) { // the member notices freed space only after a short delay
		t.Helper()
		var err error = errs.ErrNoSpace
		for errors.Is(err, errs.ErrNoSpace) && deadline.Err() == nil {
			_, err = r.send(deadline, t, m)
		}
		if err != nil {
			t.Fatalf("%s: %v; member failure: %v; files:\n%s", what, err, failureOf(m), listing(t, disk, "."))
		}
	}
	for from := 0; from < stored; from += 50 {
		insist("delete 50 keys", request{wire.KindDeleteRange,
			&pb.DeleteRangeRequest{Key: fmt.Appendf(nil, "k%05d", from), RangeEnd: fmt.Appendf(nil, "k%05d", from+50)}})
		insist(
			"compact",
			request{wire.KindCompaction, &pb.CompactionRequest{Revision: m.Server.Header().Revision, Physical: true}},
		)
		if _, err := m.Server.Maintenance.Defragment(
			t.Context(),
			&pb.DefragmentRequest{},
		); err != nil &&
			!errors.Is(err, errs.ErrNoSpace) {
			t.Fatal(err)
		}
	}
	insist("a write when there is free space again", q(0))
	stopMember(t, m)
}

// listing returns the files below dir with their sizes.
func listing(t *testing.T, fs vfs.FS, dir string) string {
	names, err := fs.List(dir)
	if err != nil {
		t.Error(err)
	}
	var all strings.Builder
	for _, name := range names {
		file := path.Join(dir, name)
		if info, err := fs.Stat(file); err != nil {
			t.Error(err)
		} else if info.IsDir {
			all.WriteString(listing(t, fs, file))
		} else {
			fmt.Fprintf(&all, "%8d %s\n", info.Size, file)
		}
	}
	return all.String()
}

// failureOf returns the error that has stopped the member, or nil.
func failureOf(m *Member) error {
	select {
	case err := <-m.Server.Failure():
		return err
	default:
		return nil
	}
}

// TestQuotaOfCompactedHistory checks that the quota counts only data that is still needed, no matter how much is
// written. The total size of the segments stays close to the quota.
func TestQuotaOfCompactedHistory(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	const quota, value = 400 << 10, 1000
	for _, c := range []struct {
		name              string
		keys, busy, every int // total number of keys, number of keys that are updated, and updates per compaction
	}{
		{"few keys", 10, 10, 50},
		{"70 percent", 270, 120, 10},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := startSized(t, memfs.NewMem(), smallSizes, func(c *config.Config) { c.Storage.QuotaBytes = quota })
			put := func(i int) {
				t.Helper()
				q := request{wire.KindPut, &pb.PutRequest{Key: fmt.Appendf(nil, "k%04d", i), Value: make([]byte, value)}}
				if _, err := q.send(t.Context(), t, m); err != nil {
					t.Fatalf("request failed: %v; log stats: %+v", err, m.Server.Log().Stats())
				}
			}
			for i := range c.keys {
				put(i)
			}
			for i := range 2000 {
				put(i % c.busy * c.keys / c.busy) // evenly distributed
				if i%c.every == 0 {
					r := request{wire.KindCompaction, &pb.CompactionRequest{Revision: m.Server.Header().Revision}}
					if _, err := r.send(t.Context(), t, m); err != nil {
						t.Fatal(err)
					}
				}
				if st := m.Server.Log().Stats(); st.Bytes > quota*5/4 {
					t.Fatalf("after %d updates: log stats = %+v, want at most %d bytes", i, st, quota*5/4)
				}
			}
			if a := m.Server.Alarms(); len(a) != 0 {
				t.Fatalf("Alarms() = %v, want none", a)
			}
			stopMember(t, m)
		})
	}
}

// TestQuota checks that if the space quota is exceeded, one alarm is raised. Writes are rejected until it
// is disarmed, even if space is released. Deletes are accepted.
func TestQuota(t *testing.T) {
	disk := memfs.NewMem()
	m := startSized(t, disk, smallSizes, func(c *config.Config) { c.Storage.QuotaBytes = 100 << 10 })
	q := request{wire.KindPut, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, 1000)}}
	var err error
	for range 1000 {
		if _, err = q.send(t.Context(), t, m); err != nil {
			break
		}
	}
	if !errors.Is(err, errs.ErrNoSpace) {
		t.Fatal(err)
	}
	for range 3 {
		if _, err = q.send(t.Context(), t, m); !errors.Is(err, errs.ErrNoSpace) {
			t.Fatal(err)
		}
	}
	alarms := m.Server.Alarms()
	if len(alarms) != 1 || alarms[0].Member != m.ID() || alarms[0].Kind.String() != "NOSPACE" {
		t.Fatalf("Alarms() = %v, want one NOSPACE alarm for this member", alarms)
	}
	rev := m.Server.Header().Revision
	for _, ok := range []request{
		{wire.KindCompaction, &pb.CompactionRequest{Revision: rev, Physical: true}},
		{wire.KindDeleteRange, &pb.DeleteRangeRequest{Key: []byte("nothing")}},
		{wire.KindRange, &pb.RangeRequest{Key: []byte("k")}},
	} {
		if _, err := ok.send(t.Context(), t, m); err != nil {
			t.Fatalf("request %v: got error %v, want success despite the alarm", ok, err)
		}
	}
	if _, err := m.Server.Maintenance.Defragment(t.Context(), &pb.DefragmentRequest{}); err != nil {
		t.Fatal(err)
	}
	if _, err = q.send(t.Context(), t, m); !errors.Is(err, errs.ErrNoSpace) {
		t.Fatalf("before disarming the alarm: got error %v, want ErrNoSpace", err)
	}
	off := request{
		wire.KindAlarm,
		&pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE, MemberID: uint64(m.ID()), Alarm: pb.AlarmType_NOSPACE},
	}
	if _, err := off.send(t.Context(), t, m); err != nil {
		t.Fatal(err)
	}
	if _, err = q.send(t.Context(), t, m); err != nil {
		t.Fatalf("after disarming the alarm: got error %v, want success", err)
	}
	stopMember(t, m)
}

// TestTooManyOpenFiles checks that checkpoints and both logs wait for a file descriptor. The member
// continues and loses nothing. Startup fails if no descriptors are free.
func TestTooManyOpenFiles(t *testing.T) {
	disk := memfs.NewMem()
	faulty := memfs.NewFaulty(disk)
	m := startSized(t, faulty, smallSizes, func(c *config.Config) { c.Raft.SnapshotCount = 20 })
	const times = 5
	var rules []*memfs.Injection
	for _, name := range []string{"*.ckpt.tmp", "*.seg", "*.tmp", "snap", "wal", "revlog"} {
		rules = append(
			rules,
			faulty.Inject(
				memfs.Rule{Op: memfs.OpCreate | memfs.OpOpen | memfs.OpSyncDir, Name: name, Err: syscall.EMFILE, Times: times},
			),
		)
	}
	for i := range 400 {
		put(t, m, fmt.Sprintf("k%02d", i%50), strings.Repeat("v", 100))
	}
	hits := 0
	for _, r := range rules {
		hits += r.Hits()
	}
	if hits < 3*times {
		t.Errorf("%d calls had no descriptor; the test needs more", hits)
	}
	want := everything(t, m.Server.Machine())
	faulty.Clear()
	stopMember(t, m)
	faulty.Inject(memfs.Rule{Op: memfs.OpOpen, Err: syscall.EMFILE})
	if _, err := openMember(faulty, smallSizes, nil); !errors.Is(err, syscall.EMFILE) {
		t.Errorf("startup without free descriptors: got %v, want EMFILE", err)
	}
	m = startSized(t, disk, smallSizes, nil)
	if got := everything(t, m.Server.Machine()); got != want {
		t.Errorf("the state differs from the expected state:\n%s", diff(got, want))
	}
	stopMember(t, m)
}
