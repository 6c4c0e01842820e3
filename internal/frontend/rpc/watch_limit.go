package rpc

import (
	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
)

// limitedWatchers tracks the watchers of a stream that count toward a limit. The hub chooses each watcher's
// ID. It responds to create requests in order, so the nth response carries the ID for the nth request.
type limitedWatchers struct {
	asked, responded int64
	byRequest, byID  map[int64]func() // release functions, by request number and by watcher ID
}

// createOrReject passes a create request to the hub. The reason argument says why the request is
// rejected, or is "" if the watcher may be created. The caller must hold mu.
func (f *watchCall) createOrReject(c caller.Client, r watch.CreateRequest, reason string) {
	var release func()
	if limit := f.service.gate.limitWatch; reason == "" && limit != nil && !f.over {
		release, reason = limit(c, r.KeyRange)
	}
	f.limited.ask(release)
	if reason != "" {
		f.stream.Reject(reason)
	} else {
		f.stream.Create(r)
	}
}

func (l *limitedWatchers) ask(release func()) {
	l.asked++
	if release == nil {
		return
	}
	if l.byID == nil {
		l.byRequest, l.byID = map[int64]func(){}, map[int64]func(){}
	}
	l.byRequest[l.asked] = release
}

// respond records a response from the hub. If both created and canceled are set, the request was rejected.
func (l *limitedWatchers) respond(id int64, created, canceled bool) {
	from, key := l.byID, id
	if created {
		l.responded++
		from, key = l.byRequest, l.responded
	}
	release := from[key]
	delete(from, key)
	switch {
	case release == nil:
	case canceled:
		release()
	default:
		l.byID[id] = release
	}
}

func (l *limitedWatchers) releaseAll() {
	for _, all := range []map[int64]func(){l.byRequest, l.byID} {
		for _, release := range all {
			release()
		}
		clear(all)
	}
}
