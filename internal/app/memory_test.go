package app

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"keelson/internal/base"
	"keelson/internal/base/clock"
	"keelson/internal/base/memlimit"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/base/wire"
	"keelson/internal/config"
	"keelson/internal/telemetry/observability"
)

// TestMemoryPlan checks, for a range of limits, that writes wait before anything is dropped or rejected.
func TestMemoryPlan(t *testing.T) {
	for _, limit := range []int64{memlimit.Min, 192 << 20, 256 << 20, 512 << 20, 2 << 30, 64 << 30} {
		cfg := config.Default()
		cfg.MemoryLimit = limit
		p := planMemory(&cfg)
		clients, fits := p.clientBytes(0)
		if !fits || 2*clients+p.reserve() > limit {
			t.Errorf("limit %d: clients get %d bytes (fits: %v), want at most half of what is free", limit, clients, fits)
		}
		for _, c := range []struct {
			name         string
			waits, fails int64
		}{
			{"requests in progress and pending proposals", 2 * p.totalWrites, p.pending},
			{"the window and the send queue", p.writeWindow, p.sendQueue},
			{"the window and forwarded proposals", 3 * p.writeWindow, p.backlog + p.received},
			{"entries in flight and the send queue", 2 * p.inflight, p.sendQueue},
			{"entries in flight and received messages", 2 * p.inflight, p.received},
			{"entries in flight and unstored entries", 2 * p.inflight, p.unstored},
		} {
			if c.waits > c.fails {
				t.Errorf("limit %d, %s: got %d and %d, want the second to be no smaller", limit, c.name, c.waits, c.fails)
			}
		}
	}
}

// TestBudgetFollowsTheIndex checks that keys and roles shrink the clients' budget down to its minimum, at which
// the member warns once.
func TestBudgetFollowsTheIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := config.Default()
		cfg.DataDir, cfg.MemoryLimit = dataDir, memlimit.Min
		core, logs := observer.New(zap.WarnLevel)
		m, err := StartMember(t.Context(), &cfg, Outside{
			FS: memfs.NewMem(), Clock: clock.Real{}, Logger: zap.New(core),
			Metrics: observability.NewMetrics(prometheus.NewRegistry(), observability.MetricsOptions{}),
			Rand:    rand.New(rand.NewPCG(1, 2)), LockDB: noEtcd, Getenv: keyIn,
		})
		must(t, err)
		defer stopMember(t, m)
		must(t, awaitReady(m))
		const keyBytes = 1 << 20
		grow := func(from, to int) (total int64, problem string) {
			for i := from; i < to; i++ {
				put(t, m, strconv.Itoa(i)+strings.Repeat("k", keyBytes), "")
			}
			pass(2 * time.Second)
			return m.Memory.Total(), m.Server.Health.Problem(base.ProblemMemoryLow)
		}
		empty, _ := grow(0, 0)
		total, problem := grow(0, 2)
		if total > empty-keyBytes || total <= memlimit.MinClientBytes || problem != "" {
			t.Errorf("with two large keys: budget %d and problem %q, want a little less than %d and no problem",
				total, problem, empty)
		}
		role := &pb.AuthRoleAddRequest{Name: strings.Repeat("r", keyBytes/8)}
		_, _, err = m.Server.Users.AuthRequest(t.Context(), wire.KindAuthRoleAdd, role)
		must(t, err)
		if got, _ := grow(0, 0); got > total-keyBytes/4 {
			t.Errorf("with a long role name: budget %d, want at most %d", got, total-keyBytes/4)
		}
		total, problem = grow(2, 16)
		warnings := logs.FilterMessageSnippet("memory limit").Len()
		if total != memlimit.MinClientBytes || problem == "" || warnings != 1 {
			t.Errorf("with many large keys: budget %d, problem %q and %d warnings, want %d, a problem and 1 warning",
				total, problem, warnings, memlimit.MinClientBytes)
		}
	})
}
