package bufpool

import (
	"fmt"

	"google.golang.org/grpc/mem"
)

// Pool has a tier for each power of two from 256 bytes to 1 MiB. gRPC's default pool has no tier between
// 32 KiB and 1 MiB, so it would use, and have to clear, a 1 MiB buffer for a 33 KiB message.
// Larger buffers are not reused, so no buffer has more than twice the requested size.
var Pool = newPool()

func newPool() mem.BufferPool {
	p, err := mem.NewBinaryTieredBufferPool(8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20)
	if err != nil {
		panic(fmt.Sprintf("bufpool: %v", err)) // only possible for a size that no slice can have
	}
	return tiered{p}
}

// largestTier is the size of the largest buffers that are reused.
const largestTier = 1 << 20

// tiered bypasses gRPC's pool for sizes above its tiers. That pool would return any buffer that is large enough, so
// a message of 2 MiB could hold on to a buffer of 100 MiB.
type tiered struct{ tiers mem.BufferPool }

func (p tiered) Get(length int) *[]byte {
	if length > largestTier {
		b := make([]byte, length)
		return &b
	}
	return p.tiers.Get(length)
}

func (p tiered) Put(b *[]byte) {
	if cap(*b) <= largestTier {
		p.tiers.Put(b)
	}
}
