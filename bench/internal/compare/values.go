package compare

import "math/rand/v2"

// values holds incompressible random bytes, which are generated once.
type values struct{ slab []byte }

const slabBytes = 1 << 20

func newValues() *values {
	v := &values{slab: make([]byte, slabBytes)}
	r := rand.NewChaCha8([32]byte{1})
	_, _ = r.Read(v.slab) // never fails
	return v
}

// random returns a value of the given length, at most slabBytes/2, from a random offset.
func (v *values) random(size int) []byte {
	at := rand.IntN(len(v.slab) - size)
	return v.slab[at : at+size]
}

// keyBytes is enough for any key.
const keyBytes = 64

// appendKey appends key i under a prefix, in a fixed number of digits.
func appendKey(b []byte, prefix string, i int) []byte {
	b = append(b, prefix...)
	var digits [10]byte
	for n := len(digits) - 1; n >= 0; n-- {
		digits[n] = byte('0' + i%10)
		i /= 10
	}
	return append(b, digits[:]...)
}
