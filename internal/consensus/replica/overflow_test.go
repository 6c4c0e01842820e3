package replica

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.etcd.io/raft/v3"
	pb "go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base/clock"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/consensus/spool"
)

// burst is a cluster whose leader has memory for only a few forwarded proposals, and gets no responses from its
// followers, as if those were behind the proposals in their streams.
type burst struct {
	*cluster
	lead    *node
	sent    []string
	dropped atomic.Int32
	logs    *observer.ObservedLogs
}

const (
	burstValueBytes  = 1000
	burstMemoryBytes = 5 * burstValueBytes
)

func newBurst(t *testing.T, spoolBytes int64) *burst {
	core, logs := observer.New(zap.WarnLevel)
	b := &burst{logs: logs}
	b.cluster = newCluster(t, func(c *Config) {
		disk := memfs.NewMem()
		must(t, disk.MkdirAll("/member"))
		c.Spool = spool.New(spool.Config{
			FS: disk, Dir: "/member", Clock: c.Clock, Secret: rand.NewChaCha8([32]byte{}),
			MaxBytes: spoolBytes, MaxAge: 1000 * time.Hour,
		})
		c.MaxBacklogBytes, c.MaxReceivedBytes, c.Logger = burstMemoryBytes, burstMemoryBytes, zap.New(core)
		c.Hooks.Dropped = func(typ pb.MessageType) {
			if typ == pb.MsgProp {
				b.dropped.Add(1)
			}
		}
	})
	b.lead = b.leader()
	b.proposeUntil(b.lead, "warm", b.nodes...)
	b.setFilter(func(m *pb.Message) bool { return m.GetTo() != uint64(b.lead.id) })
	return b
}

// forward gives the leader n proposals of a follower. It records those that the leader accepts.
func (b *burst) forward(n int) {
	for range n {
		data := fmt.Sprintf("%-*d", burstValueBytes, len(b.sent))
		accepted := b.lead.Receive(&pb.Message{
			Type: pb.MsgProp.Enum(), Entries: []*pb.Entry{{Data: []byte(data)}},
			From: proto.Uint64(uint64(b.others(b.lead)[0].id)), To: proto.Uint64(uint64(b.lead.id)),
		})
		if accepted {
			b.sent = append(b.sent, data)
		}
		b.lead.settle(b.t)
	}
}

// finish lets the responses through, and checks that the accepted proposals are applied once and in order.
func (b *burst) finish() {
	b.t.Helper()
	b.setFilter(nil)
	b.tickUntil("the last proposal", func() bool { return b.lead.hasApplied(b.sent[len(b.sent)-1]) })
	got := slices.DeleteFunc(b.lead.machine.data(), func(data string) bool { return len(data) != burstValueBytes })
	if !slices.Equal(got, b.sent) {
		b.t.Errorf("applied %v, want the numbers below %d in order", strings.Fields(strings.Join(got, "")), len(b.sent))
	}
}

// TestForwardedBurst checks that a burst far beyond the leader's memory is neither lost nor held in memory, and
// that the leader's own proposals do not wait for all of it.
func TestForwardedBurst(t *testing.T) {
	const proposals = 100
	b := newBurst(t, 1<<20)
	b.forward(proposals)
	if len(b.sent) != proposals || b.dropped.Load() != 0 {
		t.Fatalf("%d proposals were accepted and %d dropped, want %d and 0", len(b.sent), b.dropped.Load(), proposals)
	}
	held := make(chan int, 1)
	b.lead.Do(func(*raft.RawNode) { held <- len(b.lead.forwarded) + int(b.lead.lastQueued-b.lead.applied.Load()) })
	inMemory := await(t, held, "the number of proposals in memory")
	if want := 2 * burstMemoryBytes / burstValueBytes; inMemory > want {
		t.Errorf("the leader has %d proposals in memory, want at most %d", inMemory, want)
	}
	propose(t, b.lead.Replica, "own")
	b.lead.settle(t)
	b.finish()
	if at := slices.Index(b.lead.machine.data(), "own"); at < 0 || at > inMemory {
		t.Errorf("the leader's own proposal was applied at position %d, want 0 to %d", at, inMemory)
	}
}

// TestUnspoolWakesTheLoop checks that a proposal from the spool does not have to wait for a tick or another message.
func TestUnspoolWakesTheLoop(t *testing.T) {
	cfg := &Config{MaxReceivedMessages: 1, Spool: spool.New(spool.Config{
		FS: memfs.NewMem(), Clock: clock.Real{}, Secret: rand.NewChaCha8([32]byte{}),
	})}
	in := newInbox()
	newOverflow(cfg, in, nil).unspool(&pb.Message{Type: pb.MsgProp.Enum(), Entries: []*pb.Entry{{}}})
	if len(in.wake) == 0 {
		t.Error("the loop was not woken after a proposal was moved to the inbox")
	}
}

// TestSpoolingKeepsTheLeader checks that a leader stays in office for as long as it spools a quorum's proposals, and
// no longer.
func TestSpoolingKeepsTheLeader(t *testing.T) {
	b := newBurst(t, 1<<20)
	b.forward(20)
	before := b.lead.State()
	tick := func() {
		b.lead.clock.Advance(b.lead.cfg.Tick)
		b.lead.settle(t)
	}
	for range 5 * b.lead.cfg.ElectionTicks {
		b.forward(1)
		tick()
	}
	if got := b.lead.State(); got != before {
		t.Fatalf("state while spooling = %+v, want %+v", got, before)
	}
	for range 5 * b.lead.cfg.ElectionTicks {
		tick()
	}
	if b.lead.State().IsLeader {
		t.Error("the member still leads without any message from its followers, want it to step down")
	}
}

// TestFullSpool checks that every drop is counted, that warnings are rate-limited, and that the rest is applied.
func TestFullSpool(t *testing.T) {
	const proposals = 50
	b := newBurst(t, 10*burstValueBytes)
	b.forward(proposals)
	if got, want := int(b.dropped.Load()), proposals-len(b.sent); got != want || got == 0 {
		t.Errorf("%d drops were counted, want %d and more than 0", got, want)
	}
	warnings := b.logs.FilterMessageSnippet("dropped writes").All()
	if len(warnings) != 1 || warnings[0].ContextMap()["error"] != spool.ErrFull.Error() {
		t.Errorf("warnings = %v, want one with the error %q", warnings, spool.ErrFull)
	}
	b.finish()
}
