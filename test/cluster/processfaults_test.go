package cluster

import (
	"context"
	"errors"
)

// kills kills members one at a time.
func kills(ctx context.Context, c *cluster) {
	for ctx.Err() == nil {
		c.killOne(ctx)
		wait(ctx, c.millis(300, 1500))
	}
}

func (c *cluster) killOne(ctx context.Context) {
	m := c.victim(ctx)
	c.note("kill %s", m.name)
	m.kill()
	wait(ctx, c.millis(100, 1500))
	c.note("start %s", m.name)
	c.start(m)
}

// pauses suspends either a single member or a majority of the members.
func pauses(ctx context.Context, c *cluster) {
	for ctx.Err() == nil {
		c.pauseSome(ctx)
		wait(ctx, c.millis(300, 1500))
	}
}

func (c *cluster) pauseSome(ctx context.Context) {
	ms := []*member{c.victim(ctx)}
	if c.rng.IntN(4) == 0 {
		all := c.present()
		ms = all[:len(all)/2+1]
	}
	c.mayHaveStaleLeader.Store(true)
	for _, m := range ms {
		c.note("pause %s", m.name)
		m.pause()
	}
	// The longest pause is longer than a lease and several elections.
	wait(ctx, c.millis(200, 3000))
	for _, m := range ms {
		c.note("resume %s", m.name)
		m.resume()
	}
}

// restarts stops all members at once, with SIGTERM or SIGKILL, and starts them again.
func restarts(ctx context.Context, c *cluster) {
	for ctx.Err() == nil {
		c.restartAll(ctx)
		wait(ctx, c.millis(1000, 2500))
	}
}

func (c *cluster) restartAll(ctx context.Context) {
	graceful := c.rng.IntN(3) == 0
	c.note("end all, orderly: %v", graceful)
	for _, m := range c.present() {
		if graceful {
			m.terminate()
			continue
		}
		m.kill()
	}
	wait(ctx, c.millis(100, 600))
	for _, m := range c.present() {
		m.kill() // if it still runs
		c.start(m)
		wait(ctx, c.millis(1, 200))
	}
	c.note("all started")
}

// slowDisks slows down or freezes the disk of one member.
func slowDisks(ctx context.Context, c *cluster) {
	for ctx.Err() == nil {
		c.slowOne(ctx)
		wait(ctx, c.millis(300, 1500))
	}
}

func (c *cluster) slowOne(ctx context.Context) {
	m := c.victim(ctx)
	if c.rng.IntN(2) == 0 {
		writes := 10 + c.rng.IntN(80)
		c.note("disk of %s: %d writes a second", m.name, writes)
		c.must(m.disk.slow(writes))
	} else {
		c.note("disk of %s is frozen", m.name)
		c.must(m.disk.freeze())
	}
	wait(ctx, c.millis(500, 3000))
	c.must(errors.Join(m.disk.thaw(), m.disk.slow(0)))
	c.note("disk of %s works again", m.name)
}

// fullDisks fills one member's disk and frees it again. The member may exit, but must then
// restart without losing data.
func fullDisks(ctx context.Context, c *cluster) {
	for ctx.Err() == nil {
		m := c.victim(ctx)
		leave := c.rng.Int64N(4 << 20)
		c.note("disk of %s: %d bytes left", m.name, leave)
		c.must(m.disk.fill(leave))
		over, cancel := context.WithTimeout(ctx, c.millis(3000, 8000))
		select {
		case <-m.ended():
			c.note("%s ended", m.name)
		case <-over.Done():
		}
		cancel()
		if c.rng.IntN(2) == 0 {
			c.note("kill and start %s on the full disk", m.name)
			m.kill()
			c.start(m)
			wait(ctx, c.millis(300, 1000))
		}
		c.must(m.disk.free())
		c.note("disk of %s has free space", m.name)
		wait(ctx, c.millis(200, 500))
		c.start(m)
		wait(ctx, c.millis(500, 1500))
	}
}

// must fails the test if a fault could not be injected.
func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Error(err)
	}
}
