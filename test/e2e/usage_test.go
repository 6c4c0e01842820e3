package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode"
	"unicode/utf8"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/test/harness"
)

// allSlow is a flag that makes every request count as slow.
const allSlow = "--warning-unary-request-duration=1ns"

// withEtcdctl builds etcdctl, then runs the test in parallel with others.
func withEtcdctl(t *testing.T) {
	harness.Program(t, "etcdctl")
	t.Parallel()
}

// inspect returns the output of the du, top or slow command. The output must contain the wanted text and be
// safe to print on a terminal.
func (m *member) inspect(command, want string) string {
	m.t.Helper()
	args := append(strings.Fields(command), "--endpoints="+m.clientAddr, "--command-timeout=1m", "--dial-timeout=1m")
	cmd := exec.Command(filepath.Join(harness.BinDir(), "etcdctl"), args...)
	cmd.Env = harness.Environ()
	out, err := cmd.CombinedOutput()
	text := string(out)
	control := strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && !unicode.IsPrint(r) })
	if err != nil || !strings.Contains(text, want) || control || !utf8.Valid(out) || len(out) > 64<<10 {
		m.t.Errorf("%s: %v, want %q in %.3000q", command, err, want, text)
	}
	return text
}

// succeeds returns a function that ends the test if a call has failed.
func succeeds(t *testing.T) func(any, error) {
	return func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
}

// TestUsageDuringFailures checks that the du, top and slow commands work during alarms, on a learner, and without a
// leader.
func TestUsageDuringFailures(t *testing.T) {
	skipIfShort(t)
	withEtcdctl(t)
	m := startMember(t, allSlow, "--strict-reconfig-check=false")
	ctx, c, ok := testContext(t), m.client(), succeeds(t)
	ok(c.Put(ctx, "app/a", "1"))
	responds := func(m *member) {
		t.Helper()
		m.inspect("du --fresh", "app/")
		m.inspect("top", "127.0.0.1")
		m.inspect("slow", "app/a")
	}

	learner := newMember(
		t,
		filepath.Join(t.TempDir(), "data"),
		allSlow,
		"--name=learner",
		"--initial-cluster-state=existing",
	)
	learner.args = append(
		learner.args,
		fmt.Sprintf("--initial-cluster=default=http://%s,learner=http://%s", m.peerAddr, learner.peerAddr),
	)
	added, err := c.MemberAddAsLearner(ctx, []string{"http://" + learner.peerAddr})
	ok(added, err)
	learner.start()
	ok(learner.client().Get(testContext(t), "app/a", clientv3.WithSerializable()))
	responds(learner)

	ctx = testContext(t)
	for _, alarm := range []pb.AlarmType{pb.AlarmType_NOSPACE, pb.AlarmType_CORRUPT} {
		ok(
			pb.NewMaintenanceClient(
				m.conn(),
			).Alarm(
				ctx,
				&pb.AlarmRequest{Action: pb.AlarmRequest_ACTIVATE, MemberID: added.Header.MemberId, Alarm: alarm},
			),
		)
	}
	responds(m)

	ctx = testContext(t)
	ok(c.AlarmDisarm(ctx, &clientv3.AlarmMember{}))
	ok(c.MemberAdd(ctx, []string{"http://127.0.0.1:1"})) // a voter that never starts
	eventually(t, "the leader steps down", func() bool {
		s, err := c.Status(testContext(t), m.clientURL())
		return err == nil && s.Leader == 0
	})
	responds(m)
	operations := keelsonv1.NewOperationsClient(m.conn())
	eventually(t, "a write without a leader has spent its time on raft", func() bool {
		short, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		defer cancel()
		_, _ = c.Put(short, "app/b", "") // it cannot succeed
		a, err := operations.Slow(testContext(t), &keelsonv1.SlowRequest{})
		ok(a, err)
		last := a.Requests[0]
		return last.Request == "put app/b" && last.RaftUs > last.TookUs/2
	})
}

func TestUsageOfHostileKeys(t *testing.T) {
	skipIfShort(t)
	withEtcdctl(t)
	m := startMember(t, allSlow)
	c, ok := m.client(), succeeds(t)
	for _, key := range []string{strings.Repeat("€", 1<<20/3), "\xff\x00\u009b\u202e\"", "\x1b[2J\r\n/a",
		"/registry/\xff/x", "/registry/\a/x"} {
		for range 2 { // large requests are sampled, unless the window changes just then
			ok(c.Put(testContext(t), key, strings.Repeat("v", 100<<10)))
		}
	}
	for _, command := range []string{"top", "top --keys", "du", "du --keys", "slow"} {
		m.inspect(command, `\x1b[2J\r\n`)
		if text := m.inspect(command+" -w json", `\\x1b[2J`); !json.Valid([]byte(text)) {
			t.Errorf("%s printed invalid JSON: %s", command, text)
		}
	}
}

// TestTopOfLists checks that among the ways to list many keys, only a single unpaginated response gets a note.
func TestTopOfLists(t *testing.T) {
	skipIfShort(t)
	withEtcdctl(t)
	m := startMember(t, allSlow, "--max-txn-ops=20000")
	ctx, c, ok := testContext(t), m.client(), succeeds(t)
	lease, err := c.Grant(ctx, 3600)
	ok(lease, err)
	puts := []clientv3.Op{clientv3.OpPut("app/leased", "", clientv3.WithLease(lease.ID))}
	for i := range 10_000 {
		puts = append(puts, clientv3.OpPut(fmt.Sprint("app/", i), ""))
	}
	ok(c.Txn(ctx).Then(puts...).Commit())
	for _, option := range []clientv3.OpOption{clientv3.WithLimit(500), clientv3.WithCountOnly(), clientv3.WithLimit(0)} {
		ok(c.Get(ctx, "app/", clientv3.WithPrefix(), option))
	}
	stream, err := pb.NewKVClient(
		m.conn(),
	).RangeStream(
		ctx,
		&pb.RangeRequest{Key: []byte("app/"), RangeEnd: []byte("app0")},
	)
	for err == nil {
		_, err = stream.Recv()
	}
	if err != io.EOF {
		t.Fatal(err)
	}
	a, err := keelsonv1.NewOperationsClient(m.conn()).Top(ctx, &keelsonv1.TopRequest{})
	ok(a, err)
	if a.Total.Lists != 4 || a.SingleKeyLeases != 1 || !strings.Contains(a.Clients[0].UserAgent, "grpc-go") {
		t.Errorf("got %+v, want 4 lists, 1 single-key lease and a grpc-go client", a)
	}
	m.inspect("top", "<- lists 10,001 keys once, without a limit")
	m.inspect("slow", "list app/ (limit 500)")
}

func TestLogKeys(t *testing.T) {
	skipIfShort(t)
	withEtcdctl(t)
	const key = "confidential"
	for _, shown := range []bool{true, false} {
		m := startMember(t, allSlow, "--warning-apply-duration=1ns", "--log-level=debug", fmt.Sprint("--log-keys=", shown))
		ctx, c, ok := testContext(t), m.client(), succeeds(t)
		for _, op := range []clientv3.Op{clientv3.OpPut(key, ""), clientv3.OpGet(key), clientv3.OpDelete(key)} {
			ok(c.Do(ctx, op))
			ok(c.Txn(ctx).Then(op).Commit())
		}
		if _, err := c.Put(ctx, key, "", clientv3.WithLease(5)); err == nil {
			t.Error("a put with an unknown lease succeeded")
		}
		slow := m.inspect("slow", "delete")
		for range 2 { // large requests are sampled, unless the window changes just then
			ok(c.Put(ctx, key, strings.Repeat("v", 100<<10)))
		}
		top := m.inspect("top --keys", "")
		if strings.Contains(top, key) != shown {
			t.Errorf("--log-keys=%v: want keys shown only if true; top printed:\n%s", shown, top)
		}
		m.terminate()
		log := m.Log.String()
		if strings.Contains(slow, key) != shown || strings.Contains(log, key) != shown ||
			!strings.Contains(log, "failed to apply request") {
			t.Errorf("--log-keys=%v: want the failed request logged, and keys shown only if true; got:\n%s\n%s",
				shown, slow, log)
		}
	}
}
