package keyindex

// splitKey is a key in two parts, as it is stored in a block, so that keys can be moved between nodes
// without joining them first.
type splitKey struct{ prefix, suffix []byte }

func (s splitKey) len() int { return len(s.prefix) + len(s.suffix) }

// from returns the longest contiguous part that starts at byte i.
func (s splitKey) from(i int) []byte {
	if i < len(s.prefix) {
		return s.prefix[i:]
	}
	return s.suffix[i-len(s.prefix):]
}

// copyRange copies the bytes in [lo, hi) of the key to dst and returns the number of bytes copied.
func (s splitKey) copyRange(dst []byte, lo, hi int) int {
	at := lo
	for at < hi {
		part := s.from(at)
		at += copy(dst[at-lo:], part[:min(len(part), hi-at)])
	}
	return hi - lo
}

// common returns the length of the common prefix of s and o.
func (s splitKey) common(o splitKey) int {
	n := 0
	for {
		a, b := s.from(n), o.from(n)
		m := min(len(a), len(b))
		for i := 0; i < m; i++ {
			if a[i] != b[i] {
				return n + i
			}
		}
		if m == 0 {
			return n
		}
		n += m
	}
}

// below reports whether s is less than o.
func (s splitKey) below(o splitKey) bool {
	n := s.common(o)
	if n == o.len() {
		return false
	}
	return n == s.len() || s.from(n)[0] < o.from(n)[0]
}

// separator returns the shortest key k such that left < k <= right.
func separator(left, right splitKey) []byte {
	sep := make([]byte, left.common(right)+1)
	right.copyRange(sep, 0, len(sep))
	return sep
}

func (s splitKey) is(key string) bool {
	return len(key) == s.len() && key[len(s.prefix):] == string(s.suffix) && key[:len(s.prefix)] == string(s.prefix)
}
