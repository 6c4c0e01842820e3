package rpc

import (
	"keelson/internal/server/caller"
	"keelson/internal/state/watch"
)

// limitedWatchers are the watchers of a stream that count for a limit. The hub chooses the ID of a
// watcher. It answers create requests in their order, so the n-th answer has the ID for the n-th
// request.
type limitedWatchers struct {
	asked, answered int64
	byRequest, byID map[int64]func() // release
}

// createOrRefuse passes a create request to the hub. reason is why the client has no permission, or
// "". mu is held.
func (f *watchCall) createOrRefuse(c caller.Client, r watch.CreateRequest, reason string) {
	var release func()
	if limit := f.service.gate.limitWatch; reason == "" && limit != nil && !f.over {
		release, reason = limit(c, r.KeyRange)
	}
	f.limited.ask(release)
	if reason != "" {
		f.stream.Refuse(reason)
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

// answer follows a response. With both created and canceled the request was refused.
func (l *limitedWatchers) answer(id int64, created, canceled bool) {
	from, key := l.byID, id
	if created {
		l.answered++
		from, key = l.byRequest, l.answered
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
