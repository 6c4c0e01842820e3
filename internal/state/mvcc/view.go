package mvcc

import (
	"sync/atomic"
)

// View is the state of the store after some batch. Any number of readers may share it. The results of its
// methods are valid until Release is called.
type View struct {
	reader
	refs atomic.Int64 // reference count; 0 once the view is released
}

// tryRef takes a reference. It returns false if the last reference has already been released.
func (v *View) tryRef() bool {
	for {
		n := v.refs.Load()
		if n == 0 {
			return false
		}
		if v.refs.CompareAndSwap(n, n+1) {
			return true
		}
	}
}

// Release drops a reference taken by Store.View. Dropping the last reference releases the files that only
// this view was using.
func (v *View) Release() {
	switch n := v.refs.Add(-1); {
	case n == 0:
		v.log.Release()
	case n < 0:
		panic("mvcc: View released twice")
	}
}

// Prefetch calls revlog.View.Prefetch for the current value of a key.
func (v *View) Prefetch(key []byte) (cached bool) {
	e, ok := v.Get(key)
	return !ok || v.log.Prefetch(e.Mod)
}

// Await calls revlog.View.Await for the current value of a key.
func (v *View) Await(key []byte) {
	if e, ok := v.Get(key); ok {
		v.log.Await(e.Mod)
	}
}
