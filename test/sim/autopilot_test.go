package sim

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base"
	"keelson/internal/base/wire"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/state/auth"
	"keelson/internal/storage/datadir"
)

// These tests have one scenario for each rule of autopilot. The fleet's invariants are checked throughout.

// decisionTime is longer than autopilot needs for any decision that does not wait for --recover-after.
const decisionTime = 25 * time.Second

type fleetScenario struct {
	name  string
	flags fleetFlags
	run   func(f *fleet, m []*machine)
}

func runFleetScenarios(t *testing.T, scenarios []fleetScenario) {
	skipIfShort(t)
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, 1, s.flags)
				defer f.end()
				s.run(f, f.all())
			})
		})
	}
}

// await fails the test unless a condition becomes true.
func (f *fleet) await(what string, condition func() bool) {
	f.t.Helper()
	if !f.c.must(what, condition) {
		f.t.FailNow()
	}
}

// accepts repeats a command for as long as it is too early, and fails the test if it is not accepted.
func (f *fleet) accepts(command func() *control.Error) {
	f.t.Helper()
	if err := f.insist(command); err != nil {
		f.t.Fatalf("the command failed with %s: %v; want it to be accepted", err.Kind, err)
	}
}

// rejects fails the test unless a command is rejected for the given reason.
func (f *fleet) rejects(command func() *control.Error, reason string) {
	f.t.Helper()
	if err := f.insist(command); err == nil || !strings.Contains(err.Message, reason) {
		f.t.Fatalf("the command returned %v, want an error containing %q", err, reason)
	}
}

func (f *fleet) insist(command func() *control.Error) *control.Error {
	f.wait(3 * time.Second) // A member believes in its leader for a moment after the quorum is lost.
	err := command()
	for end := f.now() + decisionTime; err != nil && err.Kind == control.NotYet && f.now() < end; err = command() {
		f.wait(time.Second)
	}
	return err
}

func (m *machine) initEmpty() *control.Error  { return m.initCluster("") }
func (m *machine) initLatest() *control.Error { return m.initCluster("latest") }

// create starts the machines, and creates a cluster with some data.
func (f *fleet) create() {
	f.t.Helper()
	f.powerOn(f.listed...)
	f.accepts(f.listed[0].initEmpty)
	f.heals()
	f.wait(3 * writePause)
}

// heals fails the test unless the fleet becomes whole without the operator.
func (f *fleet) heals() {
	f.t.Helper()
	if !f.becomesWhole(3*time.Minute + f.recoverAfter) {
		f.t.Fatalf("the cluster has not become whole: %s\n%s", f.listed[0].status().Summary, strings.Join(f.reasons(), "\n"))
	}
}

// healsWithoutLoss also checks that no acknowledged write of any cluster is missing.
func (f *fleet) healsWithoutLoss() {
	f.t.Helper()
	f.heals()
	if lost := f.lostWrites(f.listed[0].member()); len(lost) > 0 {
		f.t.Errorf("%d acknowledged writes are lost, want none; the first is %+v", len(lost), lost[0])
	}
}

// waits lets time pass, and checks that no cluster is created and that the machine then gives the expected reason.
func (f *fleet) waits(d time.Duration, m *machine, reason string) {
	f.t.Helper()
	before := f.countClusters()
	f.wait(d)
	if created := f.countClusters() - before; created > 0 {
		f.t.Fatalf("%d clusters were created, want the peers to wait because %s", created, reason)
	}
	if got := m.self().Reason; !strings.Contains(got, reason) {
		f.t.Fatalf("%s gives the reason %q, want one containing %q", m.name, got, reason)
	}
}

func (f *fleet) countClusters() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.clusters)
}

// stopWriting stops the writers, and waits until all members and the backups have every write.
func (f *fleet) stopWriting() {
	f.t.Helper()
	f.paused.Store(true)
	f.wait(callTimeout)
	if f.bucket == nil {
		return
	}
	l := f.listed[0].member()
	f.await("the backup of all writes", func() bool {
		f.wait(time.Second)
		g := f.catalog().Find(l.Server.Generation.Current().ID)
		if g == nil {
			return false
		}
		last, ok := g.LastChain()
		return ok && last.End.Revision >= l.Server.Header().Revision && g.Heartbeat != nil
	})
}

// replaceDisks gives the machines empty disks, and starts them.
func (f *fleet) replaceDisks(machines ...*machine) {
	f.wipe(machines...)
	f.powerOn(machines...)
}

// hide starts the machines without their volumes.
func (f *fleet) hide(machines ...*machine) {
	f.unmount(machines...)
	f.powerOn(machines...)
}

// reveal starts the machines with the volumes that were hidden.
func (f *fleet) reveal(machines ...*machine) {
	f.remount(machines...)
	f.powerOn(machines...)
}

func (f *fleet) memberIDs() (ids []base.MemberID) {
	for _, m := range f.listed {
		ids = append(ids, m.member().ID())
	}
	return ids
}

func (f *fleet) keepsMembers(want []base.MemberID) {
	f.t.Helper()
	f.healsWithoutLoss()
	if got := f.memberIDs(); !slices.Equal(got, want) {
		f.t.Errorf("the members are %v, want them to stay %v", got, want)
	}
}

// countMembers returns the numbers of voters and learners that the machine's member knows.
func (m *machine) countMembers() (voters, learners int) {
	l := m.member()
	if l == nil {
		return 0, 0
	}
	voters = len(l.Server.Machine().Members.Voters())
	return voters, len(l.Server.Machine().Members.All()) - voters
}

func (f *fleet) awaitVoters(m *machine, want int) {
	f.t.Helper()
	f.await(fmt.Sprintf("%s to know %d voters", m.name, want), func() bool {
		voters, _ := m.countMembers()
		return voters == want
	})
}

// hasSetAside checks that the machine keeps one directory of earlier files, with the given prefix.
func (f *fleet) hasSetAside(m *machine, prefix string) {
	f.t.Helper()
	if kept := m.self().Kept; len(kept) != 1 || !strings.Contains(kept[0], prefix) {
		f.t.Errorf("%s keeps %v, want one directory named %s*", m.name, kept, prefix)
	}
}

func (f *fleet) beganWith(want base.GenerationReason) {
	f.t.Helper()
	if got := f.listed[0].status().Generation.Reason; got != want {
		f.t.Errorf("the status gives %q as the origin of the cluster, want %q", got, want)
	}
}

// remove removes a machine's member, as `etcdctl member remove` does.
func (f *fleet) remove(m, via *machine) {
	f.t.Helper()
	request := &pb.MemberRemoveRequest{ID: uint64(m.member().ID())}
	f.await("the removal of "+m.name, func() bool {
		ctx, cancel := context.WithTimeout(f.life, callTimeout)
		defer cancel()
		_, _ = via.member().Server.Cluster.MemberRemove(ctx, request) // The membership shows the result.
		f.wait(time.Second)
		return via.member().Server.Machine().Members.IsRemoved(base.MemberID(request.ID))
	})
}

// followersOf returns the machines whose members do not lead.
func followersOf(machines []*machine) []*machine {
	leads := func(m *machine) bool { return m.member().Server.Leader().Term() != 0 }
	return slices.DeleteFunc(slices.Clone(machines), leads)
}

// removeAtOnce asks via[i] to remove voters[i], all at the same moment. At least one removal must succeed, and none may
// leave too few voters. Several may succeed, because a removed member joins again.
func (f *fleet) removeAtOnce(voters, via []*machine) {
	f.t.Helper()
	f.wait(10 * time.Second) // --strict-reconfig-check counts only connections that have lasted.
	ctx, cancel := context.WithTimeout(f.life, callTimeout)
	defer cancel()
	responses, failures := make([]*pb.MemberRemoveResponse, len(voters)), make([]error, len(voters))
	var calls sync.WaitGroup
	for i, m := range voters {
		request := &pb.MemberRemoveRequest{ID: uint64(m.member().ID())}
		calls.Go(func() { responses[i], failures[i] = via[i].member().Server.Cluster.MemberRemove(ctx, request) })
	}
	calls.Wait()
	if !slices.Contains(failures, nil) {
		f.t.Errorf("the removals returned %v, want one to succeed", failures)
	}
	for i, response := range responses {
		remaining := slices.DeleteFunc(response.GetMembers(), (*pb.Member).GetIsLearner)
		if got, want := len(remaining), len(f.all())-1; failures[i] == nil && got < want {
			f.t.Errorf("the removal of %s left %d voters, want at least %d", voters[i].name, got, want)
		}
	}
}

// TestAutopilotLessons repeats the incidents that other systems have had.
func TestAutopilotLessons(t *testing.T) {
	runFleetScenarios(t, []fleetScenario{
		{"silence proves nothing", fleetFlags{size: 3, permit: true}, func(f *fleet, m []*machine) {
			f.create()
			f.partition(m[2])
			f.replaceDisks(m[0], m[1])
			f.waits(decisionTime, m[0], "It may have the data")
			f.rejects(m[0].initEmpty, "It may have the data")
		}},
		{"one disk forbids an empty start", fleetFlags{size: 3, permit: true}, func(f *fleet, m []*machine) {
			f.create()
			f.replaceDisks(m[0], m[1])
			f.waits(decisionTime, m[0], "etcdctl cluster recover")
			f.rejects(m[0].initEmpty, "has the data of cluster")
		}},
		{"stopping changes no members", fleetFlags{size: 3, permit: true}, func(f *fleet, m []*machine) {
			f.create()
			ids := f.memberIDs()
			f.shutDown(m[0])
			f.wait(decisionTime)
			f.shutDown(m...)
			f.powerOn(m...)
			f.keepsMembers(ids)
		}},
		{"an empty start needs a permit", fleetFlags{size: 3, backups: true}, func(f *fleet, m []*machine) {
			f.powerOn(m...)
			f.waits(decisionTime, m[0], "there is no backup. For a new cluster, run: etcdctl cluster init")
		}},
		{"remove, then promote", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.replaceDisks(m[2])
			f.awaitVoters(m[0], 2)
			f.healsWithoutLoss()
		}},
		{"never below size-1", fleetFlags{size: 5}, func(f *fleet, m []*machine) {
			f.create()
			f.wipe(m[3], m[4])
			f.fillDisk(m[3])
			f.fillDisk(m[4])
			f.powerOn(m...)
			f.wait(decisionTime)
			f.awaitVoters(m[0], 4)
			f.calm()
			f.healsWithoutLoss()
		}},
		{"all addresses change", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			ids := f.memberIDs()
			f.move(m...)
			f.calm()
			f.keepsMembers(ids)
		}},
		{"addresses are swapped", fleetFlags{size: 3, fixedURLs: true}, func(f *fleet, m []*machine) {
			f.create()
			ids := f.memberIDs()
			f.rotateAddresses(m...)
			f.calm()
			f.keepsMembers(ids)
		}},
	})
}

// TestAutopilotCommands covers the decisions of a person.
func TestAutopilotCommands(t *testing.T) {
	runFleetScenarios(t, []fleetScenario{
		{"init at all peers", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.powerOn(m...)
			f.wait(2 * time.Second)
			for _, each := range m {
				f.c.ending.Go(func() { _ = each.initEmpty() }) // Some may be too late.
			}
			f.heals()
			if n := f.countClusters(); n != 1 {
				f.t.Errorf("%d clusters were created, want 1", n)
			}
			f.rejects(m[1].initEmpty, "has a leader")
		}},
		{"init from a backup", fleetFlags{size: 3, backups: true, backupKey: true}, func(f *fleet, m []*machine) {
			f.create()
			f.stopWriting()
			f.replaceDisks(m...)
			f.rejects(m[1].initEmpty, "holds backups")
			f.accepts(m[1].initLatest)
			f.healsWithoutLoss()
			f.beganWith(base.ReasonBackupRestore)
		}},
		{"init from a snapshot", fleetFlags{size: 3, encrypted: true}, func(f *fleet, m []*machine) {
			f.create()
			f.stopWriting()
			file := f.snapshot()
			f.replaceDisks(m...)
			f.accepts(func() *control.Error { return m[2].initFromSnapshot(file) })
			f.healsWithoutLoss()
			f.beganWith(base.ReasonSnapshotRestore)
		}},
		{"an old disk after a restore from a snapshot", fleetFlags{size: 3, backups: true}, func(f *fleet, m []*machine) {
			f.create()
			f.stopWriting()
			file := f.snapshot()
			f.hide(m...)
			f.powerOn(m...)
			f.accepts(func() *control.Error { return m[2].initFromSnapshot(file) })
			f.heals()
			f.stopWriting()
			f.replaceDisks(m...)
			f.reveal(m[0])
			f.rejects(m[0].recoverCluster, "--ignore-backups")
		}},
		{"recover while a learner runs", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.stopWriting()
			f.replaceDisks(m[2])
			f.await("m2 to be a learner", func() bool { return m[2].self().State == control.Joining })
			f.wait(2 * time.Second)
			f.replaceDisks(m[1])
			f.accepts(m[0].recoverCluster)
			f.healsWithoutLoss()
		}},
		{"recover from the newest disk", fleetFlags{size: 5}, func(f *fleet, m []*machine) {
			f.create()
			f.powerOff(m[0])
			f.wait(5 * time.Second)
			f.stopWriting()
			f.wipe(m[1:4]...)
			f.calm()
			f.accepts(m[1].recoverCluster)
			f.healsWithoutLoss()
			f.beganWith(base.ReasonRecover)
			f.hasSetAside(m[0], datadir.AsidePrefix)
			f.hasSetAside(m[4], datadir.AsidePrefix)
		}},
		{"remove a second voter", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.remove(m[2], m[0])
			ctx, cancel := context.WithTimeout(f.life, callTimeout)
			defer cancel()
			follower := followersOf(m[:2])[0].member() // Only its own check can give a follower's client the reason.
			_, err := follower.Server.Cluster.MemberRemove(ctx, &pb.MemberRemoveRequest{ID: uint64(follower.ID())})
			if want := "at least 2 voters must remain"; err == nil || !strings.Contains(err.Error(), want) {
				f.t.Errorf("the second removal returned %v, want an error containing %q", err, want)
			}
		}},
		{"remove two voters at once", fleetFlags{size: 5}, func(f *fleet, m []*machine) {
			f.create()
			followers := followersOf(m)
			f.removeAtOnce(followers[:2], followers[2:])
		}},
		{"init from an earlier point", fleetFlags{size: 1, backups: true}, func(f *fleet, m []*machine) {
			point := f.createWithEarlierPoint()
			f.replaceDisks(m...)
			f.accepts(func() *control.Error { return m[0].initCluster(point) })
			f.heals()
			f.beganWith(base.ReasonBackupRestore)
		}},
		{"init from before authentication", fleetFlags{size: 1, backups: true}, func(f *fleet, m []*machine) {
			point := f.createWithEarlierPoint()
			f.enableAuth()
			f.replaceDisks(m...)
			f.accepts(func() *control.Error { return m[0].initCluster(point) })
			f.await("the end of the restore", func() bool {
				f.wait(time.Second)
				return m[0].member() != nil || m[0].self().Failure != ""
			})
			if got, want := m[0].self().Failure, "backup has authentication enabled"; !strings.Contains(got, want) {
				f.t.Errorf("the restore has ended with %q, want a failure containing %q", got, want)
			}
		}},
		{"recover after a drill", fleetFlags{size: 3, backups: true}, func(f *fleet, m []*machine) {
			f.retire(f.createWithDrill())
			f.powerOn(m[0], m[1])
			f.await("a write that m2 lacks", func() bool { return m[0].write("after the drill") })
			f.stopWriting()
			f.wipe(m[0], m[1])
			f.calm()
			f.accepts(m[2].recoverCluster)
			f.healsWithoutLoss()
			f.beganWith(base.ReasonBackupRestore)
		}},
	})
}

// createWithEarlierPoint creates a cluster, and returns a restore point that is not the latest one.
func (f *fleet) createWithEarlierPoint() string {
	f.create()
	f.stopWriting()
	g := f.catalog().Generations[0]
	chain, _ := g.LastChain()
	f.await("a later write", func() bool { return f.listed[0].write("later") })
	f.stopWriting()
	return g.PointAt(chain.End).String()
}

// enableAuth enables authentication, and waits until the backups show that.
func (f *fleet) enableAuth() {
	end := func() base.Index {
		chain, _ := f.catalog().Generations[0].LastChain()
		return chain.End.Index
	}
	l, noPassword := f.listed[0].member(), &authpb.UserAddOptions{NoPassword: true}
	before := end()
	requests := []authRequest{
		{wire.KindAuthUserAdd, &pb.AuthUserAddRequest{Name: auth.Root, Options: noPassword}},
		{wire.KindAuthUserGrantRole, &pb.AuthUserGrantRoleRequest{User: auth.Root, Role: auth.Root}},
		{wire.KindAuthEnable, &pb.AuthEnableRequest{}},
	}
	for _, r := range requests {
		_, _, err := l.Server.Users.AuthRequest(f.life, r.kind, r.m)
		must(f.t, err)
	}
	f.await("the backup of the users", func() bool {
		f.wait(time.Second)
		return end() >= before+base.Index(len(requests))
	})
}

// createWithDrill creates a cluster, and restores its backups on another machine as a cluster of one, which writes to
// the same repository. It returns that machine. The listed machines are switched off, and the writers are paused.
func (f *fleet) createWithDrill() *machine {
	f.create()
	f.stopWriting()
	production, drill := f.listed, f.addMachine()
	f.powerOff(production...)
	f.relist([]*machine{drill})
	f.tell(drill)
	f.powerOn(drill)
	f.accepts(drill.initLatest)
	f.await("the drill to open", func() bool {
		f.wait(time.Second)
		return drill.admitting() != nil
	})
	f.stopWriting()
	f.relist(production)
	return drill
}

// staysStopped lets time pass, and fails the test if a member runs on one of the machines meanwhile.
func (f *fleet) staysStopped(d time.Duration, machines ...*machine) {
	f.t.Helper()
	for end := f.now() + d; f.now() < end; f.wait(observePause) {
		for _, m := range machines {
			if m.member() != nil {
				f.t.Fatalf("the member of %s runs, want it to stay stopped", m.name)
			}
		}
	}
}

// checkpoint restarts a member. It takes a checkpoint as it stops, and its raft log then depends on that.
func (f *fleet) checkpoint(m *machine) {
	f.shutDown(m)
	f.powerOn(m)
	f.heals()
}

func (f *fleet) snapshot() (file []byte) {
	maintenance := f.listed[0].member().Server.Maintenance
	must(f.t, maintenance.Snapshot(f.life, &pb.SnapshotRequest{}, func(r *pb.SnapshotResponse) error {
		file = append(file, r.Blob...)
		return nil
	}))
	return file
}

// TestAutopilotMemberWithData covers what a member can find out about its own files.
func TestAutopilotMemberWithData(t *testing.T) {
	runFleetScenarios(t, []fleetScenario{
		{"removed twice", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			for range 2 {
				f.remove(m[2], m[0])
				f.healsWithoutLoss()
			}
			if kept := m[2].self().Kept; len(kept) != 2 {
				f.t.Errorf("%s keeps %v, want both earlier directories", m[2].name, kept)
			}
		}},
		{"removed and not listed", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.relist([]*machine{m[1], m[2], f.addMachine()})
			f.calm()
			f.await("the removal of m0", func() bool { return m[0].member() == nil })
			f.wait(decisionTime)
			if len(m[0].keptClusters(m[0].disk)) > 0 || m[0].member() != nil {
				f.t.Error("the removed member has given up its files, want it to wait")
			}
			f.healsWithoutLoss()
		}},
		{"moved and no longer listed", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.rotateAddresses(m[1], m[2])
			f.relist(m[:1])
			f.calm()
			f.healsWithoutLoss()
		}},
		{"rolled back", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			copied := m[2].copyVolume()
			f.wait(5 * time.Second)
			m[2].mount(copied)
			f.powerOn(m[2])
			f.wait(5 * time.Second)
			f.healsWithoutLoss()
			f.hasSetAside(m[2], datadir.AsidePrefix)
		}},
		{"its raft log was left in --wal-dir", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.checkpoint(m[2])
			f.tamper(m[2], "its log is away", func() { must(f.t, m[2].disk.Rename(m[2].dirs().WAL, "elsewhere")) })
			f.powerOn(m[2])
			f.waits(decisionTime, m[2], "If the member has run with --wal-dir")
			f.tamper(m[2], "its log is back", func() { must(f.t, m[2].disk.Rename("elsewhere", m[2].dirs().WAL)) })
			f.powerOn(m[2])
			f.healsWithoutLoss()
			if kept := m[2].self().Kept; len(kept) != 0 {
				f.t.Errorf("%s has set %v aside, want nothing", m[2].name, kept)
			}
		}},
		{"damaged raft log", fleetFlags{size: 3, encrypted: true}, func(f *fleet, m []*machine) {
			f.create()
			f.damageLog(m[2])
			f.powerOn(m[2])
			f.healsWithoutLoss()
			f.hasSetAside(m[2], datadir.ReplacedPrefix)
		}},
		{"its cluster has a successor", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.stopWriting()
			f.hide(m[1], m[2])
			f.accepts(m[0].recoverCluster)
			f.heals()
			f.reveal(m[2])
			f.healsWithoutLoss()
			f.hasSetAside(m[2], datadir.AsidePrefix)
		}},
		{"a replaced majority returns", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.stopWriting()
			f.hide(m[1], m[2])
			f.accepts(m[0].recoverCluster)
			f.heals()
			f.await("a write to the successor", func() bool { return m[0].write("successor") })
			f.reveal(m[1], m[2])
			f.wait(noticeTime)
			f.staysStopped(time.Second, m[1], m[2])
			f.powerOff(m...)
			f.powerOn(m[1], m[2])
			f.staysStopped(decisionTime, m[1], m[2])
			f.powerOn(m[0])
			f.accepts(m[1].recoverCluster)
			f.healsWithoutLoss()
			f.hasSetAside(m[1], datadir.AsidePrefix)
			f.hasSetAside(m[2], datadir.AsidePrefix)
		}},
		{"a drill is listed", fleetFlags{size: 3, backups: true}, func(f *fleet, m []*machine) {
			drill := f.createWithDrill()
			f.retire(m[2])
			f.relist([]*machine{m[0], m[1], drill})
			f.tell(m[0], m[1])
			f.powerOn(m[0])
			f.wait(time.Minute) // Only the drill has a leader.
			if kept := m[0].self().Kept; len(kept) > 0 || m[0].member() == nil {
				f.t.Fatalf("m0 has stopped or has set aside %v, want it to wait with its files", kept)
			}
			f.calm()
			f.await("the drill to stop", func() bool { return drill.member() == nil })
			f.powerOff(m[1])
			f.staysStopped(time.Minute, drill)
			f.wipe(drill)
			f.calm()
			f.healsWithoutLoss()
		}},
		{"another cluster", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.hide(m...)
			f.create()
			f.reveal(m[2])
			f.waits(decisionTime, m[2], "most other peers have the data of")
			f.wipe(m[1])
			f.powerOn(m[1])
			f.waits(decisionTime, m[1], "Where the data is not wanted")
			f.rejects(m[1].recoverCluster, "Where the data is not wanted")
		}},
		{"the only listed voter has lost its disk", fleetFlags{size: 3, permit: true}, func(f *fleet, m []*machine) {
			f.create()
			f.wipe(m[2])
			f.relist([]*machine{m[2], f.addMachine(), f.addMachine()})
			f.tell(f.all()...)
			f.powerOn(f.listed...)
			f.waits(decisionTime, m[2], "expects m2")
			f.rejects(m[2].initEmpty, "It may have the only copy")
			f.powerOff(m[0]) // m1 has no leader now, but still has the data.
			f.waits(decisionTime, m[2], "expects m2")
		}},
		{"an older copy is listed in its place", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			stale := f.addMachine()
			stale.mount(m[2].copyVolume())
			f.powerOff(m[1])
			f.await("a write that only m0 and m2 have", func() bool { return m[2].write("newest") })
			f.powerOff(m[0])
			f.relist([]*machine{m[0], m[1], stale})
			f.tell(f.all()...)
			f.powerOn(stale)
			f.waits(decisionTime, stale, "a data directory was copied")
			f.powerOn(m[1], m[0])
			f.settle()
			f.healsWithoutLoss()
		}},
		{"its ID at two addresses", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.stopWriting()
			id := m[1].member().ID()
			m[2].mount(m[1].copyVolume())
			f.powerOn(m[2])
			// The reason does not last if the copy finds its log too short, because it then joins as a new member.
			f.await("a peer names the copy", func() bool {
				return strings.Contains(strings.Join(f.reasons(), "\n"), "a data directory was copied")
			})
			f.wait(decisionTime)
			f.awaitVoters(m[0], 3)
			f.replaceDisks(m[2])
			f.await("the original has its name back", func() bool {
				original, _ := m[0].member().Server.Machine().Members.Get(id)
				return original.Name == m[1].name
			})
		}},
	})
}

// TestAutopilotWithoutLeader covers the decisions that the flags permit.
func TestAutopilotWithoutLeader(t *testing.T) {
	automatic := fleetFlags{size: 3, permit: true, recoverAfter: shortRecoverAfter}
	backedUp := automatic
	backedUp.backups, backedUp.backupKey, backedUp.identity = true, true, true
	const tooLong = shortRecoverAfter + decisionTime
	runFleetScenarios(t, []fleetScenario{
		{"all empty", backedUp, func(f *fleet, m []*machine) {
			f.bucket.set(true)
			f.powerOn(m...)
			f.waits(decisionTime, m[0], "may hold backups and cannot be read")
			f.calm()
			f.heals()
			f.beganWith(base.ReasonBootstrap)
		}},
		{"all empty with backups", backedUp, func(f *fleet, m []*machine) {
			f.create()
			f.stopWriting()
			f.replaceDisks(m...)
			f.healsWithoutLoss()
			f.beganWith(base.ReasonBackupRestore)
		}},
		{"a minority has data", automatic, func(f *fleet, m []*machine) {
			f.create()
			f.stopWriting()
			f.wipe(m[0], m[1])
			f.powerOn(m[0])
			f.waits(tooLong, m[2], "It may have the data")
			f.powerOn(m[1])
			f.healsWithoutLoss()
			f.beganWith(base.ReasonRecover)
		}},
		{"the backups are newer", backedUp, func(f *fleet, m []*machine) {
			f.create()
			f.powerOff(m[2])
			f.wait(5 * time.Second)
			f.stopWriting()
			f.wipe(m[0], m[1])
			f.calm()
			f.healsWithoutLoss()
			f.beganWith(base.ReasonBackupRestore)
		}},
		{"the newest data has no raft log", automatic, func(f *fleet, m []*machine) {
			f.create()
			f.powerOff(m[0])
			f.await("a write that m0 lacks", func() bool { return m[2].write("newest") })
			f.stopWriting()
			f.shutDown(m[2]) // Its last checkpoint has all writes.
			f.removeDir(m[2], m[2].dirs().WAL)
			f.wipe(m[1])
			f.calm()
			f.waits(tooLong, m[0], "it has data, but no raft log")
		}},
		{"more voters than peers", automatic, func(f *fleet, m []*machine) {
			f.create()
			f.partition(m[0])
			f.relist(m[:1])
			f.tell(m[0])
			f.waits(tooLong, m[0], "so its own may still exist")
		}},
		{"the cluster runs elsewhere", fleetFlags{size: 1, backups: true, recoverAfter: shortRecoverAfter},
			func(f *fleet, _ []*machine) {
				f.create()
				f.stopWriting()
				twin := f.addMachine()
				f.relist([]*machine{twin})
				f.tell(twin)
				f.powerOn(twin)
				f.waits(2*tooLong, twin, "the cluster may be running elsewhere")
				f.accepts(twin.initLatest)
				f.waits(tooLong, twin, "the cluster may be running elsewhere")
				if got := twin.self().Failure; !strings.Contains(got, "a running cluster still writes") {
					f.t.Errorf("the restore has ended with %q, want it to name the running cluster", got)
				}
			}},
	})
}

// TestAutopilotHiddenCluster creates a second cluster while the volumes of the first are not mounted. They return on a
// majority of the machines, across a partition and before the new cluster has all peers.
func TestAutopilotHiddenCluster(t *testing.T) {
	returnAt := func(voters int) func(*fleet, []*machine) {
		return func(f *fleet, m []*machine) {
			f.create()
			f.unmount(m...)
			for _, slow := range m[voters:] {
				f.fillDisk(slow)
			}
			f.powerOn(m...)
			f.accepts(m[0].initEmpty)
			f.awaitVoters(m[0], voters)
			f.wait(3 * time.Second)
			majority := m[len(m)/2:]
			f.partition(majority...)
			f.reveal(majority...)
			f.wait(10 * time.Second)
			f.calm()
			f.healsWithoutLoss()
		}
	}
	runFleetScenarios(t, []fleetScenario{
		{"one of three", fleetFlags{size: 3}, returnAt(1)},
		{"three of five", fleetFlags{size: 5}, returnAt(3)},
		{"a recovery that was abandoned", fleetFlags{size: 3}, func(f *fleet, m []*machine) {
			f.create()
			f.unmount(m[1], m[2])
			f.fillDisk(m[1])
			f.fillDisk(m[2])
			f.powerOn(m...)
			f.accepts(m[0].recoverCluster)
			f.awaitVoters(m[0], 1)
			f.powerOff(m[0])
			f.reveal(m[1], m[2])
			f.wait(10 * time.Second) // The first cluster acknowledges writes that the second will never have.
			f.powerOff(m[2])
			f.powerOn(m[0])
			f.wait(decisionTime)
			f.calm()
			f.healsWithoutLoss()
		}},
		{"no backups while closed", fleetFlags{size: 3, backups: true}, func(f *fleet, m []*machine) {
			f.fillDisk(m[2])
			f.powerOn(m...)
			f.accepts(m[0].initEmpty)
			f.awaitVoters(m[0], 2)
			f.waits(decisionTime, m[0], "opens once every peer is a voter")
		}},
	})
}

// TestAutopilotResize grows a cluster and shrinks it again. The lists reach the machines at different times.
func TestAutopilotResize(t *testing.T) {
	runFleetScenarios(t, []fleetScenario{{"1, 3 and 1", fleetFlags{size: 1, permit: true}, func(f *fleet, m []*machine) {
		f.create()
		m = append(m, f.addMachine(), f.addMachine())
		for _, list := range [][]*machine{m, m[2:]} {
			f.relist(list)
			for _, each := range slices.Backward(m) {
				f.tell(each)
				f.powerOn(each)
				f.wait(5 * time.Second)
			}
			f.healsWithoutLoss()
		}
	}}})
}
