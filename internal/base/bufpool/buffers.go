package bufpool

import (
	"fmt"

	"google.golang.org/grpc/mem"
)

// Pool has a size for each power of two from 256 bytes to 1 MiB. In grpc's own pool nothing
// is between 32 KiB and 1 MiB, so a message of 33 KiB takes 1 MiB, all of which is cleared.
var Pool = newPool()

func newPool() mem.BufferPool {
	p, err := mem.NewBinaryTieredBufferPool(8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20)
	if err != nil {
		panic(fmt.Sprintf("buffers: %v", err)) // a size that no slice can have
	}
	return p
}
