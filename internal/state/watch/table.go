package watch

// watcherTable holds a stream's watchers by ID. It uses a slice for a few watchers and a map for many.
type watcherTable struct {
	few  []*watcher
	many map[int64]*watcher
}

const tableFew = 8

func (t *watcherTable) len() int { return len(t.few) + len(t.many) }

// get returns the watcher with the given ID, or nil if there is none.
func (t *watcherTable) get(id int64) *watcher {
	if t.many != nil {
		return t.many[id]
	}
	for _, w := range t.few {
		if w.id == id {
			return w
		}
	}
	return nil
}

// put adds w, whose ID must not be in the table yet.
func (t *watcherTable) put(w *watcher) {
	if t.many != nil {
		t.many[w.id] = w
		return
	}
	t.few = append(t.few, w)
	if len(t.few) <= tableFew {
		return
	}
	t.many = make(map[int64]*watcher, 2*tableFew)
	for _, w := range t.few {
		t.many[w.id] = w
	}
	t.few = nil
}

func (t *watcherTable) remove(id int64) {
	if t.many != nil {
		delete(t.many, id)
		if len(t.many) == 0 {
			t.many = nil
		}
		return
	}
	for i, w := range t.few {
		if w.id == id {
			last := len(t.few) - 1
			t.few[i], t.few[last] = t.few[last], nil
			t.few = t.few[:last]
			return
		}
	}
}

// each calls f for every watcher. The function must not change the table.
func (t *watcherTable) each(f func(*watcher)) {
	for _, w := range t.few {
		f(w)
	}
	for _, w := range t.many {
		f(w)
	}
}
