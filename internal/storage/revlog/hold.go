package revlog

import "math"

// holdsNothing is the held revision before the first call to Hold.
const holdsNothing = math.MaxInt64

// Hold makes Reclaim keep dead records at or above the given main revision, along with any that
// share a segment with them, until the next call. A Reclaim that is already running may still remove
// records that were dead before the call.
func (l *Log) Hold(from int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.held = from
}

// HeldBytes returns the size of the dead records that are kept only because of Hold.
func (l *Log) HeldBytes() (bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, g := range l.mu.set.sealed {
		if g.info.Last.Main >= l.mu.held {
			bytes += g.dead.bytes
		}
	}
	return bytes
}

// removableLocked returns the dead records of a segment that Reclaim may remove.
func (l *Log) removableLocked(g *segment) marks {
	if g.info.Last.Main >= l.mu.held {
		return marks{}
	}
	return g.dead.snapshot()
}
