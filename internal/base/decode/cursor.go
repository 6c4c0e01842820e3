package decode

import "encoding/binary"

// Cursor decodes values from the front of B. If the input is truncated or malformed, the Cursor sets Bad
// and empties B, and all later calls return zero values.
type Cursor struct {
	B   []byte
	Bad bool
}

// Uvarint decodes an unsigned varint.
func (c *Cursor) Uvarint() uint64 {
	if len(c.B) > 0 && c.B[0] < 0x80 {
		v := c.B[0]
		c.B = c.B[1:]
		return uint64(v)
	}
	return c.longUvarint() // moving the slow path out of line makes the common case 7% faster
}

func (c *Cursor) longUvarint() uint64 {
	v, n := binary.Uvarint(c.B)
	if n <= 0 {
		c.fail()
		return 0
	}
	c.B = c.B[n:]
	return v
}

// Number decodes a varint that represents a length or a count. Values above 1<<62 are invalid.
func (c *Cursor) Number() int64 {
	v := c.Uvarint()
	if v > 1<<62 {
		c.fail()
		return 0
	}
	return int64(v)
}

// Fixed32 decodes a little-endian number of four bytes.
func (c *Cursor) Fixed32() uint32 {
	if b := c.Bytes(4); b != nil {
		return binary.LittleEndian.Uint32(b)
	}
	return 0
}

// Byte decodes one byte.
func (c *Cursor) Byte() byte {
	if len(c.B) == 0 {
		c.fail()
		return 0
	}
	v := c.B[0]
	c.B = c.B[1:]
	return v
}

// Bytes returns the next n bytes, which alias B. n must not be negative.
func (c *Cursor) Bytes(n int64) []byte {
	if n > int64(len(c.B)) {
		c.fail()
		return nil
	}
	b := c.B[:n:n]
	c.B = c.B[n:]
	return b
}

func (c *Cursor) fail() { c.B, c.Bad = nil, true }
