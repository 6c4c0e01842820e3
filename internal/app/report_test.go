package app

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/memory"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/telemetry/observability"
)

func TestReportOfClusterThatLosesItsLeader(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	nodes := startServingNodes(t, 3)
	var leader int
	pollUntil(ctx, t, "a leader that reports two followers that have caught up", func() bool {
		leader = slices.IndexFunc(nodes, func(n *servingNode) bool {
			contacts := n.member.Report(ctx).Contacts
			return len(contacts) == 2 && !slices.ContainsFunc(contacts, func(c *keelsonv1.Contact) bool {
				r := c.Replication
				return !c.Connected || c.NeverHeard || !r.GetActive() || r.Behind == nil || r.GetBehind() > 0
			})
		})
		return leader >= 0
	})
	gone, survivor := uint64(nodes[leader].member.ID()), nodes[(leader+1)%3].member
	nodes[leader].Close()
	pollUntil(ctx, t, "a report of a new leader, a silent peer and a measured one", func() bool {
		r := survivor.Report(ctx)
		return r.LeaderChanges > 0 && !slices.ContainsFunc(r.Contacts, func(c *keelsonv1.Contact) bool {
			if c.MemberId == gone {
				return c.Connected || c.SilentMs == 0
			}
			return !c.Connected || c.RoundTripUs == 0
		})
	})
}

func TestReportBeforeReady(t *testing.T) {
	m, err := openMember(memfs.NewMem(), Sizes{}, func(c *config.Config) {
		c.Cluster.Initial = c.Name + "=" + c.Advertise.Peer.Strings()[0] + ",absent=http://127.0.0.1:1"
	})
	must(t, err)
	defer stopMember(t, m)
	if r := m.Report(t.Context()); !r.Starting || r.Leader != 0 || r.MemberId != uint64(m.ID()) {
		t.Errorf("report without a quorum = %v, want this member, starting and without a leader", r)
	}
}

func TestReportedHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const quota, valueBytes = 1 << 20, 10_000
		m := startSized(t, memfs.NewMem(), Sizes{}, func(c *config.Config) { c.Storage.QuotaBytes = quota })
		defer stopMember(t, m)
		value := strings.Repeat("v", valueBytes)
		rev := put(t, m, "k", value)
		if r := m.Report(t.Context()); r.HistoryBytes != nil {
			t.Errorf("history of a nearly empty store = %d, want it unknown", r.GetHistoryBytes())
		}
		for range 80 {
			rev = put(t, m, "k", value)
		}
		if got := m.Report(t.Context()).GetHistoryBytes(); got < 80*valueBytes {
			t.Errorf("history after 80 overwrites = %d, want at least %d", got, 80*valueBytes)
		}
		_, err := request{wire.KindCompaction, &pb.CompactionRequest{Revision: rev, Physical: true}}.send(t.Context(), t, m)
		must(t, err)
		if got := m.Report(t.Context()).GetHistoryBytes(); got != 0 {
			t.Errorf("history after a compaction = %d, want 0", got)
		}
	})
}

func TestReportedBackupProblemClears(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := memfs.NewMem()
		must(t, disk.MkdirAll("/backups"))
		m := startSized(t, disk, Sizes{}, func(c *config.Config) { c.Backup.URL = "file:///backups" })
		defer stopMember(t, m)
		later := func() *keelsonv1.MemberReport {
			put(t, m, "k", "v")
			<-time.After(time.Minute)
			return m.Report(t.Context())
		}
		if r := later(); len(r.Problems) > 0 || !r.Backups.GetOnDuty() || r.Backups.AgeMs == nil {
			t.Errorf("report with working backups = %v, want a restore point and no problems", r)
		}
		must(t, disk.Rename("/backups", "/unmounted"))
		if got := later().Problems; len(got) != 1 || got[0].Kind != string(base.ProblemBackups) {
			t.Errorf("problems without the repository = %v, want only %s", got, base.ProblemBackups)
		}
		must(t, disk.Rename("/unmounted", "/backups"))
		if got := later().Problems; len(got) > 0 {
			t.Errorf("problems after the repository is back = %v, want none", got)
		}
	})
}

func TestMemoryPressure(t *testing.T) {
	var p memoryPressure
	now := time.Unix(1000, 0)
	see := func(stats memory.Stats, wantClient string) {
		t.Helper()
		now = now.Add(time.Second)
		p.note(stats, now)
		if text, client := p.describe(now); client != wantClient || (text == "") != (wantClient == "") {
			t.Errorf("overload after %+v = %q by %q, want the client %q", stats, text, client, wantClient)
		}
	}
	waiting := memory.Stats{Waiting: 1, ByClient: map[string]int64{"modest": 1, "greedy": 100}}
	see(waiting, "")
	see(waiting, "")
	see(waiting, "greedy")
	now = now.Add(time.Minute)
	see(memory.Stats{}, "")
	see(memory.Stats{Counts: memory.Counts{Evictions: 1, LastClosed: "evicted"}, ByClient: waiting.ByClient}, "evicted")
}

// stallingResources uses half a core, and has a disk that responds whenever the channel has a value.
type stallingResources struct {
	began time.Time
	free  chan int64
}

func (r stallingResources) CPUTime() time.Duration { return time.Since(r.began) / 2 }

func (stallingResources) MemoryBytes() int64 { return 1 }

func (r stallingResources) DiskSpace(string) (free, total int64) { return <-r.free, 100 }

func TestResourcesWithStalledDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := stallingResources{time.Now(), make(chan int64, 1)}
		defer close(source.free)
		meter := resourceMeter{out: &Outside{Clock: clock.Real{}, Metrics: &observability.Metrics{}, Resources: source}}
		meter.poll()
		<-time.After(time.Second)
		source.free <- 42
		for _, when := range []string{"with a working disk", "with a stalled disk", "while it is still stalled"} {
			if got := meter.report(t.Context()); got.DiskFreeBytes != 42 || got.CpuCores != .5 {
				t.Errorf("resources %s = %v, want 42 free bytes and half a core", when, got)
			}
		}
	})
}

func TestOSResources(t *testing.T) {
	var source observability.OSResources
	if free, total := source.DiskSpace(os.TempDir()); total <= 0 || free > total {
		t.Errorf("DiskSpace = %d free of %d, want a part of a positive total", free, total)
	}
	if got := source.MemoryBytes(); got < 1<<20 {
		t.Errorf("MemoryBytes = %d, want at least a megabyte", got)
	}
}
