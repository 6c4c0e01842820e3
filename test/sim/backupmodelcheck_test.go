package sim

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing/synctest"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/vfs/memfs"
	"keelson/internal/ops/backup"
)

// This file has the checks of TestBackupModel.

// restoredPoint is the result of a restore that has been compared with the model.
type restoredPoint struct {
	backup.Point
	modelData
}

// reader returns a Repository with the restore key and without any cached knowledge, as etcdutl has.
func (m *backupModel) reader(disk *memfs.Mem) *backup.Repository {
	return backup.NewRepository(m.storeOn(disk), m.restoreKey)
}

// repositoryView is a repository at one moment. The members cannot change it while it is used, because reading it
// takes no virtual time.
type repositoryView struct {
	*backup.Repository
	catalog *backup.Catalog
}

func (m *backupModel) view(disk *memfs.Mem) repositoryView {
	synctest.Wait()
	m.observeGenerations()
	r := m.reader(disk)
	catalog, err := r.Catalog(m.t.Context())
	must(m.t, err)
	return repositoryView{r, catalog}
}

// observeGenerations records which generations the current line has had.
func (m *backupModel) observeGenerations() {
	add := func(id base.GenerationID) {
		if m.lines[id] == nil {
			m.generations = append(m.generations, id)
		}
		if !slices.Contains(m.lines[id], m.line) {
			m.lines[id] = append(m.lines[id], m.line)
		}
	}
	if l := m.c.leader(); l != nil && l.node != m.absent && l.serves() {
		id := l.Server.Generation.Current().ID
		if m.generation != 0 && id != m.generation && !m.rolledBack && !m.tampered {
			m.t.Fatalf("the generation changed from %s to %s, but nothing was rolled back", m.generation, id)
		}
		if id != m.generation {
			m.generation, m.lastSaved, m.unsaved = id, 0, nil
		}
		add(id)
	}
	stored, err := m.reader(m.repository).GenerationIDs(m.t.Context())
	must(m.t, err)
	for _, id := range stored {
		if m.lines[id] == nil {
			add(id)
		}
	}
}

// restore restores a selector. It may return an error, but any result must be a state that really existed and that
// matches the selector.
func (m *backupModel) restore(v repositoryView, s backup.Selector) (restoredPoint, error) {
	m.t.Helper()
	found, err := v.Resolve(m.t.Context(), v.catalog, s, m.now())
	var state *backup.State
	if err == nil {
		state, err = v.Open(m.t.Context(), found.Point, memfs.NewMem(), "restored")
	}
	if err != nil {
		m.counts["restores failed"]++
		return restoredPoint{}, err
	}
	m.counts["restores succeeded"]++
	data, err := dataOf(&state.Content)
	must(m.t, errors.Join(err, state.Close()))

	p := found.Point
	if !strings.HasPrefix(p.Generation.String(), s.Generation) ||
		s.Revision != 0 && p.Revision != s.Revision || s.Index != 0 && p.Index != s.Index {
		m.t.Fatalf("restoring %+v gave the point %s, which does not match it", s, p)
	}
	var reasons []error
	for _, l := range m.lines[p.Generation] {
		reasons = append(reasons, l.explain(data, p.Revision, p.Index, s.Time))
	}
	if !slices.Contains(reasons, nil) {
		m.t.Fatalf("restoring %+v gave %s with %v, but %v", s, p, data, errors.Join(reasons...))
	}
	// Only a repository that has lost files can fail to notice a rollback, and then reuse a point.
	before, known := m.meaning[p]
	if known && !before.equal(data) && !m.tampered {
		m.t.Fatalf("restoring %s gave %v, but it gave %v earlier", p, data, before)
	}
	if !known {
		m.points = append(m.points, p)
	}
	m.meaning[p] = data
	return restoredPoint{p, data}, nil
}

func selectorOf(p backup.Point) backup.Selector {
	return backup.Selector{Generation: p.Generation.String(), Revision: p.Revision, Index: p.Index}
}

// randomSelector returns a selector for a state near one that has existed. It need not be restorable.
func (m *backupModel) randomSelector() backup.Selector {
	id := m.generation
	if m.rng.IntN(2) == 0 {
		id = pick(m.rng, m.generations)
	}
	state := pick(m.rng, pick(m.rng, m.lines[id]).states)
	var s backup.Selector
	if m.rng.IntN(4) > 0 {
		s.Generation = id.String()
	}
	switch m.rng.IntN(8) {
	case 0: // the latest
	case 1, 2:
		s.Revision = state.revision + int64(m.rng.IntN(2))
	case 3:
		s = selectorOf(backup.Point{Generation: id, Revision: state.revision, Index: state.lastIndex})
	case 4:
		if len(m.points) > 0 {
			s = selectorOf(pick(m.rng, m.points))
		}
	case 5:
		// The moment just before a request is the most likely to include that request by mistake.
		s.Time = state.sent.Add(-time.Millisecond)
	default:
		s.Time = state.sent.Add(time.Duration(m.rng.NormFloat64() * float64(2*time.Second)))
	}
	return s
}

// restoreRandomly makes the checks that hold at any time, whatever has happened.
func (m *backupModel) restoreRandomly(v repositoryView, times int) {
	for range times {
		s := m.randomSelector()
		got, err := m.restore(v, s)
		isLatest := s.Revision == 0 && s.Time.IsZero()
		if err != nil || !isLatest || m.tampered || m.lastSaved == 0 {
			continue
		}
		if s.Generation == "" && got.Generation != m.generation {
			m.t.Fatalf("latest is %s, want the running generation %s or an error", got.Point, m.generation)
		}
		if got.Generation == m.generation && got.Revision < m.lastSaved {
			m.t.Fatalf("restoring %+v gave %s, but revision %d had been saved", s, got.Point, m.lastSaved)
		}
	}
}

// savedState is a state that was current until some time, and must be kept for the retention period from then on.
type savedState struct {
	backup.Point
	at          time.Time
	clockErrors int // backupModel.clockErrors at that time
}

// restoresFinal returns nil if the selector restores the cluster's current state.
func (m *backupModel) restoresFinal(v repositoryView, s backup.Selector) error {
	got, err := m.restore(v, s)
	if err != nil {
		return err
	}
	want := m.line.last()
	if got.Generation != m.generation || got.Revision != want.revision || !got.equal(want.modelData) {
		return fmt.Errorf("got %s with %v, want %s:%d with %v", got.Point, got.modelData, m.generation, want.revision,
			want.modelData)
	}
	return nil
}

func (m *backupModel) running() backup.Selector {
	return backup.Selector{Generation: m.generation.String()}
}

// heal ends all faults, and waits until the current state and a heartbeat for it have been saved. After tampering,
// the backups may need an operator, so heal may then return false.
func (m *backupModel) heal() bool {
	m.note("all faults end")
	m.store.set(storeWorks)
	m.bringBack()
	var err error
	for range 20 {
		// Skipping time shortens the wait for a retry or a heartbeat.
		m.skip(30 * time.Second)
		m.wait(2 * time.Second)
		m.leader()
		v := m.view(m.repository)
		g := v.catalog.Find(m.generation)
		if g == nil || g.Heartbeat == nil || g.Heartbeat.Tip != g.Newest {
			err = errors.New("there is no heartbeat for the current state")
			continue
		}
		err = m.restoresFinal(v, m.running())
		if err == nil {
			m.saved, m.unsaved = append(m.saved, m.unsaved...), nil
			m.lastSaved = m.line.last().revision
			return true
		}
	}
	if !m.tampered {
		m.t.Fatalf("generation %s is not backed up ten minutes after the last fault: %v", m.generation, err)
	}
	m.counts["heals that failed after tampering"]++
	m.note("the backups have not healed: %v", err)
	return false
}

// audit ends all faults and then checks what must succeed, so that a product that always fails cannot pass.
func (m *backupModel) audit() {
	healed := m.heal()
	v := m.view(m.repository)
	for _, g := range v.catalog.Generations {
		if g.ID == m.generation || m.rng.IntN(len(v.catalog.Generations)) == 0 {
			m.verify(v, g)
		}
	}
	m.restoreSeams(v)
	if !healed || m.tampered {
		return
	}
	if err := m.restoresFinal(v, backup.Selector{}); err != nil && !m.ambiguous {
		m.t.Fatalf("restoring latest: %v", err)
	}
	if m.clockErrors == 0 {
		now := m.running()
		now.Time = m.now()
		if err := m.restoresFinal(v, now); err != nil {
			m.t.Fatalf("restoring the present time: %v", err)
		}
	}
	m.checkRetained(v)
	if !m.everRolledBack[m.generation] {
		m.probeTampering()
	}
}

// restoreSeams restores the first revision of the newest log files in each generation that was rolled back. If a file
// continued another history, the mixture would show there, before the few keys have all been overwritten.
func (m *backupModel) restoreSeams(v repositoryView) {
	for _, g := range v.catalog.Generations {
		if !m.everRolledBack[g.ID] {
			continue
		}
		for _, l := range g.Logs[max(0, len(g.Logs)-4):] {
			_, _ = m.restore(v, backup.Selector{Generation: g.ID.String(), Revision: l.From.Revision + 1})
		}
	}
}

// isAvoidable reports whether a member that took over could have prevented a gap. That is not so if the last saved
// revision has been compacted and the raft log has been truncated too, because the member then has no way to prove that
// the backups end in its own history. See ADR 10.
func isAvoidable(gap backup.Gap) bool {
	return gap.Before.CompactRevision <= gap.After.Revision || gap.Before.Index-gap.After.Entry.Index < catchUpEntries
}

// verify checks that a generation passes verification unless there is a reason for it to fail, and that its points
// can be restored if it passes.
func (m *backupModel) verify(v repositoryView, g *backup.Generation) {
	_, err := m.reader(m.repository).Verify(m.t.Context(), g.ID, memfs.NewMem(), "verifying")
	if err != nil {
		m.counts["verifications failed"]++
		// An earlier generation may have been lost before it had a base.
		isExplained := len(g.Problems) == 0 && len(g.Gaps) > 0 && !slices.ContainsFunc(g.Gaps, isAvoidable)
		if len(g.Bases) > 0 && !isExplained && !m.tampered && !m.everRolledBack[g.ID] {
			m.t.Fatalf("verifying generation %s, which has suffered no tampering or rollback: %v", g.ID, err)
		}
		return
	}
	m.counts["verifications passed"]++
	var selectors []backup.Selector
	for _, chain := range g.Chains {
		for _, b := range chain.Bases {
			selectors = append(selectors, selectorOf(g.PointAt(b.Position)))
		}
		for _, l := range chain.Logs {
			selectors = append(selectors, selectorOf(g.PointAt(l.To)))
		}
		for revision := chain.Start.Revision; revision <= chain.End.Revision; revision++ {
			selectors = append(selectors, backup.Selector{Generation: g.ID.String(), Revision: revision})
		}
	}
	for _, i := range m.rng.Perm(len(selectors))[:min(len(selectors), m.sample)] {
		if _, err := m.restore(v, selectors[i]); err != nil {
			m.t.Fatalf("generation %s passed verification, but restoring %+v failed: %v", g.ID, selectors[i], err)
		}
	}
}

// checkRetained restores the oldest saved state of each generation that the retention period still covers. The later
// states follow from the absence of gaps.
func (m *backupModel) checkRetained(v repositoryView) {
	checked := maps.Clone(m.everRolledBack)
	for _, saved := range m.saved {
		// Each wrong reading of a clock may age the backups by one base, but by no more.
		age := m.now().Sub(saved.at) + time.Duration(m.clockErrors-saved.clockErrors)*m.interval
		if age >= m.retention() || checked[saved.Generation] {
			continue
		}
		inGap := func(gap backup.Gap) bool {
			return gap.After.Revision < saved.Revision && saved.Revision < gap.Before.Revision
		}
		if g := v.catalog.Find(saved.Generation); g != nil && slices.ContainsFunc(g.Gaps, inGap) {
			continue // The verify method judges gaps.
		}
		checked[saved.Generation] = true
		if _, err := m.restore(v, selectorOf(saved.Point)); err != nil {
			m.t.Fatalf("restoring %s, which was current at %v and is still to be kept: %v", saved.Point, saved.at, err)
		}
	}
}

// probeTampering damages copies of an intact and complete repository. Verification must notice each change, and the
// generation must restore its final state or fail.
func (m *backupModel) probeTampering() {
	for range 3 {
		disk := m.repository.CrashClone(memfs.CrashKeep, 1)
		what := "forged a log file"
		if m.rng.IntN(4) > 0 || !m.forge(disk) {
			what = m.damageObject(disk, pick(m.rng, m.neededObjects()))
		}
		m.note("in a copy of the repository: %s", what)
		if _, err := m.reader(disk).Verify(m.t.Context(), m.generation, memfs.NewMem(), "verifying"); err == nil {
			m.t.Fatalf("verification passed, although the test %s", what)
		}
		m.counts["tampered copies detected"]++
		v := m.view(disk)
		for _, s := range []backup.Selector{{}, m.running()} {
			got, err := m.restore(v, s)
			if err == nil && (got.Generation != m.generation || !got.equal(m.line.last().modelData)) {
				m.t.Fatalf("after the test %s, restoring %+v gave %s, want the final state or an error",
					what, s, got.Point)
			}
		}
		m.restoreRandomly(v, 2)
	}
}

// neededObjects returns the running generation's objects, except those whose loss would be harmless, such as the
// remains of failed uploads and log files that others duplicate.
func (m *backupModel) neededObjects() []storedObject {
	g, err := m.reader(m.repository).Generation(m.t.Context(), m.generation)
	must(m.t, err)
	needed := []string{"/generation"}
	if len(g.Logs) > 0 {
		needed = append(needed, "/heartbeat")
	}
	for _, b := range g.Bases {
		if slices.ContainsFunc(g.Heartbeat.Bases, func(name string) bool { return strings.HasSuffix(b.Name, name) }) {
			needed = append(needed, b.Name)
		}
	}
	for _, l := range g.Logs {
		overlaps := func(o *backup.Log) bool { return o != l && o.From.Index < l.To.Index && l.From.Index < o.To.Index }
		if l.From.Index >= g.Heartbeat.LogSince.Index && !slices.ContainsFunc(g.Logs, overlaps) {
			needed = append(needed, l.Name)
		}
	}
	return slices.DeleteFunc(m.objects(m.repository, m.generation.String()), func(o storedObject) bool {
		return !slices.ContainsFunc(needed, func(part string) bool { return strings.Contains(o.name, part) })
	})
}
