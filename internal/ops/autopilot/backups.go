package autopilot

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"keelson/internal/base"
	"keelson/internal/base/lifecycle"
	"keelson/internal/ops/autopilot/control"
	"keelson/internal/ops/backup"
)

const (
	// While a peer has no leader, it reads the repository after every backupPause. One reading may take backupTimeout.
	backupPause   = 5 * time.Second
	backupTimeout = time.Minute
	// aliveTime is how long the repository must stay unchanged before a person may restore it. A running cluster
	// rewrites its heartbeat more often than that.
	aliveTime = backup.HeartbeatInterval + 15*time.Second
)

// backupView is one reading of the backup repository. It must not be modified. A nil view means that there is no
// repository.
type backupView struct {
	repository *backup.Repository
	readable   bool // the repository's key can decrypt the backups
	// catalog is nil if the repository has not been read yet, or if err is set.
	catalog   *backup.Catalog
	err       error
	latest    backup.Resolution
	latestErr error
	shared    bool // the repository has other current generations than the latest backup's
	// quiet is for how long the repository has been readable and unchanged. If changed is set, that time began with a
	// change rather than with the first reading.
	quiet   time.Duration
	changed bool
}

// problem returns why it is unknown whether there are backups, or "" if it is known.
func (b *backupView) problem() string {
	switch {
	case b == nil || b.catalog != nil:
		return ""
	case b.err == nil:
		return fmt.Sprintf("%s has not been read yet", b.repository)
	}
	return fmt.Sprintf("%s may hold backups and cannot be read (%v)", b.repository, b.err)
}

// exist reports whether the repository is known to hold backups. Files that are damaged or signed with another key
// count too.
func (b *backupView) exist() bool {
	holdsData := func(g *backup.Generation) bool { return len(g.Bases)+len(g.Logs)+len(g.Problems) > 0 }
	return b != nil && b.catalog != nil && slices.ContainsFunc(b.catalog.Generations, holdsData)
}

// Values of a summary other than a generation. The summary is empty if there is no repository.
const (
	unread     = "unread"
	unreadable = "unreadable"
	noBackups  = "none"
	ambiguous  = "ambiguous"
)

// summary returns the generation of the latest backup, or else why there is none.
func (b *backupView) summary() string {
	switch {
	case b == nil:
		return ""
	case b.err != nil:
		return unreadable
	case b.catalog == nil:
		return unread
	case !b.exist():
		return noBackups
	case b.latestErr != nil:
		return ambiguous
	}
	return b.latest.Generation.String()
}

// checkBackups returns an error unless this peer's view of the repository can be relied on. A share that is not mounted
// looks like an empty repository, so the view must not lack anything that another peer sees or remembers.
func (s *survey) checkBackups(b *backupView) *control.Error {
	if problem := b.problem(); problem != "" {
		return rejected("%s", problem)
	}
	const advice = "give all members the same backup flags and mount the share, or send the command to that peer"
	for _, st := range s.statuses(func(st *status) bool { return slices.Contains(s.list, st.Address) }) {
		switch {
		case st.BackedUp && b != nil && !b.exist():
			return rejected("the cluster has had backups, but %s is empty; is a share not mounted?", b.repository)
		case st != s.self && b.exist() && st.Backups == b.summary() && st.BackupRevision > b.latest.Revision:
			return rejected("%s sees later backups than %s does; %s", st.title(), s.self.Name, advice)
		case st == s.self || st.Backups == "" || st.Backups == noBackups || st.Backups == b.summary():
		case b.exist() && (st.Backups == unread || st.Backups == unreadable || st.Backups == ambiguous):
		case b.exist() && slices.ContainsFunc(b.catalog.Generations, isNamed(st.Backups)):
		case st.Backups == unread:
			return notYet("%s has yet to read its backup repository", st.title())
		case st.Backups == unreadable:
			return rejected("%s cannot read its backup repository, which may hold backups", st.title())
		default:
			return rejected("%s sees backups that %s does not; %s", st.title(), s.self.Name, advice)
		}
	}
	return nil
}

func isNamed(id string) func(*backup.Generation) bool {
	return func(g *backup.Generation) bool { return g.ID.String() == id }
}

// within returns a view whose latest backup is from the given generation, if "latest" is ambiguous only because
// other clusters write to the same repository. Otherwise it returns b.
func (b *backupView) within(ctx context.Context, id base.GenerationID, now time.Time) *backupView {
	if !b.exist() || b.latestErr == nil {
		return b
	}
	g := b.catalog.Find(id)
	if g == nil || b.catalog.SupersededBy(g) != nil || b.catalog.WasTakenOver(g) {
		return b
	}
	latest, err := b.repository.Resolve(ctx, b.catalog, backup.Selector{Generation: id.String()}, now)
	if err != nil {
		return b
	}
	narrowed := *b
	narrowed.latest, narrowed.latestErr, narrowed.shared = latest, nil, true
	return &narrowed
}

// hasHeartbeat and until describe the generation of the latest backup, which must exist.
func (b *backupView) hasHeartbeat() bool { return b.catalog.Find(b.latest.Generation).Heartbeat != nil }
func (b *backupView) until() time.Time   { return b.catalog.Find(b.latest.Generation).Until().Time() }

// newest returns the last restore point of the youngest generation that has one, even if "latest" is ambiguous.
func (b *backupView) newest() backup.Point {
	if b.latestErr == nil {
		return b.latest.Point
	}
	var newest backup.Point
	for _, g := range b.catalog.Generations {
		if last, ok := g.LastChain(); ok {
			newest = g.PointAt(last.End)
		}
	}
	return newest
}

// ancestry returns a generation and its ancestors, as far as the repository knows them.
func (b *backupView) ancestry(id base.GenerationID) []base.GenerationID {
	ids := []base.GenerationID{id}
	for g := b.catalog.Find(id); g != nil && g.Description != nil && len(ids) < maxAncestors; {
		ids = append(ids, g.Description.Parent)
		g = b.catalog.Find(g.Description.Parent)
	}
	return newAncestry(ids)
}

// progress returns a text that changes whenever any cluster writes to the repository.
func progress(c *backup.Catalog) string {
	text := ""
	for _, g := range c.Generations {
		text += fmt.Sprintln(g.ID, g.Progress())
	}
	return text
}

// backupWatcher reads the repository in the background, so that a store that hangs delays nothing else. A nil watcher
// stands for a peer without a repository.
type backupWatcher struct {
	repository *backup.Repository
	readable   bool
	life       *lifecycle.Group
	now        func() time.Time
	wanted     chan struct{}

	mu     sync.Mutex
	view   *backupView
	readAt time.Time
}

// current returns the last reading if it is recent, and asks for another one.
func (w *backupWatcher) current() *backupView {
	if w == nil {
		return nil
	}
	lifecycle.Signal(w.wanted)
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.view == nil || w.isStale(w.readAt) {
		return &backupView{repository: w.repository, readable: w.readable}
	}
	return w.view
}

// unknown returns the summary for a peer that is not watching.
func (w *backupWatcher) unknown() string {
	if w == nil {
		return ""
	}
	return unread
}

func (w *backupWatcher) isStale(readAt time.Time) bool {
	return w.now().Sub(readAt) > 2*backupPause+backupTimeout
}

// run reads the repository for as long as the current method is called, until the watcher's group stops.
func (w *backupWatcher) run(guard *lifecycle.Guard) {
	var seen string
	var since, last time.Time
	changed := false
	for {
		select {
		case <-w.wanted:
		case <-w.life.Done():
			return
		}
		began := w.now()
		view := &backupView{repository: w.repository, readable: w.readable}
		ctx, cancel := w.life.WithTimeout(w.life.Context(), backupTimeout)
		view.err = guard.Do("read the backup repository", func() error { return view.read(ctx, began) })
		cancel()
		switch {
		case view.err != nil:
			// A store that is down keeps a running cluster from writing too, so that time proves nothing.
			view.catalog, since = nil, time.Time{}
		case since.IsZero() || w.isStale(last):
			seen, since, changed = progress(view.catalog), w.now(), false
		case progress(view.catalog) != seen:
			seen, since, changed = progress(view.catalog), w.now(), true
		default:
			view.quiet = began.Sub(since)
		}
		view.changed, last = changed, w.now()
		w.mu.Lock()
		w.view, w.readAt = view, last
		w.mu.Unlock()
		if !w.life.Sleep(w.life.Context(), backupPause) {
			return
		}
	}
}

// read fills in the catalog and the latest restore point.
func (b *backupView) read(ctx context.Context, now time.Time) (err error) {
	b.catalog, err = b.repository.Catalog(ctx)
	if err != nil {
		return err
	}
	b.latest, b.latestErr = b.repository.Resolve(ctx, b.catalog, backup.Selector{}, now)
	return nil
}
