package watch

import (
	"strings"

	"keelson/internal/base"
)

// keySet is a base.KeyRange stored in a single string, which the watcher indexes share.
type keySet struct {
	key string
	end string // "" selects just the key; "\x00" selects the key and all keys after it
}

const fromKey = "\x00"

func newKeySet(r base.KeyRange) keySet {
	var b strings.Builder
	b.Grow(len(r.Key) + len(r.End))
	b.Write(r.Key)
	b.Write(r.End)
	both := b.String()
	return keySet{key: both[:len(r.Key)], end: both[len(r.Key):]}
}

func (k keySet) isSingle() bool { return k.end == "" }

// bounds returns the range as an interval [lo, hi). An empty hi means that there is no upper bound.
func (k keySet) bounds() (lo, hi string) {
	if k.end == fromKey {
		return k.key, ""
	}
	return k.key, k.end
}
