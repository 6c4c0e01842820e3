package repair_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base/vfs"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/config"
	"keelson/internal/consensus/peerapi"
	"keelson/internal/ops/repair"
	"keelson/internal/ops/scrub"
	"keelson/internal/state/membership"
	"keelson/internal/storage/datadir"
)

const sentSnapshot = "sending a snapshot to a member for its repair"

// damage stops member 2 and damages all its checkpoints.
func (c *cluster) damage() {
	<-time.After(2 * time.Second) // it applies the last write
	c.stop(2)
	names, err := c.disks[2].List("data/member/snap")
	must(c.t, err)
	for _, name := range names {
		if strings.HasSuffix(name, ".ckpt") {
			must(c.t, c.disks[2].Corrupt("data/member/snap/"+name, 100, 1))
		}
	}
}

// contains reports whether a file at or below name contains the value of the key "precious".
func contains(disk vfs.FS, name string) bool {
	content, _ := vfs.ReadFile(disk, name, 1<<20)
	names, _ := disk.List(name)
	return bytes.Contains(content, []byte("ONLY-COPY")) ||
		slices.ContainsFunc(names, func(below string) bool { return contains(disk, path.Join(name, below)) })
}

// TestQuorumConfirmsEachStep lets the leader's data differ from the other healthy member's, from
// the beginning or only after the leader has agreed to the repair.
func TestQuorumConfirmsEachStep(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for _, step := range []string{"check", "state"} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, nil)
			c.damage()
			var differs atomic.Bool
			c.setIntercept(func(w http.ResponseWriter, r *http.Request) bool {
				if r.URL.Path == repair.Path+step {
					differs.Store(true)
				}
				if r.URL.Path != "/members/hashkv" || !differs.Load() {
					return false
				}
				fmt.Fprint(w, `{"header":{"revision":2},"hash":1,"compact_revision":-1,"hash_revision":2}`)
				return true
			})
			if err := c.start(2); err == nil || !strings.Contains(err.Error(), "no majority confirms") {
				t.Fatalf("step %s: the startup returned %v, want that no majority confirms the leader's data", step, err)
			}
			c.wantLogged(sentSnapshot, 0)
			if _, err := c.disks[2].Stat("data/member/repair"); (err == nil) != (step == "state") {
				t.Errorf("step %s: Stat of the job returned %v; want a job only after the leader has agreed", step, err)
			}
			c.setIntercept(nil)
			must(t, c.start(2))
			c.wantLogged(sentSnapshot, 1)
		})
	}
}

// TestOnlyCopySurvives rolls the disks of two members back, which does not change their generation. The third
// returns with the only copy of the data, and catches up from the raft log or from a snapshot.
func TestOnlyCopySurvives(t *testing.T) {
	if testing.Short() {
		t.Skip("slow test; run make test-all SUITE=long")
	}
	for _, c := range []struct {
		name              string
		snapshot, compact bool
	}{{"raft log", false, false}, {"snapshot", true, false}, {"compacted snapshot", true, true}} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cl := newEmptyCluster(t, func(cfg *config.Config) {
					if c.snapshot {
						cfg.Raft.SnapshotCount, cfg.Raft.SnapshotCatchUpEntries = 10, 1
					}
				})
				<-time.After(time.Minute)
				cl.stop(2, 1, 0)
				old := [2]*memfs.Mem{cl.disks[0].CrashClone(memfs.CrashKill, 0), cl.disks[1].CrashClone(memfs.CrashKill, 0)}
				cl.resume(0, 1, 2)
				cl.put("precious", "ONLY-COPY")
				<-time.After(2 * time.Second)
				cl.stop(2, 1, 0)
				copy(cl.disks[:], old[:])
				cl.resume(0, 1)
				for i := range 50 {
					cl.put("other", fmt.Sprint(i))
				}
				if c.compact {
					cl.compact(50)
				}
				<-time.After(time.Minute)
				must(t, cl.start(2))
				select {
				case err := <-cl.members[2].Ended():
					if !errors.Is(err, repair.ErrRestart) {
						t.Fatalf("the member ended with %v, want %v", err, repair.ErrRestart)
					}
				case <-time.After(time.Minute):
					t.Fatal("the member did not stop for a repair")
				}
				rejected := cl.logs.FilterMessageSnippet("rejected a snapshot").Len() > 0
				if rejected != c.snapshot {
					t.Errorf("the member rejected a snapshot: %v, want %v", rejected, c.snapshot)
				}
				handedOver := cl.logs.Filter(func(e observer.LoggedEntry) bool {
					return strings.Contains(fmt.Sprint(e.ContextMap()["reason"]), "rejected this member's snapshot")
				}).Len() > 0
				if handedOver != c.snapshot {
					t.Errorf("the leader handed over after a rejection: %v, want %v", handedOver, c.snapshot)
				}
				cl.stop(2)
				must(t, cl.start(2))
				<-cl.members[2].Server.Ready()
				kept := datadir.Of("data", "").Replaced(cl.disks[2])
				if len(kept) != 1 || !contains(cl.disks[2], kept[0]+"/revlog") || !contains(cl.disks[2], kept[0]+"/wal") {
					t.Errorf("kept %v, want one directory with the value in both logs", kept)
				}
			})
		})
	}
}

// call sends a request to the leader's peer port, and returns the status and the body.
func (c *cluster) call(client http.RoundTripper, uri string, body any) (int, string) {
	c.t.Helper()
	text, err := json.Marshal(body)
	must(c.t, err)
	r, err := http.NewRequestWithContext(c.t.Context(), http.MethodPost, "http://"+address(0)+uri, bytes.NewReader(text))
	must(c.t, err)
	r.Header.Set("X-Etcd-Cluster-ID", c.id().String())
	resp, err := client.RoundTrip(r)
	must(c.t, err)
	defer resp.Body.Close()
	text, err = io.ReadAll(resp.Body)
	must(c.t, err)
	return resp.StatusCode, string(text)
}

// stoppedMember stops member 2. It returns that member, and a plain client of the peer ports.
func (c *cluster) stoppedMember() (membership.Member, http.RoundTripper) {
	m, _ := c.members[0].Server.Machine().Members.Get(c.members[2].ID())
	c.stop(2)
	return m, &http.Transport{DialContext: c.dial, DisableKeepAlives: true}
}

var extensions = []string{
	peerapi.RecordsPath + "?revision=2&sub=0", peerapi.DigestsPath,
	repair.Path + "check", repair.Path + "state", repair.Path + "replace", repair.Path + "promote",
}

func (c *cluster) requestFor(uri string, m membership.Member) any {
	kind := scrub.State
	if strings.HasSuffix(uri, "replace") || strings.HasSuffix(uri, "promote") {
		kind = scrub.Identity
	}
	return map[string]any{"kind": kind, "last": 1000, "member": m, "generation": c.generation(0).ID}
}

// TestPeerPortServesOnlyMembers makes the same requests as a stranger and as a stopped member.
func TestPeerPortServesOnlyMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, nil)
		stopped, plain := c.stoppedMember()
		calls := peerapi.NewCalls([32]byte{})
		client := calls.Transport(plain, stopped.ID)
		registered := stopped.PeerURLs
		stopped.PeerURLs = []string{"http://" + address(8)}
		c.serve(8, calls)
		defer c.serve(8, nil)
		for _, uri := range extensions {
			if status, body := c.call(plain, uri, c.requestFor(uri, stopped)); status != http.StatusNotFound {
				t.Errorf("%s from a plain client: %d %q, want 404", uri, status, body)
			}
			if status, body := c.call(client, uri, c.requestFor(uri, stopped)); !strings.Contains(body, "did not confirm") {
				t.Errorf("%s from a stranger: %d %q, want that the member did not confirm it", uri, status, body)
			}
		}

		c.serve(2, calls) // now the caller is the member
		for _, uri := range []string{extensions[0], repair.Path + "state"} {
			if status, body := c.call(client, uri, c.requestFor(uri, stopped)); !strings.Contains(body, "ONLY-COPY") {
				t.Errorf("%s from a member: %d %q, want the data", uri, status, body)
			}
		}
		c.wantLogged("sending a record to a member whose copy is damaged", 1)
		c.wantLogged(sentSnapshot, 1)
		c.call(client, repair.Path+"replace", c.requestFor("replace", stopped))
		c.wantLogged("replacing a member whose raft log is damaged", 1)
		all := c.members[0].Server.Machine().Members.All()
		if !slices.ContainsFunc(
			all,
			func(m membership.Member) bool { return m.IsLearner && slices.Equal(m.PeerURLs, registered) },
		) {
			t.Errorf("members after the replacement: %v, want a learner at %v", all, registered)
		}
	})
}

func TestEndpointsAreAbsentWhenOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, func(cfg *config.Config) { cfg.Scrub.SelfRepair, cfg.Scrub.Digests = false, 0 })
		stopped, plain := c.stoppedMember()
		calls := peerapi.NewCalls([32]byte{})
		c.serve(2, calls)
		for _, uri := range extensions {
			if status, body := c.call(
				calls.Transport(plain, stopped.ID),
				uri,
				c.requestFor(uri, stopped),
			); status != http.StatusNotFound {
				t.Errorf("%s from a member: %d %q, want 404", uri, status, body)
			}
		}
	})
}
