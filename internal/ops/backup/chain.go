package backup

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"keelson/internal/base"
)

// Chain is a base and the log files that are linked to it without a break. Every revision from Start to End can be
// restored.
type Chain struct {
	Start, End Position
	Logs       []*Log  // in order
	Bases      []*Base // the bases at Start and at the ends of the log files, oldest first
}

// Gap is a stretch of history that cannot be restored, because its files were lost or never written.
type Gap struct {
	After  Position // the last position before the gap
	Before Position // the first restorable position after the gap or, if there is none, Generation.Newest
}

func (g Gap) String() string {
	return fmt.Sprintf("the changes between revision %d (%s) and revision %d (%s) cannot be restored",
		g.After.Revision, g.After.Time, g.Before.Revision, g.Before.Time)
}

// link finds the chains and the gaps between them.
func (g *Generation) link() {
	slices.SortStableFunc(g.Bases, func(a, b *Base) int {
		return cmp.Or(cmp.Compare(a.Position.Index, b.Position.Index), cmp.Compare(a.Age, b.Age))
	})
	// Of two files with the same end, the longer comes first, so that a merged file is used instead of its parts.
	slices.SortStableFunc(g.Logs, func(a, b *Log) int {
		return cmp.Or(cmp.Compare(a.To.Index, b.To.Index), cmp.Compare(a.From.Index, b.From.Index))
	})
	mention := func(p Position) {
		if p.Index > g.Newest.Index {
			g.Newest = p
		}
	}
	g.baseAt, g.logTo = map[Position]*Base{}, map[Position]*Log{}
	for _, b := range g.Bases {
		g.baseAt[b.Position] = b
		mention(b.Position)
	}
	for _, l := range g.liveLogs() {
		if g.reaches(l.From) && g.logTo[l.To] == nil {
			g.logTo[l.To] = l
		}
		mention(l.To)
	}
	if g.Heartbeat != nil {
		mention(g.Heartbeat.Tip)
	}

	for limit := base.Index(math.MaxUint64); ; {
		end, ok := g.lastEnd(limit)
		if !ok {
			break
		}
		c := g.chainTo(end)
		g.Chains = append(g.Chains, c)
		limit = c.Start.Index
	}
	slices.Reverse(g.Chains)
	g.findGaps()
}

// liveLogs returns the log files, except in an expired generation, where they only await their deletion.
func (g *Generation) liveLogs() []*Log {
	if g.Expired() {
		return nil
	}
	return g.Logs
}

// reaches reports whether the state at p can be restored.
func (g *Generation) reaches(p Position) bool { return g.baseAt[p] != nil || g.logTo[p] != nil }

// lastEnd returns the highest position at which a base or a usable log file ends, among those that start before
// the index limit.
func (g *Generation) lastEnd(limit base.Index) (end Position, ok bool) {
	for _, b := range g.Bases {
		if b.Position.Index < limit {
			end, ok = b.Position, true
		}
	}
	for _, l := range g.Logs {
		if g.logTo[l.To] == l && l.From.Index < limit && l.To.Index >= end.Index {
			end, ok = l.To, true
		}
	}
	return end, ok
}

// chainTo follows the links backward from a position as far as they go.
func (g *Generation) chainTo(end Position) Chain {
	c := Chain{Start: end, End: end}
	for {
		if b := g.baseAt[c.Start]; b != nil {
			c.Bases = append(c.Bases, b)
		}
		l := g.logTo[c.Start]
		if l == nil {
			break
		}
		c.Logs = append(c.Logs, l)
		c.Start = l.From
	}
	slices.Reverse(c.Logs)
	slices.Reverse(c.Bases)
	return c
}

// logSince returns the position from which every change should be restorable, or zero if there is no log.
func (g *Generation) logSince() Position {
	if g.Heartbeat != nil && g.Heartbeat.LogSince.Index != 0 {
		return g.Heartbeat.LogSince
	}
	logs := g.liveLogs()
	switch {
	case len(logs) == 0:
		return Position{}
	case g.Heartbeat != nil && g.Heartbeat.Tip.Index != 0 && g.Heartbeat.Tip.Index < logs[0].From.Index:
		// A heartbeat is stored before the first log file, so this is an older one that was put back.
		return g.Heartbeat.Tip
	}
	return logs[0].From
}

// findGaps finds the gaps. The stretches between bases that are kept beyond the retention period do not count.
func (g *Generation) findGaps() {
	covered := g.logSince()
	for _, c := range g.Chains {
		if covered.Index != 0 && c.Start.Index > covered.Index {
			g.Gaps = append(g.Gaps, Gap{covered, c.Start})
		}
		if covered.Index != 0 && c.End.Index > covered.Index {
			covered = c.End
		}
	}
	if last, _ := g.LastChain(); g.Newest.Index > last.End.Index {
		if len(g.Chains) > 0 || covered.Index == 0 {
			covered = last.End
		}
		if covered.Index != 0 {
			g.Gaps = append(g.Gaps, Gap{covered, g.Newest})
		}
	}
}

// LastChain returns the newest chain. Its End is where a writer continues. The result is false if nothing can be
// restored.
func (g *Generation) LastChain() (Chain, bool) {
	if len(g.Chains) == 0 {
		return Chain{}, false
	}
	return g.Chains[len(g.Chains)-1], true
}

// Until returns the time up to which the last chain has every change, or 0 if nothing can be restored.
func (g *Generation) Until() Millis {
	last, _ := g.LastChain()
	if h := g.Heartbeat; h != nil && h.Tip == last.End {
		return max(h.Current, last.End.Time)
	}
	return last.End.Time
}

// Since returns the time of the oldest state from which the log is meant to be complete. Without a log, that is the
// time of the newest base. It returns 0 if nothing can be restored.
func (g *Generation) Since() Millis {
	since := g.logSince()
	for _, c := range g.Chains {
		if since.Index != 0 && c.End.Index >= since.Index {
			return c.Start.Time
		}
	}
	last, _ := g.LastChain()
	return last.Start.Time
}

// routeTo returns the nearest base before a reachable position, and the log files that lead there from that base.
func (g *Generation) routeTo(p Position) (*Base, []*Log) {
	var logs []*Log
	for g.baseAt[p] == nil {
		l := g.logTo[p]
		logs = append(logs, l)
		p = l.From
	}
	slices.Reverse(logs)
	return g.baseAt[p], logs
}
