package repair_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/ops/repair"
	"keelson/internal/storage/datadir"
)

func (c *cluster) generation(i int) base.Generation { return c.members[i].Server.Generation.Current() }

// wipeMajority stops all members, and lets members 0 and 1 bootstrap the cluster again with the same flags.
func (c *cluster) wipeMajority() {
	c.stop(2, 1, 0)
	c.bootstrap(0, 1)
	for i := range 50 {
		c.put("other", fmt.Sprint(i))
	}
}

// TestWipedMajorityLeavesTheOnlyCopyAlone lets the member with the only copy of the data return after a power cut,
// so that its generation is in the raft log but in no checkpoint.
func TestWipedMajorityLeavesTheOnlyCopyAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, func(cfg *config.Config) { cfg.Raft.SnapshotCatchUpEntries = 1 })
		synctest.Wait()
		old, disk := c.generation(2).ID, c.disks[2].CrashClone(memfs.CrashKill, 0)
		c.wipeMajority()
		c.disks[2] = disk
		must(t, c.start(2))
		survivor := c.members[2]
		if got := c.generation(2).ID; got != old || old == 0 {
			t.Fatalf("generation at startup = %s, want %s, which must not be 0", got, old)
		}
		select {
		case <-survivor.Server.Ready():
			t.Fatal("the member has joined another generation")
		case err := <-survivor.Ended():
			t.Fatalf("the member ended with %v, want it to keep running", err)
		case <-time.After(time.Minute):
		}
		problem := survivor.Server.Health.Problem(base.ProblemNoMajority)
		for _, want := range []string{old.String(), c.generation(0).ID.String(), "etcdutl recover"} {
			if !strings.Contains(problem, want) {
				t.Errorf("the member's problem is %q, want it to mention %q", problem, want)
			}
		}
		if got := survivor.Server.Header().Revision; got > 2 || !contains(disk, "data/member/wal") {
			t.Errorf("the member is at revision %d, want only its own data", got)
		}
		c.put("other", "the majority still works")
	})
}

func TestNoRepairAcrossGenerations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, nil)
		old := c.generation(2).ID
		c.damage()
		c.wipeMajority()
		if err := c.start(2); err == nil || !strings.Contains(err.Error(), "belongs to generation "+old.String()) {
			t.Errorf("the startup returned %v, want a refusal that names generation %s", err, old)
		}
		c.wantLogged(sentSnapshot, 0)
		if replaced := datadir.Of("data", "").Replaced(c.disks[2]); len(replaced) > 0 {
			t.Errorf("files were replaced and moved to %v, want none", replaced)
		}
	})
}

func TestEveryPathRejectsAnotherGeneration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, nil)
		client := &http.Transport{DialContext: c.dial, DisableKeepAlives: true}
		for _, call := range []string{
			"POST /raft", "POST /raft/snapshot", "GET /raft/stream/message/" + c.members[1].ID().String(),
			"GET /members", "POST /members/promote/1", "GET /members/hashkv", "POST /leases", "POST /leases/internal",
			"POST /keelson/v1/renewals", "GET " + peerapi.DigestsPath, "GET " + peerapi.RecordsPath,
			"POST " + repair.Path + "state",
		} {
			method, path, _ := strings.Cut(call, " ")
			r, err := http.NewRequestWithContext(t.Context(), method, "http://"+address(0)+path, nil)
			must(t, err)
			r.Header.Set("X-Server-Version", config.Version)
			r.Header.Set("X-Etcd-Cluster-ID", c.id().String())
			r.Header.Set("X-Keelson-Generation", (c.generation(0).ID ^ 1).String())
			resp, err := client.RoundTrip(r)
			must(t, err)
			must(t, resp.Body.Close())
			if resp.StatusCode != http.StatusPreconditionFailed {
				t.Errorf("%s from another generation: status %d, want 412", call, resp.StatusCode)
			}
		}
	})
}

// TestMemberCatchesUpWithForks forks twice while a member is down. It catches up from the log or from a snapshot.
func TestMemberCatchesUpWithForks(t *testing.T) {
	for _, snapshotCount := range []uint64{10, 10_000} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, func(cfg *config.Config) {
				cfg.Raft.SnapshotCount, cfg.Raft.SnapshotCatchUpEntries = snapshotCount, snapshotCount/10
			})
			c.stop(2)
			first, leader := c.generation(0).ID, c.members[0].Server
			must(t, leader.Generation.Fork(t.Context(), first, 2))
			second := c.generation(0).ID
			must(t, leader.Generation.Fork(t.Context(), second, 2))
			must(t, leader.Generation.Fork(t.Context(), first, 2)) // out of date, so it has no effect
			want := c.generation(0)
			if second == first || want.Parent != second || want.Reason != base.ReasonFork || want.BranchRevision != 2 {
				t.Fatalf("generation after two forks = %+v, want a fork of %s at revision 2", want, second)
			}
			for i := range 30 {
				c.put("other", fmt.Sprint(i))
			}
			<-time.After(time.Minute)
			c.resume(2)
			if got := c.generation(2); got.ID != want.ID {
				t.Errorf("generation of the member that was down = %+v, want %+v", got, want)
			}
		})
	}
}

func TestForceNewClusterStartsAGenerationOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, nil)
		old := c.generation(0).ID
		c.stop(2, 1, 0)
		c.change = func(cfg *config.Config) { cfg.ForceNewCluster = true }
		c.resume(0)
		forced := c.generation(0)
		if forced.ID == old || forced.Parent != old || forced.Reason != base.ReasonForceNewCluster {
			t.Fatalf("generation after removing members = %+v, want a forced child of %s", forced, old)
		}
		disk := c.disks[0].CrashClone(memfs.CrashKill, 0)
		c.stop(0)
		c.disks[0] = disk
		c.resume(0)
		if got := c.generation(0).ID; got != forced.ID {
			t.Errorf("generation after a crash and a forced start that removes nobody = %s, want %s", got, forced.ID)
		}
	})
}
