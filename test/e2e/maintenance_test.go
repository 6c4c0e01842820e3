package e2e

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"keelson/test/harness"
)

// awaitLine waits until the member has logged a line that contains the given text.
func (m *member) awaitLine(text string) string {
	m.t.Helper()
	line, ok := m.Log.Await(m.t, text)
	if !ok {
		m.t.Fatalf("the member ended without the log line %q", text)
	}
	return line
}

// backup starts a new member, writes one key with the given value, and returns the path of a snapshot.
func backup(t *testing.T, value string) (file string) {
	t.Helper()
	m := startMember(t)
	ctx, c := testContext(t), m.client()
	for i := range 10 {
		if _, err := c.Put(ctx, fmt.Sprintf("k%d", i), value); err != nil {
			t.Fatal(err)
		}
	}
	r, err := c.Snapshot(ctx)
	if err != nil {
		t.Fatal(err)
	}
	file = filepath.Join(t.TempDir(), "backup.db")
	f, err := os.Create(file)
	if err == nil {
		_, err = io.Copy(f, r)
	}
	if err == nil {
		err = f.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	m.terminate()
	return file
}

// TestMembersWithOtherData restores a cluster from two different backups with the same revision. With
// the initial corruption check, a member refuses to start. Without the check, the leader detects the
// difference and raises an alarm, which stops writes.
func TestMembersWithOtherData(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	harness.Program(t, "etcdutl")
	right, wrong := backup(t, "right"), backup(t, "wrong")
	members := make([]*member, 3)
	var initial []string
	for i := range members {
		members[i] = newMember(t, filepath.Join(t.TempDir(), "data"))
		initial = append(initial, fmt.Sprintf("m%d=http://%s", i, members[i].peerAddr))
	}
	restore := func(i int, file, dir string) {
		cmd := exec.Command(filepath.Join(harness.BinDir(), "etcdutl"), "snapshot", "restore", file,
			"--name", fmt.Sprintf("m%d", i), "--data-dir", dir, "--initial-cluster", strings.Join(initial, ","),
			"--initial-advertise-peer-urls", "http://"+members[i].peerAddr)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s failed: %v\n%s", cmd, err, out)
		}
	}
	restore(0, right, members[0].dir)
	restore(1, right, members[1].dir)
	restore(2, wrong, members[2].dir)
	// The raft log records which data was restored. With the right log, the others accept the third member, and only
	// its data is wrong.
	spare := filepath.Join(t.TempDir(), "data")
	restore(2, right, spare)
	for _, name := range []string{"member/wal", "member/snap/raftlog.mark"} {
		replaced := filepath.Join(members[2].dir, name)
		if err := errors.Join(os.RemoveAll(replaced), os.Rename(filepath.Join(spare, name), replaced)); err != nil {
			t.Fatal(err)
		}
	}
	for i, m := range members {
		m.args = []string{
			fmt.Sprintf("--name=m%d", i),
			"--initial-cluster=" + strings.Join(initial, ","),
			"--corrupt-check-time=1s",
			"--feature-gates=InitialCorruptCheck=true",
		}
	}
	members[0].launch()
	members[1].launch()
	for _, m := range members[:2] {
		if !m.awaitReady() {
			t.Fatalf("the member did not become ready:\n%s", m.Log.Tail(20))
		}
		m.awaitLine("initial corruption checking passed; no corruption")
	}
	odd := members[2]
	odd.launch()
	odd.awaitExit()
	if code := odd.Cmd.ProcessState.ExitCode(); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	for _, text := range []string{
		"found different hash values from remote peer", "checkInitialHashKV failed",
		"found data inconsistency with peers", "discovery failed",
	} {
		if !strings.Contains(odd.Log.String(), text) {
			t.Errorf("the log does not say %q", text)
		}
	}
	odd.args = odd.args[:2]
	odd.start()
	ctx, c := testContext(t), members[0].client()
	st, err := c.Status(ctx, odd.clientURL())
	if err != nil {
		t.Fatal(err)
	}
	var alarms []*pb.AlarmMember
	eventually(t, "the difference is found", func() bool {
		r, err := c.AlarmList(ctx)
		if err != nil {
			return false
		}
		alarms = r.Alarms
		return len(alarms) > 0
	})
	suspects := map[uint64]bool{st.Header.MemberId: true}
	if st.Leader == st.Header.MemberId { // then the others have different data
		suspects = map[uint64]bool{alarms[0].MemberID: true}
	}
	if len(alarms) != 1 || alarms[0].Alarm != pb.AlarmType_CORRUPT || !suspects[alarms[0].MemberID] {
		t.Errorf("alarms %v; the member with different data is %d", alarms, st.Header.MemberId)
	}
	if _, err := c.Put(ctx, "k", "v"); rpctypes.Error(err) != rpctypes.ErrCorrupt {
		t.Errorf("a write ended with %v", err)
	}
	if _, err := c.Get(ctx, "k1"); err != nil {
		t.Errorf("a read ended with %v", err)
	}
}

// TestMaintenanceByItself tests automatic compaction, the hash comparison after compactions, and
// the slow request log.
func TestMaintenanceByItself(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	members := startThree(
		t,
		"--auto-compaction-retention=1s",
		"--feature-gates=CompactHashCheck=true",
		"--compact-hash-check-time=1s",
		"--warning-unary-request-duration=1ns",
		"--warning-apply-duration=1ns",
	)
	ctx, c := testContext(t), members[0].client()
	compacted := func() bool {
		if _, err := c.Put(ctx, "key", "a-secret-value"); err != nil {
			t.Fatal(err)
		}
		r, err := c.HashKV(ctx, members[0].clientURL(), 0)
		return err == nil && r.CompactRevision > 5
	}
	eventually(t, "old revisions are compacted", compacted)
	st, err := c.Status(ctx, members[0].clientURL())
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range members {
		own, err := c.Status(ctx, m.clientURL())
		if err != nil {
			t.Fatal(err)
		}
		const completed = "completed auto periodic compaction"
		if log := m.Log.String(); strings.Contains(log, completed) && !strings.Contains(log, "became leader at term") {
			t.Errorf("member %x has compacted, but was never the leader", own.Header.MemberId)
		}
		if own.Header.MemberId == st.Leader {
			m.awaitLine(completed)
			m.awaitLine("finished compaction hash check")
		}
		m.awaitLine("finished scheduled compaction")
	}
	line := members[0].awaitLine(`"request stats"`)
	if !strings.Contains(line, `"level":"warn"`) || !strings.Contains(line, `"response type":"/etcdserverpb.`) {
		t.Errorf("got log line %s, want a warning with the response type", line)
	}
	members[0].awaitLine(`"apply request took too long"`)
	if strings.Contains(members[0].Log.String(), "a-secret-value") {
		t.Error("a value is in the log")
	}
	if r, err := c.AlarmList(ctx); err != nil || len(r.Alarms) > 0 {
		t.Errorf("AlarmList() = %v, %v; want no alarms", r, err)
	}
	m := members[1]
	m.args = append(m.args, "--bootstrap-defrag-threshold-megabytes=100", "--memory-mlock")
	m.terminate()
	m.launch()
	if !m.awaitReady() { // on a file system without locks
		if !strings.Contains(m.Log.String(), "memory-mlock") {
			t.Fatalf("the member did not become ready:\n%s", m.Log.Tail(20))
		}
		m.args = m.args[:len(m.args)-1]
		m.start()
	}
	m.awaitLine("Skipping defragmentation")
}
