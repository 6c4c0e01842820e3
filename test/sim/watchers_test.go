package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"keelson/internal/base"
	"keelson/internal/state/watch"
	"keelson/internal/testing/consistency"
)

// watcher receives all changes from one node. After a restart or an error it opens a new watch at
// its last revision.
type watcher struct {
	node    *node
	rng     *rand.Rand
	reached atomic.Int64 // all revisions up to this one were received or compacted

	mu       sync.Mutex
	sessions []consistency.WatchSession
}

// watchers has one watcher for each node.
type watchers struct {
	c       *cluster
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu  sync.Mutex
	all []*watcher
}

func newWatchers(c *cluster) *watchers {
	ws := &watchers{c: c}
	ws.ctx, ws.cancel = context.WithCancel(context.Background())
	for _, b := range c.present() {
		ws.follow(b)
	}
	return ws
}

// follow starts a watcher for a node.
func (ws *watchers) follow(b *node) {
	w := &watcher{node: b, rng: rand.New(rand.NewPCG(ws.c.seed, uint64(3000+b.place)))}
	ws.mu.Lock()
	ws.all = append(ws.all, w)
	ws.mu.Unlock()
	ws.running.Go(func() {
		for ws.ctx.Err() == nil {
			if l := b.process.Load(); l != nil && l.serves() {
				w.follow(ws.ctx, l)
			}
			passTime(ws.ctx, glance)
		}
	})
}

// farthest returns the newest revision that any watcher has received. The history before that revision is safe
// to compact.
func (ws *watchers) farthest() (revision int64) {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	for _, w := range ws.all {
		revision = max(revision, w.reached.Load())
	}
	return revision
}

// reachedAt returns the newest revision that the watcher of a node has received.
func (ws *watchers) reachedAt(b *node) int64 {
	ws.mu.Lock()
	defer ws.mu.Unlock()
	i := slices.IndexFunc(ws.all, func(w *watcher) bool { return w.node == b })
	return ws.all[i].reached.Load()
}

// follow opens one watch and receives its events until the watch ends or the member process exits.
func (w *watcher) follow(ctx context.Context, l *process) {
	all := base.KeyRange{Key: []byte{0}, End: []byte{0}}
	if reason, ok := l.Server.Callers().WatchRejectionNow(operator, all); !ok || reason != "" {
		w.node.c.problem("%s refuses a watch of root: %s", w.node.name, reason)
	}
	s := newPumped(l.Hub())
	defer s.Close()
	session := consistency.WatchSession{Member: w.node.place, Start: w.reached.Load() + 1, Prev: true}
	s.Create(watch.CreateRequest{KeyRange: all, StartRev: session.Start, PrevKV: true, ProgressNotify: true})
	err := w.take(ctx, l, s, &session)
	if err != nil {
		session.Error = err.Error()
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sessions = append(w.sessions, session)
}

func (w *watcher) take(ctx context.Context, l *process, s *pumped, session *consistency.WatchSession) error {
	for {
		turn, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		r, err := s.Next(turn)
		cancel()
		if !w.node.pause.pass(ctx) || l.isGone() {
			return errGone
		}
		switch {
		case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
			s.Progress()
			continue
		case err != nil:
			return err
		case r.Canceled:
			if r.CompactRevision > w.reached.Load()+1 {
				w.reached.Store(r.CompactRevision - 1)
			}
			return fmt.Errorf("canceled: %s (compacted at %d)", r.CancelReason, r.CompactRevision)
		case r.Created:
			continue
		}
		a, err := w.response(r)
		if err != nil {
			return err
		}
		session.Responses = append(session.Responses, a)
		if w.rng.IntN(100) == 0 {
			return errors.New("left")
		}
	}
}

func (w *watcher) response(r watch.Response) (a consistency.WatchResponse, err error) {
	a = consistency.WatchResponse{At: w.node.c.now(), Revision: r.HeaderRevision, Progress: len(r.Events) == 0}
	for _, b := range r.Events {
		var e mvccpb.Event
		if err := proto.Unmarshal(b, &e); err != nil {
			w.node.c.problem("an event of %s cannot be read: %v", w.node.name, err)
			return a, err
		}
		a.Events = append(
			a.Events,
			consistency.Event{
				Key:    string(e.Kv.Key),
				Delete: e.Type == mvccpb.Event_DELETE,
				Pair:   *pairOf(e.Kv),
				Prev:   pairOf(e.PrevKv),
			},
		)
	}
	if w.node.c.planted == watchesWithGaps && len(a.Events) > 0 && w.rng.IntN(50) == 0 {
		a.Events = a.Events[1:]
		a.Progress = len(a.Events) == 0
	}
	if n := len(a.Events); n > 0 {
		w.reached.Store(max(w.reached.Load(), a.Events[n-1].Pair.Mod))
	}
	if a.Progress {
		w.reached.Store(max(w.reached.Load(), a.Revision))
	}
	return a, nil
}

// end waits until all watchers have received the given revision, and returns all watch sessions.
func (ws *watchers) end(revision int64) (all []consistency.WatchSession) {
	for _, w := range ws.all {
		if w.node.process.Load() != nil {
			ws.c.must(
				fmt.Sprintf("the watcher of %s to reach revision %d", w.node.name, revision),
				func() bool { return w.reached.Load() >= revision },
			)
		}
	}
	ws.cancel()
	ws.running.Wait()
	for _, w := range ws.all {
		all = append(all, w.sessions...)
	}
	return all
}

// final returns the complete sequence of events. It merges all watches, because any single watch may have missed
// compacted revisions. If two watches disagree, package consistency determines which is wrong.
func final(sessions []consistency.WatchSession, last int64) (all []consistency.Event) {
	told := map[int64][]consistency.Event{}
	for _, s := range sessions {
		for _, a := range s.Responses {
			whole := map[int64][]consistency.Event{}
			for _, e := range a.Events {
				whole[e.Pair.Mod] = append(whole[e.Pair.Mod], e)
			}
			for rev, events := range whole {
				if len(told[rev]) < len(events) {
					told[rev] = events
				}
			}
		}
	}
	for rev := int64(2); rev <= last; rev++ {
		all = append(all, told[rev]...)
	}
	return all
}
