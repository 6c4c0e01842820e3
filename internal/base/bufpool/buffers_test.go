package bufpool

import "testing"

// TestPool checks that no buffer is more than twice as large as requested.
func TestPool(t *testing.T) {
	Pool.Put(Pool.Get(32 << 20)) // must not be handed out for a smaller request
	for n := 256; n <= 4<<20; n += 1 + n/7 {
		b := Pool.Get(n)
		if len(*b) != n || cap(*b) > 2*n {
			t.Errorf("requested %d bytes, got length %d and capacity %d", n, len(*b), cap(*b))
		}
		Pool.Put(b)
	}
}
