package bufpool

import (
	"fmt"

	"google.golang.org/grpc/mem"
)

// Pool has a tier for each power of two from 256 bytes to 1 MiB. gRPC's default pool has no tier between
// 32 KiB and 1 MiB, so it would use, and have to clear, a 1 MiB buffer for a 33 KiB message.
var Pool = newPool()

func newPool() mem.BufferPool {
	p, err := mem.NewBinaryTieredBufferPool(8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20)
	if err != nil {
		panic(fmt.Sprintf("bufpool: %v", err)) // only possible for a size that no slice can have
	}
	return p
}
