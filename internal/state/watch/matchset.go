package watch

import "keelson/internal/base"

// interest is the set of options in which watchers of the same keys can differ.
type interest uint8

const (
	withoutPuts interest = 1 << iota
	withoutDeletes
	withPrevious
)

// wants reports whether ev passes the filters.
func (i interest) wants(ev *base.Event) bool {
	if ev.Delete {
		return i&withoutDeletes == 0
	}
	return i&withoutPuts == 0
}

// group is a set of watchers with the same keys and interest. They want the same events, so the matcher
// works with groups. Each watcher records its index in watcher.slot, which makes removal O(1).
type group struct {
	watchers []*watcher
	sibling  *group // group of the same keys with another interest
	found    int32  // index+1 of the group's chain in the matcher's round, or 0 if it has none
	interest interest
}

func (g *group) add(w *watcher) {
	w.group, w.slot = g, int32(len(g.watchers))
	g.watchers = append(g.watchers, w)
}

// remove removes w. If the group has shrunk considerably, its unused memory is freed.
func (g *group) remove(w *watcher) {
	last := len(g.watchers) - 1
	moved := g.watchers[last]
	g.watchers[w.slot], moved.slot = moved, w.slot
	g.watchers[last] = nil
	g.watchers = g.watchers[:last]
	if c := cap(g.watchers); c > 64 && last < c/4 {
		g.watchers = append(make([]*watcher, 0, c/2), g.watchers...)
	}
	w.group = nil
}

// groups lists the groups that watch the same keys, in ascending order of interest. Usually there is only one.
type groups struct{ first *group }

// of returns the group for the given interest, creating it if necessary.
func (gs *groups) of(i interest) *group {
	p := &gs.first
	for *p != nil && (*p).interest < i {
		p = &(*p).sibling
	}
	if *p == nil || (*p).interest != i {
		*p = &group{interest: i, sibling: *p}
	}
	return *p
}

// remove removes w from its group, and removes the group if it is now empty.
func (gs *groups) remove(w *watcher) {
	g := w.group
	g.remove(w)
	if len(g.watchers) > 0 {
		return
	}
	for p := &gs.first; *p != nil; p = &(*p).sibling {
		if *p == g {
			*p = g.sibling
			return
		}
	}
}

func (gs *groups) appendTo(dst []*group) []*group {
	for g := gs.first; g != nil; g = g.sibling {
		dst = append(dst, g)
	}
	return dst
}

// matchSet finds the watchers of a key. It uses a map for single keys and a tree for ranges. A watcher is in
// at most one set.
type matchSet struct {
	exact  map[string]groups
	ranges rangeTree
}

func (m *matchSet) add(w *watcher) {
	if !w.keys.isSingle() {
		m.ranges.node(w.keys.bounds()).members.of(w.interest).add(w)
		return
	}
	gs := m.exact[w.keys.key]
	before := gs.first
	gs.of(w.interest).add(w)
	if m.exact == nil {
		m.exact = make(map[string]groups)
	}
	if gs.first != before {
		m.exact[w.keys.key] = gs
	}
}

func (m *matchSet) remove(w *watcher) {
	if !w.keys.isSingle() {
		n := m.ranges.find(w.keys.bounds())
		n.members.remove(w)
		if n.members.first == nil {
			m.ranges.remove(w.keys.bounds())
		}
		return
	}
	gs := m.exact[w.keys.key]
	before := gs.first
	gs.remove(w)
	switch {
	case gs.first == nil:
		delete(m.exact, w.keys.key)
	case gs.first != before:
		m.exact[w.keys.key] = gs
	}
}

// appendMatches appends the groups that watch the given key to dst.
func (m *matchSet) appendMatches(dst []*group, key []byte) []*group {
	gs := m.exact[string(key)]
	return m.ranges.root.appendMatches(gs.appendTo(dst), key)
}
