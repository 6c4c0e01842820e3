package watch

import (
	"strings"

	"keelson/internal/base"
)

// keySet is a base.KeyRange in one string, which the indexes of watchers share.
type keySet struct {
	key string
	end string // "" is exactly key, "\x00" is everything from key on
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

// bounds returns [lo, hi) of an interval; "" is no upper bound.
func (k keySet) bounds() (lo, hi string) {
	if k.end == fromKey {
		return k.key, ""
	}
	return k.key, k.end
}
