package e2e

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"keelson/internal/base"
	"keelson/internal/consensus/peerapi"
	"keelson/test/harness"
)

// awaitGeneration waits until a member knows its generation, and returns it.
func awaitGeneration(t *testing.T, m *harness.Member) (g base.Generation) {
	t.Helper()
	client := peerapi.Client{HTTP: &http.Transport{DisableKeepAlives: true}}
	eventually(t, "the generation of "+m.Name, func() bool {
		reply, _ := client.Generation(t.Context(), m.PeerURL()) // the ID is 0 after an error
		g = reply.Lineage.Generation
		return g.ID != 0
	})
	return g
}

// wantGeneration checks that the members have the given generation.
func wantGeneration(t *testing.T, want base.GenerationID, members ...*harness.Member) {
	t.Helper()
	for _, m := range members {
		if got := awaitGeneration(t, m).ID; got != want {
			t.Fatalf("generation of %s = %s, want %s", m.Name, got, want)
		}
	}
}

// writeThroughEach writes a key through each member, and waits until that succeeds.
func writeThroughEach(t *testing.T, members ...*harness.Member) {
	t.Helper()
	for _, m := range members {
		eventually(t, "a write through "+m.Name, func() bool {
			return harness.Command(t, "etcdctl", "--endpoints", m.ClientURL(), "put", "through", m.Name).Run() == nil
		})
	}
}

// snapshotWith returns a snapshot file of a new cluster in which one key has the given value.
func snapshotWith(t *testing.T, value string) string {
	m := harness.NewMember(t, "source")
	m.Start()
	defer m.Kill()
	file := filepath.Join(t.TempDir(), "snapshot.db")
	harness.Run(t, "etcdctl", "--endpoints", m.ClientURL(), "put", "key", value)
	harness.Run(t, "etcdctl", "--endpoints", m.ClientURL(), "snapshot", "save", file)
	content, err := os.ReadFile(file)
	if id := awaitGeneration(t, m).ID.String(); err != nil || strings.Contains(string(content), id) {
		t.Fatalf("reading the snapshot returned %v, want a file without the generation %s", err, id)
	}
	return file
}

// upstreamEtcdutl returns the path of etcd's own etcdutl, or skips the test. Only "snapshot restore" is sure to
// work, because "make test-all" provides test/compat/etcdutlref.
func upstreamEtcdutl(t *testing.T) string {
	t.Helper()
	path := os.Getenv("KEELSON_ETCDUTL_BIN")
	if path == "" {
		t.Skip("KEELSON_ETCDUTL_BIN is not set")
	}
	return path
}

func restoreMember(t *testing.T, etcdutl, file string, m *harness.Member) {
	harness.Run(t, etcdutl, "snapshot", "restore", file, "--name", m.Name, "--data-dir", m.Dir,
		"--initial-cluster", m.Cluster, "--initial-advertise-peer-urls", m.PeerURL())
}

// TestRestoredMembersNeedTheSameData restores one of three members from other data with the same revision.
func TestRestoredMembersNeedTheSameData(t *testing.T) {
	skipIfShort(t)
	t.Parallel()
	right, wrong := snapshotWith(t, "right"), snapshotWith(t, "wrong")
	ms := harness.NewCluster(t, 3)
	for i, file := range []string{right, right, wrong} {
		restoreMember(t, "etcdutl", file, ms[i])
		ms[i].Launch()
	}
	writeThroughEach(t, ms[:2]...)
	g := awaitGeneration(t, ms[0])
	if g.Reason != base.ReasonSnapshotRestore {
		t.Errorf("the generation began because of %q, want %q", g.Reason, base.ReasonSnapshotRestore)
	}
	ms[2].Log.Await(t, "this member belongs to a generation that has no ID yet")
	eventually(t, "/readyz to name the other generation", func() bool {
		resp, err := http.Get(ms[2].ClientURL() + "/readyz")
		if err != nil {
			return false
		}
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // after an error, try again
		return resp.StatusCode == http.StatusServiceUnavailable && strings.Contains(string(body), g.ID.String())
	})
	out, _ := harness.Command(t, "etcdctl", "--endpoints", ms[2].ClientURL(), "--command-timeout=1s", "get", "key").
		CombinedOutput()
	if !strings.Contains(string(out), "different generations") {
		t.Errorf("etcdctl printed %q, want it to say that the generations differ", out)
	}
	if _, ready := ms[2].Log.Find(harness.ReadyLine); ready || !ms[2].Running() {
		t.Fatalf("the member with other data is ready: %v, running: %v; want it to wait", ready, ms[2].Running())
	}

	// The operator chooses the waiting member's data instead. It must then serve clients without a restart.
	for _, m := range ms[:2] {
		m.Kill()
		if err := os.RemoveAll(m.Dir); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range ms[:2] {
		restoreMember(t, "etcdutl", wrong, m)
		m.Launch()
	}
	writeThroughEach(t, ms...)
	wantGeneration(t, awaitGeneration(t, ms[2]).ID, ms...)
}

// TestRestoreNextToEtcdutl restores one member with etcd's own etcdutl, which records no origin.
func TestRestoreNextToEtcdutl(t *testing.T) {
	skipIfShort(t)
	theirs := upstreamEtcdutl(t)
	t.Parallel()
	file, ms := snapshotWith(t, "value"), harness.NewCluster(t, 3)
	for i, etcdutl := range []string{theirs, "etcdutl", "etcdutl"} {
		restoreMember(t, etcdutl, file, ms[i])
		ms[i].Launch()
	}
	writeThroughEach(t, ms...)
	wantGeneration(t, awaitGeneration(t, ms[0]).ID, ms...)
}

// TestGenerationsNextToEtcd converts the members of an etcd cluster one at a time. In between, the only Keelson
// member is replaced by etcd, so that the raft log holds the claim of a generation that nobody remembers.
func TestGenerationsNextToEtcd(t *testing.T) {
	skipIfShort(t)
	for _, variable := range []string{"KEELSON_ETCD35_BIN", "KEELSON_ETCD36_BIN", "KEELSON_ETCD_BIN"} {
		t.Run(variable, func(t *testing.T) {
			etcd := os.Getenv(variable)
			if etcd == "" {
				t.Skip(variable + " is not set")
			}
			t.Parallel()
			ms := harness.NewCluster(t, 3, "--strict-reconfig-check=false")
			run := func(m *harness.Member, program string) {
				if m.Process != nil {
					m.Terminate(t)
				}
				m.Program = program
				m.Launch()
			}
			// Two etcd members elect a leader before the Keelson member starts and makes its claim.
			run(ms[0], etcd)
			run(ms[1], etcd)
			writeThroughEach(t, ms[:2]...)
			run(ms[2], "")
			writeThroughEach(t, ms...)
			forgotten := awaitGeneration(t, ms[2]).ID

			replaceMember(t, ms, ms[2])
			run(ms[2], etcd) // replays the claim as a follower
			writeThroughEach(t, ms...)
			run(ms[0], "")
			current := awaitGeneration(t, ms[0])
			if current.ID == forgotten || current.Reason != base.ReasonMigration {
				t.Fatalf("generation after the conversion = %+v, want a new one because of a migration", current)
			}
			writeThroughEach(t, ms...)

			replaceMember(t, ms, ms[2])
			run(ms[2], "") // replays both claims
			writeThroughEach(t, ms...)
			run(ms[1], "")
			writeThroughEach(t, ms...)
			wantGeneration(t, current.ID, ms...)
			ms[1].Restart()
			wantGeneration(t, current.ID, ms[1])
		})
	}
}

// TestGenerationSurvivesSnapshotFromEtcd lets the only Keelson member catch up from an etcd leader's snapshot.
func TestGenerationSurvivesSnapshotFromEtcd(t *testing.T) {
	skipIfShort(t)
	etcd := os.Getenv("KEELSON_ETCD36_BIN")
	if etcd == "" {
		t.Skip("KEELSON_ETCD36_BIN is not set")
	}
	t.Parallel()
	ms := harness.NewCluster(t, 3, "--snapshot-count=2", "--snapshot-catchup-entries=1")
	ms[0].Program, ms[1].Program = etcd, etcd
	for _, m := range ms {
		m.Launch()
	}
	writeThroughEach(t, ms...)
	keelson := ms[2]
	want := awaitGeneration(t, keelson).ID
	keelson.Terminate(t)
	for range 5 {
		writeThroughEach(t, ms[:2]...)
	}
	keelson.Launch()
	keelson.Log.Await(t, `"applied snapshot"`)
	keelson.Kill()
	keelson.Start()
	wantGeneration(t, want, keelson)
}

// etcdCluster starts three members that run etcd 3.6, or skips the test.
func etcdCluster(t *testing.T) []*harness.Member {
	skipIfShort(t)
	etcd := os.Getenv("KEELSON_ETCD36_BIN")
	if etcd == "" {
		t.Skip("KEELSON_ETCD36_BIN is not set")
	}
	t.Parallel()
	ms := harness.NewCluster(t, 3, "--strict-reconfig-check=false")
	for _, m := range ms {
		m.Program = etcd
		m.Launch()
	}
	writeThroughEach(t, ms...)
	return ms
}

// convert starts a stopped etcd member as Keelson.
func convert(m *harness.Member) {
	m.Program = ""
	m.Flags = append(m.Flags, "--digest-interval=200ms", "--log-level=debug")
	m.Launch()
}

// TestGenerationOfStoppedLearner converts a voter while the only member that has an ID is a stopped learner.
func TestGenerationOfStoppedLearner(t *testing.T) {
	ms := etcdCluster(t)
	ctl := func(args ...string) string {
		return harness.Run(t, "etcdctl", append([]string{"--endpoints", ms[0].ClientURL()}, args...)...)
	}
	learner := harness.NewMember(t, "learner", "--initial-cluster-state=existing")
	learner.Cluster = ms[0].Cluster + ",learner=" + learner.PeerURL()
	ctl("member", "add", learner.Name, "--learner", "--peer-urls", learner.PeerURL())
	writeThroughEach(t, ms...)
	learner.Start()
	want := awaitGeneration(t, learner).ID

	// The learner keeps the hash of a compaction at the current revision, which the converted member will not have.
	var status struct{ Header struct{ Revision int64 } }
	if err := json.Unmarshal([]byte(ctl("get", "key", "-w", "json")), &status); err != nil {
		t.Fatal(err)
	}
	ctl("compact", "--physical", fmt.Sprint(status.Header.Revision))
	learner.Terminate(t)

	ms[2].Terminate(t)
	ms[2].Flags = append(ms[2].Flags, "--backup-url", "file://"+filepath.ToSlash(t.TempDir()))
	convert(ms[2])
	ms[2].Log.Await(t, "the generation is not settled yet")
	eventually(t, "backup status to name the learner", func() bool {
		// The command fails, because it reports a problem.
		out, _ := harness.Command(t, "etcdctl", "--endpoints", ms[2].ClientURL(), "backup", "status").CombinedOutput()
		return strings.Contains(string(out), "learner learner (") && strings.Contains(string(out), "etcdctl member remove")
	})
	learner.Start()
	wantGeneration(t, want, ms[2])
}

// TestConvertedMemberNeedsTheSameKeys converts a member whose raft log matches the cluster's but whose keys do not.
// It must stop serving, whether it is converted after the others or first, when it chooses the ID.
func TestConvertedMemberNeedsTheSameKeys(t *testing.T) {
	for name, order := range map[string][]int{"last": {0, 2}, "first": {2, 0}} {
		t.Run(name, func(t *testing.T) {
			ms := etcdCluster(t)
			good, stray := ms[0], ms[2]
			harness.Run(t, "etcdctl", "--endpoints", stray.ClientURL(), "put", "key", "right value")
			for _, i := range order {
				ms[i].Terminate(t)
				if ms[i] == stray {
					replaceInFile(t, filepath.Join(stray.Dir, "member", "snap", "db"), "right value", "wrong value")
				}
				convert(ms[i])
				if i == order[0] {
					awaitGeneration(t, ms[i])
				}
			}
			stray.Log.Await(t, "this member's keys differ from those of m1")
			stray.Log.Await(t, "this member closes client connections")
			if isReady(stray) {
				t.Error("the member with other keys passes /readyz, want it to fail")
			}
			writeThroughEach(t, ms[:2]...)
			eventually(t, "the member with the majority's keys to be ready", func() bool { return isReady(good) })
			if line, ok := ms[order[1]].Log.Find("this member belongs to a generation"); ok {
				t.Errorf("the second converted member logged %s, want it to have no generation", line)
			}
			status := harness.Run(t, "etcdctl", "--endpoints", good.ClientURL(), "scrub", "status")
			if !strings.Contains(status, " NO") {
				t.Errorf("scrub status printed %q, want it to say that the members are not equal", status)
			}

			replaceMember(t, ms, stray)
			stray.Launch()
			wantGeneration(t, awaitGeneration(t, good).ID, stray)
		})
	}
}

func isReady(m *harness.Member) bool {
	resp, err := http.Get(m.ClientURL() + "/readyz")
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

func replaceInFile(t *testing.T, file, from, to string) {
	t.Helper()
	content, err := os.ReadFile(file)
	if err != nil || !bytes.Contains(content, []byte(from)) {
		t.Fatalf("reading %s returned %v, want a file that contains %q", file, err, from)
	}
	if err := os.WriteFile(file, bytes.ReplaceAll(content, []byte(from), []byte(to)), 0o600); err != nil {
		t.Fatal(err)
	}
}

// replaceMember stops m, empties its data directory, and adds it to the cluster under a new ID.
func replaceMember(t *testing.T, ms []*harness.Member, m *harness.Member) {
	t.Helper()
	m.Terminate(t)
	m.Process = nil
	writeThroughEach(t, ms[0])
	ctl := func(args ...string) string {
		return harness.Run(t, "etcdctl", slices.Concat([]string{"--endpoints", ms[0].ClientURL(), "member"}, args)...)
	}
	for line := range strings.Lines(ctl("list")) {
		if strings.Contains(line, m.PeerURL()+",") {
			id, _, _ := strings.Cut(line, ",")
			ctl("remove", id)
		}
	}
	if err := os.RemoveAll(m.Dir); err != nil {
		t.Fatal(err)
	}
	ctl("add", m.Name, fmt.Sprint("--peer-urls=", m.PeerURL()))
	writeThroughEach(t, ms[:2]...)
	m.Flags = append(m.Flags, "--initial-cluster-state=existing")
}
