package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"

	"keelson/internal/base"
	"keelson/internal/telemetry/diagnosis"
	"keelson/test/harness"
)

// An incident is something that goes wrong in a cluster of three members, together with what the tools must say.
type incident struct {
	name    string
	prepare func(*scene) // runs before the members start; may be nil
	// cause returns the members that the diagnosis must name, or nil if it may name any.
	cause func(*scene) []*machine

	kind diagnosis.Kind
	// says matches the problem's sentence and context, and probe matches /readyz?verbose if that differs. Both are
	// regular expressions in which WHO stands for the members.
	says, probe string
	// spreads means that a busy machine can give other members the same problem.
	spreads bool
	// lastResort means that the first steps are impossible, so the operator waits for the last one.
	lastResort bool
}

var incidents = []incident{
	{name: "dead-follower", cause: killFollower, kind: diagnosis.MemberDown, says: "WHO (is|has been) down"},
	{name: "dead-leader", cause: killLeader, kind: diagnosis.MemberDown, says: "WHO (is|has been) down"},
	{
		name: "lost-majority", cause: killMajority,
		kind: diagnosis.NoMajority, says: "WHO are down, so there is no majority",
	},
	{
		name: "partition", prepare: useRelays, cause: isolateLeader,
		kind: diagnosis.Partition, says: "WHO is cut off from the leader",
		probe: "WHO (does not respond|has not responded)", // A member sees only its own side.
	},
	{
		name: "full-disk", prepare: mountDisk, cause: fillDisk,
		kind: diagnosis.Kind(base.ProblemDiskFull), says: "WHO has run out of disk space",
	},
	{
		name: "full-quota", prepare: setSmallQuota, cause: fillQuotaWithHistory,
		kind: diagnosis.QuotaFull, says: `has reached its quota\. Old versions of keys take`,
		probe: "has reached its quota",
	},
	{
		name: "slow-disk", prepare: mountDisk, cause: slowLeadersDisk,
		kind: diagnosis.Kind(base.ProblemDiskSlow), says: "WHO.* a slow disk", spreads: true,
	},
	{
		name: "failing-backups", prepare: enableBackups, cause: breakRepository,
		kind: diagnosis.Kind(base.ProblemBackups), says: "Backups are failing",
	},
	{
		name: "expiring-certificate", prepare: enableTLS, cause: installExpiringCertificate,
		kind: diagnosis.Kind(base.ProblemCertificate), says: "WHO has a certificate that will expire soon",
	},
	{
		name: "greedy-client", prepare: useOneCore, cause: startGreedyClient,
		kind: diagnosis.Kind(base.ProblemOverload), says: "The client " + greedyAddress + " is overloading .*WHO",
		probe: "WHO.* overloaded", spreads: true, // The probe needs no credentials, so it names no client.
	},
	{
		name: "one-reachable-member", prepare: forwardOnePort, cause: killUnreachableMember,
		kind: diagnosis.MemberDown, says: "WHO (is|has been) down",
	},
	{name: "lost-disk", cause: loseDisk, kind: diagnosis.MemberDown, says: "WHO (is|has been) down", lastResort: true},
}

// TestIncidents checks that `etcdctl cluster status`, the console and /readyz?verbose name the cause of each incident,
// and that following the advice literally ends the incident without losing an acknowledged write.
//
// It is not parallel to the other tests, because their load would be an incident of its own.
func TestIncidents(t *testing.T) {
	skipIfShort(t)
	harness.Program(t, "etcdctl")
	// The incidents mostly wait, so they all run at once, whatever -parallel says.
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, in := range incidents {
		wg.Go(func() { t.Run(in.name, in.play) })
	}
}

func (in incident) play(t *testing.T) {
	if in.lastResort {
		skipUnlessLong(t) // It waits for diagnosis.RemovalDelay.
	}
	s := newScene(t, in.prepare)
	s.awaitRecovery()
	s.openConsole()
	s.await("the console shows a healthy cluster", s.checkConsoleHealthy)
	checkWrites := s.recordWrites()

	s.victims = in.cause(s)
	var problem diagnosis.Problem
	s.await("cluster status names the cause", func() error {
		d, err := s.diagnose()
		if err == nil {
			problem, err = in.find(d.Problems, s.victims)
		}
		return err
	})
	t.Logf("%s %s", problem.Sentence, problem.Context)
	s.await("the console names the cause", func() error {
		problems, err := s.consoleProblems()
		if err == nil {
			_, err = in.find(problems, s.victims)
		}
		return err
	})
	s.await("/readyz?verbose names the cause", func() error { return s.checkProbe(in) })

	for _, step := range problem.Steps {
		if step.LastResort == in.lastResort {
			s.follow(step)
		}
	}
	s.awaitRecovery()
	s.await("the console shows a healthy cluster again", s.checkConsoleHealthy)
	checkWrites()
}

func (s *scene) killAll(ms ...*machine) []*machine {
	s.kill(ms...)
	return ms
}

func killFollower(s *scene) []*machine { return s.killAll(s.byRole()[1]) }

func killLeader(s *scene) []*machine { return s.killAll(s.byRole()[0]) }

func killMajority(s *scene) []*machine { return s.killAll(s.byRole()[:2]...) }

func loseDisk(s *scene) []*machine {
	victims := killFollower(s)
	s.must(os.RemoveAll(victims[0].dataDir()))
	return victims
}

// forwardOnePort makes the members advertise client URLs that lead nowhere, as pods do outside Kubernetes.
func forwardOnePort(s *scene) {
	s.reachable = s.machines[:1]
	for _, m := range s.machines {
		m.flags = append(m.flags, "--advertise-client-urls="+s.url(harness.FreeAddr(s.t)))
	}
}

// killUnreachableMember leaves the operator with two members that look alike from outside, of which one is healthy.
func killUnreachableMember(s *scene) []*machine { return s.killAll(s.machines[2]) }

func useRelays(s *scene) {
	if runtime.GOOS != "linux" {
		s.t.Skip("only on Linux can a relay tell which member connects to it")
	}
	s.faults = newLinks(seed)
	s.net = newRelays(s.faults)
	s.t.Cleanup(func() {
		s.kill(s.machines...) // Closing the network would kill them too, which counts as a crash.
		s.net.close()
	})
	for _, m := range s.machines {
		s.move(m, m.number)
	}
}

func isolateLeader(s *scene) []*machine {
	ms := s.byRole()
	s.faults.split([]int{ms[0].number}, []int{ms[1].number, ms[2].number})
	return ms[:1]
}

// mountDisk gives the first machine a disk of its own.
func mountDisk(s *scene) {
	if err := disksMissing(); err != nil {
		s.t.Skipf("this incident needs a disk that can be filled and throttled: %v", err)
	}
	m := s.machines[0]
	d, err := newDisk(s.t.TempDir())
	s.must(err)
	m.home, s.disks[m] = d.dir, d
	s.t.Cleanup(func() {
		err := d.slow(0)
		s.kill(m)
		if err := errors.Join(err, d.close()); err != nil {
			s.t.Error(err)
		}
	})
}

func fillDisk(s *scene) []*machine {
	m := s.machines[0]
	s.must(s.disks[m].fill(0))
	// The member goes on working until it has used the space that it has preallocated.
	s.retry(m.name+" runs out of space", s.machines[1:], func(ctx context.Context, cli *clientv3.Client) error {
		for s.checkPage(m, "/readyz", http.StatusServiceUnavailable, "space") != nil {
			if _, err := cli.Put(ctx, "big", strings.Repeat("x", 1<<20)); err != nil {
				return err
			}
		}
		return nil
	})
	return s.machines[:1]
}

func slowLeadersDisk(s *scene) []*machine {
	m := s.machines[0]
	s.makeLeader(m)
	s.must(s.disks[m].slow(6))
	return s.machines[:1]
}

func setSmallQuota(s *scene) { s.flags = append(s.flags, "--quota-backend-bytes=4000000") }

func fillQuotaWithHistory(s *scene) []*machine {
	s.retry("the quota is full", s.machines, func(ctx context.Context, cli *clientv3.Client) error {
		for {
			if _, err := cli.Put(ctx, "big", strings.Repeat("x", 100_000)); err != nil {
				return wantNoSpace(ctx, cli)
			}
		}
	})
	return nil
}

// enableBackups puts the repository behind a symbolic link, which stands for the mount point of a file server.
func enableBackups(s *scene) {
	s.must(os.MkdirAll(filepath.Join(s.dir, "volume", "backups"), 0o700))
	s.mountRepository("volume")
	s.flags = append(s.flags, "--backup-url=file://"+filepath.Join(s.dir, "mount", "backups"),
		"--backup-log-interval=1s")
}

func (s *scene) mountRepository(target string) {
	next := filepath.Join(s.dir, "mount.new")
	s.must(os.Symlink(target, next))
	s.must(os.Rename(next, filepath.Join(s.dir, "mount")))
}

func breakRepository(s *scene) []*machine {
	s.await("there is a restore point", func() error {
		d, err := s.diagnose()
		if err != nil {
			return err
		}
		isRestorePoint := func(f diagnosis.Fact) bool { return strings.Contains(f.Text, "newest restore point") }
		if !slices.ContainsFunc(d.Facts, isRestorePoint) {
			return fmt.Errorf("the facts are %v", d.Facts)
		}
		return nil
	})
	s.mountRepository(os.DevNull)
	return nil
}

func installExpiringCertificate(s *scene) []*machine {
	s.issueCertificate(s.machines[1], 72*time.Hour)
	return s.machines[1:2]
}

// greedyAddress tells the greedy client from the test's other clients.
const greedyAddress = "127.0.0.2"

// useOneCore makes the load that overloads the first member independent of the size of the machine.
func useOneCore(s *scene) {
	if runtime.GOOS != "linux" {
		s.t.Skip("only Linux has the address " + greedyAddress + " by default")
	}
	s.machines[0].env = []string{"GOMAXPROCS=1"}
}

// startGreedyClient lists many keys, many times at once. It pauses between bursts to leave CPU time for other tests.
func startGreedyClient(s *scene) []*machine {
	for batch := range 100 {
		s.retry("the keys are written", s.machines, func(ctx context.Context, cli *clientv3.Client) error {
			var puts []clientv3.Op
			for i := range 100 {
				puts = append(puts, clientv3.OpPut(fmt.Sprint("pods/", batch, "/", i), fmt.Sprint(i)))
			}
			_, err := cli.Txn(ctx).Then(puts...).Commit()
			return err
		})
	}
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(greedyAddress)}}
	conn, err := grpc.NewClient(s.machines[0].at.clientAddr, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			return dialer.DialContext(ctx, "tcp", addr)
		}))
	s.must(err)
	s.t.Cleanup(func() { conn.Close() })
	list := func(ctx context.Context) {
		req := &pb.RangeRequest{Key: []byte("pods/"), RangeEnd: []byte("pods0"), Serializable: true}
		// The member may reject the request. The response is not decoded, which saves CPU time.
		_ = conn.Invoke(ctx, pb.KV_Range_FullMethodName, req, &emptypb.Empty{})
	}
	s.stopGreedy = sync.OnceFunc(s.repeat("the greedy client runs", time.Second, func(ctx context.Context) error {
		var burst sync.WaitGroup
		for range 200 {
			burst.Go(func() { list(ctx) })
		}
		burst.Wait()
		return nil
	}))
	s.t.Cleanup(s.stopGreedy)
	return s.machines[:1]
}
