package sim

import (
	"context"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"keelson/internal/base/vfs/memfs"
	"keelson/internal/testing/consistency"
)

// fault is one kind of fault. Its begin function injects the fault immediately and returns a function that ends
// it, or nil if the fault can be left until all faults are cleared. Several faults may be active at the same time.
type fault struct {
	name   string
	weight int
	writes writes // assumes that no other fault is active
	begin  func(h *history, rng *rand.Rand) (end func())
}

// The writes type says whether a majority can still acknowledge writes during a fault.
type writes bool

const (
	goOn    writes = true
	mayStop writes = false
)

// crashMode picks at random what a crash does to unsynced data.
func crashMode(rng *rand.Rand) memfs.CrashMode {
	return [...]memfs.CrashMode{memfs.CrashRandom, memfs.CrashLose, memfs.CrashRandom, memfs.CrashKill}[rng.IntN(4)]
}

// cut powers off the given machines simultaneously.
func cut(rng *rand.Rand, nodes ...*node) (end func()) {
	for _, b := range nodes {
		b.c.mu.Lock()
		b.broken = true
		b.disk.PowerOff()
		b.c.mu.Unlock()
	}
	for _, b := range nodes {
		b.powerCut(crashMode(rng))
	}
	return func() {
		for _, b := range nodes {
			b.revive()
		}
	}
}

var faults = []fault{
	{"power cut of one", 4, goOn, func(h *history, rng *rand.Rand) func() { return cut(rng, h.c.either(rng)) }},
	{"power cut of one, and again when it is back", 2, goOn, func(h *history, rng *rand.Rand) func() {
		b := h.c.either(rng)
		cut(rng, b)()
		passTime(context.Background(), time.Duration(rng.IntN(300))*time.Millisecond)
		return cut(rng, b)
	}},
	{"power cut of as many as can be spared", 2, goOn, func(h *history, rng *rand.Rand) func() {
		return cut(rng, h.c.some(rng, (len(h.c.present())-1)/2)...)
	}},
	{"power cut of one leader after the other", 2, goOn, func(h *history, rng *rand.Rand) func() {
		var ends []func()
		for range (len(h.c.present()) - 1) / 2 {
			if h.c.until(10*time.Second, func() bool { return h.c.leader() != nil }) {
				ends = append(ends, cut(rng, h.c.leader().node))
			}
		}
		return func() {
			for _, end := range ends {
				end()
			}
		}
	}},
	{"power cut of a majority", 2, mayStop, func(h *history, rng *rand.Rand) func() {
		return cut(rng, h.c.some(rng, len(h.c.present())/2+1)...)
	}},
	{"power cut of all", 2, mayStop, func(h *history, rng *rand.Rand) func() { return cut(rng, h.c.present()...) }},
	{"power cut at some step of a disk", 5, goOn, cutAtStep},
	{"power cut, and the wall clock is lost", 2, goOn, func(h *history, rng *rand.Rand) func() {
		b := h.c.either(rng)
		end := cut(rng, b)
		b.clock.jump(-time.Duration(rng.Int64N(int64(1000 * time.Hour))))
		return end
	}},
	{"power cut, and the wall clock starts over", 2, goOn, func(h *history, rng *rand.Rand) func() {
		// This simulates a machine whose clock stops while it is powered off.
		b := h.c.either(rng)
		end := cut(rng, b)
		h.c.mu.Lock()
		b.again = true
		h.c.mu.Unlock()
		return end
	}},
	{"orderly restart", 2, goOn, func(h *history, rng *rand.Rand) func() {
		b := h.c.either(rng)
		b.stop()
		return b.revive
	}},

	{"isolation of one", 4, goOn, func(h *history, rng *rand.Rand) func() {
		return h.on(linkFault{shut: true}, h.c.around(h.c.either(rng))...)
	}},
	{"messages of one are lost", 3, goOn, func(h *history, rng *rand.Rand) func() {
		return h.on(linkFault{swallowed: true}, h.c.from(h.c.either(rng))...)
	}},
	{"messages to one are lost", 3, goOn, func(h *history, rng *rand.Rand) func() {
		return h.on(linkFault{swallowed: true}, h.c.to(h.c.either(rng))...)
	}},
	{"isolation of one, power cut meanwhile", 2, goOn, func(h *history, rng *rand.Rand) func() {
		b := h.c.either(rng)
		end := h.on(linkFault{shut: true}, h.c.around(b)...)
		passTime(context.Background(), time.Duration(rng.IntN(3000))*time.Millisecond)
		cut(rng, b)()
		return end
	}},
	{"one cannot dial", 2, goOn, func(h *history, rng *rand.Rand) func() {
		return h.on(linkFault{shut: true}, h.c.from(h.c.either(rng))...)
	}},
	{"one cannot dial another", 2, goOn, func(h *history, rng *rand.Rand) func() {
		p := h.c.some(rng, 2)
		return h.on(linkFault{shut: true}, link{p[0].place, p[1].place})
	}},
	{"two cannot reach each other", 2, goOn, func(h *history, rng *rand.Rand) func() {
		p := h.c.some(rng, 2)
		return h.on(linkFault{swallowed: true}, link{p[0].place, p[1].place}, link{p[1].place, p[0].place})
	}},
	{"split", 3, goOn, func(h *history, rng *rand.Rand) func() {
		all := h.c.some(rng, len(h.c.present()))
		n := 1 + rng.IntN(len(all)-1)
		return h.on([]linkFault{{shut: true}, {swallowed: true}}[rng.IntN(2)], between(all[:n], all[n:])...)
	}},
	{"flapping", 2, goOn, flapping},
	{"slow roads", 3, goOn, func(h *history, rng *rand.Rand) func() {
		w := linkFault{
			delay:  time.Duration(rng.IntN(150)) * time.Millisecond,
			jitter: time.Duration(rng.IntN(400)) * time.Millisecond,
		}
		return h.on(w, h.c.around(h.c.either(rng))...)
	}},
	{"small socket buffers", 3, goOn, func(h *history, rng *rand.Rand) func() {
		return h.on(h.c.net.smallBuffers(rng), h.c.around(h.c.either(rng))...)
	}},
	{"one stops reading", 3, goOn, func(h *history, rng *rand.Rand) func() {
		return h.stopReading(rng, h.c.either(rng))
	}},
	{"raft's messages lost, repeated, late", 4, mayStop, func(h *history, rng *rand.Rand) func() {
		share := func() float64 { return rng.Float64() * rng.Float64() * 0.5 }
		h.c.chaos.set(share(), share(), share(), time.Duration(1+rng.IntN(3000))*time.Millisecond)
		return func() { h.c.chaos.set(0, 0, 0, 0) }
	}},

	{"slow disk", 3, goOn, func(h *history, rng *rand.Rand) func() {
		d, by := h.driveOf(h.c.either(rng)), time.Duration(1+rng.IntN(400))*time.Millisecond
		// The raft log's disk, the data disk, or both are slow.
		which := rng.IntN(3)
		if which != 0 {
			d.setSlow(by)
		}
		if which != 1 {
			d.slowData.Store(int64(by))
		}
		return func() {
			d.setSlow(0)
			d.slowData.Store(0)
		}
	}},
	{"stalled raft log disk", 3, goOn, func(h *history, rng *rand.Rand) func() {
		d := h.driveOf(h.c.either(rng))
		d.hold()
		return d.goOn
	}},
	{"stalled data disk", 3, goOn, func(h *history, rng *rand.Rand) func() {
		d := h.driveOf(h.c.either(rng))
		d.data.shut()
		return d.data.open
	}},
	{"stalled disk, then a power cut", 2, goOn, func(h *history, rng *rand.Rand) func() {
		b := h.c.either(rng)
		h.driveOf(b).hold()
		if rng.IntN(2) == 0 {
			h.driveOf(b).data.shut()
		}
		return func() { cut(rng, b)() }
	}},
	{"failing disk", 2, goOn, func(h *history, rng *rand.Rand) func() {
		b := h.c.either(rng)
		h.c.mu.Lock()
		b.broken = true
		b.drive.breakLog([]memfs.Op{memfs.OpSync, memfs.OpWrite}[rng.IntN(2)])
		h.c.mu.Unlock()
		return func() { cut(rng, b)() }
	}},
	{"full disk", 3, goOn, func(h *history, rng *rand.Rand) func() {
		b := h.c.either(rng)
		h.c.mu.Lock()
		b.disk.SetQuota(b.disk.UsedBytes() + rng.Int64N(64<<10))
		h.c.mu.Unlock()
		return func() {
			h.c.mu.Lock()
			defer h.c.mu.Unlock()
			b.disk.SetQuota(b.capacity)
		}
	}},
	{"disk kept full", 3, goOn, func(h *history, rng *rand.Rand) func() {
		return h.c.either(rng).keepFull([]volume{wholeDisk, raftLogDisk, dataDisk}[rng.IntN(3)])
	}},
	{"small disk", 2, goOn, func(h *history, rng *rand.Rand) func() {
		h.c.either(rng).shrinkDisk(rng) // lasts for the rest of the history
		return nil
	}},
	{"bit flip in a running member", 3, goOn, damageRunning(flipBit)},
	{"truncation in a running member", 2, goOn, damageRunning(truncate)},
	{"bit flip in a stopped member", 3, goOn, damageStopped(flipBit)},
	{"truncation in a stopped member", 2, goOn, damageStopped(truncate)},

	{"a wall clock jumps", 5, goOn, func(h *history, rng *rand.Rand) func() {
		for _, b := range h.c.some(rng, 1+rng.IntN(len(h.c.present()))) {
			by := time.Duration(rng.Int64N(int64(2*time.Hour))) - time.Hour
			if rng.IntN(2) == 0 {
				by *= 100
			}
			h.c.journal.note("the wall clock of %s jumps by %v", b.name, by)
			b.clock.jump(by)
		}
		return nil
	}},
	{"a clock runs slow", 2, goOn, func(h *history, rng *rand.Rand) func() {
		// The clock never runs faster, because the other members would then see leases expire early.
		b := h.c.either(rng)
		b.clock.run(0.5 + rng.Float64()/2)
		return func() { b.clock.run(1) }
	}},
	{"one stands still", 5, goOn, func(h *history, rng *rand.Rand) func() {
		b := h.c.either(rng)
		if rng.IntN(2) == 0 {
			return h.stall(rng, b)
		}
		b.halt()
		return b.goOn
	}},

	{"clients without rights", 3, mayStop, takeRights},
	{"another leader", 2, goOn, moveLeader},
	{"compaction", 4, goOn, compact},
	{"defragmentation", 2, goOn, defragment},
	{"another encryption key", 4, goOn, changeKey},
	{"new data keys", 2, mayStop, rotateKeys},
	{"new member for old", 3, goOn, replaceMember},
}

// cutAtStep arranges for the power to be cut just before some later disk operation.
func cutAtStep(h *history, rng *rand.Rand) (end func()) {
	b := h.c.either(rng)
	h.c.mu.Lock()
	b.broken = true
	b.disk.StopAfter(b.disk.Ops() + rng.IntN(120))
	h.c.mu.Unlock()
	return func() { cut(rng, b)() }
}

// stopReading makes b stop reading from its peers while it keeps sending. Their sockets are full almost at once.
func (h *history) stopReading(rng *rand.Rand, b *node) (end func()) {
	w := h.c.net.smallBuffers(rng)
	w.unread = true
	return h.on(w, h.c.to(b)...)
}

// stall freezes b's machine, and lets its peers' sockets fill up almost at once.
func (h *history) stall(rng *rand.Rand, b *node) (end func()) {
	heal := h.on(h.c.net.smallBuffers(rng), h.c.to(b)...)
	b.halt()
	return func() {
		heal()
		b.goOn()
	}
}

func flapping(h *history, rng *rand.Rand) (end func()) {
	links, w := h.c.around(h.c.either(rng)), []linkFault{{shut: true}, {swallowed: true}}[rng.IntN(2)]
	ctx, cancel := context.WithCancel(context.Background())
	done := h.job(func() {
		for ctx.Err() == nil {
			h.c.net.change(w, links...)
			passTime(ctx, time.Duration(50+rng.IntN(800))*time.Millisecond)
			h.c.net.heal(links...)
			passTime(ctx, time.Duration(50+rng.IntN(800))*time.Millisecond)
		}
	})
	return func() { cancel(); <-done }
}

func moveLeader(h *history, rng *rand.Rand) (end func()) {
	to := h.c.some(rng, 1)[0].process.Load()
	h.job(func() {
		if l := h.c.leader(); l != nil && to != nil {
			ctx, cancel := context.WithTimeout(operator.context(context.Background()), callTimeout)
			defer cancel()
			// An error is acceptable, because the leader may have changed or the target may be down.
			_, err := l.Server.Maintenance.MoveLeader(ctx, &pb.MoveLeaderRequest{TargetID: uint64(to.ID())})
			h.c.journal.note("leadership from %s to %s: %v", l.node.name, to.node.name, err)
		}
	})
	return nil
}

// compact compacts up to a revision that at least one watcher has already received.
func compact(h *history, rng *rand.Rand) (end func()) {
	b := h.c.some(rng, 1)[0]
	at, physical := max(1, h.watchers.farthest()-rng.Int64N(100)), rng.IntN(2) == 0
	h.compacted = append(h.compacted, consistency.Compaction{At: h.c.now(), Revision: at})
	h.job(func() {
		ctx, cancel := context.WithTimeout(operator.context(context.Background()), callTimeout)
		defer cancel()
		_, err := b.ask(ctx, func(l *process) error {
			return l.carry(ctx, operator, &pb.CompactionRequest{Revision: at, Physical: physical}, &pb.CompactionResponse{})
		})
		h.c.journal.note("compaction at %d through %s: %v", at, b.name, err)
	})
	return nil
}

func defragment(h *history, rng *rand.Rand) (end func()) {
	b := h.c.some(rng, 1)[0]
	h.job(func() {
		ctx, cancel := context.WithTimeout(operator.context(context.Background()), callTimeout)
		defer cancel()
		_, err := b.ask(ctx, func(l *process) error {
			_, err := l.Server.Maintenance.Defragment(ctx, &pb.DefragmentRequest{})
			return err
		})
		h.c.journal.note("defragmentation of %s: %v", b.name, err)
	})
	return nil
}

// driveOf returns the current drive of a member.
func (h *history) driveOf(b *node) *drive {
	h.c.mu.Lock()
	defer h.c.mu.Unlock()
	return b.drive
}

// on applies the faults in w to the given links until the returned function is called.
func (h *history) on(w linkFault, links ...link) (end func()) {
	h.c.net.change(w, links...)
	return func() { h.c.net.heal(links...) }
}

// from returns the links from b to every other node.
func (c *cluster) from(b *node) (links []link) {
	for _, other := range c.present() {
		if other != b {
			links = append(links, link{b.place, other.place})
		}
	}
	return links
}

func (c *cluster) to(b *node) (links []link) {
	for _, r := range c.from(b) {
		links = append(links, link{r.to, r.from})
	}
	return links
}

func (c *cluster) around(b *node) []link { return append(c.from(b), c.to(b)...) }

// between returns the links between two groups, in both directions.
func between(one, other []*node) (links []link) {
	for _, a := range one {
		for _, b := range other {
			links = append(links, link{a.place, b.place}, link{b.place, a.place})
		}
	}
	return links
}
