package bufpool

import "testing"

// TestPool: no message takes more than twice its length.
func TestPool(t *testing.T) {
	for n := 256; n <= 4<<20; n += 1 + n/7 {
		b := Pool.Get(n)
		if len(*b) != n || cap(*b) > 2*n {
			t.Errorf("%d bytes: a buffer of %d with room for %d", n, len(*b), cap(*b))
		}
		Pool.Put(b)
	}
}
