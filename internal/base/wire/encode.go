package wire

import "google.golang.org/protobuf/encoding/protowire"

// The encoders below each append one field and omit zero scalars, as proto3 does. Each size function
// returns the number of bytes that the matching append function appends. Tags are one byte long, which is
// enough for field numbers up to 15. Only AppendRaftRequest uses larger field numbers.

func appendVarint(dst []byte, num int, v uint64) []byte {
	if v == 0 {
		return dst
	}
	dst = append(dst, byte(num<<3|typeVarint))
	return protowire.AppendVarint(dst, v)
}

func sizeVarint(v uint64) int {
	if v == 0 {
		return 0
	}
	return 1 + protowire.SizeVarint(v)
}

func appendBool(dst []byte, num int, v bool) []byte {
	if !v {
		return dst
	}
	return append(dst, byte(num<<3|typeVarint), 1)
}

func sizeBool(v bool) int {
	if !v {
		return 0
	}
	return 2
}

func appendBytes[T []byte | string](dst []byte, num int, v T) []byte {
	if len(v) == 0 {
		return dst
	}
	return append(appendOpen(dst, num, len(v)), v...)
}

func sizeBytes(n int) int {
	if n == 0 {
		return 0
	}
	return sizeMessage(n)
}

// appendOpen appends the tag and length of an n-byte field. The caller then appends the contents.
func appendOpen(dst []byte, num, n int) []byte {
	dst = append(dst, byte(num<<3|typeBytes))
	return protowire.AppendVarint(dst, uint64(n))
}

// sizeMessage returns the size of an n-byte sub-message, including its tag and length. The tag and length
// are written even if the sub-message is empty.
func sizeMessage(n int) int { return 1 + protowire.SizeBytes(n) }

// appendMessages appends encoded elements as a repeated field.
func appendMessages(dst []byte, num int, list [][]byte) []byte {
	for _, m := range list {
		dst = append(appendOpen(dst, num, len(m)), m...)
	}
	return dst
}

func sizeMessages(list [][]byte) (n int) {
	for _, m := range list {
		n += sizeMessage(len(m))
	}
	return n
}
