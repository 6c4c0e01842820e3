package etcd35

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// patience is the timeout for all waits.
const patience = 2 * time.Minute

// member is a member of the cluster. Its program changes from etcd to Keelson.
type member struct {
	name, dir    string
	client, peer string   // URLs
	flags        []string // in addition to the usual ones
	cmd          *exec.Cmd
}

func newMember(t *testing.T, name string) *member {
	t.Helper()
	m := &member{name: name, dir: filepath.Join(t.TempDir(), name)}
	for _, url := range []*string{&m.client, &m.peer} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		*url = "http://" + l.Addr().String()
	}
	t.Cleanup(m.kill)
	return m
}

func (m *member) kill() {
	if m.cmd != nil {
		_ = m.cmd.Process.Kill()
		_ = m.cmd.Wait()
		m.cmd = nil
	}
}

func (m *member) start(t *testing.T, program, cluster, state string) {
	t.Helper()
	log, err := os.OpenFile(m.dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	m.cmd = exec.Command(program, "--name="+m.name, "--data-dir="+m.dir,
		"--listen-client-urls="+m.client, "--advertise-client-urls="+m.client,
		"--listen-peer-urls="+m.peer, "--initial-advertise-peer-urls="+m.peer,
		"--initial-cluster="+cluster, "--initial-cluster-state="+state)
	m.cmd.Args = append(m.cmd.Args, m.flags...)
	m.cmd.Stdout, m.cmd.Stderr = log, log
	if err := m.cmd.Start(); err != nil {
		t.Fatal(err)
	}
}

func (m *member) stop(t *testing.T) {
	t.Helper()
	if err := m.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	_ = m.cmd.Wait() // it ends by the signal
	m.cmd = nil
}

// build builds a program and returns its path.
func build(t *testing.T, dir, pkg string) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "etcd")
	cmd := exec.Command("go", "build", "-trimpath", "-o", name, pkg)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go build %s: %v\n%s", pkg, err, out)
	}
	return name
}

func dial(t *testing.T, urls ...string) *clientv3.Client {
	t.Helper()
	c, err := clientv3.New(clientv3.Config{Endpoints: urls, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// eventually calls the given function until it succeeds.
func eventually(ctx context.Context, t *testing.T, what string, try func(context.Context) error) {
	t.Helper()
	for tick := time.NewTicker(100 * time.Millisecond); ; {
		once, cancel := context.WithTimeout(ctx, 10*time.Second)
		err := try(once)
		cancel()
		if err == nil {
			tick.Stop()
			return
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			t.Fatalf("%s: %v", what, err)
		}
	}
}

// TestPromotedByEtcd35 checks that a learner promoted by etcd 3.5 is a voter in Keelson, even though etcd's
// stored member list still shows it as a learner. A removed member must stay removed.
func TestPromotedByEtcd35(t *testing.T) {
	old, keelson := build(t, ".", "./program"), build(t, filepath.Join("..", ".."), "./cmd/etcd")
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	a, b := newMember(t, "a"), newMember(t, "b")
	atA, atB := dial(t, a.client), dial(t, b.client)
	put := func(key string) func(context.Context) error {
		return func(ctx context.Context) error { _, err := atA.Put(ctx, key, "v"); return err }
	}
	cluster := "a=" + a.peer
	a.start(t, old, cluster, "new")
	eventually(ctx, t, "the first write", put("before"))
	gone, err := atA.MemberAddAsLearner(ctx, []string{"http://127.0.0.1:1"})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := atA.MemberRemove(ctx, gone.Member.ID); err != nil {
		t.Fatal(err)
	}
	added, err := atA.MemberAddAsLearner(ctx, []string{b.peer})
	if err != nil {
		t.Fatal(err)
	}
	cluster += ",b=" + b.peer
	b.start(t, old, cluster, "existing")
	eventually(ctx, t, "the promotion", func(ctx context.Context) error {
		_, err := atA.MemberPromote(ctx, added.Member.ID)
		return err
	})
	eventually(ctx, t, "a write to both", put("both"))
	a.stop(t)
	b.stop(t)

	a.start(t, keelson, cluster, "existing")
	b.start(t, keelson, cluster, "existing")
	eventually(ctx, t, "a write to Keelson", put("after"))
	eventually(ctx, t, "a read from the promoted member", func(ctx context.Context) error {
		r, err := atB.Get(ctx, "", clientv3.WithPrefix())
		if err == nil && r.Count != 3 {
			err = fmt.Errorf("%d keys", r.Count)
		}
		return err
	})
	list, err := atA.MemberList(ctx)
	if err != nil {
		t.Fatal(err)
	}
	if len(list.Members) != 2 || list.Members[0].IsLearner || list.Members[1].IsLearner {
		t.Errorf("members = %v, want two voters", list.Members)
	}
	first, err1 := atA.HashKV(ctx, a.client, 0)
	second, err2 := atB.HashKV(ctx, b.client, 0)
	if err := errors.Join(err1, err2); err != nil || first.Hash != second.Hash {
		t.Errorf("hashes = %v and %v, error %v; want equal hashes", first, second, err)
	}
}
