package cluster

import (
	"context"
	"sync"
	"time"
)

// partitions injects a series of network partitions.
func partitions(ctx context.Context, c *cluster) {
	for ctx.Err() == nil {
		c.partition(ctx)
		wait(ctx, c.millis(300, 1500))
	}
}

// partition injects one network fault and heals it after a while.
func (c *cluster) partition(ctx context.Context) {
	faults := []func(context.Context, *cluster){minorityLeader, isolation, bridge, oneWay, flapping, delayAndLoss}
	c.mayHaveStaleLeader.Store(true)
	faults[c.rng.IntN(len(faults))](ctx, c)
	c.links.heal()
	c.note("network healed")
}

func numbers(ms []*member) []int {
	var ns []int
	for _, m := range ms {
		ns = append(ns, m.number)
	}
	return ns
}

// others returns the numbers of all members except m, in random order.
func (c *cluster) others(m *member) []int {
	var ns []int
	for _, x := range c.present() {
		if x != m {
			ns = append(ns, x.number)
		}
	}
	c.rng.Shuffle(len(ns), func(i, j int) { ns[i], ns[j] = ns[j], ns[i] })
	return ns
}

// minorityLeader puts the leader into a partition without a majority.
func minorityLeader(ctx context.Context, c *cluster) {
	l := c.leader(ctx)
	if l == nil {
		return
	}
	others := c.others(l)
	with := (len(others) - 1) / 2
	minority, majority := append([]int{l.number}, others[:with]...), others[with:]
	c.note("split %v (with the leader) from %v", minority, majority)
	c.links.split(minority, majority)
	wait(ctx, c.millis(800, 3000))
}

// isolation isolates one member.
func isolation(ctx context.Context, c *cluster) {
	m := c.victim(ctx)
	c.note("isolate %s", m.name)
	c.links.split([]int{m.number}, c.others(m))
	wait(ctx, c.millis(500, 3000))
}

// bridge splits the members into two halves, with only one member connected to both.
func bridge(ctx context.Context, c *cluster) {
	m := c.victim(ctx)
	others := c.others(m)
	half := len(others) / 2
	c.note("only %s reaches both %v and %v", m.name, others[:half], others[half:])
	c.links.split(others[:half], others[half:])
	wait(ctx, c.millis(800, 3000))
}

// oneWay cuts one direction between a member and one or all others.
func oneWay(ctx context.Context, c *cluster) {
	m := c.victim(ctx)
	others := c.others(m)
	if c.rng.IntN(2) == 0 {
		others = others[:1]
	}
	deaf := c.rng.IntN(2) == 0
	c.note("one way: %s and %v, deaf: %v", m.name, others, deaf)
	for _, o := range others {
		if deaf {
			c.links.cut(o, m.number)
		} else {
			c.links.cut(m.number, o)
		}
	}
	wait(ctx, c.millis(800, 3000))
}

// flapping alternately cuts and restores the links of one member.
func flapping(ctx context.Context, c *cluster) {
	m := c.victim(ctx)
	others := c.others(m)
	c.note("%s flaps", m.name)
	end, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	for end.Err() == nil {
		c.links.split([]int{m.number}, others)
		wait(end, c.millis(50, 700))
		for _, o := range others {
			c.links.restore(o, m.number)
			c.links.restore(m.number, o)
		}
		wait(end, c.millis(50, 500))
	}
}

// delayAndLoss gives each link its own delay and loss rate.
func delayAndLoss(ctx context.Context, c *cluster) {
	all := numbers(c.present())
	for _, from := range all {
		for _, to := range all {
			if from != to {
				c.links.degrade(from, to, c.millis(1, 120), c.rng.IntN(12))
			}
		}
	}
	c.note("delay and loss: %v", c.links)
	wait(ctx, c.millis(1000, 3000))
}

// catchUps isolates or kills one member until the others have compacted their logs, so that it
// needs a snapshot.
func catchUps(ctx context.Context, c *cluster) {
	for ctx.Err() == nil {
		m := c.victim(ctx)
		kill := c.rng.IntN(2) == 0
		c.note("%s is away, killed: %v", m.name, kill)
		if kill {
			m.kill()
		} else {
			c.mayHaveStaleLeader.Store(true)
			c.links.split([]int{m.number}, c.others(m))
		}
		wait(ctx, c.millis(1500, 3000))
		c.fillLog(ctx, c.presentBut(m))
		c.links.heal()
		c.start(m)
		c.note("%s is back", m.name)
		wait(ctx, c.millis(200, 1500))
		if c.rng.IntN(3) == 0 { // perhaps before it has caught up
			c.killOne(ctx)
		}
	}
}

// fillLog appends more entries to the raft log than members retain, even on a slow machine. It lists
// alarms, because those requests become entries that change nothing. etcd compacts its log in steps
// of a hundred entries.
func (c *cluster) fillLog(ctx context.Context, through []*member) {
	const entries, atOnce = 250, 8
	cli := c.client(through...)
	defer cli.Close()
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	var wg sync.WaitGroup
	for range atOnce {
		wg.Go(func() {
			for range entries / atOnce {
				if _, err := cli.AlarmList(ctx); err != nil && ctx.Err() != nil {
					return
				}
			}
		})
	}
	wg.Wait()
}

// transfers moves the leadership repeatedly.
func transfers(ctx context.Context, c *cluster) {
	for ctx.Err() == nil {
		c.transferOnce(ctx)
		wait(ctx, c.millis(50, 600))
	}
}

func (c *cluster) transferOnce(ctx context.Context) {
	l := c.leader(ctx)
	if l == nil {
		wait(ctx, pollInterval)
		return
	}
	ms := c.present()
	to := ms[c.rng.IntN(len(ms))]
	once, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	err := c.moveLeader(once, l, to)
	c.note("leadership from %s to %s: %v", l.name, to.name, err)
}

// quiet injects no faults, in order to expose bugs that occur even in a healthy cluster.
func quiet(ctx context.Context, c *cluster) { <-ctx.Done() }

// medley injects faults of every kind in turn.
func medley(ctx context.Context, c *cluster) {
	faults := []func(context.Context){c.killOne, c.pauseSome, c.partition, c.transferOnce, c.restartAll}
	for ctx.Err() == nil {
		faults[c.rng.IntN(len(faults))](ctx)
		wait(ctx, c.millis(100, 1200))
	}
}
