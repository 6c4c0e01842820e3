package usage

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	keelsonv1 "keelson/api/keelson/v1"
	"keelson/internal/base/safetext"
)

const (
	// maxReported is the maximum number of groups or keys in a response.
	maxReported = 1000
	// maxCounted is the maximum number of groups kept while counting, which take about 20 MB. It is much
	// higher than maxReported because the keys of a namespace are not adjacent.
	maxCounted = 1 << 16
	// Others is the name of the group that combines the smallest groups.
	Others = "(others)"
)

// Sizes describes all versions of one key. Sizes are the lengths of the stored records in bytes.
type Sizes struct {
	Live     int64 // size of the newest version; 0 if the key is deleted
	History  int64 // size of all other versions, including deletions
	Versions int64
}

// Tally adds up the sizes of keys. It is not safe for concurrent use.
type Tally struct {
	Grouping
	largest int // number of largest keys to find; 0 means count groups instead

	total   keelsonv1.UsageGroup
	others  *keelsonv1.UsageGroup
	groups  map[string]*keelsonv1.UsageGroup
	start   []byte // prefix of the keys in the current group; empty if it covers only one key
	current *keelsonv1.UsageGroup
	keys    []*keelsonv1.UsageGroup // the largest keys, plus up to as many other candidates
	least   int64                   // a key must exceed this size to become a candidate
}

// New returns a Tally for a request.
func New(r *keelsonv1.UsageRequest) *Tally {
	return &Tally{
		Grouping: NewGrouping(r), largest: min(int(max(r.LargestKeys, 0)), maxReported),
		groups: map[string]*keelsonv1.UsageGroup{},
	}
}

// Add counts a key. It does not retain the key's bytes.
func (t *Tally) Add(key []byte, s Sizes) {
	add(&t.total, s)
	if t.largest > 0 {
		t.addKey(key, s)
		return
	}
	if len(t.start) == 0 || len(key) < len(t.start) || string(key[:len(t.start)]) != string(t.start) {
		t.enter(key)
	}
	add(t.current, s)
}

func add(g *keelsonv1.UsageGroup, s Sizes) {
	if s.Live > 0 {
		g.Keys++
	}
	g.LiveBytes += s.Live
	g.HistoryBytes += s.History
	g.Versions += s.Versions
	g.LargestBytes = max(g.LargestBytes, s.Live)
}

// enter makes the given key's group the current group.
func (t *Tally) enter(key []byte) {
	start, name, kind := t.group(key)
	t.start = append(t.start[:0], start...)
	t.current = t.groups[string(name)]
	if t.current != nil {
		return
	}
	if len(t.groups) >= maxCounted {
		t.fold(slices.Collect(maps.Values(t.groups)), maxCounted/2)
	}
	t.current = &keelsonv1.UsageGroup{Name: string(name), Kind: kind}
	t.groups[t.current.Name] = t.current
}

// fold sorts the groups, keeps the n largest, and merges the rest into the "(others)" group.
func (t *Tally) fold(all []*keelsonv1.UsageGroup, n int) []*keelsonv1.UsageGroup {
	slices.SortFunc(all, bySizeDescending)
	if len(all) <= n {
		return all
	}
	if t.others == nil {
		t.others = &keelsonv1.UsageGroup{Name: Others}
	}
	for _, g := range all[n:] {
		t.others.Keys += g.Keys
		t.others.LiveBytes += g.LiveBytes
		t.others.HistoryBytes += g.HistoryBytes
		t.others.Versions += g.Versions
		t.others.LargestBytes = max(t.others.LargestBytes, g.LargestBytes)
		delete(t.groups, g.Name)
	}
	return all[:n]
}

func (t *Tally) addKey(key []byte, s Sizes) {
	if s.Live+s.History <= t.least {
		return
	}
	g := &keelsonv1.UsageGroup{Name: safetext.Key(key)}
	add(g, s)
	t.keys = append(t.keys, g)
	if len(t.keys) >= 2*t.largest {
		slices.SortFunc(t.keys, bySizeDescending)
		t.keys = t.keys[:t.largest]
		last := t.keys[t.largest-1]
		t.least = last.LiveBytes + last.HistoryBytes
	}
}

func bySizeDescending(a, b *keelsonv1.UsageGroup) int {
	if c := cmp.Compare(b.LiveBytes+b.HistoryBytes, a.LiveBytes+a.HistoryBytes); c != 0 {
		return c
	}
	return strings.Compare(a.Name, b.Name)
}

// Fill fills in the groups and the total of a response. The Tally must not be used afterwards.
func (t *Tally) Fill(to *keelsonv1.UsageResponse) {
	to.Total = &t.total
	if t.largest > 0 {
		slices.SortFunc(t.keys, bySizeDescending)
		to.Groups = t.keys[:min(len(t.keys), t.largest)]
		return
	}
	to.Groups = t.fold(slices.Collect(maps.Values(t.groups)), maxReported)
	for _, g := range to.Groups {
		g.Name = safetext.Key([]byte(g.Name))
	}
	if t.others != nil {
		to.Groups = append(to.Groups, t.others)
	}
}
