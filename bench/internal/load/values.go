package load

import (
	"encoding/binary"
	"math/rand/v2"
)

// Values generates distinct, incompressible values. Each is the same random block changed in eight
// places, which is faster than generating random bytes. It is not safe for concurrent use.
type Values struct{ block []byte }

// NewValues returns a generator of values of the given size, which must be at least 8 bytes.
func NewValues(size int) *Values {
	v := &Values{block: make([]byte, max(size, 8))}
	for i := 0; i+8 <= len(v.block); i += 8 {
		binary.LittleEndian.PutUint64(v.block[i:], rand.Uint64())
	}
	return v
}

// Next returns the next value.
func (v *Values) Next() string {
	for range 8 {
		binary.LittleEndian.PutUint64(v.block[rand.IntN(len(v.block)-7):], rand.Uint64())
	}
	return string(v.block)
}
